"""Reads and rewrites pydantic's core schemas, which are the rules by which it validates a type."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, cast

from pydantic_core import SchemaValidator

Schema = Mapping[str, Any]

OBJECTS: Final = frozenset({"model-fields", "typed-dict", "dataclass-args"})
"""The schemas that have fields."""
ATTRS_CLASS: Final = "tautolog_attrs_class"
"""The key of the metadata in which the schema of an attrs class has this class."""
NO_SCHEMAS: Final = frozenset({"default", "metadata", "serialization", "expected", "custom_error_context"})
"""The keys of a schema under which no schema for validation stands."""
_COMPLETE: Final = "__pydantic_complete__"


def all_schemas(part: Any, config: Schema) -> Iterator[tuple[Schema, Schema]]:
    """Each schema in this one, with the config that applies to it."""
    if isinstance(part, dict):
        if isinstance(part.get("type"), str):
            config = part.get("config", config)
            yield part, config
            part = {key: child for key, child in part.items() if key not in NO_SCHEMAS}
        part = list(part.values())
    if isinstance(part, list | tuple):
        for child in part:
            yield from all_schemas(child, config)


def definitions(root: Schema) -> dict[str, Schema]:
    """The schemas to which a `definition-ref` can refer."""
    return {schema["ref"]: schema for schema, _ in all_schemas(root, {}) if "ref" in schema}


def declared_fields(schema: Schema) -> Mapping[str, Schema]:
    """The fields of one of the `OBJECTS`, by name."""
    fields = schema["fields"]
    return fields if isinstance(fields, dict) else {field["name"]: field for field in fields}


def layers(schema: Schema | None, named: Mapping[str, Schema]) -> Iterator[Schema]:
    """Yield a schema, and those that it only wraps."""
    while schema is not None:
        yield schema
        if schema["type"] == "definition-ref":
            schema = named[schema["schema_ref"]]
        elif schema["type"] == "chain":
            schema = schema["steps"][0]
        else:
            schema = schema.get("schema") or schema.get("json_schema")


def class_of(schema: Schema) -> type | None:
    """The model, dataclass or attrs class whose objects this schema builds."""
    if schema["type"] in {"model", "dataclass"}:
        return cast("type", schema["cls"])
    return cast("type | None", schema.get("metadata", {}).get(ATTRS_CLASS))


def choices_of(union: Schema, named: Mapping[str, Schema]) -> list[tuple[Schema, type | None]]:
    """The choices of a union without their labels, each with its class if it has one."""
    schemas = [choice[0] if isinstance(choice, tuple) else choice for choice in union["choices"]]
    return [(schema, next(filter(None, map(class_of, layers(schema, named))), None)) for schema in schemas]


def rewritten(part: Any, change: Callable[[Schema], Schema]) -> Any:
    """Return a copy in which `change` has replaced each schema, the inner ones first."""
    if type(part) in {list, tuple}:
        return type(part)(rewritten(child, change) for child in part)
    if not isinstance(part, dict):
        return part
    if not isinstance(part.get("type"), str):
        return {key: rewritten(child, change) for key, child in part.items()}
    return change({key: child if key in NO_SCHEMAS else rewritten(child, change) for key, child in part.items()})


def validator_of(root: Schema) -> SchemaValidator:
    """Compile a rewritten schema. For a class that is marked as complete, pydantic would take the class's own rules."""
    classes = {schema["cls"] for schema, _ in all_schemas(root, {}) if schema["type"] in {"model", "dataclass"}}
    complete = [cls for cls in classes if vars(cls).get(_COMPLETE)]
    for cls in complete:
        setattr(cls, _COMPLETE, False)
    try:
        return SchemaValidator(cast("Any", root))
    finally:
        for cls in complete:
            setattr(cls, _COMPLETE, True)
