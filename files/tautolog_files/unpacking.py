"""Opens a compressed stream so that it is read whole, or raises an error.

A file can have several streams in a row, as `pbzip2`, `pzstd` or `cat` write it. Python's `bz2` and `lzma` take a later
stream that is damaged near its start for trailing garbage, and end the file there in silence. They do the same at the
padding that xz allows. So only their decompressors are used here, and `xopen` reads gzip and zstd.
"""

from __future__ import annotations

import bz2
import io
import lzma
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from xopen import xopen

_SKIPPABLE_FRAME = re.compile(rb"[\x50-\x5f]\x2a\x4d\x18")
"""The beginning of a zstd file of `pzstd`, which `xopen` does not recognise."""


def unpacked(stream: io.BufferedReader[Any]) -> Any:
    """Return a binary file with the content of a compressed stream, or else the stream itself.

    Its reads raise `EOFError` if the stream is cut off, and the error of its codec if it is damaged.
    """
    head = stream.peek(1)
    if head.startswith(b"BZh"):
        return _Streams(stream, bz2.BZ2Decompressor)
    if head.startswith(b"\xfd7zXZ\0"):
        return _Streams(stream, partial(lzma.LZMADecompressor, lzma.FORMAT_XZ))
    if _SKIPPABLE_FRAME.match(head):
        return xopen(stream, "rb", threads=0, format="zst")
    return xopen(stream, "rb", threads=0)  # with threads, it would start programs


class _Streams(io.BufferedIOBase):
    """The content of all streams in a file. Only zero bytes may stand between them and after them."""

    def __init__(
        self, file: io.BufferedReader[Any], new_decompressor: Callable[[], bz2.BZ2Decompressor | lzma.LZMADecompressor]
    ) -> None:
        self._file = file
        self._new_decompressor = new_decompressor
        self._decompressor = new_decompressor()

    def read1(self, size: int = -1, /) -> bytes:
        while True:
            packed = b""
            if self._decompressor.eof:
                if not (packed := self._after_padding()):
                    return b""
                self._decompressor = self._new_decompressor()
            elif self._decompressor.needs_input and not (packed := self._file.read1()):
                raise EOFError
            if content := self._decompressor.decompress(packed, size):
                return content

    def _after_padding(self) -> bytes:
        """Return the first bytes of the next stream, or none at the end of the file."""
        rest = self._decompressor.unused_data.lstrip(b"\0")
        while not rest and (more := self._file.read1()):
            rest = more.lstrip(b"\0")
        return rest
