"""The faults that the test has injected, and which observations each kind can explain.

A fault counts from its beginning until the cluster is whole again. On real brokers each fault may explain everything,
because the test knows neither their settings nor what its functions do to them.

Among several simulated brokers, any fault but those of `_LEAVE_NO_STALE_BROKER` can leave a *stale* broker: a deposed
leader or coordinator that still responds. The simulator excuses these observations:

* OFFSET_OUT_OF_RANGE, if retention or a deletion may have passed the position, if a stale leader may lack it, or after
  `wipe` or the loss of unsynced writes.
* A `read` that misses a record which a consumer has got, beyond the end that a stale leader has reported.
* An old offset from `committed`, if the coordinator may be stale.
* A tombstone that a consumer misses, after any fault but those of `OF_CLIENTS`. Tombstones are assumed to expire only
  if the test has set `delete.retention.ms`.
* A record or an offset that expires `CLOCK_JUMP_MS` early, while a clock is ahead, or if it was written while a clock
  was behind. What is written after such a fault has no excuse.
* An offset that expires after `offsets.retention.minutes`, if its group was empty, or no member read its topic.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from math import inf
from typing import Final, NamedTuple

import attrs

OF_CLIENTS: Final = frozenset({"cut-off", "lose-responses"})
"""These faults change nothing between the brokers."""
DOWN: Final = frozenset({"stop", "kill", "power-off", "wipe"})
_LEAVE_NO_STALE_BROKER: Final = DOWN | OF_CLIENTS | {"clock-ahead", "clock-behind", "clock-step-back"}
"""After any other fault, a deposed leader or coordinator may still run, and respond with old state."""
DROP_UNSYNCED_WRITES: Final = ("power-off", "fail-sync")
CLOCK_ERROR_MS: Final = 60_000
"""Retention compares the clock of a broker with that of a producer. They may differ by this much."""
SIMULATED_CLOCK_ERROR_MS: Final = 100
"""The same in the simulator, without a fault of a clock. Each reboot rounds the time."""
CLOCK_JUMP_MS: Final = 50_000
"""How far `clock-ahead` and `clock-behind` set the clock of a broker, until the fault ends."""
CLOCK_STEP_MS: Final = 2000
"""The same for `clock-step-back`, which the model excuses like `clock-behind`. A broker ignores a clock that is behind
by more than `clock.max.difference.ms`, so only such a small step lets its code see the time go back."""


class KnownSettings(NamedTuple):
    """What the model needs of the settings of simulated brokers."""

    brokers: int
    syncs_always: bool
    offsets_retention_ms: int


class _Period(NamedTuple):
    fault: str
    began: int
    healed: float


@attrs.define
class _WrongClock:
    broker: int | None
    is_ahead: bool
    began_ms: int
    ended_ms: float = inf


class FaultsModel:
    """All faults of a run. Its times are moments of the model, and `settings` is None for real brokers."""

    def __init__(self, moment: Callable[[], int], now_ms: Callable[[], int], settings: KnownSettings | None) -> None:
        self.settings = settings
        self._clock_error_ms = CLOCK_ERROR_MS if settings is None else SIMULATED_CLOCK_ERROR_MS
        self._moment = moment
        self._now_ms = now_ms
        self._periods: list[_Period] = []
        self._wrong_clocks: list[_WrongClock] = []

    def began(self, fault: str, broker: int | None = None) -> None:
        """The test has injected a fault."""
        if fault not in self.unhealed:
            self._periods.append(_Period(fault, self._moment(), inf))
        if fault.startswith("clock-"):
            self._wrong_clocks.append(_WrongClock(broker, fault == "clock-ahead", self._now_ms()))

    def ended(self, broker: int) -> None:
        """The faults of a broker have ended. Its clock is right at once, but the cluster may not be whole yet."""
        for clock in self._wrong_clocks:
            if clock.broker == broker:
                clock.ended_ms = min(clock.ended_ms, self._now_ms())

    def highest_age_ms(self, since_ms: int) -> float:
        """The highest age that a broker can have computed until now, for a timestamp from this time or later.

        A clock that is behind makes old timestamps, and one that is ahead makes all look old. Both count only while
        their fault lasts. A broker that adopts the time of others is never set back, and lets nothing expire meanwhile.
        """
        clocks = [clock for clock in self._wrong_clocks if clock.ended_ms >= since_ms]
        behind_from_ms = min((max(clock.began_ms, since_ms) for clock in clocks if not clock.is_ahead), default=inf)

        def age_at(time_ms: float) -> float:
            oldest_ms = min(since_ms, behind_from_ms - CLOCK_JUMP_MS) if behind_from_ms <= time_ms else since_ms
            return time_ms - oldest_ms

        now_ms = self._now_ms()
        ahead = [age_at(min(clock.ended_ms, now_ms)) + CLOCK_JUMP_MS for clock in clocks if clock.is_ahead]
        return max([age_at(now_ms), *ahead]) + self._clock_error_ms

    def healed(self, moment: int) -> None:
        """All faults have ended, and the cluster is whole."""
        self._periods = [period._replace(healed=min(period.healed, moment)) for period in self._periods]

    @property
    def unhealed(self) -> list[str]:
        """The kinds of faults since the cluster was last whole."""
        return [period.fault for period in self._periods if period.healed == inf]

    @property
    def no_broker_is_stale(self) -> bool:
        """Whether none of those can have left a deposed leader or coordinator running."""
        return self._has_one_broker or _LEAVE_NO_STALE_BROKER.issuperset(self.unhealed)

    @property
    def _has_one_broker(self) -> bool:
        return self.settings is not None and self.settings.brokers == 1

    def stale_from(self, moment: int) -> int | None:
        """The beginning of the first fault that can have left such a broker running at this moment or later."""
        return None if self._has_one_broker else self._first_since(moment, _LEAVE_NO_STALE_BROKER)

    def none_stale_since(self, moment: int) -> bool:
        """Whether each response since this moment has come from a current leader or coordinator."""
        return self.stale_from(moment) is None

    def _first_since(self, moment: int, harmless: Collection[str] = ()) -> int | None:
        """The beginning of the first fault that has lasted until this moment or longer, unless it is `harmless`."""
        ignored = () if self.settings is None else harmless
        lasting = (period for period in self._periods if period.healed >= moment)
        return next((period.began for period in lasting if period.fault not in ignored), None)

    def none_since(self, moment: int, harmless: Collection[str] = ()) -> bool:
        """Whether there is no such fault."""
        return self._first_since(moment, harmless) is None

    @property
    def may_have_shortened_logs(self) -> bool:
        """Whether a fault can have taken the end of a log from all its replicas."""
        syncs = self.settings is not None and self.settings.syncs_always
        lossy = {"wipe", *(() if syncs else DROP_UNSYNCED_WRITES)}
        return any(period.fault in lossy for period in self._periods)
