"""Loads the bytes of a history from a file or a pipe."""

from __future__ import annotations

from codecs import BOM_UTF8
from contextlib import closing
from io import BytesIO
from itertools import chain
from pathlib import Path

from tautolog_checkers.history.problems import HistoryError
from tautolog_files import MAX_LONG_LINE, MAX_UNPACKED, UnreadableError, blocks_of, utf8_pieces

MAGIC = b"TAUTOLOG1\n"
"""The beginning of the packed format, the only one that is not text."""


def load(path: str | Path) -> bytes:
    """Return a packed history as it is, and any other as UTF-8 with line feeds.

    Raises:
        HistoryError: the file is damaged or beyond a limit.
        OSError: the file cannot be read.

    """
    try:
        with closing(utf8_pieces(path, MAX_UNPACKED)) as pieces, BytesIO() as data:
            head = next(pieces)
            if head.startswith(MAGIC):
                data.writelines(chain([head], pieces))
            else:
                for _, block in blocks_of(chain([head], pieces), str(path), limit=MAX_LONG_LINE):
                    # `cat` leaves the BOM of each file that it joins
                    data.write(
                        block if block.isascii() else block.removeprefix(BOM_UTF8).replace(b"\n" + BOM_UTF8, b"\n")
                    )
            return data.getvalue()
    except UnreadableError as error:
        raise error.os_error or HistoryError(str(path), error.line, "", error.cause) from None
    except MemoryError:
        raise HistoryError(str(path), 0, "", "it is larger than the memory that this process may use") from None
