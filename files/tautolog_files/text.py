"""Reads text by blocks, by lines or whole, in bounded memory."""

from __future__ import annotations

import codecs
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing

from tautolog_files.decoding import utf8_pieces
from tautolog_files.errors import UnreadableError, size_text
from tautolog_files.paths import Source, name_of

MAX_LINE = 64 << 20
"""Bytes in a line."""
MAX_LONG_LINE = 256 << 20
"""Bytes in a line that may hold a whole history, or a record of any size with its escapes."""
MAX_FILE = 16 << 20
"""Bytes in a file that is read whole, after unpacking."""
MAX_UNPACKED = 4 << 30
"""Bytes that a compressed file may unpack to."""


def blocks(
    source: Source, *, limit: int = MAX_LINE, unpacked: int | None = MAX_UNPACKED, keep_cr: bool = False
) -> Generator[tuple[int, bytes]]:
    r"""Yield blocks of whole lines, each with the number of its first line. Only the last may lack its line feed.

    The bytes are not validated as UTF-8. CRLF and CR become a line feed; with `keep_cr`, a CR is data.

    >>> from io import BytesIO
    >>> list(blocks(BytesIO("a\r\nb\rc".encode("utf-16"))))
    [(1, b'a\nb\n'), (3, b'c')]
    """
    with closing(utf8_pieces(source, unpacked)) as pieces:
        yield from blocks_of(pieces, name_of(source), limit=limit, keep_cr=keep_cr)


def blocks_of(pieces: Iterable[bytes], name: str, *, limit: int, keep_cr: bool = False) -> Iterator[tuple[int, bytes]]:
    """Like `blocks`, for a caller that has looked at the first of the `utf8_pieces` of the file `name`."""
    number, size = 1, 0
    begun: list[bytes] = []
    after_cr = False
    for raw in pieces:
        piece = raw
        if not keep_cr:
            if after_cr:
                piece = piece.removeprefix(b"\n")
            after_cr = raw.endswith(b"\r")
            if b"\r" in piece:
                piece = piece.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
        end = piece.rfind(b"\n") + 1
        if size + len(piece) > limit:
            for index, line in enumerate(piece.split(b"\n")):
                if len(line) + (0 if index else size) > limit:
                    cause = f"the line is longer than the limit of {size_text(limit)}"
                    raise UnreadableError(name, cause, number + index)
        if end:
            block = b"".join([*begun, piece[:end]])
            begun, size = [], 0
            yield number, block
            number += piece.count(b"\n")
        begun.append(piece[end:])
        size += len(piece) - end
    if size:
        block = b"".join(begun)
        begun.clear()
        yield number, block


def byte_lines(
    source: Source, *, limit: int = MAX_LINE, unpacked: int | None = MAX_UNPACKED, keep_cr: bool = False
) -> Generator[tuple[int, bytes]]:
    """Yield every line with its number and without its end, also blank lines and bytes that are no text."""
    with closing(blocks(source, limit=limit, unpacked=unpacked, keep_cr=keep_cr)) as all_blocks:
        for number, block in all_blocks:
            yield from enumerate(block.removesuffix(b"\n").split(b"\n"), number)


def lines(source: Source, *, limit: int = MAX_LINE, unpacked: int | None = MAX_UNPACKED) -> Generator[tuple[int, str]]:
    r"""Yield the lines that are not blank, each with its number and without its end.

    A BOM is skipped at the start of any line, because `cat` leaves one there for each file that it joins.

    >>> from io import BytesIO
    >>> list(lines(BytesIO(b"\xef\xbb\xbfa\n \nb\n")))
    [(1, 'a'), (3, 'b')]
    """
    name = name_of(source)
    with closing(blocks(source, limit=limit, unpacked=unpacked)) as all_blocks:
        for first, block in all_blocks:
            if block.isspace():
                continue
            for number, raw in enumerate(block.split(b"\n"), first):
                line = decode(raw.removeprefix(codecs.BOM_UTF8), name, number)
                if line and not line.isspace():
                    yield number, line


def read_text(source: Source, *, limit: int = MAX_FILE, latin1: bool = False) -> str:
    r"""Return a small file whole, with line feeds as line ends.

    With `latin1`, a file that is not UTF-8 is read as Latin-1, the encoding of Java properties.

    >>> from io import BytesIO
    >>> read_text(BytesIO(b"# f\xfcr\r\n"), latin1=True)
    '# für\n'
    """
    data = bytearray()
    with closing(utf8_pieces(source, None)) as pieces:
        for piece in pieces:
            data += piece
            if len(data) > limit:
                raise UnreadableError(name_of(source), f"it is larger than the limit of {size_text(limit)}")
    if b"\0" in data:
        raise UnreadableError(name_of(source), "it has a zero byte, so it is not text in UTF-8: save it as UTF-8")
    data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    try:
        return decode(data, name_of(source))
    except UnreadableError:
        if latin1:
            return data.decode("latin-1")
        raise


def decode(data: bytes | bytearray, name: str, line: int = 1) -> str:
    """Decode UTF-8 that begins in `line` of the file `name`."""
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        cause = f"the byte {data[error.start]:#04x} is not UTF-8: save the file as UTF-8"
        raise UnreadableError(name, cause, line + data.count(b"\n", 0, error.start)) from None
