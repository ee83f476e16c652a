"""Reads Avro with fastavro. Any producer chooses the bytes, so they must not be able to stop the process."""

from __future__ import annotations

import json
from collections.abc import Callable
from graphlib import CycleError, TopologicalSorter
from io import BytesIO
from typing import Any, Final

import fastavro
from fastavro import _read_py

from tautolog.client.schemas.registry import Schema

_ROOT: Final = "_TautologRoot"


def reader(schema: Schema) -> Callable[[BytesIO, BytesIO], tuple[Any, str | None]]:
    """Return the function that reads a value of this schema."""
    if json.loads(schema.text) in ("bytes", {"type": "bytes"}):  # the serializers write these without a length
        return lambda _prefix, content: (content.read(), None)
    # Only the schema of a reader needs defaults, and registries accept some that fastavro refuses.
    exact, named = _parse(schema, {"default"})
    plain, _ = _parse(schema, {"default", "logicalType"})
    # The compiled reader has no limit of depth: a long linked list would overflow the stack of the process.
    read_one: Any = _read_py.schemaless_reader if _is_recursive(named) else fastavro.schemaless_reader

    def read(_prefix: BytesIO, content: BytesIO) -> tuple[Any, None]:
        start = content.tell()
        try:
            try:
                value = read_one(content, exact)["value"]
            except (OverflowError, ValueError):  # Python has no time after the year 9999, so it stays a number
                content.seek(start)
                value = read_one(content, plain)["value"]
        except IndexError:
            raise ValueError("it ends too early, or chooses a branch or a symbol that does not exist") from None
        if rest := len(content.read()):
            raise ValueError(f"{rest} of its bytes are left over")
        return value, None

    return read


def _parse(schema: Schema, without: set[str]) -> tuple[Any, dict[str, Any]]:
    """Return a record with the value as its only field, and all named types. fastavro keeps references only for a record."""

    def load(text: str) -> Any:
        return json.loads(text, object_hook=lambda found: {key: found[key] for key in found if key not in without})

    named: dict[str, Any] = {}
    for text in schema.references.values():
        fastavro.parse_schema(load(text), named)
    root = {"type": "record", "name": _ROOT, "fields": [{"name": "value", "type": load(schema.text)}]}
    return fastavro.parse_schema(root, named), named


def _is_recursive(named: dict[str, Any]) -> bool:
    """Whether a type contains itself. Refuses an array whose items need no bytes, because ten bytes could be 2^62 of them."""
    contains = TopologicalSorter[str]()

    def visit(owner: str, kind: Any) -> None:
        if isinstance(kind, list):
            for branch in kind:
                visit(owner, branch)
        elif isinstance(kind, str):
            contains.add(owner, kind)
        elif kind["type"] == "array":
            if is_empty(kind["items"]):
                raise ValueError("it has an array whose items have no content")
            visit(owner, kind["items"])
        elif kind["type"] == "map":
            visit(owner, kind["values"])
        elif kind["type"] in {"record", "error"}:
            contains.add(owner, kind["name"])

    def is_empty(kind: Any) -> bool:
        if isinstance(kind, list):
            return False
        if isinstance(kind, str):
            return is_empty(named[kind]) if kind in named else kind == "null"
        if kind["type"] in {"record", "error"}:
            return all(is_empty(field["type"]) for field in kind["fields"])
        return bool(kind["type"] == "null" or (kind["type"] == "fixed" and int(kind["size"]) <= 0))

    for name, definition in named.items():
        for field in definition.get("fields", ()):
            visit(name, field["type"])
    try:
        contains.prepare()
    except CycleError:
        return True
    return False
