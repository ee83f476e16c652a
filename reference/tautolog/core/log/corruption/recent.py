"""Knows which records a read need not verify: those that this process has just verified and appended to the active segment.

They almost surely come from the page cache, and most fetches read nothing else. The scrubber divides time into periods (`Watch.period`).
A record is recent in the period of its append and in the next one.
"""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.segments.local import LocalLog

_LONG_AGO: Final = -2
"""Neither the current period nor the previous one, even right after a start."""


@attrs.define(eq=False)
class RecentAppends:
    """The `period` of a log's last append, and the first offsets that were appended in that period and in the previous one."""

    _local: LocalLog
    _integrity: Integrity
    period: int = _LONG_AGO
    _period_start: int = 0
    _previous_start: int = 0

    @property
    def unchecked_from(self) -> int:
        """The offset of the first recent record. A log with known corruption has none."""
        local = self._local
        age = local.watch.period - self.period
        if age > 1 or local.active is None or self._integrity.damages:
            return local.end_offset
        return max(self._period_start if age else self._previous_start, local.active.base_offset)

    def begin_period(self, offset: int) -> None:
        """Note that the first append of the current period was at `offset`."""
        self._previous_start = self._period_start if self._local.watch.period == self.period + 1 else offset
        self.period, self._period_start = self._local.watch.period, offset

    def forget(self) -> None:
        """Count no record as recent, because a truncation may have made an old segment the active one."""
        self.period = _LONG_AGO
