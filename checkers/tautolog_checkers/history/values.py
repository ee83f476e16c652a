"""Values of histories as dictionary keys, and the steps of sends and polls."""

from __future__ import annotations

import json
import math
import re
from decimal import Context, Decimal
from typing import Any

LONG_NUMBER = "#edn/decimal"
"""Marks a `LongNumber` in hashable form and in JSON Lines."""
_LIKE_ANOTHER_VALUE = re.compile(r"|[-+.\d][-+.\de]*|true|false|null|nothing|\[.*\]|\{.*\}|\s.*|.*\s", re.DOTALL)


class LongNumber(float):
    """A number with digits that a float would lose. It is compared by all of them."""

    __slots__ = ("digits",)

    def __init__(self, text: str) -> None:
        exact = Context(prec=len(text), Emin=-(10**17), Emax=10**17, traps=[])
        number = exact.normalize(exact.create_decimal(text))
        self.digits = str(number) if number.as_tuple().exponent else f"{number}.0"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, LongNumber) and self.digits == other.digits

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self.digits)

    def __repr__(self) -> str:
        return self.digits


def real(text: str) -> float:
    """Read a number with a fraction or an exponent. It is a plain float if a float can be printed as this text.

    >>> real("0.10000000000000001"), real("9007199254740993.0"), real("1e400")
    (0.1, 9007199254740993.0, 1E+400)

    """
    number = float(text)
    if (len(text) < 16 and 1e-300 < abs(number) < math.inf) or repr(number) == text:
        return number
    digits = text.lower().partition("e")[0].replace(".", "").lstrip("+-0").rstrip("0")
    if not digits or (
        0 < abs(number) < math.inf
        and Decimal(text) in {Decimal(repr(number)), Decimal(f"{number:.{len(digits) - 1}e}")}
    ):
        return number
    return LongNumber(text)


DECODER = json.JSONDecoder(parse_float=real)


def freeze(value: Any) -> Any:
    """Make a value hashable. The results are equal only if both values were written the same way.

    >>> freeze([1, {"a": [2]}]), freeze(True) == freeze(1)
    (('list', 1, ('map', ('a', ('list', 2)))), False)

    """
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is bool or kind is float:
        return kind.__name__, value
    if kind is LongNumber:
        return LONG_NUMBER, value.digits
    if isinstance(value, list | tuple):
        return "list", *map(freeze, value)
    if isinstance(value, dict):
        return "map", *sorted(((freeze(key), freeze(item)) for key, item in value.items()), key=repr)
    if isinstance(value, set | frozenset):
        return "set", *sorted(map(freeze, value), key=repr)
    return value


def thaw(value: Any) -> Any:
    """The value from which `freeze` has made this one. Sets, and maps whose keys are no texts, become lists.

    >>> thaw(freeze([1.5, {"a": [True]}]))
    [1.5, {'a': [True]}]

    """
    match value:
        case ("bool" | "float", inner) if type(value) is tuple:
            return inner
        case (str(kind), str(digits)) if type(value) is tuple and kind == LONG_NUMBER:
            return digits
        case ("list" | "set", *items) if type(value) is tuple:
            return list(map(thaw, items))
        case ("map", *pairs) if type(value) is tuple and all(type(one) is tuple and len(one) == 2 for one in pairs):
            thawed = [[thaw(key), thaw(item)] for key, item in pairs]
            return dict(thawed) if all(type(key) is str for key, _ in thawed) else thawed
    return value


def spelled(value: Any) -> str:
    """A frozen value for a sentence. A text has quotes only if a reader could take it for another value, or overlook it.

    >>> print(*map(spelled, ["pears", 1, "1", "", None, "nothing", freeze({"id": 7})]))
    pears 1 "1" "" null "nothing" {"id": 7}

    """
    if isinstance(value, str) and not _LIKE_ANOTHER_VALUE.fullmatch(value):
        return value
    return json.dumps(thaw(value), ensure_ascii=False, default=str)


def is_steps(value: Any) -> bool:
    """Return whether a value is a list of sends and polls."""
    return isinstance(value, list | tuple) and all(
        isinstance(step, list | tuple) and step and step[0] in ("send", "poll", "read", "write")  # it may be a list
        for step in value
    )
