"""Turns the bytes of a file or a pipe into pieces of UTF-8. The content decides how, never the name.

`unpacking.py` unpacks, and `webencodings` follows the BOM. This module adds the limits, and errors that name their
cause.
"""

from __future__ import annotations

import codecs
import io
import os
import re
from collections.abc import Generator, Iterator
from contextlib import nullcontext
from itertools import chain
from typing import IO, Any

from tautolog_files.errors import UnreadableError, size_text
from tautolog_files.paths import Source, expand, name_of

_PIECE = 1 << 18
_RATIO, _RATIO_FROM = 200, 256 << 20  # what people bring compresses less, or is small
_HEAD = 16  # enough for a signature

_REFUSED = {
    "it is an archive, or is compressed twice or with lz4: unpack it first": re.compile(
        rb"PK\x03\x04|7z\xbc\xaf|.{257}ustar[\0 ]|\x04\x22\x4d\x18|\x1f\x8b\x08|BZh[1-9]1AY|\xfd7zXZ|\x28\xb5\x2f\xfd"
        rb"|[\x50-\x5f]\x2a\x4d\x18",
        re.DOTALL,
    ),
    "it is UTF-32: save it as UTF-8": re.compile(
        rb"\xff\xfe\0\0|\0\0\xfe\xff|.{0,256}([\t\r\n -~]\0\0\0){2}", re.DOTALL
    ),
    "it is UTF-16 without a BOM: save it as UTF-8": re.compile(
        rb"(?!\xff\xfe|\xfe\xff).{0,256}([\t\r\n -~]\0){2}", re.DOTALL
    ),
}
"""The beginnings of files that the libraries pass on unchanged. A parser would misread them, or blame their content."""


def utf8_pieces(source: Source, unpacked: int | None) -> Generator[bytes]:
    """Yield the content as soon as it arrives: unpacked, without a BOM, and as UTF-8 if it was UTF-16 with a BOM.

    Other bytes pass unchanged. A compressed file may unpack to `unpacked` bytes, and a large one to 200 times its
    size. With None it has neither limit, which suits a caller that keeps nothing in memory. There is at least one piece.
    """
    name = name_of(source)
    try:
        with expand(source).open("rb") if isinstance(source, str | os.PathLike) else nullcontext(source) as file:
            pieces = _unpack(file, name, unpacked)
            head = next(pieces, b"")
            for cause, beginning in _REFUSED.items():
                if beginning.match(head):
                    raise UnreadableError(name, cause)
            pieces = _recode(chain([head], pieces), name)
            yield next(pieces, b"")
            yield from pieces
    except OSError as error:
        raise UnreadableError(name, f"cannot read it: {error.strerror or error}") from error


class _Nameless(io.RawIOBase):
    """A file without its name, because `xopen` would trust the suffix. It counts its bytes, and leaves the file open."""

    def __init__(self, file: IO[bytes]) -> None:
        self._read = getattr(file, "read1", file.read)
        self.taken = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = piece = self._read(len(buffer))
        # `xopen` looks only at the first read. That must not wait for a second line, because a person may be typing.
        while not self.taken and piece and len(data) < _HEAD and b"\n" not in data:
            piece = self._read(len(buffer) - len(data))
            data += piece
        buffer[: len(data)] = data
        self.taken += len(data)
        return len(data)


def _unpack(file: IO[bytes], name: str, limit: int | None) -> Iterator[bytes]:
    from tautolog_files.unpacking import unpacked  # noqa: PLC0415  # it loads all codecs, which takes time

    packed = _Nameless(file)
    stream = io.BufferedReader(packed, _PIECE)
    opened = unpacked(stream)
    is_limited = opened is not stream
    size = 0
    with opened:
        while piece := _read(opened, name):
            size += len(piece)
            if is_limited and limit is not None and size > min(limit, max(_RATIO_FROM, _RATIO * packed.taken)):
                bound = size_text(limit) if size > limit else f"{_RATIO} times its size"
                raise UnreadableError(name, f"it unpacks to more than the limit of {bound}: unpack it first")
            yield piece


def _read(opened: io.BufferedIOBase, name: str) -> bytes:
    try:
        return opened.read1(_PIECE)
    except EOFError as error:
        raise UnreadableError(name, "the compressed file is cut off: get a complete copy") from error
    except MemoryError:  # also because the header of an xz file says how much to allocate
        raise UnreadableError(name, "the compressed file needs more memory than there is: unpack it first") from None
    except Exception as error:  # each codec has its own class of errors
        if isinstance(error, OSError) and error.errno:
            raise
        raise UnreadableError(name, f"the compressed file is damaged: {error}; get an intact copy") from error


def _recode(pieces: Iterator[bytes], name: str) -> Iterator[bytes]:
    import webencodings  # noqa: PLC0415  # as for the codecs

    # Any bytes survive the way through Latin-1, or through UTF-8 with escapes. A reader of lines can then name the line.
    unmarked = webencodings.Encoding("latin-1", codecs.lookup("latin-1"))
    try:
        texts, encoding = webencodings.iter_decode(pieces, unmarked, errors="surrogateescape")
        target = "latin-1" if encoding is unmarked else "utf-8"
        errors = "surrogateescape" if encoding.name == "utf-8" else "strict"
        for text in texts:
            yield text.encode(target, errors)
    except UnicodeError as error:
        raise UnreadableError(name, "it begins as UTF-16, but is not valid UTF-16: save it as UTF-8") from error
