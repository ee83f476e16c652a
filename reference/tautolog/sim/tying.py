"""Ties the faults of a plan to events, and varies a plan. Both help a plan to show its bug after the code has changed.

A bug may need a kill 2 ms after a vote. A kill at a fixed time misses that moment as soon as a timeout or the seed moves the vote. A kill
that waits for the vote moves with it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import count, pairwise
from typing import Final, NamedTuple

import attrs

from tautolog.sim.choices import SeededStream, Stream
from tautolog.sim.events import EVENTS, HANDLED, SENT, STATE_CHANGES, observe
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND, SECOND
from tautolog.sim.world import World

TRIES: Final = 100
"""The default number of `variations` in which a replay looks for its failure."""
SEEDS: Final = 6
"""The number of other seeds with which a plan and its tied forms are compared."""
_ROUTINE: Final = {"sync", "synced", "metadata-sync", "checkpoint"} | {
    stage + api
    for stage in (SENT, HANDLED)
    for api in ("api-versions", "metadata", "fetch", "heartbeat", "broker-heartbeat")
}
"""These events happen all the time, so they mark no moment of a run."""
_MOVES_MS: Final = (3, 10, 30, 100)
"""A variation moves its faults by at most one of these times, because nobody knows how far a change has moved the bug."""


class TimedEvent(NamedTuple):
    """An event of a run, with its virtual time."""

    at_ns: int
    name: str


def record_events(events: list[TimedEvent], world: World) -> None:
    """From now on, append each event to which a fault can be tied. This does not change the run."""
    observe(world, EVENTS - _ROUTINE, lambda name, _: events.append(TimedEvent(world.now_ns, str(name))))


def tie(plan: Plan, events: Sequence[TimedEvent], fails: Callable[[Plan], bool]) -> Plan:
    """Return the plan with tied faults if it still fails and more other seeds fail with it, or else `plan`. Its run had `events`."""
    candidates = list(tied_plans(plan, events))
    if not candidates:
        return plan
    best, fewest = plan, _misses(plan, fails, SEEDS)
    for candidate in candidates:
        if fewest and (misses := _misses(candidate, fails, fewest)) < fewest and fails(candidate):
            best, fewest = candidate, misses
    return best


def _misses(plan: Plan, fails: Callable[[Plan], bool], limit: int) -> int:
    """How many of the next seeds do not fail, up to `limit`. To save runs, a plan counts as perfect if the first half of them fail."""
    misses = 0
    for number in range(1, SEEDS + 1):
        misses += not fails(attrs.evolve(plan, seed=plan.seed + number))
        if misses == limit or (not misses and number == SEEDS // 2):
            break
    return misses


def tied_plans(plan: Plan, events: Sequence[TimedEvent]) -> Iterator[Plan]:
    """Plans whose faults strike at the same times in the run that had these events, but wait for the last event before them.

    The first plan uses only changes of a broker's state. The second one also uses requests and writes.

    >>> plan = Plan(0, (Fault(1712, "kill", ("a",)),))
    >>> [(fault.at_ms, fault.on, fault.delay_us) for fault in next(tied_plans(plan, [TimedEvent(1710 * MILLISECOND, "vote")])).faults]
    [(1210, 'vote', 2000)]
    """
    seen = [tuple(plan.faults)]
    for names in (STATE_CHANGES, EVENTS):
        faults = tuple(_tied(fault, events, names) for fault in plan.faults)
        if faults not in seen:
            seen.append(faults)
            yield attrs.evolve(plan, faults=faults)


def _has_only_a_time(fault: Fault) -> bool:
    """Whether `at_ms` is the time of the fault and nothing else. It also chooses among the machines that have a role."""
    return not (fault.on or fault.delay_us or any(target.startswith("@") for target in fault.target))


def _tied(fault: Fault, events: Sequence[TimedEvent], names: Collection[str]) -> Fault:
    strikes_ns = fault.at_ms * MILLISECOND
    recent = [event for event in events if event.name in names and strikes_ns - SECOND <= event.at_ns < strikes_ns]
    if not recent or not _has_only_a_time(fault):
        return fault
    last = recent[-1]
    since_ns = max(last.at_ns - SECOND, 0)
    times = [event.at_ns for event in events if event.name == last.name and since_ns <= event.at_ns <= last.at_ns]
    # The wait begins in the longest pause between such events, because there a shift is least likely to change their count.
    pause = max(pairwise([since_ns, *times]), key=lambda pair: pair[1] - pair[0])
    at_ms = sum(pause) // 2 // MILLISECOND
    skip = sum(time_ns >= at_ms * MILLISECOND for time_ns in times) - 1
    return attrs.evolve(fault, at_ms=at_ms, on=last.name, skip=skip, delay_us=(strikes_ns - last.at_ns) // MICROSECOND)


def variations(plan: Plan) -> Iterator[Plan]:
    """Endless plans like this one, always the same ones. In turn they have another seed, slightly moved faults, and both."""
    seeds = count(plan.seed + 1)
    stream = SeededStream(plan.seed, "variations")
    while True:
        yield attrs.evolve(plan, seed=next(seeds))
        if (faults := _moved(plan.faults, stream)) != tuple(plan.faults):
            yield attrs.evolve(plan, faults=faults)
        yield attrs.evolve(plan, seed=next(seeds), faults=_moved(plan.faults, stream))


def _moved(faults: Sequence[Fault], stream: Stream) -> tuple[Fault, ...]:
    """Faults with the same trigger move together."""
    most_ms = stream.pick(_MOVES_MS)
    moves_ms = {(fault.at_ms, fault.on, fault.skip): stream.between(-most_ms, most_ms) for fault in faults}

    def move(fault: Fault) -> Fault:
        by_ms = moves_ms[fault.at_ms, fault.on, fault.skip]
        if _has_only_a_time(fault):
            return attrs.evolve(fault, at_ms=max(fault.at_ms + by_ms, 0))
        return attrs.evolve(fault, delay_us=max(fault.delay_us + 1000 * by_ms, 0))

    return tuple(map(move, faults))
