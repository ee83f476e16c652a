"""Reads Protobuf without generated classes.

A registry gives a schema as the text of a .proto file, or as a descriptor in Base64 if a client has registered it in this form.
protoc compiles both, in a process of its own. Registries have some files built in, so a schema imports them without a reference:
`google/protobuf/`, `google/type/` and `confluent/`.

A schema may use Confluent's options without an import, as those of Kafka Connect do.
"""

from __future__ import annotations

import base64
import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from importlib.util import find_spec
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from google.protobuf import (
    any_pb2,
    descriptor_pool,
    duration_pb2,
    empty_pb2,
    field_mask_pb2,
    message_factory,
    struct_pb2,
    timestamp_pb2,
    wrappers_pb2,
)
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.message import DecodeError
from google.type import date_pb2

from tautolog.client.schemas.protobuf_json import has_bytes, require_utf8, to_dict, with_marked_bytes
from tautolog.client.schemas.registry import Schema
from tautolog.client.schemas.values import DecodedContent, Read, RecordType, short_name

COMPILE_SECONDS: Final = 60.0
PRINTED: Final = "// Printed from a descriptor."
"""Tautolog's registry begins a text so if a client has registered the schema as a descriptor."""
_ROOT: Final = "tautolog-schema.proto"
_BUILT_IN: Final = {"google/type": Path(date_pb2.__file__).parent, "confluent": Path(__file__).parent / "confluent"}
_IMPLICIT: Final = {
    "confluent/meta.proto": r"confluent\.(?:file|message|field|enum|enum_value)_meta",
    "confluent/type/decimal.proto": r"confluent\.type\.Decimal",
}
_WELL_KNOWN: Final = (any_pb2, duration_pb2, empty_pb2, field_mask_pb2, struct_pb2, timestamp_pb2, wrappers_pb2)
"""The types that an `Any` may contain although its schema does not import them."""
_WARNING: Final = re.compile(r"(?m)^(WARNING:|W\d{4} |.*: warning: ).*")
_MAP_ENTRY: Final = re.compile(r"\boption\s+map_entry\s*=\s*true\b")
_MARK: Final = "no_standard_descriptor_accessor"
"""A registry may write a map as a message with the option `map_entry`, which protoc refuses in a text. This option stands in for it."""


def reader(schema: Schema) -> Read:
    """Return the function that reads a message of this schema, in the JSON mapping of Protobuf with the names of the schema."""
    pool = descriptor_pool.DescriptorPool()
    files = _compile(schema, COMPILE_SECONDS)
    for file in files:
        _restore_maps(file.message_type)
        pool.Add(file)
    root = files[-1]
    built_in = ("google/", "confluent/")
    checks_strings = all(file.syntax == "proto3" or file.name.startswith(built_in) for file in files)
    for module in _WELL_KNOWN:
        with contextlib.suppress(TypeError):  # the schema has its own version
            pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    # Java does not count the entry type of `map<K, V>` as a nested message, but the serializers that work on descriptors do.
    count_entries = comes_from_descriptor(schema.text)

    parts = {short_name(field.type_name) for message in root.message_type for field in message.field}
    whole_values = frozenset(message.name for message in root.message_type) - parts

    @cache
    def message_type(name: str) -> tuple[Any, RecordType, bool]:
        kind = pool.FindMessageTypeByName(name)
        return message_factory.GetMessageClass(kind), RecordType(name, whole_values - {kind.name}), has_bytes(kind)

    def read(prefix: BytesIO, content: BytesIO) -> DecodedContent:
        indexes = [_varint(prefix) for _ in range(_varint(prefix))] or [0]
        name = _name(root, indexes, entries=count_entries) or _name(root, indexes, entries=not count_entries)
        if name is None:
            raise ValueError(f"the schema has no message at the indexes {indexes}")
        message_class, record_type, may_have_bytes = message_type(name)
        message = message_class.FromString(content.read())
        if not message.IsInitialized():
            raise ValueError(f"it lacks {', '.join(message.FindInitializationErrors())}")
        if not checks_strings:
            require_utf8(message)
        value = to_dict(message, pool)
        if may_have_bytes:
            value = with_marked_bytes(value, message.DESCRIPTOR, pool)
        return DecodedContent(value, record_type)

    return read


def descriptor(schema: Schema) -> Any:
    """Return the `FileDescriptorProto` of a schema. Only a text needs protoc, which gets no timeout, because the clock may be simulated."""
    if _is_descriptor(schema.text):
        try:
            return FileDescriptorProto.FromString(base64.b64decode(schema.text))
        except DecodeError as error:
            raise ValueError(error) from None
    file = _compile(schema, None)[-1]
    _restore_maps(file.message_type)
    return file


