"""Confirms the date of a cluster, so that its earlier jumps count in all ages (`tautolog.core.runtime.jumps`)."""

from __future__ import annotations

from datetime import date
from typing import Final

from tautolog.client.admin import configs
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.reading import quorum
from tautolog.core.runtime.clock import CONFIRMED

_HOUR_MS: Final = 3_600_000
_ZONES_HOURS: Final = (-12, 0, 14)
"""The operator may name the date of any time zone."""


def confirm(link: Link, today: date) -> None:
    """Raises `Failed` if the cluster has another date, so neither an old script nor the local clock confirms one."""
    wall_ms = quorum.controller_time_ms(link)
    if today not in {_date_of(wall_ms + hours * _HOUR_MS) for hours in _ZONES_HOURS}:
        raise Failed(
            f"the date of {link.cluster} is {_date_of(wall_ms)} (UTC), not {today}, so nothing was confirmed; "
            f"if today is {today}, correct the clocks of its machines"
        )
    configs.change_broker(link, None, {CONFIRMED: str(wall_ms)})


def _date_of(wall_ms: int) -> date:
    """The date in UTC, or the nearest one that Python has."""
    ordinal = date(1970, 1, 1).toordinal() + wall_ms // (24 * _HOUR_MS)
    return date.fromordinal(min(max(ordinal, 1), date.max.toordinal()))
