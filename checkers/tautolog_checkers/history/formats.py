"""Recognises the format of a file, and knows the readers and writers of all formats."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tautolog_checkers.history.edn import read_edn, with_line_feeds, write_edn
from tautolog_checkers.history.elle_json import read_elle_json
from tautolog_checkers.history.events import History
from tautolog_checkers.history.jsonl import read_lines, write_jsonl
from tautolog_checkers.history.loading import MAGIC, line_feeds, load
from tautolog_checkers.history.packed import read_packed, write_packed
from tautolog_checkers.history.polylin import read_polylin
from tautolog_checkers.history.porcupine import read_etcd, read_key_value
from tautolog_checkers.history.problems import Problems
from tautolog_files import expand

READERS: dict[str, Callable[[bytes, Problems], History]] = {
    "jsonl": read_lines,
    "edn": read_edn,
    "elle-json": read_elle_json,
    "porcupine-etcd": read_etcd,
    "porcupine-kv": read_key_value,
    "polylin": read_polylin,
    "packed": read_packed,
}
"""The names for `--format`."""

NAME = re.compile(r'"(?:[^"\\]|\\.)*"\s*:')
"""The beginning of a JSON object. A map of EDN can also begin with a string, but has no colon after it."""

_PREAMBLE = re.compile(rb"(?:\xef\xbb\xbf)?(?>[\s,]++|;.*+|#(?![ \t]*@)(?=[\s#]).*+)*+")
"""Blank lines and comments. The group is atomic, because in Python 3.11.2 `(?:…)*+` keeps what its failed last repetition has consumed."""
_POLYLIN = re.compile(r"#\s*@|\[\s*\d+\s*\]\s*(?:call|return)")

WRITERS = {".jsonl": write_jsonl, ".edn": write_edn, ".packed": write_packed}
"""The suffixes of formats that can be written."""


def recognise(data: bytes) -> str:
    """Recognise the format of a document. The default is JSON Lines."""
    if data.startswith(MAGIC):
        return "packed"
    start = _PREAMBLE.match(data).end()  # type: ignore[union-attr]  # it matches the empty text, too
    head = data[start : start + 4096].decode(errors="replace")
    line = head.partition("\n")[0]
    if _POLYLIN.match(line):
        return "polylin"
    if line.startswith(("INFO", "WARN", "ERROR")):
        return "porcupine-etcd"
    if line.startswith("{:process") and ':key "' in line and ":time" not in line:
        return "porcupine-kv"
    return _nested(head)


def _nested(bare: str) -> str:
    """Distinguish JSON Lines, one JSON array and EDN."""
    inner = bare.lstrip("[( \t\r\n,")
    opened = inner[1:].lstrip(" \t\r\n,") if inner.startswith("{") else ""
    if bare.startswith("(") or inner.startswith(("#", ";")) or opened.startswith((":", ";", "#")):
        return "edn"
    if opened.startswith('"') and not NAME.match(opened):
        return "edn"
    if bare.startswith("["):
        return "elle-json" if opened or inner.startswith("]") else "edn"
    return "jsonl"


COPIES = {"edn": 2, "elle-json": 1, "porcupine-etcd": 2, "porcupine-kv": 2, "polylin": 2, "packed": 2}
"""How many copies of the text a reader needs before it has the first event. The file itself is not counted."""
LINE = 64
"""How many bytes a line needs in memory in addition to its text."""


def _room(data: bytes, name: str) -> int:
    """Estimate how much memory the reader needs at least, in steps that cannot be interrupted."""
    copies = COPIES.get(name, 0)
    return copies * len(data) + (data.count(b"\n") * LINE if copies > 1 else 0)


def _line_feeds(name: str | None, data: bytes) -> bytes:
    """Only in EDN can a string have a CR without an escape."""
    plain = line_feeds(data)
    return with_line_feeds(data) if (name or recognise(plain)) in {"edn", "porcupine-kv"} else plain


def read_history(
    path: str | Path,
    *,
    format: str | None = None,  # noqa: A002  # the command line's word
    lenient: bool = False,
    look: Callable[[], None] | None = None,
    room: Callable[[int], None] | None = None,
) -> History:
    """Read a history in any format.

    Args:
        path: a file or a pipe. A compressed file is unpacked.
        format: one of `READERS`. Recognised by content if it is not given.
        lenient: skip malformed events and count them.
        look: called from time to time; may raise an exception to stop.
        room: called with the number of bytes that will be needed next; may raise an exception to stop.

    Raises:
        HistoryError: the file is malformed.
        OSError: the file cannot be read.
        KeyError: there is no such format.

    """
    if room is not None:
        room(expand(path).stat().st_size)
    data = load(path, partial(_line_feeds, format))
    name = format or recognise(data)
    if room is not None:
        room(_room(data, name))
    return READERS[name](data, Problems(str(path), lenient=lenient, look=look))
