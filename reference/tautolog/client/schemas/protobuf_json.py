"""Protobuf's JSON mapping, also for the valid messages that it has no form for. Only the value that lacks one gets another form.

| value | form |
|---|---|
| an `Any` whose type the schema lacks | `{"@type": URL, "@bytes": BASE64}` |
| another well-known type, such as a `Timestamp` after the year 9999 | its fields: `{"seconds": …, "nanos": …}` |
"""

from __future__ import annotations

import base64
import contextlib
from collections.abc import MutableSequence
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.message import DecodeError

from tautolog.client.schemas.values import Base64Text

_NO_FORM = (TypeError, ValueError, json_format.Error, DecodeError)


def to_dict(message: Any, pool: Any) -> Any:
    """The message with the names of its schema. `pool` has the types that an `Any` may contain."""
    with contextlib.suppress(*_NO_FORM):
        return _mapped(message, pool)
    name = message.DESCRIPTOR.full_name
    if name == "google.protobuf.Any":
        return _any(message, pool)
    if name == "google.protobuf.Struct":
        return {key: to_dict(one, pool) for key, one in message.fields.items()}
    if name == "google.protobuf.ListValue":
        return [to_dict(one, pool) for one in message.values]
    if name == "google.protobuf.Value":
        value = getattr(message, message.WhichOneof("kind"))
        return value if isinstance(value, float) else to_dict(value, pool)
    if name == "google.protobuf.FieldMask":
        return ",".join(message.paths)
    if name in {"google.protobuf.Timestamp", "google.protobuf.Duration"}:
        return {"seconds": str(message.seconds), "nanos": message.nanos}
    return _field_by_field(message, pool)


def require_utf8(message: Any) -> None:
    """Raise `ValueError` for a string that is not UTF-8. proto2 allows it, and the mapping would print its `repr`."""
    for field, content in message.ListFields():
        kind = field.message_type
        if kind is not None and kind.GetOptions().map_entry:
            parts = [(kind.fields_by_name["key"], content), (kind.fields_by_name["value"], content.values())]
        elif isinstance(content, MutableSequence):
            parts = [(field, content)]
        else:
            parts = [(field, [content])]
        for part, values in parts:
            if part.type == part.TYPE_STRING and any(isinstance(value, bytes) for value in values):
                raise ValueError(f"its string {field.full_name} is not UTF-8")
            if part.message_type is not None:
                for value in values:
                    require_utf8(value)


def has_bytes(kind: Any) -> bool:
    """Whether a message of this type can have a `bytes` field at any depth."""
    seen = {kind.full_name}
    waiting = [kind]
    while waiting:
        for field in waiting.pop().fields:
            if field.type == field.TYPE_BYTES:
                return True
            if field.message_type is not None and field.message_type.full_name not in seen:
                seen.add(field.message_type.full_name)
                waiting.append(field.message_type)
    return False


def with_marked_bytes(value: Any, kind: Any, pool: Any) -> Any:
    """Return the result of `to_dict` for a message of this type, with a `Base64Text` for each `bytes` field."""
    if kind.full_name == "google.protobuf.BytesValue":
        return Base64Text(value)
    if kind.full_name == "google.protobuf.Any" and "@type" in value and "@bytes" not in value:
        kind = pool.FindMessageTypeByName(value["@type"].rpartition("/")[2])
        if kind.file.package == "google.protobuf" and "value" in value:
            return value | {"value": with_marked_bytes(value["value"], kind, pool)}
    if kind.file.package == "google.protobuf":  # their JSON does not follow their fields
        return value
    fields = (field for field in kind.fields if field.name in value)
    return value | {field.name: _marked_field(value[field.name], field, pool) for field in fields}


def _marked_field(value: Any, field: Any, pool: Any) -> Any:
    kind = field.message_type
    if kind is None and field.type != field.TYPE_BYTES:
        return value
    if isinstance(value, list):
        return [_marked_field(item, field, pool) for item in value]
    if kind is None:
        return Base64Text(value)
    if kind.GetOptions().map_entry:
        return {key: _marked_field(item, kind.fields_by_name["value"], pool) for key, item in value.items()}
    return with_marked_bytes(value, kind, pool)


def _mapped(message: Any, pool: Any) -> Any:
    return json_format.MessageToDict(
        message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True, descriptor_pool=pool
    )


def _any(message: Any, pool: Any) -> Any:
    try:
        kind = pool.FindMessageTypeByName(message.type_url.rpartition("/")[2])
        content = message_factory.GetMessageClass(kind).FromString(message.value)
    except (KeyError, DecodeError):
        return {"@type": message.type_url, "@bytes": base64.b64encode(message.value).decode()}
    value = to_dict(content, pool)
    return {"@type": message.type_url, **({"value": value} if kind.file.package == "google.protobuf" else value)}


def _field_by_field(message: Any, pool: Any) -> Any:
    rest = type(message)()
    rest.CopyFrom(message)
    found: dict[str, Any] = {}
    for field, value in message.ListFields():
        kind = field.message_type
        is_map = kind is not None and kind.GetOptions().map_entry
        if kind is None or field.is_extension or (is_map and kind.fields_by_name["value"].message_type is None):
            continue
        rest.ClearField(field.name)
        if is_map:
            found[field.name] = {
                str(key).lower() if isinstance(key, bool) else str(key): to_dict(one, pool)
                for key, one in value.items()
            }
        else:
            found[field.name] = (
                to_dict(value, pool) if hasattr(value, "ListFields") else [to_dict(one, pool) for one in value]
            )
    return _mapped(rest, pool) | found
