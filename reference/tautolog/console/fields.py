"""Reads the fields of a request of the page. Each function raises `InvalidInput` for a wrong type or size."""

from __future__ import annotations

from typing import Any, Final

from tautolog.client.errors import InvalidInput
from tautolog.client.reading.totals import Row

LONGEST: Final = 4000


def text(asked: Row, name: str) -> str:
    """A text, which is empty if the field is missing."""
    value = asked.get(name) or ""
    if not isinstance(value, str) or len(value) > LONGEST:
        raise InvalidInput(f"{name} must be a text of at most {LONGEST} characters")
    return value.encode(errors="replace").decode()


def required(asked: Row, name: str) -> str:
    """A text that is not empty."""
    if not (value := text(asked, name)):
        raise InvalidInput(f"the {name} is missing")
    return value


def number(value: Any, name: str, least: int = 0) -> int:
    """A whole number."""
    if type(value) is not int or not least <= value < 2**63:
        raise InvalidInput(f"{name} must be a number from {least} to 2^63 - 1")
    return value


def optional_number(asked: Row, name: str, least: int = 0) -> int | None:
    """A whole number, or None if the field is missing."""
    return None if asked.get(name) is None else number(asked[name], f"the {name.replace('_', ' ')}", least)


def flag(asked: Row, name: str) -> bool:
    """True or false. It is false if the field is missing."""
    value = asked.get(name, False)
    if not isinstance(value, bool):
        raise InvalidInput(f"{name} must be true or false")
    return value


def numbers(asked: Row, name: str) -> list[int]:
    """A list of numbers, which is empty if the field is missing."""
    found = asked.get(name, [])
    if not isinstance(found, list):
        raise InvalidInput(f"{name} must be a list of numbers")
    return [number(value, f"an entry of {name}") for value in found]


def rows(asked: Row, name: str, length: int) -> list[list[int]]:
    """A list whose entries have `length` numbers."""
    found = asked.get(name)
    if not isinstance(found, list) or not all(isinstance(row, list) and len(row) == length for row in found):
        raise InvalidInput(f"{name} must be a list, with {length} numbers in each entry")
    return [[number(value, f"an entry of {name}") for value in row] for row in found]
