"""Keeps users' text from acting on a terminal, or from forging a line of a table or a log.

Any client chooses its group id, its client id, its keys and its headers, and an exception of a handler may quote them. A terminal
obeys the escape codes in such a text, a line break begins a forged row, and a bidi override shows other text in reverse. This
module is the one place that decides which characters are escaped. It imports nothing of Tautolog, so each package can use it.
"""

from __future__ import annotations

import json
import logging
import re
import unicodedata
from collections.abc import Callable
from typing import Any, Final

_UNUSUAL: Final = re.compile(r"[^ -~]")
_UNUSUAL_IN_JSON: Final = re.compile(r"[^ -~\n]")
"""`json.dumps` has escaped the line breaks in strings. The others are its own."""
_TRACEBACK: Final = re.compile(r"\n(?= *(?:\+ Exception Group )?Traceback \(most recent call last\):\n)")
_JOINERS: Final = "\u200c\u200d"
"""Persian, the Indic scripts and emoji need these two invisible characters."""


def escaped(text: str) -> str:
    r"""Return the text as one line, with Python's escapes for control characters, invisible characters and lone surrogates.

    A backslash stays as it is, so text that is escaped twice does not change again.

    >>> print(escaped("größe\x1b[2J\n\x9b\u2028\u202e\udcff"))
    größe\x1b[2J\n\x9b\u2028\u202e\udcff
    """
    return _replaced(_UNUSUAL, text, ascii)


def escaped_lines(text: str) -> str:
    r"""Escape a text that needs its lines, such as a traceback. All lines are indented, so none looks like the start of an entry.

    >>> escaped_lines("ValueError: a\nb\r")
    '    ValueError: a\n    b\\r'
    """
    return "\n".join(f"    {escaped(line)}" for line in text.split("\n"))


def log_entry(text: str) -> str:
    r"""Escape an entry of a log. Its message becomes one line. Only a traceback keeps its lines, and they are indented.

    >>> print(log_entry("group a\nb failed\nTraceback (most recent call last):\nValueError: a\nb"))
    group a\nb failed
        Traceback (most recent call last):
        ValueError: a
        b
    """
    message, *trace = _TRACEBACK.split(text, maxsplit=1)
    return "\n".join([escaped(message), *(escaped_lines(lines.rstrip("\n")) for lines in trace)])


def json_text(document: Any, indent: int | None = None) -> str:
    r"""Return a document as JSON. The same characters are escaped, in JSON's way, so a parser gets the exact values.

    >>> print(json_text(["größe\x7f\u202e"]))
    ["größe\u007f\u202e"]
    """
    return escaped_json(json.dumps(document, indent=indent, ensure_ascii=False))


def escaped_json(text: str) -> str:
    """Escape a text of JSON as `json_text` does."""
    if text.isascii() and "\x7f" not in text:  # JSON has no other control character in its strings
        return text
    if text.removesuffix("\n").isprintable():
        return text
    return _replaced(_UNUSUAL_IN_JSON, text, json.dumps)


def _replaced(candidates: re.Pattern[str], text: str, quoted: Callable[[str], str]) -> str:
    def replacement(found: re.Match[str]) -> str:
        sign = found[0]
        harmless = sign.isprintable() or sign in _JOINERS or unicodedata.category(sign) == "Zs"
        return sign if harmless else quoted(sign)[1:-1]

    return text if text.isprintable() else candidates.sub(replacement, text)


def escape_record(record: logging.LogRecord) -> bool:
    """A filter for a logger, which escapes each record as `log_entry` does.

    It protects a log whose handlers and formats belong to an application.
    """
    try:
        message = record.getMessage()
    except Exception:  # noqa: BLE001  # a filter's exception would reach the caller; the handler reports this one
        return True
    if (safe := log_entry(message)) != message:
        if isinstance(record.args, dict) and record.args:  # a log in JSON has these arguments as its fields
            record.msg = safe.replace("%", "%%")
        else:
            record.msg, record.args = safe, ()
    if record.exc_info and not record.exc_text:
        record.exc_text = escaped_lines(logging.Formatter().formatException(record.exc_info))
    return True


def count(number: int, noun: str) -> str:
    """Return a number with its noun.

    >>> count(1, "record"), count(3, "record")
    ('1 record', '3 records')
    """
    return f"{number} {noun}{'' if number == 1 else 's'}"


def size(number: int) -> str:
    """Write a number of bytes for people.

    >>> size(1), size(5 << 20)
    ('1 byte', '5.0 MB')
    """
    units = [(power, unit) for power, unit in enumerate(("KB", "MB", "GB", "TB"), 1) if number >= 1024**power]
    return f"{number / 1024 ** units[-1][0]:.1f} {units[-1][1]}" if units else count(number, "byte")
