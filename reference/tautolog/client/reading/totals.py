"""Adds up numbers of which some may be unknown (None).

A sum of the known parts would fall when a partition goes offline, and look like good news. So a total is a number only
if each part is known. Otherwise it is None, and `at_least` has the sum of the known parts.

>>> totals([{"lag": 10, "rate": 1}, {"lag": None, "rate": 2}], ("lag", "rate"))
{'lag': None, 'rate': 3, 'at_least': {'lag': 10}}
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

Row = dict[str, Any]


def totals(rows: Collection[Row], fields: Iterable[str], *, lacks_rows: bool = False) -> Row:
    """Return the total of each field, and `at_least`. With `lacks_rows`, no total is known."""
    sums: Row = {}
    at_least: Row = {}
    for field in fields:
        known = [row[field] for row in rows if row[field] is not None]
        if lacks_rows or len(known) < len(rows):
            sums[field] = None
            at_least[field] = sum(known)
        else:
            sums[field] = sum(known)
    return sums | {"at_least": at_least}


def joined(*parts: Row) -> Row:
    """Merge rows, each of which may have an `at_least`.

    >>> joined({"topic": "t"}, totals([{"lag": None}], ["lag"]), totals([{"rate": 2}], ["rate"], lacks_rows=True))
    {'topic': 't', 'lag': None, 'at_least': {'lag': 0, 'rate': 2}, 'rate': None}
    """
    row: Row = {}
    at_least: Row = {}
    for part in parts:
        row |= part
        at_least |= part.get("at_least", {})
    return row | {"at_least": at_least}


def lower_bound(row: Row, field: str) -> float:
    """Return what is known of a number."""
    bound: float = row[field] or row["at_least"].get(field, 0)
    return bound
