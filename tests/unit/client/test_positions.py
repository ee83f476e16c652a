"""Positions are parsed and limited to the existing offsets. Wrong ones get a clear error."""

import pytest

from tautolog.client import positions
from tautolog.client.errors import InvalidInput
from tautolog.client.positions import Position


class TestPositions:
    @pytest.mark.parametrize(
        ("text", "expected"),
        [
            ("earliest", Position("earliest")),
            ("Beginning", Position("earliest")),
            ("end", Position("latest")),
            ("0", Position("offset", 0)),
            ("999999999999", Position("offset", 999_999_999_999)),
            ("1000000000000", Position("time", 1_000_000_000_000)),
            ("@7", Position("time", 7)),
            ("-3", Position("tail", 3)),
            ("1970-01-01", Position("time", 0)),
            ("1970-01-01T00:00:01.5", Position("time", 1500)),
            ("1970-01-01T01:00:00+01:00", Position("time", 0)),
            ("1970-01-01 00:00:02Z", Position("time", 2000)),
        ],
    )
    def test_valid_positions(self, text, expected):
        assert positions.parse(text, "--from") == expected

    @pytest.mark.parametrize("text", ["", "soon", "--1", "1.5", "@x", "²", "2026-13-01"])
    def test_invalid_positions_are_refused(self, text):
        with pytest.raises(InvalidInput, match=r"^--to "):
            positions.parse(text, "--to")

    def test_offsets_are_limited_to_the_existing_range(self):
        starts, ends = {"a": 5, "b": 0}, {"a": 10, "b": 2}
        for position, expected in [
            (Position("earliest"), starts),
            (Position("latest"), ends),
            (Position("offset", 7), {"a": 7, "b": 2}),
            (Position("offset", 0), {"a": 5, "b": 0}),
            (Position("tail", 3), {"a": 7, "b": 0}),
        ]:
            assert positions.resolve(None, position, starts, ends) == expected
