"""Warns while a jump of the date that nobody has confirmed keeps something from expiring (`runtime/jumps.py`).

A jump alone is no problem: after a holiday, a broker may have nothing that would have expired. So each periodic check
notes what it has kept, and the warning ends when that expires, or when the checks no longer find it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.clock import Clock, ExpiryCheck
from tautolog.core.runtime.problems import OwnProblem

_DAY_MS: Final = 86_400_000
_CHECKS: Final = {
    ExpiryCheck.LOGS: ("records or producer ids", "log.retention.check.interval.ms"),
    ExpiryCheck.OFFSETS: ("committed offsets", "offsets.retention.check.interval.ms"),
    ExpiryCheck.TRANSACTIONAL_IDS: ("transactional ids", "transaction.remove.expired.transaction.cleanup.interval.ms"),
}
"""What each check removes, and the config with its interval."""


def problems(clock: Clock, config: BrokerConfig) -> Iterator[OwnProblem]:
    """Say what this node keeps, and how an operator confirms the date."""
    if not clock.jumps:
        return
    kept = [
        subject
        for check, (subject, interval) in _CHECKS.items()
        if clock.holds_back(check, within_ms=2 * config.get_int(interval))
    ]
    if kept:
        days = sum(jump.length_ms for jump in clock.jumps) // _DAY_MS
        yield OwnProblem(
            "date-unconfirmed",
            f"keeps expired {', '.join(kept)}, because its date has skipped {days} days that no other node confirms",
            # It names no date, because an operator would paste a wrong one, too.
            "if its clock is wrong, correct it; otherwise run with today's date: "
            "tautolog cluster confirm-date YYYY-MM-DD",
        )
