"""Turns the bytes of a file or a pipe into pieces of UTF-8. The content decides how, never the name."""

from __future__ import annotations

import codecs
import io
import os
import re
import zlib
from collections.abc import Generator, Iterator
from contextlib import nullcontext
from functools import partial
from importlib import import_module
from itertools import chain
from typing import Any

from tautolog_files.errors import UnreadableError, size_text
from tautolog_files.paths import Source, expand, name_of

_PIECE = 1 << 18
_RATIO, _RATIO_FROM = 200, 256 << 20  # what people bring compresses less, or is small
_HEAD = 10  # the longest signature

_COMPRESSIONS = {
    "gzip": (re.compile(rb"\x1f\x8b\x08"), "gzip"),
    "bzip2": (re.compile(rb"BZh[1-9](1AY&SY|\x17rE8P\x90)"), "bz2"),
    "xz": (re.compile(rb"\xfd7zXZ\x00"), "lzma"),
    "zstd": (re.compile(rb"\x28\xb5\x2f\xfd"), None),
    "lz4": (re.compile(rb"\x04\x22\x4d\x18"), None),
    "zip": (re.compile(rb"PK\x03\x04"), None),
    "7z": (re.compile(rb"7z\xbc\xaf\x27\x1c"), None),
    "tar": (re.compile(rb".{257}ustar(\x0000|  \x00)", re.DOTALL), None),
}
"""Name -> its signature, and the module of the standard library that reads it."""
_LAYERS = 2  # a download may compress a compressed file again

_MARKS = (  # UTF-32 is first, because its mark begins with that of UTF-16
    (codecs.BOM_UTF32_LE, "UTF-32-LE"),
    (codecs.BOM_UTF32_BE, "UTF-32-BE"),
    (codecs.BOM_UTF16_LE, "UTF-16-LE"),
    (codecs.BOM_UTF16_BE, "UTF-16-BE"),
)
_PLAIN = re.compile(r"[\t\r\n -~]")
_CONTROL = re.compile(r"[\x00-\x08\x0e-\x1a\x1c-\x1f]")


def utf8_pieces(source: Source, unpacked: int | None) -> Generator[bytes]:
    """Yield the content as soon as it arrives: unpacked, without a BOM, and as UTF-8 if it was UTF-16 or UTF-32.

    Other bytes pass unchanged. A compressed file may unpack to `unpacked` bytes, and a large one to 200 times its
    size. With None it has neither limit, which suits a caller that keeps nothing in memory.
    """
    name = name_of(source)
    try:
        with expand(source).open("rb") if isinstance(source, str | os.PathLike) else nullcontext(source) as file:
            pieces: Iterator[bytes] = iter(partial(getattr(file, "read1", file.read), _PIECE), b"")
            head = _head(pieces)
            layers = 0
            while kind := next((kind for kind, (start, _) in _COMPRESSIONS.items() if start.match(head)), None):
                layers += 1
                if layers > _LAYERS:
                    raise UnreadableError(name, f"it is compressed more than {_LAYERS} times: unpack it first")
                pieces = _unpack(chain([head], pieces), kind, name, unpacked)
                head = _head(pieces)
            if encoding := _wide_encoding(head):
                pieces = _recode(chain([head], pieces), encoding, name)
                head = _head(pieces)
            yield head.removeprefix(codecs.BOM_UTF8)
            yield from pieces
    except OSError as error:
        raise UnreadableError(name, f"cannot read it: {error.strerror or error}") from error


def _head(pieces: Iterator[bytes]) -> bytes:
    """Read enough to recognise the content, but do not wait for a second line, because a person may be typing."""
    head = b""
    for piece in pieces:
        head += piece
        if len(head) >= _HEAD or b"\n" in head:
            break
    return head


class _Stream(io.RawIOBase):
    """Pieces as a file, for the decompressors."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = memoryview(b"")
        self.taken = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._pieces, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        self.taken += size
        return size


def _unpack(pieces: Iterator[bytes], kind: str, name: str, limit: int | None) -> Iterator[bytes]:
    module_name = _COMPRESSIONS[kind][1]
    if module_name is None:
        raise UnreadableError(name, f"it is a {kind} file: unpack it first (gzip, bzip2 and xz need no unpacking)")
    try:
        module = import_module(module_name)
    except ImportError:  # bz2 and lzma are optional parts of Python
        raise UnreadableError(name, f"it is a {kind} file, which this Python cannot read: unpack it first") from None
    size, packed = 0, _Stream(pieces)
    try:
        with module.open(io.BufferedReader(packed)) as file:
            while piece := file.read1(_PIECE):
                size += len(piece)
                if limit is not None and size > min(limit, max(_RATIO_FROM, _RATIO * packed.taken)):
                    most = size_text(limit) if size > limit else f"{_RATIO} times its size"
                    raise UnreadableError(name, f"it unpacks to more than the limit of {most}: unpack it first")
                yield piece
    except EOFError as error:
        raise UnreadableError(name, f"the {kind} file is cut off: get a complete copy") from error
    except (OSError, zlib.error, getattr(module, "LZMAError", OSError)) as error:
        raise UnreadableError(name, f"the {kind} file is damaged: {error}; get an intact copy") from error
    except MemoryError:  # also because the header of an xz file says how much to allocate
        raise UnreadableError(name, f"the {kind} file needs more memory than there is: unpack it first") from None


def _wide_encoding(head: bytes) -> str | None:
    """Recognise UTF-16 and UTF-32 by the BOM, or else by a beginning that is mostly ASCII in that encoding."""
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding
    sample = head[:1024]
    if b"\0" not in sample:
        return None
    for _, encoding in _MARKS:
        try:
            text = codecs.getincrementaldecoder(encoding)().decode(sample)
        except UnicodeDecodeError:
            continue
        if len(text) > 1 and not _CONTROL.search(text) and 2 * len(_PLAIN.findall(text)) > len(text):
            return encoding
    return None


def _recode(pieces: Iterator[bytes], encoding: str, name: str) -> Iterator[bytes]:
    try:
        for text in codecs.iterdecode(pieces, encoding):
            yield text.encode()
    except UnicodeDecodeError as error:
        raise UnreadableError(
            name, f"it begins as {encoding}, but is not valid {encoding}: {error.reason}; save it as UTF-8"
        ) from error
