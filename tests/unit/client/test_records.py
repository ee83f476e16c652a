"""Output formats and JSON records are parsed. Wrong ones get a clear error."""

import json
from types import SimpleNamespace

import pytest

from tautolog.client import records
from tautolog.client.errors import InvalidInput


def record(**fields):
    defaults = {
        "topic": "orders",
        "partition": 2,
        "offset": 7,
        "timestamp": 1000,
        "key": b"k",
        "value": b"v",
        "headers": [],
    }
    return SimpleNamespace(**(defaults | fields))


class TestFormat:
    @pytest.mark.parametrize(
        ("text", "expected"),
        [
            (r"%s\n", b"v\n"),
            ("%t/%p/%o/%T", b"orders/2/7/1000"),
            (r"%k\t%K %S%%", b"k\t1 1%"),
            (r"\x41\\\r\0", b"A\\\r\0"),
            ("%R%s", b"\0\0\0\1v"),
            ("100 %% ä \\", "100 % ä \\".encode()),
            ("", b""),
        ],
    )
    def test_tokens_and_escapes(self, text, expected):
        assert records.printer(text)(record()) == expected

    def test_null_is_printed_empty_with_length_minus_1(self):
        assert records.printer("%k|%K|%s|%S|%R")(record(key=None, value=None)) == b"|-1||-1|\xff\xff\xff\xff"

    def test_headers(self):
        headers = [("a", b"1"), ("a", b"2"), ("n", None)]
        assert records.printer("%h")(record(headers=headers)) == b"a=1,a=2,n=NULL"

    def test_bytes_are_printed_unchanged(self):
        assert records.printer("%s")(record(value=bytes(range(256)))) == bytes(range(256))

    @pytest.mark.parametrize("text", ["%z", "%", r"\xzz", r"\x"])
    def test_invalid_formats_are_refused(self, text):
        with pytest.raises(InvalidInput, match=r"^-f: "):
            records.printer(text)


class TestJson:
    def test_binary_data_is_base64(self):
        line = json.loads(records.to_json(record(key=b"\xff", value=None, headers=[("h", b"\xfe")])))
        assert (line["key"], line["value"], line["headers"]) == ({"base64": "/w=="}, None, {"h": {"base64": "/g=="}})

    @pytest.mark.parametrize(
        ("line", "text"),
        [
            (b"{", "line 3 is not JSON: "),
            (b"[1]", "line 3 is not a JSON object"),
            (b'{"val": 1}', "line 3: the field 'val' is unknown: use key, value, headers, partition, timestamp"),
            (b"{}", "line 3 has neither a key nor a value"),
            (b'{"value": "v", "partition": -1}', "line 3: partition is -1: expected a whole number, 0 or greater"),
            (b'{"value": "v", "timestamp": 1.5}', "line 3: timestamp is 1.5: expected a whole number"),
            (b'{"value": "v", "timestamp": "noon"}', "line 3: timestamp 'noon': expected a time"),
            (b'{"value": "v", "headers": "a=b"}', "line 3: headers must be an object or a list of pairs"),
            (b'{"value": {"base64": "?"}}', "line 3: the base64 text is not valid"),
            (b"\xff", "line 3 is not JSON: "),
        ],
    )
    def test_invalid_json_records_are_refused(self, line, text):
        with pytest.raises(InvalidInput) as caught:
            records.from_json(line, "line 3")
        assert str(caught.value.message).startswith(text)

    def test_values_that_are_not_strings_are_sent_as_json(self):
        found = records.from_json(b'{"key": 5, "value": [1, {"a": "\\u00e4"}], "headers": {"n": 1}}', "line 1")
        assert found == records.NewRecord(b"5", '[1,{"a":"ä"}]'.encode(), [("n", b"1")])
