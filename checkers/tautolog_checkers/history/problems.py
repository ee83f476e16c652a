"""Errors in the input: one sentence with the file, the line, what was expected and what was found.

All readers and checkers report malformed input to `Problems`. By default, the first error raises an exception. A
lenient reader counts the errors and skips the events.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

DEPTH = 400
"""How deep values may be nested. Recursive functions rely on this limit."""

MARK = "\ufeff"
"""The byte order mark that some editors write at the beginning of a file."""

FOUND = 200
"""How many characters of the input a message repeats."""

KEPT = 20
"""How many errors a lenient reader keeps as text. The others are only counted."""


LOOK = 0xFFF
"""Readers check the limits if no bit of this number is set in the number of the line or operation."""


class HistoryError(ValueError):
    """The history is malformed.

    Args:
        file: the name of the file, or "history".
        line: the line, counted from 1, or 0 if there is none.
        expected: what was expected. Empty if `found` says it all.
        found: what was found, shortened.

    """

    def __init__(self, file: str, line: int, expected: str, found: str = "") -> None:
        self.file = file
        self.line = line
        self.expected = expected
        self.found = found
        where = f"{file}:{line}" if line else file
        what = f"expected {expected}" + (f", found {found}" if found else "") if expected else found
        super().__init__(f"{where}: {what}")

    def __reduce__(self) -> tuple[type[HistoryError], tuple[str, int, str, str]]:
        """Lets the exception pass from a worker process to its parent."""
        return HistoryError, (self.file, self.line, self.expected, self.found)


class ShapeError(ValueError):
    """A value has the wrong shape: what was expected, and what was found."""

    def __init__(self, expected: str, found: object) -> None:
        super().__init__(expected)
        self.expected = expected
        self.found = found


class Problems:
    """Collects the errors of one input.

    Args:
        file: the name for the messages.
        lenient: count errors and do not raise an exception.
        look: called by readers from time to time, to check limits.

    """

    __slots__ = ("count", "file", "first", "lenient", "look")

    def __init__(self, file: str = "history", *, lenient: bool = False, look: Callable[[], None] | None = None) -> None:
        self.look = look
        self.file = file
        self.lenient = lenient
        self.count = 0
        self.first: list[str] = []

    def refuse(self, line: int, expected: str, value: object) -> None:
        """Report a wrong value. A text is named as one, because "1" would look like the number that was expected."""
        if value is None or isinstance(value, bool):
            self.report(line, expected, json.dumps(value))
        else:
            self.report(line, expected, f"{'the text ' * isinstance(value, str)}{short(value)}")

    def report(self, line: int, expected: str, found: str = "") -> None:
        """Raise `HistoryError`, or count the error if the reader is lenient. `found` is a description, or a part of the file."""
        text = found if len(found) <= FOUND and "\n" not in found else short(found)
        error = HistoryError(self.file, line, expected, text)
        if not self.lenient:
            raise error
        self.count += 1
        if len(self.first) < KEPT:
            self.first.append(str(error))


PIECE = 1 << 20
"""How many bytes are split into lines at a time."""


def lines(data: bytes) -> Iterator[bytes]:
    """Split a document into lines, without keeping all lines in memory."""
    start, size = 0, len(data)
    while start <= size:
        end = data.find(b"\n", min(start + PIECE, size))
        end = size if end < 0 else end
        yield from data[start:end].split(b"\n")
        start = end + 1


def utf8(data: bytes, problems: Problems) -> str:
    """Decode a document. Bytes that are not UTF-8 are reported and replaced."""
    try:
        return data.decode().removeprefix(MARK)
    except UnicodeDecodeError as error:
        problems.report(data.count(b"\n", 0, error.start) + 1, "UTF-8", f"byte {data[error.start]:#04x}")
        return data.decode(errors="replace").removeprefix(MARK)


def refuse_deep(value: Any, size: int) -> None:
    """Raise `RecursionError` if a value is nested deeper than `DEPTH`. It was read from `size` characters."""
    if size < 2 * DEPTH or not isinstance(value, dict | list):
        return
    level, depth = [value], 0
    while level and depth <= DEPTH:
        level = [
            inner
            for outer in level
            for inner in (outer.values() if type(outer) is dict else outer)
            if type(inner) is dict or type(inner) is list
        ]
        depth += 1
    if level:
        raise RecursionError


def short(value: object, limit: int = 60) -> str:
    """The text of a value for an error message, with at most `limit` characters."""
    try:
        text = repr(value)
    except (RecursionError, ValueError):
        text = f"a {type(value).__name__}"
    return text if len(text) <= limit else text[: limit - 1] + "…"
