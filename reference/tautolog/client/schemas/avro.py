"""Reads Avro with fastavro. Any producer chooses the bytes, so they must not be able to stop the process.

A schema is refused if it has a record with more than 200 values for each of its bytes, because a few bytes could then
fill the memory. A value counts as one that does not fit its schema if it has more than 100 levels of records, arrays
and maps, or arrays with more than 10,000 values that need no bytes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextvars import ContextVar
from io import BytesIO
from typing import Any, Final

import fastavro

from tautolog.client.schemas.avro_logical_types import OWN, register
from tautolog.client.schemas.registry import Schema
from tautolog.client.schemas.values import DecodedContent, NamedRecord, Read, RecordType, named_record, short_name
from tautolog.common.text import count

MOST_LEVELS: Final = 100
"""How deeply the records, arrays and maps of a value may be nested.

From 1.16 on, fastavro also stops at 200 nested calls, with a `RecursionError`. A level takes up to three of them: for a
union, a name and the type. So 64 levels always fit.
"""
MOST_VALUES_A_BYTE: Final = 2 * MOST_LEVELS
"""Nulls and records need no bytes. With two fields of the type before, each record of a schema would double their number."""
MAX_EMPTY_VALUES: Final = 10_000
"""The limit for the items of arrays that need no bytes, such as nulls. Ten bytes could be 2^62 of them."""
_ROOT: Final = "_TautologRoot"
_NAMED: Final = frozenset({"record", "enum", "fixed"})
_RECORDS: Final = ("record", "error")
_EMPTY_VALUES: ContextVar[int] = ContextVar("tautolog.avro.empty_values")
"""How many of them the current value has had."""


class _TooDeepError(Exception):
    """A value has more than `MOST_LEVELS` levels."""


def _refuse(*_: Any) -> None:
    raise _TooDeepError(f"it is nested too deeply: the limit is {MOST_LEVELS} levels")


def _count_empty_item(wrapper: dict[str, Any], schema: Any, _reader: Any) -> Any:
    _EMPTY_VALUES.set(_EMPTY_VALUES.get() + schema["empty_values"])
    if _EMPTY_VALUES.get() > MAX_EMPTY_VALUES:
        raise ValueError(f"its arrays have more than {MAX_EMPTY_VALUES} values that have no content")
    return wrapper["item"]


_TOO_DEEP: Final = {"type": "null", "logicalType": register("null", "too-deep", _refuse)}
_EMPTY_ITEM: Final = register("record", "empty-item", _count_empty_item)
_BRANCH: Final = register("record", "branch", lambda fields, schema, _: named_record(fields, schema["record_type"]))
_ANY_SYMBOLS: Final = register("enum", "any-symbols", lambda symbol, schema, _: schema["written_symbols"][symbol])


def reader(schema: Schema) -> Read:
    """Return the function that reads a value of this schema."""
    if _is_plain_bytes(json.loads(schema.text)):
        return lambda _prefix, content: DecodedContent(content.read())
    named = _named_types(schema)
    branches = _record_branches(named)
    has_ambiguous_types = any(branch.is_ambiguous for branch in branches.values())
    root = _definition(named[_ROOT]["fields"][0]["type"], named)
    root_type = RecordType(root["name"]) if root["type"] in _RECORDS else None
    parsed = fastavro.parse_schema(_unrolled(named, branches))
    read_root: Any = fastavro.schemaless_reader

    def read(_prefix: BytesIO, content: BytesIO) -> DecodedContent:
        _EMPTY_VALUES.set(0)
        try:
            value = read_root(content, parsed)["value"]
        except IndexError:
            raise ValueError("it ends too early, or chooses a branch or a symbol that does not exist") from None
        if rest := content.read():
            raise ValueError(f"it has {count(len(rest), 'trailing byte')}")
        kind = value.type if type(value) is NamedRecord else root_type
        return DecodedContent(value, kind, None, has_ambiguous_types)

    return read


def _is_plain_bytes(kind: Any) -> bool:
    """Confluent's serializers write such a whole value without a length. They take no decimal in its place."""
    if isinstance(kind, dict):
        return bool(kind.get("type") == "bytes" and kind.get("logicalType") != "decimal")
    return bool(kind == "bytes")


def _named_types(schema: Schema) -> dict[str, Any]:
    """The types by full name. `_ROOT` has the value as its field: fastavro keeps references only for a record."""

    def adapted(part: dict[str, Any]) -> dict[str, Any]:
        # Only the schema of a reader needs defaults, and registries accept some that fastavro refuses.
        part.pop("default", None)
        if "logicalType" in part:
            part["logicalType"] = f"{OWN}{part['logicalType']}"
        if part.get("type") == "enum" and not "".join(part.get("symbols", ())).isascii():  # Java allows any letter
            written = {f"s{index}": symbol for index, symbol in enumerate(part["symbols"])}
            part |= {"symbols": list(written), "logicalType": _ANY_SYMBOLS, "written_symbols": written}
        return part

    def load(text: str) -> Any:
        return json.loads(text, object_hook=adapted)

    named: dict[str, Any] = {}
    for text in schema.references.values():
        fastavro.parse_schema(load(text), named)
    fastavro.parse_schema(
        {"type": "record", "name": _ROOT, "fields": [{"name": "value", "type": load(schema.text)}]}, named
    )
    return named