def imports(schema: Schema) -> Any:
    """Return a `DescriptorPool` with the schema and all that it imports."""
    pool = descriptor_pool.DescriptorPool()
    for file in _compile(schema, None):
        _restore_maps(file.message_type)
        pool.Add(file)
    return pool


def comes_from_descriptor(text: str) -> bool:
    """Whether a schema is a descriptor in Base64, or a text that a program has printed from one."""
    return _is_descriptor(text) or text.startswith(PRINTED) or bool(_MAP_ENTRY.search(text))


def _is_descriptor(text: str) -> bool:
    return re.fullmatch(r"[A-Za-z0-9+/]+=*", text) is not None


def _compile(schema: Schema, timeout_s: float | None) -> Any:
    """Return the descriptors of the root and of its imports. Each comes after its own imports."""
    try:
        return _run_protoc(schema, timeout_s)
    except ValueError:
        references = {name: _with_built_ins(text) for name, text in schema.references.items()}
        completed = Schema(schema.format, _with_built_ins(schema.text), references)
        if completed == schema:
            raise
        return _run_protoc(completed, timeout_s)


def _with_built_ins(text: str) -> str:
    """Kafka Connect uses Confluent's options without an import, and registries accept that.

    The names become absolute, because in a package such as `io.confluent.shop`, protoc would look for them in `io.confluent`.
    """
    for file, names in _IMPLICIT.items():
        text, uses = re.subn(rf"(?<![\w.\"'])\.?({names})\b", r".\1", text)
        if uses and not re.search(rf"""(?m)(?:^|;)[ \t]*import\s*(?:public\s*)?["']{file}""", text):
            text += f'\nimport "{file}";'  # at the end, so that an error names the right line
    return text


def _run_protoc(schema: Schema, timeout_s: float | None) -> Any:
    if find_spec("grpc_tools") is None:
        raise ModuleNotFoundError("No module named 'grpc_tools'", name="grpc_tools")
    with TemporaryDirectory(prefix="tautolog-") as temporary:
        folder, compiled = Path(temporary), FileDescriptorSet()
        places: dict[str, Path] = {}
        for number, (name, text) in enumerate({**schema.references, _ROOT: schema.text}.items()):
            if _is_descriptor(text):
                compiled.file.append(FileDescriptorProto.FromString(base64.b64decode(text)))
                compiled.file[-1].name = name
            elif not name or "=" in name or os.pathsep in name:
                raise ValueError(f"protoc cannot import a file with the name {name!r}")
            else:
                places[name] = folder / str(number)  # a name from the registry never becomes a path on the disk
                places[name].write_text(_MAP_ENTRY.sub(f"option {_MARK} = true", text), encoding="utf-8")
        (folder / "in").write_bytes(compiled.SerializeToString())
        command = [sys.executable, "-P", "-m", "grpc_tools.protoc", "--include_imports", _ROOT]
        command += [f"--descriptor_set_in={folder / 'in'}", f"--descriptor_set_out={folder / 'out'}"]
        command += [f"--proto_path={name}={path}" for name, path in (*places.items(), *_BUILT_IN.items())]
        try:
            done = subprocess.run(command, capture_output=True, timeout=timeout_s, check=False)  # noqa: S603  # no shell
        except subprocess.TimeoutExpired:
            raise TimeoutError("protoc timed out") from None
        if done.returncode < 0:
            raise ChildProcessError(f"protoc was killed by signal {-done.returncode}")
        if done.returncode:
            errors = _WARNING.sub("", done.stderr.decode(errors="replace"))
            raise ValueError(errors.replace(f"{folder}{os.sep}", "file "))
        return FileDescriptorSet.FromString((folder / "out").read_bytes()).file


def _restore_maps(messages: Iterable[Any]) -> None:
    for message in messages:
        if getattr(message.options, _MARK) and [field.name for field in message.field] == ["key", "value"]:
            message.options.map_entry = True
            message.options.ClearField(_MARK)
        _restore_maps(message.nested_type)


def _name(file: Any, indexes: list[int], *, entries: bool) -> str | None:
    """Return the full name of the message type at these indexes. `entries` says whether the entry types of maps are counted."""
    names, messages = [file.package], file.message_type
    for index in indexes:
        counted = [one for one in messages if entries or not one.options.map_entry]
        if index >= len(counted) or counted[index].options.map_entry:
            return None
        names.append(counted[index].name)
        messages = counted[index].nested_type
    return ".".join(filter(None, names))


def _varint(stream: BytesIO) -> int:
    """Read a number that is not negative, in Kafka's zigzag encoding."""
    number = 0
    for shift in range(0, 35, 7):
        byte = stream.read(1)
        if not byte:
            raise EOFError
        number |= (byte[0] & 0x7F) << shift
        if byte[0] < 0x80 and not number & 1:
            return number >> 1
        if byte[0] < 0x80:
            break
    raise ValueError("the indexes of its message type are invalid")
