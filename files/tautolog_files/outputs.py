"""Decides whether a command may write a file that the user has named.

A slip in a shell easily names an input as the output: `check h.jsonl --html h.jsonl`, or `check --html *.jsonl`. So an
output replaces only a file of its own kind, and is never another file of the same command. An empty file, a pipe and a
device have nothing to lose.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_BEGINNING_BYTES: Final = 4096


class FileKind(NamedTuple):
    """`name` has its article. `beginning` matches the first bytes of such a file."""

    name: str
    beginning: bytes

    def includes(self, path: Path) -> bool:
        """Whether this is a regular file of this kind."""
        with suppress(OSError):
            if path.is_file():  # a pipe can be read only once
                with path.open("rb") as file:
                    return re.match(self.beginning, file.read(_BEGINNING_BYTES)) is not None
        return False


NO_FILE: Final = FileKind("", rb"(?!)")
"""For an output that replaces nothing, because an earlier one may be the only evidence of a loss."""
ANY_FILE: Final = FileKind("a file", rb"")
"""For an output without a fixed beginning."""
HTML: Final = FileKind("an HTML page", rb"(?i)<!doctype html")
JUNIT: Final = FileKind("a JUnit report", rb"(<\?xml[^>]*>)?\s*<testsuite")


def require_replaceable(path: Path, kind: FileKind) -> None:
    """Raise `FileExistsError` if writing or removing this file would destroy one of another kind."""
    if os.path.isfile(path) and path.stat().st_size and not kind.includes(path):  # noqa: PTH113  # `is_file` can raise
        cause = "the file exists" if kind is NO_FILE else f"the file exists, and is not {kind.name}"
        raise FileExistsError(errno.EEXIST, f"{cause}: delete it or choose another name", str(path))


def is_same_file(first: Path, second: Path) -> bool:
    """Whether both paths lead to one regular file, or would do so once it is created."""
    try:
        return first.samefile(second) and first.is_file()
    except OSError:
        return os.path.realpath(first) == os.path.realpath(second)
