"""Estimates how long a test will take, and names the property of the service that costs most of that time."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from tautolog.common.text import count
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import ERRORS, OUTAGE_S
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.schedule import COMMITS, command_of, last_outage, possible, runs_of

FAULT_S: Final = {
    "kill": 0.3,
    "stop": 0.4,
    "reset": 0.6,
    "fail_request": 0.6,
    "fail_commit": 0.4,
    "refuse_produce": 3.3,
}
OTHER_FAULT_S: Final = 1.2
"""The usual time of a fault in a service that starts, works and commits at once."""
RECORDS: Final = 6
"""The usual number of inputs for one fault."""
WORTH_ADVICE_S: Final = 20.0
"""A cause is named if it costs this time in each seed, and a quarter of the total."""
MARGIN: Final = 2
"""The estimate is rough, so a deadline must leave room for this multiple of it."""


class Speed(NamedTuple):
    """What the first inputs have shown of a service. `run_s` is the time that a run of the comparison adds to its start."""

    start_s: float
    work_s: float
    has_timer: bool
    run_s: float = 0.0
    size: int = 0
    """The number of inputs in such a run."""


class Forecast(NamedTuple):
    """The faults that a test will inject."""

    seeds: Sequence[int]
    kinds: Sequence[str]
    moments: Sequence[str]
    outages: Sequence[Fault] = ()
    deadline_s: float = math.inf
    outage_s: float = OUTAGE_S
    excluded: Sequence[str] = ()

    def words(self, state: ProgramState, speed: Speed) -> str:
        """Return the estimate. `state` has the requests of one input."""
        runs, later_runs = (
            runs_of(self.seeds[0], self.kinds, self.moments, state, is_first=is_first) for is_first in (True, False)
        )
        first, later = _costs([[], [], *runs], state, speed), _costs(later_runs, state, speed)  # two have no faults
        costs = {cause: first[cause] + (len(self.seeds) - 1) * later[cause] for cause in first}
        outages = possible(self.outages, state)
        kafka_pairs = [fault for fault in outages if fault.is_pair and not fault.dependency]
        outages += last_outage(kafka_pairs, self.outage_s, self.excluded)
        outages_s = sum(self._length_s(fault, speed) for fault in outages)
        total_s = sum(costs.values()) + outages_s
        text = (
            f"The test will take about {_rounded(total_s)} for {count(len(self.seeds), 'seed')}, unless it finds a bug."
        )
        advice = {
            "commits": "waiting for commits. If the service commits on a timer, use a commit interval of 100 ms"
            " for the test (auto.commit.interval.ms in most clients).",
            "starts": f"on restarts of {speed.start_s:.1f} s each. Keep builds, migrations and sleeps out of the service's startup.",
            "work": f"on processing, at {speed.work_s:.2f} s for each input. Shorten the service's linger, flush or polling interval.",
        }
        for cause, words in advice.items():
            if costs[cause] > max(WORTH_ADVICE_S * len(self.seeds), total_s / 4):
                text += f"\nAbout {_rounded(costs[cause])} will be spent {words}"
        return text + self._of_deadline(runs, state, speed)

    def _length_s(self, outage: Fault, speed: Speed) -> float:
        if not outage.is_pair:
            return outage.lasts_s
        away_s = outage.before_stop_s(self.outage_s) + outage.after_start_s(self.outage_s)
        return away_s + FAULT_S["stop"] + speed.start_s + speed.run_s

    def _of_deadline(self, runs: list[list[Fault]], state: ProgramState, speed: Speed) -> str:
        """The deadline is for each run of the comparison, but for a whole seed of the check by ids."""
        name, parts = ("The longest run", [[run] for run in runs]) if speed.run_s else ("The first seed", [runs])
        longest_s = max((sum(_costs(part, state, speed).values()) for part in parts), default=0)
        if MARGIN * longest_s <= self.deadline_s:
            return ""
        return (
            f"\n{name} will take about {_rounded(longest_s)}, so it may reach the deadline of {self.deadline_s:g} s, "
            f"and end without a verdict. Give --deadline {60 * math.ceil((MARGIN + 1) * longest_s / 60)}, "
            "or choose fewer faults with --faults, --exclude-faults or --moments."
        )


def _costs(runs: list[list[Fault]], state: ProgramState, speed: Speed) -> dict[str, float]:
    faults = [fault for run in runs for fault in run]
    ends = sum(fault.kind in {"kill", "stop"} for fault in faults)
    crashes = (len(faults) - ends) / 2  # many services exit after an error
    run_count = len(runs) if speed.run_s else 0
    commits_s = 0.0
    for fault in faults if speed.has_timer else ():
        is_held = fault.moment in {"before_produce", "before_request"} and fault.kind not in ERRORS
        tries = 3 if fault[:2] == ("kill", "after_commit") else is_held or fault.moment in COMMITS
        commits_s += tries * command_of(fault, state).commit_interval_s
    return {
        "faults": sum(FAULT_S.get(fault.kind, OTHER_FAULT_S) for fault in faults) + run_count * speed.run_s,
        "commits": commits_s,
        "starts": (ends + crashes + run_count) * speed.start_s,
        "work": (run_count * speed.size or len(faults) * RECORDS) * speed.work_s,
    }


def _rounded(seconds: float) -> str:
    return f"{max(5, round(seconds, -1)):.0f} s" if seconds < 95 else f"{seconds / 60:.0f} minutes"
