r"""The keywords of JSON Schema on which validators differ. A value is refused only if the writer's validator must refuse it, too.

| keyword | the difference |
|---|---|
| `multipleOf` | Java divides decimal numbers, and jsonschema floats, for which 19.99 is no multiple of 0.01 |
| `pattern` | Java and JavaScript have syntax that Python lacks, and their `\w` and `\d` are ASCII |
| `format` | jsonschema checks none |

Such a check *may* pass. It then counts as passed, and where a pass refuses the value, as in `not` and `oneOf`, as failed.
"""

from __future__ import annotations

import contextlib
import math
import re
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from fractions import Fraction
from functools import cache, lru_cache
from typing import Any

from jsonschema import ValidationError, validators

Keyword = Callable[[Any, Any, Any, Any], Iterator[ValidationError]]
_DOUBTS: ContextVar[int] = ContextVar("tautolog.doubts", default=0)
"""Counts the checks that another validator may decide in another way."""
_SET_OPERATION = re.compile(r"\[(?:\\.|[^]\\])*?(?:\[|&&|--|~~|\|\|)")
"""Java nests and intersects classes of characters. Python would read these signs as characters."""


@cache
def tolerant(dialect: Any) -> Any:
    """The class of validators for one draft, with these rules."""
    given = dialect.VALIDATORS
    keywords: dict[str, Keyword] = {"multipleOf": _multiple_of, "pattern": _pattern, "format": _format}
    keywords["oneOf"] = _unless_in_doubt(given.get("oneOf"), instead=given.get("anyOf"))
    keywords["not"] = _unless_in_doubt(given.get("not"))
    keywords["if"] = _if(given.get("if"))
    keywords["contains"] = _unless_in_doubt(given.get("contains"))
    keywords["patternProperties"] = _pattern_properties
    keywords["additionalProperties"] = _additional_properties(given["additionalProperties"])
    keywords["unevaluatedProperties"] = _unless_in_doubt(given.get("unevaluatedProperties"))
    return validators.extend(dialect, {name: one for name, one in keywords.items() if name in given})


def _doubt() -> None:
    _DOUBTS.set(_DOUBTS.get() + 1)


@lru_cache(maxsize=1000)
def _compiled(pattern: str) -> list[Any]:
    """The readings of a pattern. There is none if no engine here understands it."""
    if _SET_OPERATION.search(re.sub(r"\\.", "x", pattern)):
        return []
    with contextlib.suppress(re.error, ValueError):
        return [re.compile(pattern), re.compile(pattern, re.ASCII)]
    with contextlib.suppress(ImportError):
        import re2

        options = re2.Options()
        options.log_errors = False
        with contextlib.suppress(re2.error):
            return [re2.compile(pattern, options)]
    return []


def _matches(pattern: str, text: str) -> bool | None:
    """Return None if that depends on the validator."""
    with contextlib.suppress(UnicodeError):  # RE2 takes no lone surrogate
        if len(found := {one.search(text) is not None for one in _compiled(pattern)}) == 1:
            return found.pop()
    _doubt()
    return None


def _pattern(_validator: Any, pattern: str, instance: Any, _schema: Any) -> Iterator[ValidationError]:
    if isinstance(instance, str) and _matches(pattern, instance) is False:
        yield ValidationError(f"{instance!r} does not match {pattern!r}")


def _pattern_properties(validator: Any, patterns: Any, instance: Any, _schema: Any) -> Iterator[ValidationError]:
    for name, value in instance.items() if isinstance(instance, dict) else ():
        for pattern, schema in patterns.items():
            if _matches(pattern, name):
                yield from validator.descend(value, schema, path=name, schema_path=pattern)


def _additional_properties(given: Keyword) -> Keyword:
    def check(validator: Any, allowed: Any, instance: Any, schema: Any) -> Iterator[ValidationError]:
        if isinstance(instance, dict) and (patterns := schema.get("patternProperties")):
            schema = {"properties": schema.get("properties", {})}
            instance = {
                name: value for name, value in instance.items() if all(_matches(one, name) is False for one in patterns)
            }
        return given(validator, allowed, instance, schema)

    return check


def _format(_validator: Any, _name: str, instance: Any, _schema: Any) -> Iterator[ValidationError]:
    if isinstance(instance, str):
        _doubt()
    return iter(())


def _multiple_of(validator: Any, step: float, instance: Any, _schema: Any) -> Iterator[ValidationError]:
    if not validator.is_type(instance, "number"):
        return
    if abs(instance) == math.inf:  # too large for a float
        _doubt()
        return
    found = {Fraction(str(instance)) % Fraction(str(step)) == 0}
    if isinstance(step, float):
        with contextlib.suppress(OverflowError):
            found.add((instance / step).is_integer())
    if len(found) > 1:
        _doubt()
    elif not found.pop():
        yield ValidationError(f"{instance!r} is not a multiple of {step}")


def _unless_in_doubt(given: Keyword, instead: Keyword | None = None) -> Keyword:
    def check(*arguments: Any) -> Iterator[ValidationError]:
        before = _DOUBTS.get()
        try:
            errors = list(given(*arguments))
        except re.error:  # `unevaluatedProperties` reads the patterns of its schema itself
            _doubt()
            errors = []
        if errors and _DOUBTS.get() != before:
            return instead(*arguments) if instead else iter(())
        return iter(errors)

    return check


def _if(given: Keyword) -> Keyword:
    def check(validator: Any, condition: Any, instance: Any, schema: Any) -> Iterator[ValidationError]:
        before = _DOUBTS.get()
        validator.evolve(schema=condition).is_valid(instance)
        if _DOUBTS.get() == before:
            yield from given(validator, condition, instance, schema)
        else:
            yield from validator.descend(instance, {"anyOf": [schema.get("then", True), schema.get("else", True)]})

    return check
