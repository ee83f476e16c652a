"""A load has UUIDs and binary numbers, which are the same in each run."""

import json
from uuid import RFC_4122, UUID

import pytest

from tautolog.testing.application.comparison import id_of
from tautolog.testing.application.equality import inputs
from tautolog.testing.application.load import Load
from tautolog.testing.application.shell import Shell


def records(value, key=None, count=300):
    load = Load(None, "orders", 3, value, key, {})
    return [load.record(number) for number in range(1, count + 1)]


def test_uuids_are_valid_and_different_and_repeat_in_the_next_run():
    sent = records('["{uuid}", "{uuid2}"]', "{uuid%5}")
    found = [UUID(text) for record in sent for text in json.loads(record.value)]
    assert {(value.version, value.variant) for value in found} == {(4, RFC_4122)}
    assert (len(set(found)), len({record.key for record in sent})) == (600, 5)
    assert [record.value for record in records('["{uuid}", "{uuid2}"]')] == [record.value for record in sent]


@pytest.mark.parametrize("kind", ["int32", "int64"])
def test_id_of_a_binary_value_is_its_number_even_if_its_bytes_look_like_spaces(kind):
    assert [id_of(record, None) for record in records(f"{{n:{kind}}}")] == [str(number) for number in range(1, 301)]


def test_unknown_type_is_refused():
    with pytest.raises(ValueError, match="there is no type long; choose from int32"):
        records("{n:long}")


def test_file_has_the_same_placeholders(tmp_path):
    (tmp_path / "load").write_text('{"key": "{n:int64}", "value": "{uuid}", "headers": {"a": "{n:float64}"}}')
    [(_, record)] = inputs.File(tmp_path / "load", "orders").records(2)
    assert (record.key, record.headers) == ((2).to_bytes(8), [("a", b"@" + bytes(7))])
    assert record.value == records("{uuid}")[1].value


def test_file_of_real_records_keeps_a_text_that_looks_like_a_placeholder(tmp_path):
    (tmp_path / "load").write_text('{"value": "/users/{uuid}"}\n{"value": "/health"}')
    file = inputs.File(tmp_path / "load", "orders")
    assert [record.value for _, record in file.records(1)] == [b"/users/{uuid}", b"/health"]
    assert file.records(2) == []


def test_request_has_a_uuid(tmp_path):
    assert inputs.sender("echo {uuid} | tee sent", 60, Shell("own", {}, {}, tmp_path))(2) == ""
    assert (tmp_path / "sent").read_bytes().strip() == records("{uuid}")[1].value
