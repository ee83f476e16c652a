"""Reads the file of `--known`, and writes it for `--update-known`."""

from __future__ import annotations

import codecs
import os
import shutil
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tautolog.cli.errors import Usage
from tautolog.testing.conformance.report import known
from tautolog.testing.conformance.report.expected import ExpectedVerdicts
from tautolog.testing.conformance.report.rows import FixedResult
from tautolog_files import read_text

_ENCODINGS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    b"": "utf-8",
}
"""By the beginning of a file."""


class KnownFile:
    """The known `failures` and `differences`, and the `expected` verdicts. One that `is_updated` need not exist yet."""

    def __init__(self, path: Path | None, *, is_updated: bool = False) -> None:
        self.is_updated = is_updated
        self._path = path
        if is_updated and path is not None and (obstacle := _why_not_writable(path)):
            raise Usage(f"--known {path}: {obstacle}")
        self.failures, self.differences, self.expected = self._read()

    def _read(self) -> tuple[list[known.KnownFailure], list[known.KnownDifference], ExpectedVerdicts]:
        path = self._path
        content = "" if path is None or (self.is_updated and not path.exists()) else read_text(path)
        try:
            return known.parse(content), known.differences(content), ExpectedVerdicts(content)
        except ValueError as error:
            raise Usage(f"--known {path}, {error}") from None

    def update(self, tests: Sequence[FixedResult]) -> list[str]:
        """Let the file expect these results, and describe each change. Raises `Usage` or `UnreadableError`."""
        *_, before = self._read()  # the user may have edited it during the run
        verdicts = {test.name: test.verdict for test in tests if not (test.is_by_chance and test.name in before)}
        after = before.updated(verdicts)
        if after.content != before.content:
            self._write(after.content)
        self.expected = after
        return [
            f"test {name}: {', '.join(before.of(name)) or 'no line'} -> {', '.join(after.of(name))}"
            for name in verdicts
            if before.of(name) != after.of(name)
        ]

    def _write(self, content: str) -> None:
        """Replace the whole file or nothing, and keep its mode, its encoding, its line ends and a link to it."""
        assert self._path is not None
        path = Path(os.path.realpath(self._path))
        partial = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            partial.write_bytes(_encoded_like(path.read_bytes() if path.exists() else b"", content))
            with suppress(FileNotFoundError):
                shutil.copymode(path, partial)
            partial.replace(path)
        except OSError as error:
            raise Usage(f"--known {self._path}: {error.strerror}") from None
        finally:
            with suppress(OSError):
                partial.unlink()


def _why_not_writable(path: Path) -> str:
    """The reason, before the run has taken its time. A rename alone would also replace a file that is read-only."""
    path = Path(os.path.realpath(path))
    if not os.path.isdir(path.parent):  # noqa: PTH112  # unlike `Path.is_dir`, it raises no PermissionError
        return f"there is no folder {path.parent}"
    if not os.access(path.parent, os.W_OK | os.X_OK):
        return f"--update-known cannot write in the folder {path.parent}"
    if not os.path.lexists(path):
        return ""
    if not path.is_file():
        return "--update-known needs a regular file"
    if not path.stat().st_mode & stat.S_IWUSR or not os.access(path, os.R_OK | os.W_OK):
        return "--update-known cannot change a file that is read-only"
    saved = path.read_bytes()
    with suppress(UnicodeDecodeError):
        if "\0" not in saved.decode(_ENCODINGS[_mark_of(saved)]):
            return ""
    return "--update-known needs a file that is not compressed, in UTF-8 or in UTF-16 with a BOM"


def _mark_of(saved: bytes) -> bytes:
    return next(mark for mark in _ENCODINGS if saved.startswith(mark))


def _encoded_like(saved: bytes, content: str) -> bytes:
    mark = _mark_of(saved)
    encoding = _ENCODINGS[mark]
    if "\r\n".encode(encoding) in saved:
        content = content.replace("\n", "\r\n")
    return mark + content.encode(encoding)
