"""Reads JSON, and checks it with jsonschema. A `$ref` finds only the references in the registry, and never opens an address."""

from __future__ import annotations

import json
from io import BytesIO
from typing import Any, NoReturn
from urllib.parse import urljoin

from jsonschema import Draft7Validator
from jsonschema.exceptions import best_match
from jsonschema.validators import validator_for
from referencing import Registry, Resource
from referencing.jsonschema import DRAFT7, specification_with

from tautolog.client.schemas.json_keywords import tolerant
from tautolog.client.schemas.registry import Schema
from tautolog.client.schemas.values import DecodedContent, Read


def reader(schema: Schema) -> Read:
    """Return the function that reads a value of this schema. A schema without `$schema` has draft 7, as in the registry."""
    root = json.loads(schema.text)
    dialect = validator_for(root, Draft7Validator)
    others = {name: _resource(text, dialect) for name, text in schema.references.items()}
    own = _resource(schema.text, dialect)
    # A `$ref` is relative to the `$id` of its schema, but the registry names a reference as it is written.
    bases = ["", *(one.id() or "" for one in (own, *others.values()))]
    resources = [(urljoin(base, name), one) for base in bases for name, one in others.items()]
    validator = tolerant(dialect)(own.contents, registry=Registry().with_resources(resources).crawl())

    def read(_prefix: BytesIO, content: BytesIO) -> DecodedContent:
        text = content.read().decode()
        value = json.loads(text, parse_constant=_refuse)
        if (error := best_match(validator.iter_errors(value))) is not None:
            raise ValueError(f"at {error.json_path}, {error.message}")
        return DecodedContent(value, text=text)

    return read


def _resource(text: str, dialect: Any) -> Resource[Any]:
    """Remove each `$schema` that names the dialect of the root, because jsonschema goes back to its own keywords there."""

    def plain(found: dict[str, Any]) -> dict[str, Any]:
        if isinstance(found.get("$schema"), str) and validator_for(found, None) is dialect:
            del found["$schema"]
        return found

    written = json.loads(text)
    name = written.get("$schema", "") if isinstance(written, dict) else ""
    return specification_with(name, default=DRAFT7).create_resource(json.loads(text, object_hook=plain))


def _refuse(word: str) -> NoReturn:
    raise ValueError(f"{word} is not JSON")
