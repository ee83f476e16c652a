"""Compiles the decoder of one message in one version: it writes the source of a Python function.

The function reads directly into the message classes. Consecutive fields of fixed size are one `struct` call. Each
length is checked when it is read: it must be inside the frame, and an array must fit into the rest of the frame
before the first element is created. If the function reads past the end, it fails with `IndexError` or
`struct.error`. `tautolog.protocol.codec` converts these to a message.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final

from tautolog.protocol.primitives import MOST_ELEMENTS, Malformed
from tautolog.protocol.schema import Field, Message
from tautolog.protocol.source import FORMATS, Fields, Source, present, size_of, tagged

FAILURES: Final = (IndexError, struct.error, UnicodeDecodeError, Malformed)
"""The exceptions of a decoder that reads invalid bytes."""


def decoder(api: str, message: Message, version: int) -> tuple[Callable[..., Any], list[Fields]]:
    """Return `decode(data: memoryview, position) -> (message, position after it)`, and the fields that each of its lines reads."""
    writer = _Decoder(api, message, version)
    return writer.source.compile(f"<decode {message.name} {version}>"), writer.source.fields


def least_size(fields: tuple[Field, ...], version: int, *, flexible: bool) -> int:
    """The minimum size of a structure in bytes. The decoder uses it to check the length of an array."""
    total = 1 if flexible else 0
    for field in present(fields, version):
        if field.array:
            total += 1 if flexible else 4
        elif field.is_struct:
            inner = least_size(field.fields, version, flexible=flexible)
            total += 1 if version in field.nullable else inner
        elif field.type in FORMATS:
            total += size_of(FORMATS[field.type])
        elif field.type == "string":
            total += 1 if flexible else 2
        else:
            total += 1 if flexible else 4
    return total


class _Decoder:
    def __init__(self, api: str, message: Message, version: int) -> None:
        self.version = version
        self.flexible = version in message.flexible
        self.source = Source(api, "def decode(b, o):", FAILURES, "o")
        self.fixed: list[tuple[str, str, str]] = []  # target, format, path
        self.source.line(1, "end = len(b)", "")
        self.bounded = message.kind == "request"
        if self.bounded:
            self.source.line(1, f"room = {MOST_ELEMENTS}", "")
        self.structure(message.name, message.fields, 0, 1, "")
        self.source.line(1, "return m0, o", "")

    def structure(self, name: str, fields: tuple[Field, ...], depth: int, indent: int, path: str) -> None:
        """Read one structure into `m<depth>`."""
        target = f"m{depth}"
        self.source.line(indent, f"{target} = new({self.source.message(name)})", path)
        here = present(fields, self.version)
        tags = tagged(fields, self.version)
        read = {field.name for field in here}
        for field in fields:
            if field.name not in read:
                self.source.line(indent, f"{target}.{field.name} = {self.source.default(field)}", path)
        for field in here:
            self.field(field, f"{target}.{field.name}", depth, indent, f"{path}.{field.name}".lstrip("."))
        if self.flexible:
            self.tag_section(tags, depth, indent, path)
        self.flush(indent)

    def field(self, field: Field, target: str, depth: int, indent: int, path: str) -> None:
        """Read one field into `target`."""
        nullable = self.version in field.nullable
        if field.array:
            self.array(field, target, depth, indent, path)
        elif not field.is_struct:
            self.primitive(field.type, target, indent, path, nullable=nullable)
        elif nullable:
            self.read("n", "b", indent, path)
            self.source.line(indent, f"if n < 0: {target} = None", path)
            self.source.line(indent, "else:", path)
            self.structure(field.type, field.fields, depth + 1, indent + 1, path)
            self.source.line(indent + 1, f"{target} = m{depth + 1}", path)
        else:
            self.structure(field.type, field.fields, depth + 1, indent, path)
            self.source.line(indent, f"{target} = m{depth + 1}", path)

    def primitive(self, kind: str, target: str, indent: int, path: str, *, nullable: bool) -> None:
        """Read one primitive. Fields of fixed size are collected in `fixed`."""
        if kind in FORMATS:
            self.fixed.append((target, FORMATS[kind], path))
            return
        string = kind == "string"
        self.length("h" if string else "i", "read_string_length" if string else "read_varint", indent, path)
        line = self.source.line
        line(indent, "if n:" if self.flexible else "if n >= 0:", path)
        line(indent + 1, "e = o + n - 1" if self.flexible else "e = o + n", path)
        line(indent + 1, "if e > end: raise too_long(e - o, end - o)", path)
        value = {"string": "b[o:e].tobytes().decode()", "bytes": "b[o:e].tobytes()", "records": "b[o:e]"}[kind]
        line(indent + 1, f"{target} = {value}; o = e", path)
        self.null(target, indent, path, nullable=nullable)

    def array(self, field: Field, target: str, depth: int, indent: int, path: str) -> None:
        """Read an array: compare its length with the remaining bytes, then read its elements."""
        self.length("i", "read_varint", indent, path)
        line = self.source.line
        line(indent, "if n:" if self.flexible else "if n >= 0:", path)
        inner = indent + 1
        if self.flexible:
            line(inner, "n -= 1", path)
        if field.is_struct:
            least = least_size(field.fields, self.version, flexible=self.flexible)
        elif field.type in FORMATS:
            least = size_of(FORMATS[field.type])
        else:
            least = 1 if self.flexible else 2
        line(inner, f"if n * {max(least, 1)} > end - o: raise too_many(n, end - o)", path)
        self.count(inner, path)
        if field.type in FORMATS and field.type != "uuid":
            line(inner, f'{target} = list(unpack_from(f">{{n}}{FORMATS[field.type]}", b, o)); o += n * {least}', path)
        else:
            line(inner, f"{target} = l{depth} = []; c{depth} = n", path)
            line(inner, f"while c{depth}:", path)  # most arrays are too short to pay for a `range`
            line(inner + 1, f"c{depth} -= 1", path)
            if field.is_struct:
                self.structure(field.type, field.fields, depth + 1, inner + 1, path)
                line(inner + 1, f"l{depth}.append(m{depth + 1})", path)
            else:
                self.primitive(field.type, "w", inner + 1, path, nullable=False)
                self.flush(inner + 1)
                line(inner + 1, f"l{depth}.append(w)", path)
        self.null(target, indent, path, nullable=self.version in field.nullable)

    def count(self, indent: int, path: str) -> None:
        """Count `n` elements or tagged fields for the limit of a request."""
        if self.bounded:
            self.source.line(indent, "room -= n", path)
            self.source.line(indent, "if room < 0: raise above_limit(-room)", path)

    def length(self, fmt: str, rare: str, indent: int, path: str) -> None:
        """Read a length into `n`. In the flexible encoding it is the length plus one."""
        if not self.flexible:
            self.read("n", fmt, indent, path)
            return
        self.read("n", "B", indent, path)
        self.source.line(indent, f"if n > 127: n, o = {rare}(b, o - 1)", path)

    def null(self, target: str, indent: int, path: str, *, nullable: bool) -> None:
        """Write the branch for a length that means null."""
        if self.flexible:
            self.source.line(indent, f"else: {target} = None" if nullable else "else: raise bad_length(-1)", path)
            return
        if nullable:
            self.source.line(indent, f"elif n == -1: {target} = None", path)
        self.source.line(indent, "else: raise bad_length(n)", path)

    def tag_section(self, tags: list[Field], depth: int, indent: int, path: str) -> None:
        """Read the tagged fields. Unknown fields are skipped. A known field must have exactly its announced size."""
        line = self.source.line
        where = f"{path}.tagged fields".lstrip(".")
        self.read("n", "B", indent, where)
        if not tags:
            line(indent, "if n:", where)
            line(indent + 1, "if n > 127: n, o = read_varint(b, o - 1)", where)
            self.count(indent + 1, where)
            line(indent + 1, "o = skip_tags(b, o, n)", where)
            return
        inner = indent + 2
        tag, size, start = f"t{depth}", f"s{depth}", f"p{depth}"
        line(indent, "if n:", where)
        line(indent + 1, "if n > 127: n, o = read_varint(b, o - 1)", where)
        self.count(indent + 1, where)
        line(indent + 1, "for _ in range(n):", where)
        line(inner, f"{tag}, o = read_varint(b, o)", where)
        line(inner, f"{size}, o = read_varint(b, o)", where)
        line(inner, f"if {size} > end - o: raise too_long({size}, end - o)", where)
        line(inner, f"{start} = o", where)
        for index, field in enumerate(tags):
            own = f"{path}.{field.name}".lstrip(".")
            line(inner, f"{'elif' if index else 'if'} {tag} == {field.tag}:", own)
            self.field(field, f"m{depth}.{field.name}", depth, inner + 1, own)
            self.flush(inner + 1)
        line(inner, f"else: o += {size}", where)
        line(inner, f"if o - {start} != {size}: raise wrong_size({tag}, {size}, o - {start})", where)

    def read(self, target: str, fmt: str, indent: int, path: str) -> None:
        """Read a fixed-size value that the next line needs, together with the fixed fields before it."""
        self.fixed.append((target, fmt, path))
        self.flush(indent)

    def flush(self, indent: int) -> None:
        """Write one `unpack` for all fields in `fixed`."""
        if not self.fixed:
            return
        fields = tuple((path, size_of(fmt)) for _, fmt, path in self.fixed)
        total = sum(size for _, size in fields)
        if len(self.fixed) == 1 and self.fixed[0][1] == "B":
            text = f"{self.fixed[0][0]} = b[o]; o += 1"
        else:
            unpack = self.source.struct("unpack_from", "".join(fmt for _, fmt, _ in self.fixed))
            targets = ", ".join(target for target, _, _ in self.fixed) + ("," if len(self.fixed) == 1 else "")
            text = f"{targets} = {unpack}(b, o); o += {total}"
        self.source.line(indent, text, fields)
        self.fixed.clear()
