"""Loads the bytes of a history from a file or a pipe."""

from __future__ import annotations

from codecs import BOM_UTF8
from collections.abc import Callable
from contextlib import closing
from io import BytesIO
from itertools import chain
from pathlib import Path

from tautolog_checkers.history.problems import HistoryError
from tautolog_files import MAX_LONG_LINE, MAX_UNPACKED, UnreadableError, blocks_of, utf8_pieces

MAGIC = b"TAUTOLOG1\n"
"""The beginning of the packed format, the only one that is not text."""


def line_feeds(data: bytes) -> bytes:
    """Replace each CR and CRLF by a line feed."""
    return data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")


def load(path: str | Path, mixed: Callable[[bytes], bytes] = line_feeds) -> bytes:
    """Return a packed history as it is, and any other as UTF-8 with line feeds.

    Args:
        path: a file or a pipe.
        mixed: converts a text with several kinds of line ends, of which some may be data.

    Raises:
        HistoryError: the file is damaged or beyond a limit.
        OSError: the file cannot be read.

    """
    try:
        with closing(utf8_pieces(path, MAX_UNPACKED)) as pieces, BytesIO() as data:
            head = next(pieces)
            if head.startswith(MAGIC):
                data.writelines(chain([head], pieces))
                return data.getvalue()
            only_cr = b"\r" in head and b"\n" not in head
            for _, block in blocks_of(chain([head], pieces), str(path), limit=MAX_LONG_LINE, keep_cr=not only_cr):
                # `cat` leaves the BOM of each file that it joins
                data.write(block if block.isascii() else block.removeprefix(BOM_UTF8).replace(b"\n" + BOM_UTF8, b"\n"))
            text = data.getvalue()
            if b"\r" not in text:
                return text
            if text.count(b"\r") == text.count(b"\n") == text.count(b"\r\n"):
                return text.replace(b"\r", b"")
            return mixed(text.replace(b"\r" + BOM_UTF8, b"\r"))
    except UnreadableError as error:
        raise error.os_error or HistoryError(str(path), error.line, "", error.cause) from None
    except MemoryError:
        raise HistoryError(str(path), 0, "", "there is not enough memory to load it") from None
