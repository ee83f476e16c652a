"""Reads Avro with fastavro. Any producer chooses the bytes, so they must not be able to stop the process.

A schema is refused if it has an array of empty items, or a record with more than 200 values for each of its bytes, because a few bytes
could then fill the memory. A value with more than 100 levels of records, arrays and maps counts as one that does not fit its schema.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from io import BytesIO
from typing import Any, Final

import fastavro
from fastavro.read import LOGICAL_READERS

from tautolog.client.schemas.registry import Schema
from tautolog.common.text import count

MOST_LEVELS: Final = 100
"""How deeply the records, arrays and maps of a value may be nested.

From 1.16 on, fastavro also stops at 200 nested calls, with a `RecursionError`. A level takes up to three of them: for a
union, a name and the type. So 64 levels always fit.
"""
MOST_VALUES_A_BYTE: Final = 2 * MOST_LEVELS
"""Nulls and records need no bytes. With two fields of the type before, each record of a schema would double their number."""
_ROOT: Final = "_TautologRoot"
_NAMED: Final = frozenset({"record", "enum", "fixed"})
_OWN: Final = "tautolog-"
"""The prefix of our own logical types. The application may use fastavro, too, so its types stay as they are."""
_CONVERTED: Final = frozenset(
    {"date", "decimal", "uuid"}
    | {f"{kind}-{unit}" for kind in ("time", "timestamp", "local-timestamp") for unit in ("millis", "micros")}
)
"""The logical types that have a form in JSON. Others stay as written: fastavro makes 30 days of a duration's month."""
_TOO_DEEP: Final = {"type": "null", "logicalType": "tautolog-too-deep"}


class _TooDeepError(Exception):
    """A value has more than `MOST_LEVELS` levels."""


def _refuse(*_: Any) -> None:
    raise _TooDeepError(f"it is nested too deeply: the limit is {MOST_LEVELS} levels")


def _or_as_written(convert: Callable[..., Any], value: Any, *schemas: Any) -> Any:
    """Python has no time after the year 9999, for example, so such a value stays a number."""
    try:
        return convert(value, *schemas)
    except (ArithmeticError, LookupError, TypeError, ValueError):
        return value


LOGICAL_READERS.update(
    {
        name.replace("-", f"-{_OWN}", 1): partial(_or_as_written, convert)
        for name, convert in LOGICAL_READERS.items()
        if name.partition("-")[2] in _CONVERTED
    }
)
LOGICAL_READERS["null-tautolog-too-deep"] = _refuse


def reader(schema: Schema) -> Callable[[BytesIO, BytesIO], tuple[Any, str | None]]:
    """Return the function that reads a value of this schema."""
    if json.loads(schema.text) in ("bytes", {"type": "bytes"}):  # the serializers write these without a length
        return lambda _prefix, content: (content.read(), None)
    parsed = _parse(schema)
    read_one: Any = fastavro.schemaless_reader

    def read(_prefix: BytesIO, content: BytesIO) -> tuple[Any, None]:
        try:
            value = read_one(content, parsed)["value"]
        except IndexError:
            raise ValueError("it ends too early, or chooses a branch or a symbol that does not exist") from None
        if rest := len(content.read()):
            raise ValueError(f"it has {count(rest, 'trailing byte')}")
        return value, None

    return read


def _parse(schema: Schema) -> Any:
    """Return a record with the value as its only field. fastavro keeps references only for a record."""

    def adapted(found: dict[str, Any]) -> dict[str, Any]:
        # Only the schema of a reader needs defaults, and registries accept some that fastavro refuses.
        found.pop("default", None)
        if "logicalType" in found:
            found["logicalType"] = f"{_OWN}{found['logicalType']}"
        return found

    def load(text: str) -> Any:
        return json.loads(text, object_hook=adapted)

    named: dict[str, Any] = {}
    for text in schema.references.values():
        fastavro.parse_schema(load(text), named)
    fastavro.parse_schema(
        {"type": "record", "name": _ROOT, "fields": [{"name": "value", "type": load(schema.text)}]}, named
    )
    return fastavro.parse_schema(_unrolled(named))


def _unrolled(named: dict[str, Any]) -> Any:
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
            items = copy(kind["items"], level + 1)
            if not size(items)[1]:  # ten bytes could be 2^62 items
                raise ValueError("it has an array whose items have no content, which Tautolog does not decode")
            return {"type": "array", "items": items}
        return once(kind, level)

    def once(kind: Any, level: int) -> Any:
        name = f"level{level}.{kind['name']}"
        if name in sizes:
            return name
        if kind["type"] in {"enum", "fixed"}:
            sizes[name] = 1, max(0, int(kind["size"])) if kind["type"] == "fixed" else 1
            return kind | {"name": name}
        fields = [{"name": field["name"], "type": copy(field["type"], level + 1)} for field in kind["fields"]]
        parts = [size(field["type"]) for field in fields]
        values, least_bytes = 1 + sum(part[0] for part in parts), sum(part[1] for part in parts)
        if values > MOST_VALUES_A_BYTE * max(least_bytes, 1):
            raise ValueError(
                f"its record {kind['name']} has more than {MOST_VALUES_A_BYTE} values for each byte, "
                "which is the decoder's limit: use fewer nested records and null fields"
            )
        sizes[name] = values, least_bytes
        return {"type": "record", "name": name, "fields": fields}

    return copy(_ROOT, 0)
