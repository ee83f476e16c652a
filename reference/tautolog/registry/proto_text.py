"""Prints a Protobuf descriptor as the text of a .proto file.

The serializers of Python, .NET and Confluent's for Node register a descriptor, but those of Go and KafkaJS can only read a text. Java's
serializer registers a text in which each map is a message with the option `map_entry`, and Go refuses that.
Protobuf's library for Python has no printer. protoc compiles the text to the same descriptor, so both spellings have one id.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, Final

from google.protobuf import message_factory, text_encoding, text_format, unknown_fields
from google.protobuf.descriptor_pb2 import Edition, FieldDescriptorProto

from tautolog.client.schemas.protobuf import PRINTED

_LAST_FIELD: Final = 2**29 - 1
_LAST_VALUE: Final = 2**31 - 1


def printed(file: Any, imports: Callable[[], Any]) -> str:
    """Return the text of a `FileDescriptorProto`. `imports` returns a pool with its imports; only a custom option needs it."""
    return "".join(f"{line}\n" for line in _Printer(file, cache(imports)).lines())


def _block(head: str, lines: Iterable[str]) -> list[str]:
    return [f"{head} {{", *(f"  {line}" for line in lines), "}"]


def _type(field: Any) -> str:
    return str(field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())


def _range(first: int, last: int, most: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last >= most else last}"


class _Printer:
    def __init__(self, file: Any, imports: Callable[[], Any]) -> None:
        self._file, self._imports = file, imports
        self._syntax = file.syntax or "proto2"

    def lines(self) -> Iterator[str]:
        file = self._file
        yield PRINTED
        if self._syntax == "editions":
            yield f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";'
        else:
            yield f'syntax = "{self._syntax}";'
        if file.package:
            yield f"package {file.package};"
        for index, name in enumerate(file.dependency):
            kind = "public " if index in file.public_dependency else "weak " if index in file.weak_dependency else ""
            yield f"import {kind}{json.dumps(name, ensure_ascii=False)};"
        yield from self._option_lines(file)
        # Messages come before enums, because KafkaJS takes the first type of a file for that of the record.
        yield from self._members(f".{file.package}" if file.package else "", file.message_type, [], [], file.extension)
        for enum in file.enum_type:
            yield from self._enum(enum)
        for service in file.service:
            yield from _block(f"service {service.name}", [*self._option_lines(service), *self._methods(service)])

    def _members(
        self,
        scope: str,
        messages: Sequence[Any],
        fields: Sequence[Any],
        oneofs: Sequence[Any],
        extensions: Sequence[Any],
    ) -> Iterator[str]:
        """A map and a group also declare a message. Records name a message by its index, so all messages must keep their order."""
        waiting = {f"{scope}.{message.name}": message for message in messages}
        groups = {field.type_name for field in (*fields, *extensions) if field.type == field.TYPE_GROUP}
        inline = {name: message for name, message in waiting.items() if message.options.map_entry or name in groups}

        def messages_before(users: Iterable[Any]) -> Iterator[str]:
            for field in users:
                while field.type_name in inline and field.type_name in waiting:
                    name = next(iter(waiting))
                    message = waiting.pop(name)
                    if name not in inline:
                        yield from self._message(name, message)

        def oneof_of(field: Any) -> int | None:
            return field.oneof_index if field.HasField("oneof_index") and not field.proto3_optional else None

        for field in fields:
            if (index := oneof_of(field)) is None:
                yield from messages_before([field])
                yield from self._field(field, inline)
            elif (members := [other for other in fields if oneof_of(other) == index])[0] == field:
                yield from messages_before(members)
                lines = [line for member in members for line in self._field(member, inline)]
                yield from _block(f"oneof {oneofs[index].name}", [*self._option_lines(oneofs[index]), *lines])
        for name, message in waiting.items():
            if name not in inline:
                yield from self._message(name, message)
        for field in extensions:
            yield from _block(f"extend {field.extendee}", self._field(field, inline))

    def _message(self, name: str, message: Any, head: str = "") -> list[str]:
        lines = self._option_lines(message)
        lines += self._members(name, message.nested_type, message.field, message.oneof_decl, message.extension)
        for enum in message.enum_type:
            lines += self._enum(enum)
        for span in message.extension_range:
            lines.append(f"extensions {_range(span.start, span.end - 1, _LAST_FIELD)}{self._brackets(span)};")
        lines += [f"reserved {_range(span.start, span.end - 1, _LAST_FIELD)};" for span in message.reserved_range]
        return _block(head or f"message {message.name}", lines + self._reserved_names(message))

    def _field(self, field: Any, inline: dict[str, Any]) -> list[str]:
        own = []
        if field.HasField("default_value"):
            value = field.default_value  # that of bytes already has its escapes
            value = text_encoding.CEscape(value, as_utf8=True) if field.type == field.TYPE_STRING else value
            own.append(
                f'default = "{value}"' if field.type in {field.TYPE_STRING, field.TYPE_BYTES} else f"default = {value}"
            )
        if field.HasField("json_name"):
            own.append(f"json_name = {json.dumps(field.json_name, ensure_ascii=False)}")
        end = f"= {field.number}{self._brackets(field, own)}"
        declared = inline.get(field.type_name)
        if declared is not None and declared.options.map_entry:
            return [f"map<{', '.join(map(_type, declared.field))}> {field.name} {end};"]
        has_label = field.proto3_optional or (self._syntax == "proto2" and not field.HasField("oneof_index"))
        label = ""
        if has_label or field.label == field.LABEL_REPEATED:
            label = f"{FieldDescriptorProto.Label.Name(field.label).removeprefix('LABEL_').lower()} "
        if declared is not None and field.type == field.TYPE_GROUP:
            return self._message(field.type_name, declared, f"{label}group {declared.name} {end}")
        return [f"{label}{_type(field)} {field.name} {end};"]

    def _enum(self, enum: Any) -> list[str]:
        lines = self._option_lines(enum)
        lines += [f"{value.name} = {value.number}{self._brackets(value)};" for value in enum.value]
        lines += [f"reserved {_range(span.start, span.end, _LAST_VALUE)};" for span in enum.reserved_range]
        return _block(f"enum {enum.name}", lines + self._reserved_names(enum))

    def _methods(self, service: Any) -> Iterator[str]:
        for method in service.method:
            takes = "stream " * method.client_streaming + method.input_type
            gives = "stream " * method.server_streaming + method.output_type
            head = f"rpc {method.name}({takes}) returns ({gives})"
            yield from _block(head, self._option_lines(method)) if method.HasField("options") else [f"{head};"]

    def _reserved_names(self, owner: Any) -> list[str]:
        quote = "" if self._syntax == "editions" else '"'
        return [f"reserved {quote}{name}{quote};" for name in owner.reserved_name]

    def _option_lines(self, owner: Any) -> list[str]:
        return [f"option {option};" for option in self._options(owner.options)]

    def _brackets(self, owner: Any, own: Sequence[str] = ()) -> str:
        options = [*own, *self._options(owner.options)]
        return f" [{', '.join(options)}]" if options else ""

    def _options(self, options: Any) -> Iterator[str]:
        if len(unknown_fields.UnknownFieldSet(options)):
            with suppress(KeyError):  # Kafka Connect does not import the file that defines its options
                kind = self._imports().FindMessageTypeByName(options.DESCRIPTOR.full_name)
                options = message_factory.GetMessageClass(kind).FromString(options.SerializeToString())
        for field, given in options.ListFields():
            name = f"({field.full_name})" if field.is_extension else field.name
            for value in given if isinstance(given, Sequence) and not isinstance(given, str | bytes) else [given]:
                yield f"{name} = {_value(field, value)}"


def _value(field: Any, value: Any) -> str:
    if field.message_type is not None:
        return f"{{ {text_format.MessageToString(value, as_one_line=True)} }}"
    if field.enum_type is not None:
        return str(field.enum_type.values_by_number[value].name)
    if isinstance(value, str | bytes):
        return f'"{text_encoding.CEscape(value, as_utf8=isinstance(value, str))}"'
    return str(value).lower()
