"""Decides whether two texts are the same schema, and which text clients get.

A serializer does not send the text of the user's file, but prints the schema in its own way: Java shortens the names of Avro, and
Python sends Protobuf as a compiled descriptor. With `auto.register.schemas=false` it must still find what the test has registered.
Clients get a Protobuf schema that was registered as a descriptor, or with Java's form of a map, as the text of a .proto file.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from tautolog.client.schemas.registry import Schema
from tautolog.common.extras import how_to_install
from tautolog.registry.errors import Code, Refused

FORMATS: Final = ("JSON", "PROTOBUF", "AVRO")
_PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
_STRING_OR_COMMENT: Final = re.compile(r'"(?>[^"\\]|\\.)*+"?|(//[^\n]*|/\*.*?\*/)|/\*.*', re.DOTALL)
"""It also matches those without an end, so that the search takes linear time."""


def without_comments(text: str) -> str:
    """Avro for Java allows comments in a schema, but the clients that get its text do not.

    >>> without_comments('/* a */"http://b"// c')
    ' "http://b" '
    """
    return _STRING_OR_COMMENT.sub(lambda found: " " if found[1] else found[0], text)


def read(schema: Schema) -> tuple[str, str]:
    """Return the text for clients, and the canonical form, which is the same for all spellings. Raises `Refused`.

    The canonical form of Protobuf is the descriptor in Base64.

    >>> read(Schema("AVRO", '{ "type": "long" }', {}))
    ('{ "type": "long" }', '"long"')
    """
    try:
        if schema.format == "PROTOBUF":
            return _protobuf(schema)
        document = json.loads(schema.text)
        if schema.format == "AVRO":
            names: set[str] = set()
            for text in schema.references.values():
                _avro(json.loads(text), "", names)
            document = _avro(document, "", names)
        elif not isinstance(document, dict | bool):
            raise ValueError("expected an object")  # noqa: TRY301  # it gets the same prefix as the others
        return schema.text, json.dumps(document, sort_keys=True)
    except ModuleNotFoundError as error:
        raise Refused(Code.NOT_PERMITTED, f"Protobuf needs {error.name}: {how_to_install('schemas')}") from None
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, OSError) as error:
        reason = f"it lacks {error}" if isinstance(error, KeyError) else " ".join(str(error).split())
        raise Refused(Code.INVALID_SCHEMA, f"Invalid schema of type {schema.format}: {reason}") from None


def _avro(kind: Any, namespace: str, names: set[str]) -> Any:
    """Write each name in full, and add those that `kind` defines to `names`.

    Avro's own canonical form drops defaults and logical types, which make another schema for a registry. And fastavro refuses some
    defaults that registries accept.
    """
    if isinstance(kind, list):
        return [_avro(branch, namespace, names) for branch in kind]
    if isinstance(kind, str):
        for name in (f"{namespace}.{kind}", kind):
            if name in names or name in _PRIMITIVES:
                return name
        raise ValueError(f"the type {kind} is not defined")
    if not isinstance(kind, dict):
        raise TypeError(f"{json.dumps(kind)} is not a type")
    found = dict(kind)
    if kind["type"] in ("record", "error", "enum", "fixed"):
        own = found.pop("namespace", namespace)
        found["name"] = f"{own}.{kind['name']}" if own and "." not in kind["name"] else kind["name"]
        namespace = found["name"].rpartition(".")[0]
        names.add(found["name"])
    match kind["type"]:
        case "record" | "error":
            found["fields"] = [
                {"order": "ascending", **field, "name": field["name"], "type": _avro(field["type"], namespace, names)}
                for field in kind["fields"]
            ]
        case "enum":
            found["symbols"] = list(kind["symbols"])
        case "fixed":
            found["size"] = int(kind["size"])
        case "array":
            found["items"] = _avro(kind["items"], namespace, names)
        case "map":
            found["values"] = _avro(kind["values"], namespace, names)
        case other:
            found["type"] = _avro(other, namespace, names)
    return found["type"] if len(found) == 1 else found


def _protobuf(schema: Schema) -> tuple[str, str]:
    from tautolog.client.schemas import protobuf  # noqa: PLC0415  # only Protobuf needs the extra
    from tautolog.registry.proto_text import printed  # noqa: PLC0415  # same

    file = protobuf.descriptor(schema)
    file.name = "default"  # a text has no name; Confluent's registry gives it this one
    file.ClearField("source_code_info")
    _drop_default_json_names(file.extension, file.message_type)
    text = (
        printed(file, partial(protobuf.imports, schema)) if protobuf.comes_from_descriptor(schema.text) else schema.text
    )
    return text, base64.b64encode(file.SerializeToString(deterministic=True)).decode()


def _drop_default_json_names(fields: Iterable[Any], messages: Iterable[Any]) -> None:
    """The descriptors of protoc have them, but those in generated code do not."""
    for field in fields:
        first, *others = field.name.split("_")
        if field.json_name == first + "".join(word[:1].upper() + word[1:] for word in others):
            field.ClearField("json_name")
    for message in messages:
        _drop_default_json_names((*message.field, *message.extension), message.nested_type)