def _definition(kind: Any, named: dict[str, Any]) -> dict[str, Any]:
    """Return any spelling of a type as a dictionary."""
    if isinstance(kind, list):
        return {"type": "union"}
    if isinstance(kind, str):
        return dict(named.get(kind, {"type": kind}))
    return dict(kind)


def _unions(kind: Any) -> Iterator[list[Any]]:
    """Yield the unions in a type, without those in its named types."""
    if isinstance(kind, list):
        yield kind
        for branch in kind:
            yield from _unions(branch)
    elif isinstance(kind, dict) and kind["type"] == "array":
        yield from _unions(kind["items"])
    elif isinstance(kind, dict) and kind["type"] == "map":
        yield from _unions(kind["values"])


def _record_branches(named: dict[str, Any]) -> dict[str, RecordType]:
    """Return the records that share a union with another record or with a map. Without a name, all are dictionaries."""
    branches: dict[str, RecordType] = {}
    records = [kind for kind in named.values() if kind["type"] in _RECORDS]
    for union in (union for record in records for field in record["fields"] for union in _unions(field["type"])):
        kinds = [_definition(branch, named) for branch in union]
        has_map = any(kind["type"] == "map" for kind in kinds)
        fields = {
            kind["name"]: {field["name"] for field in kind["fields"]} for kind in kinds if kind["type"] in _RECORDS
        }
        if len(fields) < 2 and not has_map:
            continue
        for name, own_fields in fields.items():
            known = branches.get(name, RecordType(name))
            alternatives = known.alternatives.union(map(short_name, fields)) - {short_name(name)}
            has_twin = list(fields.values()).count(own_fields) > 1
            branches[name] = RecordType(name, alternatives, known.is_ambiguous or has_map or has_twin)
    return branches


def _unrolled(named: dict[str, Any], branches: dict[str, RecordType]) -> Any:
    """Return the root with a copy of each named type for each level at which it occurs, and `_TOO_DEEP` below the last level.

    Before 1.16, fastavro has no limit of depth, so a long linked list would overflow the stack of the process.
    """
    sizes: dict[str, tuple[int, int]] = {}

    def size(copied: Any) -> tuple[int, int]:
        """The values that a copied type has at least, and its least bytes. The choice of a branch or a length needs a byte."""
        if isinstance(copied, list) or copied is _TOO_DEEP:
            return 1, 1
        name = copied if isinstance(copied, str) else copied["name" if copied["type"] in _NAMED else "type"]
        return sizes.get(name, (1, int(name != "null")))

    def copy(kind: Any, level: int) -> Any:
        if isinstance(kind, list):
            if any(isinstance(branch, list) for branch in kind):
                raise ValueError("it has a union directly in a union")
            return [copy(branch, level) for branch in kind]
        if isinstance(kind, str):
            return copy(named[kind], level) if kind in named else kind
        if kind["type"] in {"enum", "fixed"}:
            return once(kind, 0)
        if kind["type"] not in {"record", "error", "array", "map"}:
            return kind
        if level > MOST_LEVELS:
            return _TOO_DEEP
        if kind["type"] == "map":
            return {"type": "map", "values": copy(kind["values"], level + 1)}
        if kind["type"] == "array":
            return {"type": "array", "items": counted_if_empty(copy(kind["items"], level + 1))}
        return once(kind, level)

    def counted_if_empty(item: Any) -> Any:
        values, min_bytes = size(item)
        if min_bytes:
            return item
        name = f"empty.Item{len(sizes)}"
        sizes[name] = values, 0
        wrapper = {"type": "record", "name": name, "fields": [{"name": "item", "type": item}]}
        return wrapper | {"logicalType": _EMPTY_ITEM, "empty_values": values}

    def once(kind: Any, level: int) -> Any:
        name = f"level{level}.{kind['name']}"
        if name in sizes:
            return name
        if kind["type"] in {"enum", "fixed"}:
            sizes[name] = 1, max(0, int(kind["size"])) if kind["type"] == "fixed" else 1
            return kind | {"name": name}
        fields = [{"name": field["name"], "type": copy(field["type"], level + 1)} for field in kind["fields"]]
        parts = [size(field["type"]) for field in fields]
        values, min_bytes = 1 + sum(part[0] for part in parts), sum(part[1] for part in parts)
        if values > MOST_VALUES_A_BYTE * max(min_bytes, 1):
            raise ValueError(
                f"its record {kind['name']} has more than {MOST_VALUES_A_BYTE} values for each byte, "
                "which is the decoder's limit: use fewer nested records and null fields"
            )
        sizes[name] = values, min_bytes
        record: dict[str, Any] = {"type": "record", "name": name, "fields": fields}
        if kind["name"] in branches:
            record |= {"logicalType": _BRANCH, "record_type": branches[kind["name"]]}
        return record

    return copy(_ROOT, 0)
