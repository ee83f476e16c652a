"""Decodes the keys and values that the serializers of a schema registry write: Avro, Protobuf and JSON Schema.

Such bytes begin with 0 and the id of their schema in four bytes. Or a header has 1 and the GUID of the schema. For Protobuf, the
place of the message type in the schema follows the id. Decoding has three results that a caller must tell apart:

| result | meaning |
|---|---|
| None | the bytes name no schema |
| `Undecodable` | the bytes are wrong, or their schema is invalid or missing; only `UnknownSchema` may end by itself |
| `RegistryFailed` | the registry is down or refuses; the bytes may be right, so the caller must not skip them |
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable
from functools import partial
from importlib.util import find_spec
from io import BytesIO
from typing import Any, Final, NamedTuple
from uuid import UUID

from tautolog.client.errors import InvalidInput
from tautolog.client.schemas.registry import Registry, RegistryFailed, Schema, Undecodable, UnknownSchema
from tautolog.client.schemas.values import DecodedContent, Read, as_json
from tautolog.common.extras import how_to_install

MOST_SCHEMAS: Final = 1000
REFUSAL_SECONDS: Final = 10.0
"""How long an invalid schema is remembered. Someone may repair it in the registry."""
UNKNOWN_SECONDS: Final = 0.5
"""How long an unknown id is remembered, so that a flood of such records is no flood of requests."""
_LIBRARIES: Final = ("fastavro", "grpc_tools", "jsonschema")

Headers = Iterable[tuple[str, bytes | None]]
_Key = tuple[str | None, int | str]
"""The subject and the id of a schema."""


class Decoded(NamedTuple):
    """A key or a value, with its schema."""

    schema_id: int | str
    format: str
    content: DecodedContent

    @property
    def value(self) -> Any:
        """It consists of the types of JSON, and for Avro also of bytes, decimals, times and UUIDs."""
        return self.content.value

    @property
    def json(self) -> str:
        """The value as one line of JSON. It is made on each call, because a handler needs none."""
        return as_json(self.content)

    @property
    def name(self) -> str | None:
        """The full name of the Avro record or the Protobuf message."""
        return None if self.content.type is None else self.content.type.name


class NotLoaded(Exception):  # noqa: N818  # the state of a schema
    """A call that must not block needs a schema from the registry."""


class Decoder:
    """Asks for each schema once. Several threads may use it. A call blocks while a new schema is loaded."""

    def __init__(self, registry: Registry) -> None:
        if missing := [name for name in _LIBRARIES if find_spec(name) is None]:
            raise InvalidInput(f"a schema registry needs {', '.join(missing)}: {how_to_install('schemas')}")
        self.registry = registry
        self._loading = threading.Lock()
        self._readers: dict[_Key, tuple[str, Read]] = {}
        self._refusals: dict[_Key, tuple[float, Callable[[], Undecodable]]] = {}

    def value(
        self, topic: str | None, data: bytes | None, headers: Headers = (), *, load: bool = True
    ) -> Decoded | None:
        """Decode the value of a record. Raises `Undecodable` and `RegistryFailed`, or `NotLoaded` without `load`."""
        if data is None:
            return None
        by_name = dict(headers)
        return self._decode(_subject(topic, by_name, "value"), data, by_name.get("__value_schema_id"), load=load)

    def key(self, topic: str | None, data: bytes | None, headers: Headers = ()) -> Decoded | None:
        """Like `value`. But a binary number also begins with 0, so a key with an unknown id is a plain key."""
        if data is None:
            return None
        by_name = dict(headers)
        header = by_name.get("__key_schema_id")
        try:
            return self._decode(_subject(topic, by_name, "key"), data, header)
        except UnknownSchema:
            if header is not None:
                raise
            return None

    def _decode(self, subject: str | None, data: bytes, header: bytes | None, *, load: bool = True) -> Decoded | None:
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
        loaded = self._readers.get((subject, schema_id))
        if loaded is None and not load:
            raise NotLoaded
        kind, read = loaded or self._load(subject, schema_id)
        try:
            return Decoded(schema_id, kind, read(prefix, prefix if header is None else BytesIO(data)))
        except Exception as error:  # noqa: BLE001  # the libraries raise many types for wrong bytes
            raise Undecodable(f"it does not match schema {schema_id}: {_reason(error)}") from None

    def _load(self, subject: str | None, schema_id: int | str) -> tuple[str, Read]:
        key = subject, schema_id
        with self._loading:
            if key in self._readers:
                return self._readers[key]
            if key in self._refusals:
                until, refusal = self._refusals[key]
                if time.monotonic() < until:
                    raise refusal()
            try:
                schema = self.registry.schema(schema_id, subject)
                loaded = schema.format, _reader(schema_id, schema)
            except UnknownSchema:
                _keep(self._refusals, key, (time.monotonic() + UNKNOWN_SECONDS, partial(UnknownSchema, schema_id)))
                raise
            except Undecodable as error:
                _keep(self._refusals, key, (time.monotonic() + REFUSAL_SECONDS, partial(Undecodable, error.message)))
                raise
            _keep(self._readers, key, loaded)
            return loaded


def _subject(topic: str | None, headers: dict[str, bytes | None], part: str) -> str | None:
    """The subject by the serializers' default strategy. A dead letter has the schema of the topic that it came from."""
    if source := headers.get("__dlq.errors.topic"):
        topic = source.decode(errors="replace")
    return None if topic is None else f"{topic}-{part}"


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
