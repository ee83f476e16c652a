"""Checks whether one Protobuf schema can read the data of another, by the rules of Confluent's registry.

Fields are matched by number, so they may be added, removed and renamed. These changes are incompatible:

| change | reason |
|---|---|
| another package, or a removed message | a record names its message, and generated code looks for that name |
| a type with another encoding, or a message with another name | the bytes mean something else |
| a `required` field is added or removed | one side refuses the message |
| a number becomes `repeated`, or single | a list of numbers is packed |
| a field of a `oneof` is removed, or independent fields meet in one | the reader cannot tell, or drops, what was set |
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

_SAME_ENCODING: Final = (
    ("int32", "uint32", "int64", "uint64", "bool", "enum"),
    ("sint32", "sint64"),
    ("fixed32", "sfixed32"),
    ("fixed64", "sfixed64"),
    ("string", "bytes"),
)
_ENCODINGS: Final = {name: names[0] for names in _SAME_ENCODING for name in names}
_NEVER_PACKED: Final = frozenset({"string", "message", "group"})


def read_problem(reader: list[str], writer: list[str]) -> str | None:
    """Say why `reader` cannot read the data of `writer`. Each is a descriptor in Base64, followed by its references."""
    return ", ".join(_Comparison(_Schema(reader), _Schema(writer)).problems()) or None


class _Schema:
    """`messages` has those of all files by full name, and `own` the names of those in the root file."""

    def __init__(self, descriptors: list[str]) -> None:
        files = [FileDescriptorProto.FromString(base64.b64decode(text)) for text in descriptors]
        self.package = files[0].package
        self.messages: dict[str, Any] = {}
        self._local_names: dict[str, str] = {}
        names = [list(self._add(file.package, "", file.message_type)) for file in files]
        self.own = names[0]

    def _add(self, package: str, scope: str, messages: Iterable[Any]) -> Iterator[str]:
        for message in messages:
            local_name = scope + message.name
            name = f"{package}.{local_name}".removeprefix(".")
            self.messages[name] = message
            self._local_names[name] = local_name
            yield name
            yield from self._add(package, f"{local_name}.", message.nested_type)

    def local_name(self, name: str) -> str:
        """A referenced message may move to another package. A built-in one has only its full name."""
        return self._local_names.get(name, name)

    def is_map_entry(self, name: str) -> bool:
        return name in self.messages and self.messages[name].options.map_entry


class _Comparison:
    def __init__(self, reader: _Schema, writer: _Schema) -> None:
        self._reader = reader
        self._writer = writer
        self._compared: set[tuple[str, str]] = set()

    def problems(self) -> Iterator[str]:
        if self._reader.package != self._writer.package:
            yield f"PACKAGE_CHANGED from {self._writer.package!r} to {self._reader.package!r}"
            return
        for name in self._writer.own:
            if self._writer.is_map_entry(name):  # it is compared with its field
                continue
            if name in self._reader.messages:
                yield from self._messages(name, name)
            else:
                yield f"MESSAGE_REMOVED at {name}"

    def _messages(self, read_name: str, written_name: str) -> Iterator[str]:
        if (read_name, written_name) in self._compared:
            return
        self._compared.add((read_name, written_name))
        read = self._reader.messages[read_name]
        written = self._writer.messages[written_name]
        read_fields = {field.number: field for field in read.field}
        written_fields = {field.number: field for field in written.field}
        for number in sorted(read_fields.keys() ^ written_fields.keys()):
            field = read_fields[number] if number in read_fields else written_fields[number]
            if field.label == FieldDescriptorProto.LABEL_REQUIRED:
                change = "ADDED" if number in read_fields else "REMOVED"
                yield f"REQUIRED_FIELD_{change} at {read_name}.{field.name}"
        for number in sorted(read_fields.keys() & written_fields.keys()):
            yield from self._fields(read_fields[number], written_fields[number], read_name)
        yield from _oneof_problems(read, written, read_name)

    def _fields(self, read: Any, written: Any, message_name: str) -> Iterator[str]:
        place = f"{message_name}.{read.name}"
        encoding = _encoding(read)
        if encoding != _encoding(written):
            yield f"FIELD_KIND_CHANGED at {place}"
        elif encoding not in _NEVER_PACKED and _is_repeated(read) != _is_repeated(written):
            yield f"FIELD_NUMERIC_LABEL_CHANGED at {place}"
        elif encoding in {"message", "group"}:
            yield from self._field_types(read.type_name.removeprefix("."), written.type_name.removeprefix("."), place)

    def _field_types(self, read_name: str, written_name: str, place: str) -> Iterator[str]:
        are_maps = self._reader.is_map_entry(read_name) and self._writer.is_map_entry(written_name)
        has_same_name = self._reader.local_name(read_name) == self._writer.local_name(written_name)
        if not (
            read_name == written_name or has_same_name or are_maps
        ):  # the entry type of a map is named after its field
            yield f"FIELD_NAMED_TYPE_CHANGED at {place}"
        elif read_name in self._reader.messages and written_name in self._writer.messages:
            yield from self._messages(read_name, written_name)


def _oneof_problems(read: Any, written: Any, message_name: str) -> Iterator[str]:
    read_oneofs = _oneofs(read)
    written_oneofs = _oneofs(written)
    # The fields of one group exclude each other in the written data.
    groups: dict[int, int | str] = {field.number: field.number for field in written.field}
    groups |= {number: name for name, numbers in written_oneofs.items() for number in numbers}
    read_numbers = {field.number for field in read.field}
    for name, numbers in written_oneofs.items():
        still_exists = name in read_oneofs or any(numbers & members for members in read_oneofs.values())
        if still_exists and numbers - read_numbers:
            yield f"ONEOF_FIELD_REMOVED at {message_name}.{name}"
    for name, numbers in read_oneofs.items():
        if len({groups[number] for number in numbers if number in groups}) > 1:
            yield f"MULTIPLE_FIELDS_MOVED_TO_ONEOF at {message_name}.{name}"


def _oneofs(message: Any) -> dict[str, set[int]]:
    """The numbers of the fields of each `oneof`. protoc also makes one for each `optional` field, which is left out."""
    oneofs: dict[str, set[int]] = {}
    for field in message.field:
        if field.HasField("oneof_index") and not field.proto3_optional:
            oneofs.setdefault(message.oneof_decl[field.oneof_index].name, set()).add(field.number)
    return oneofs


def _encoding(field: Any) -> str:
    name: str = FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    return _ENCODINGS.get(name, name)


def _is_repeated(field: Any) -> bool:
    return bool(field.label == FieldDescriptorProto.LABEL_REPEATED)
