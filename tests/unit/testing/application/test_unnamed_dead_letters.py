"""A place that a program writes after an error excuses a missing result only if it may have the record."""

from __future__ import annotations

from base64 import b64encode

import pytest

from tautolog.testing.application import dead_letters
from tautolog.testing.application.dead_letters import Unnamed, lines_in
from tautolog.testing.fixtures.record import as_record

VALUE = b'{"id": 921, "amount": 10}'
ORDER = as_record("orders", 0, -1, 307, -1, 0, b"alice", VALUE, [])


@pytest.mark.parametrize(
    "entry",
    [
        VALUE,
        b'{"error": "refused", "order": {"amount":10,"id":921}}',
        b'{"payload": "%s"}' % b64encode(VALUE),
        b"gave up " + VALUE,
        b"921",
        b'"921","refused"',
        b"orders\t0\t307",
        b"SQLite format 3\0",
        b"\x1f\x8b\x08",
    ],
)
def test_place_may_have_a_dead_letter(entry):
    assert Unnamed([b"other", entry]).may_have(ORDER, ["921"])


@pytest.mark.parametrize(
    "entry",
    [b"", b"13:09:11.921 cannot send", b"cannot send order 921", b'{"id": 922, "amount": 10}', b"9210", b"took,307"],
)
def test_log_and_the_dead_letter_of_another_record_excuse_nothing(entry):
    assert not Unnamed([entry]).may_have(ORDER, ["921"])


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (b"1007", True),
        (b'{"error": "refused", "customer": "c-1007"}', True),
        (b'{"name": "Order 1007"}', True),
        (b"gave up {'id': 1007}", True),
        (b"cannot send order 1007", False),
        (b'"POST /orders/1007 HTTP/1.1" 500', False),
        (b'{"id": 10070}', False),
    ],
)
def test_dead_letter_of_a_request_has_its_number_in_a_field(entry, expected):
    assert Unnamed([entry]).may_have(None, ["1007"]) == expected


def test_bytes_that_are_no_text_show_only_the_record_that_they_have():
    assert [Unnamed([b"\0\0\0\0\x07" + value]).has(ORDER, ["921"]) for value in (VALUE, b"921")] == [True, False]


def test_server_and_long_file_may_have_anything(tmp_path, monkeypatch):
    (log := tmp_path / "log").write_bytes(b"one\ntwo\n")
    assert lines_in(str(log)) == [b"one", b"two"]
    monkeypatch.setattr(dead_letters, "MOST_BYTES", 7)
    assert all(Unnamed(lines_in(place)).may_have(ORDER, ["921"]) for place in (str(log), "127.0.0.1:5432"))


def test_record_with_an_added_field_is_a_dead_letter_without_any_id():
    letters = [b'{"id": %d, "amount": 10, "error": "refused"}' % number for number in (921, 922)]
    assert [Unnamed([letter]).has(ORDER, []) for letter in letters] == [True, False]
