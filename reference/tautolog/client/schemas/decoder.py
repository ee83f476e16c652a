"""Decodes the keys and values that the serializers of a schema registry write: Avro, Protobuf and JSON Schema.

Such bytes begin with 0 and the id of their schema in four bytes. Or a header has 1 and the GUID of the schema. For Protobuf, the
place of the message type in the schema follows the id. Decoding has three results that a caller must tell apart:

| result | meaning |
|---|---|
| None | the bytes name no schema |
| `Undecodable` | the bytes are wrong, or their schema is missing or invalid; a retry does not help |
| `RegistryFailed` | the registry is down or refuses; the bytes may be right, so the caller must not skip them |
"""

from __future__ import annotations

import base64
import datetime as dt
import json
import math
import re
import threading
import time
from collections.abc import Callable, Iterable
from decimal import Decimal
from importlib.util import find_spec
from io import BytesIO
from typing import Any, Final, NamedTuple
from uuid import UUID

from tautolog.client.errors import InvalidInput
from tautolog.client.schemas.registry import Registry, RegistryFailed, Schema, Undecodable, UnknownSchema
from tautolog.common.extras import how_to_install
from tautolog.common.text import json_text

MOST_SCHEMAS: Final = 1000
REFUSAL_SECONDS: Final = 10.0
"""How long a missing or invalid schema is remembered. Someone may restore it in the registry."""
_LIBRARIES: Final = ("fastavro", "grpc_tools", "jsonschema")
_JSON_TOKENS: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[,:]|\s+')

Headers = Iterable[tuple[str, bytes | None]]
Read = Callable[[BytesIO, BytesIO], tuple[Any, str | None]]
"""Gets the rest of the prefix and the content, which may be one stream. Returns the value, and its JSON if it was written as JSON."""


class Decoded(NamedTuple):
    """`value` consists of the types of JSON, and for Avro also of bytes, decimals, times and UUIDs."""

    schema_id: int | str
    format: str
    value: Any
    json: str
    """The value as one line of JSON. Bytes are Base64, times are ISO-8601, and decimals are strings."""


class NotLoaded(Exception):  # noqa: N818  # the state of a schema
    """A call that must not block needs a schema from the registry."""


class Decoder:
    """Asks for each schema once. Several threads may use it. A call blocks while a new schema is loaded."""

    def __init__(self, registry: Registry) -> None:
        if missing := [name for name in _LIBRARIES if find_spec(name) is None]:
            raise InvalidInput(f"a schema registry needs {', '.join(missing)}: {how_to_install('schemas')}")
        self.registry = registry
        self._loading = threading.Lock()
        self._readers: dict[int | str, tuple[str, Read]] = {}
        self._refusals: dict[int | str, tuple[float, type[Undecodable], str]] = {}

    def value(self, data: bytes | None, headers: Headers = (), *, load: bool = True) -> Decoded | None:
        """Decode the value of a record with these headers. Raises `Undecodable` and `RegistryFailed`, or `NotLoaded` without `load`."""
        return self._decode(data, dict(headers).get("__value_schema_id"), load=load)

    def key(self, data: bytes | None, headers: Headers = ()) -> Decoded | None:
        """Like `value`. But a key is often a binary number, which also begins with 0. So a key with an unknown id is a plain key."""
        header = dict(headers).get("__key_schema_id")
        try:
            return self._decode(data, header)
        except UnknownSchema:
            if header is not None:
                raise
            return None

    def _decode(self, data: bytes | None, header: bytes | None, *, load: bool = True) -> Decoded | None:
        if data is None:
            return None
        prefix = BytesIO(data if header is None else header)
        magic = prefix.read(1)
        schema_id: int | str
        if magic == b"\0" and len(number := prefix.read(4)) == 4 and any(number):  # the first id is 1
            schema_id = int.from_bytes(number)
        elif header is None:
            return None
        elif magic == b"\1" and len(guid := prefix.read(16)) == 16:
            schema_id = str(UUID(bytes=guid))
        else:
            raise Undecodable("its header has no schema id")
        found = self._readers.get(schema_id)
        if found is None and not load:
            raise NotLoaded
        kind, read = found or self._load(schema_id)
        try:
            value, written = read(prefix, prefix if header is None else BytesIO(data))
            # JSON keeps its text, because a float would change 19.90, and lose digits
            text = json_text(_plain(value)) if written is None else _JSON_TOKENS.sub(_token, written)
        except Exception as error:  # noqa: BLE001  # the libraries raise many types for wrong bytes
            raise Undecodable(f"it does not match schema {schema_id}: {_reason(error)}") from None
        return Decoded(schema_id, kind, value, text)

    def _load(self, schema_id: int | str) -> tuple[str, Read]:
        with self._loading:
            if schema_id in self._readers:
                return self._readers[schema_id]
            until, kind, message = self._refusals.get(schema_id, (0.0, Undecodable, ""))
            if time.monotonic() < until:
                raise kind(message)
            try:
                schema = self.registry.schema(schema_id)
                found = schema.format, _reader(schema_id, schema)
            except Undecodable as error:
                _keep(self._refusals, schema_id, (time.monotonic() + REFUSAL_SECONDS, type(error), error.message))
                raise
            _keep(self._readers, schema_id, found)
            return found


def _keep(cache: dict[Any, Any], key: Any, value: Any) -> None:
    if len(cache) >= MOST_SCHEMAS:
        del cache[next(iter(cache))]
    cache[key] = value


def _reader(schema_id: int | str, schema: Schema) -> Read:
    if schema.format == "AVRO":
        from tautolog.client.schemas.avro import reader
    elif schema.format == "PROTOBUF":
        from tautolog.client.schemas.protobuf import reader
    elif schema.format == "JSON":
        from tautolog.client.schemas.json_schema import reader
    else:
        raise Undecodable(f"schema {schema_id} has the unknown format {schema.format}")
    try:
        return reader(schema)
    except OSError as error:  # a full disk, or no new process: this says nothing about the schema
        raise RegistryFailed(f"schema {schema_id} cannot be loaded now: {error}", temporary=True) from None
    except Exception as error:  # noqa: BLE001  # the libraries raise many types for a wrong schema
        raise Undecodable(f"schema {schema_id} cannot be used: {_reason(error)}") from None


def _reason(error: Exception) -> str:
    if isinstance(error, RecursionError):
        return "it is nested too deeply"
    if isinstance(error, EOFError):
        return "it ends too early"
    return " ".join(str(error)[:300].split()) or type(error).__name__


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, float) and not math.isfinite(value):  # as in the JSON of Protobuf
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, dt.date | dt.time):
        return value.isoformat()
    if isinstance(value, Decimal):
        return f"{value:f}"
    return str(value) if isinstance(value, UUID) else value


def _token(found: re.Match[str]) -> str:
    text = found[0]
    if text[0] == '"':
        return text if text.isprintable() else json_text(json.loads(text))
    return f"{text} " if text in ",:" else ""
