"""`produce --json` reads the output of `consume --json` without loss, for any bytes."""

import json
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from tautolog.client import records
from tautolog.client.backup_file import read_usual_line
from tautolog.client.reading.fetching import Fetched
from tautolog.common.text import json_text

DATA = st.none() | st.binary(max_size=20) | st.text(max_size=20).map(str.encode)


@given(
    DATA, DATA.filter(lambda value: value is not None), st.lists(st.tuples(st.text(max_size=5), st.binary(max_size=5)))
)
def test_record_survives_json(key, value, headers):
    record = SimpleNamespace(topic="t", partition=3, offset=4, timestamp=5, key=key, value=value, headers=headers)
    line = records.to_json(record)
    assert line.decode() == json_text(json.loads(line)) + "\n"
    assert line.count(b"\n") == 1
    assert records.from_json(line, "line 1") == records.NewRecord(key, value, headers, 3, 5)


@given(st.binary(max_size=60))
def test_any_line_is_read_or_gets_a_clear_error(line):
    text = "line 1"
    try:
        records.from_json(line, "line 1")
    except records.InvalidInput as usage:
        text = usage.message
    assert text.startswith("line 1")


@given(st.text(alphabet="%skKStpoThR\\nrtx0A z", max_size=12))
def test_any_format_is_compiled_or_refused(text):
    record = SimpleNamespace(topic="t", partition=3, offset=4, timestamp=5, key=None, value=b"v", headers=[])
    try:
        printer = records.printer(text)
    except records.InvalidInput:
        return
    assert isinstance(printer(record), bytes)


_texts = st.text(max_size=5).map(str.encode)


@given(
    key=st.none() | _texts,
    value=_texts,
    headers=st.dictionaries(st.sampled_from(["id", "a.b", "base64"]), _texts),
    timestamp=st.integers(1, 10**17),
    edit=st.tuples(st.integers(0, 200), st.integers(0, 2), st.sampled_from(["", *'"\\,{}0 \n', "\\ud800", "null"])),
)
def test_short_path_of_a_backup_reads_what_the_plain_one_reads(key, value, headers, timestamp, edit):
    line = records.to_json(Fetched("t", 3, 7, timestamp, key, value, list(headers.items()))).decode().removesuffix("\n")
    assert read_usual_line(line) == records.from_json(line, "line 1")
    at, length, text = edit
    at %= len(line)
    edited = line[:at] + text + line[at + length :]
    if (record := read_usual_line(edited)) is not None:
        assert record == records.from_json(edited, "line 1")
