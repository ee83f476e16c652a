"""The date of a clock that may have any value."""

from __future__ import annotations

from datetime import date  # noqa: TID251  # only its calendar, not its clock


def date_of(wall_ms: int) -> date:
    """The date in UTC, or the nearest one that Python has.

    >>> print(date_of(1_700_000_000_000), date_of(2**63 - 1))
    2023-11-14 9999-12-31
    """
    ordinal = date(1970, 1, 1).toordinal() + wall_ms // 86_400_000
    return date.fromordinal(min(max(ordinal, 1), date.max.toordinal()))
