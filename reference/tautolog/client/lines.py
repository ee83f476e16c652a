"""Reads lines of data from a pipe, which may be text as editors save it, or any bytes.

The marks of a text file are no data: a BOM, UTF-16, a CR at the end of a line. They count only in input that is text. Other bytes
pass unchanged, even if they begin like such a mark.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterator
from functools import partial
from typing import IO, Any, Final, TypeVar

from tautolog.client.errors import InvalidInput, Warn
from tautolog_files import MAX_LINE, UnreadableError, byte_lines, json_objects, lines

_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF32_LE: "utf-32",  # such a text is refused, and not sent as binary records
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")
_DOUBTFUL: Final = {
    "gzip": re.compile(rb"\x1f\x8b\x08"),
    "UTF-16 without a BOM": re.compile(rb"\0?(?:[\t\r\n -~]\0){4}"),
}
"""Beginnings of a file that is probably meant as text, but may be the data itself."""
Line = TypeVar("Line")


def of_data(stream: IO[bytes], warn: Warn, *, raw: bool = False, separator: bytes = b"") -> Iterator[tuple[int, bytes]]:
    """Yield each line with its number, and without its end. With `raw`, nothing is text, and only a line feed is left out.

    The first line that ends in CR tells whether the input is text. A text may have the bytes of `separator`.
    """
    buffered: Any = stream if hasattr(stream, "peek") else io.BufferedReader(stream)
    if raw:
        yield from _unchanged(buffered)
        return
    head = buffered.peek(1)
    for kind, start in _DOUBTFUL.items():
        if start.match(head):
            warn(f"the input looks like {kind}, and is sent unchanged: convert it first if it is text")
    found = _refusing(byte_lines(buffered, keep_cr=True)) if _is_marked_text(head) else _unchanged(buffered)
    began_as_text: bool | None = None
    only_crlf, warned = True, False
    for number, line in found:
        if not line.endswith(b"\r"):
            only_crlf = False
            yield number, line
            continue
        is_text = not _CONTROL.search(line.replace(separator, b""))
        began_as_text = is_text if began_as_text is None else began_as_text
        keeps_cr = not (began_as_text and (is_text or only_crlf))
        if is_text != began_as_text and not warned:
            warned = True
            effect = f"line {number} {'keeps' if keeps_cr else 'loses'} the CR at its end"
            warn(f"the input has both text and binary data, and {effect}: with --raw, each line keeps it")
        if keeps_cr:
            yield number, line
        elif number == 1 and b"\n" not in head and not buffered.peek(1):  # the whole input, with CR for each line end
            yield from enumerate(line[:-1].split(b"\r"), 1)
        else:
            yield number, line[:-1]


def of_json(stream: IO[bytes]) -> Iterator[tuple[int, str]]:
    """Yield each object with its first line's number. `jq` may have indented it, and the input may be compressed."""
    return _refusing(json_objects(lines(stream, unpacked=None), ""))


def _refusing(found: Iterator[Line]) -> Iterator[Line]:
    try:
        yield from found
    except UnreadableError as error:
        raise InvalidInput(str(error)) from None


def _unchanged(stream: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    for number, ended in enumerate(iter(partial(stream.readline, MAX_LINE + 1), b""), 1):
        line = ended.removesuffix(b"\n")
        if len(line) > MAX_LINE:
            raise InvalidInput(f"line {number} is longer than the limit of {MAX_LINE >> 20} MiB")
        yield number, line


def _is_marked_text(head: bytes) -> bool:
    """Whether the input begins with a BOM and continues as text in that encoding."""
    encoding = next((name for mark, name in _MARKS.items() if head.startswith(mark)), None)
    if encoding is None:
        return False
    try:
        text = codecs.getincrementaldecoder(encoding)().decode(head)
    except UnicodeDecodeError:
        return False
    # Most pairs of bytes are some character in UTF-16, but a text has at least a line end or a space from ASCII.
    return not _CONTROL.search(text.encode()) and (encoding == "utf-8" or b"\0" in head)
