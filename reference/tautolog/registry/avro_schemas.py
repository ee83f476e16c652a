"""Validates Avro schemas and checks their compatibility, with Apache's `avro` package.

Registries use Avro for Java, and the package for Python knows less: no references, no short aliases, no type `error` in a comparison,
and few logical types. So it gets each schema in a plain form without these. It is made from the canonical form of `formats.py`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from avro.compatibility import SchemaCompatibilityType
from avro.constants import NAMED_TYPES, PRIMITIVE_TYPES
from avro.errors import AvroException
from avro.schema import Schema, parse

from tautolog.registry.avro_compatibility import Checker
from tautolog.registry.errors import CannotCheck, Code, Refused

_FAILURES: Final = (AvroException, ValueError, TypeError, LookupError, AttributeError, RecursionError)


def validate(text: str, canonical: str) -> None:
    """Raise `Refused` for an invalid schema. Its references are stored already, so they are not validated again."""
    try:
        for kind in _definitions(json.loads(text)):
            _validate_definition(kind)
        document = json.loads(canonical)
        defined: dict[str, Any] = {}
        for kind in _definitions(document):
            if defined.setdefault(kind["name"], kind) != kind or kind["name"] in PRIMITIVE_TYPES:
                raise ValueError(f"the name {kind['name']} is already in use")  # it gets the same prefix as the others
        _parse(document, {})
    except _FAILURES as error:
        reason: BaseException = error
        while isinstance(reason.__context__, AvroException):  # each outer error quotes the whole plain form
            reason = reason.__context__
        raise Refused(Code.INVALID_SCHEMA, f"Invalid schema of type AVRO: {reason}") from None


def read_problem(reader: list[str], writer: list[str]) -> str | None:
    """Say why `reader` cannot read the data of `writer`. Each is a schema followed by its references. Raises `CannotCheck`."""
    checker = Checker()  # type: ignore[no-untyped-call]  # the package lacks this annotation
    try:
        result = checker.get_compatibility(_resolved(reader), _resolved(writer))
    except _FAILURES as error:
        raise CannotCheck(f"a stored schema that is not valid Avro ({error})") from None
    if result.compatibility is SchemaCompatibilityType.compatible:
        return None
    kinds = dict.fromkeys(kind.name.upper() for kind in result.incompatibilities)
    # A message about symbols prints a set, whose order differs between two runs of a simulated test.
    details = (", ".join(sorted(text[1:-1].split(", "))) if text[:1] == "{" else text for text in result.messages)
    places = sorted(result.locations - {"/"}) or ["/"]
    return f"{', '.join(kinds)} at {', '.join(places)} ({'; '.join(sorted(details))})"


def _validate_definition(kind: dict[str, Any]) -> None:
    """These are Java's rules. The package would also refuse letters beyond ASCII, and the hyphens in the namespaces of connectors."""
    key, expected = {"enum": ("symbols", list), "fixed": ("size", int)}.get(kind["type"], ("fields", list))
    if type(kind[key]) is not expected:  # the canonical form has converted it
        raise ValueError(f"{kind['name']} cannot have the {key} {json.dumps(kind[key])}")
    if kind["type"] == "enum" and kind.get("default") not in (None, *kind["symbols"]):
        raise ValueError(f"the default of {kind['name']} is not one of its symbols")
    for named in (kind, *_fields(kind)):
        if not isinstance(named.get("aliases") or [], list):  # the package would take each letter for an alias
            raise TypeError(f"the aliases of {named['name']} must be a list")
    members = [field["name"] for field in _fields(kind)] + (kind["symbols"] if kind["type"] == "enum" else [])
    for name in (kind["name"].rpartition(".")[2], *members):
        if not (isinstance(name, str) and name.isidentifier()):
            raise ValueError(f"{name!r} is not a valid name: use letters, digits and _, and do not begin with a digit")


def _fields(kind: dict[str, Any]) -> Iterable[dict[str, Any]]:
    return list(kind["fields"]) if kind["type"] in ("record", "error") else []


def _definitions(kind: Any) -> Iterator[dict[str, Any]]:
    """The named types that a schema defines."""
    inner = kind if isinstance(kind, list) else []
    if isinstance(kind, dict):
        if kind["type"] in NAMED_TYPES:
            yield kind
            inner = [field["type"] for field in _fields(kind)]
        else:
            inner = [kind[_content_key(kind)]]
    for part in inner:
        yield from _definitions(part)


def _content_key(kind: dict[str, Any]) -> str:
    return "items" if kind["type"] == "array" else "values" if kind["type"] == "map" else "type"


def _resolved(texts: list[str]) -> Schema:
    document, *references = map(json.loads, texts)
    return _parse(document, {kind["name"]: kind for kind in _definitions(references)})


def _parse(document: Any, referenced: dict[str, Any]) -> Schema:
    """Define each referenced type at its first use. An empty record stands in for one that is not given."""
    defined: set[str] = set()

    def plain(kind: Any) -> Any:
        if isinstance(kind, list):
            branches = [plain(branch) for branch in kind]
            names = [
                branch if isinstance(branch, str) else branch["name"]
                for branch in branches
                if isinstance(branch, str) or "name" in branch
            ]
            if len(set(names)) < len(names):  # the package notices this only for types without a name
                raise ValueError("a union has the same type twice")
            return branches
        if isinstance(kind, str):
            stand_in = {"type": "record", "name": kind, "fields": []}
            return kind if kind in PRIMITIVE_TYPES else plain(referenced.get(kind, stand_in))
        if kind["type"] not in NAMED_TYPES:
            key = _content_key(kind)
            return plain(kind[key]) if key == "type" else {"type": kind["type"], key: plain(kind[key])}
        namespace, _, short = kind["name"].rpartition(".")
        name = f"{namespace}.{short}"  # with a dot, a name without a namespace does not inherit one
        if name in defined:
            return name
        defined.add(name)
        aliases = [alias if "." in alias else f"{namespace}.{alias}" for alias in kind.get("aliases") or ()]
        found = kind | {"name": name, "aliases": aliases, "logicalType": None}
        if kind["type"] in ("record", "error"):
            fields = [
                field | {"type": plain(field["type"]), "order": (field["order"] or "ascending").lower()}
                for field in kind["fields"]
            ]
            found |= {"type": "record", "fields": fields}
        return found

    return parse(json.dumps(plain(document)), validate_enum_symbols=False, validate_names=False)
