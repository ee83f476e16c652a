"""Makes the plan of a failure smaller: it removes faults, features and brokers, makes faults simpler, and removes clients, time and random decisions.

Only a plan of the profile `swarm` has features, and only such a plan loses brokers. A plan of a simulated test has no clients and no constant
decisions. For such a plan, only the faults are made smaller.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import attrs

from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan

SHORTEST_MS: Final = 100
STREAMS: Final = ("network", "disk", "cuts", "character", "workload")
"""The random decisions that a plan can replace with constants: the first parts of the streams' names."""
RUNS: Final = 200
"""How many plans may be tried. Only a limit in seconds would give another plan on a slower machine."""


def shrink(plan: Plan, first_failing: Callable[[Sequence[Plan]], int | None], runs: int = RUNS) -> Plan:
    """Return a smaller plan that still fails, or `plan` if there is none. Try at most `runs` plans.

    `first_failing(plans)` returns the position of the first plan that fails in the same way, or None.

    >>> plan = Plan(0, tuple(Fault(at, "kill", ("a",), for_ms=5000) for at in range(8)), workload={"clients": ["b", "c"]})
    >>> def first_failing(plans):
    ...     fails = lambda plan: {fault.at_ms for fault in plan.faults} >= {2, 5} and "c" in plan.workload["clients"]
    ...     return next((number for number, plan in enumerate(plans) if fails(plan)), None)
    >>> smaller = shrink(plan, first_failing)
    >>> [(fault.at_ms, fault.for_ms) for fault in smaller.faults], smaller.workload
    ([(2, 100), (5, 100)], {'clients': ['c']})
    """
    tried = {plan.text()}
    for candidates in _STEPS:
        found: int | None = 0
        while found is not None:
            plans = [one for one in candidates(plan) if one.text() not in tried][: runs + 1 - len(tried)]
            found = first_failing(plans)
            tried.update(one.text() for one in (plans if found is None else plans[: found + 1]))
            if found is not None:
                plan = plans[found]
    return plan


def _parts(whole: Sequence[Any]) -> Iterator[Sequence[Any]]:
    """Parts of a list: nothing, then one half, then all but one."""
    if whole:
        yield ()
    size = len(whole) // 2
    while size:
        for begin in range(0, len(whole), size):
            if size < len(whole):
                yield (*whole[:begin], *whole[begin + size :])
        size //= 2


def _fewer_faults(plan: Plan) -> Iterator[Plan]:
    for faults in _parts(plan.faults):
        yield attrs.evolve(plan, faults=faults)


def _with(plan: Plan, **workload: Any) -> Plan:
    return attrs.evolve(plan, workload={**plan.workload, **workload})


def _fewer_features(plan: Plan) -> Iterator[Plan]:
    """Plans with fewer features. Late syncs are a feature, too, but the setting `fsync` decides them."""
    if "features" not in plan.workload:
        return
    if plan.workload.get("slow_links"):
        yield _with(plan, slow_links=False)
    for shipped in _parts(plan.workload.get("shipped", ())):
        yield _with(plan, shipped=list(shipped))
    for features in _parts(plan.workload["features"]):
        yield _with(plan, features=list(features))
    yield attrs.evolve(plan, settings={**plan.settings, "fsync": "always"})


def _fewer_brokers(plan: Plan) -> Iterator[Plan]:
    """Plans with fewer brokers. The last broker that stays gets the faults of the others."""
    brokers = plan.workload["brokers"] if "features" in plan.workload else 1
    for fewer in range(1, brokers):
        moved = {f"broker-{number + 1}": f"broker-{fewer}" for number in range(fewer, brokers)}
        faults = [attrs.evolve(one, target=tuple(moved.get(name, name) for name in one.target)) for one in plan.faults]
        possible = tuple(fault for fault in faults if len(set(fault.target)) == len(fault.target))
        yield attrs.evolve(_with(plan, brokers=fewer), faults=possible)


def _replaced(plan: Plan, number: int, **fields: Any) -> Plan:
    fault: Fault = attrs.evolve(plan.faults[number], **fields)
    return attrs.evolve(plan, faults=(*plan.faults[:number], fault, *plan.faults[number + 1 :]))


def _simpler_faults(plan: Plan) -> Iterator[Plan]:
    """Plans with one fault that no longer lasts, or that has no delay."""
    for number, fault in enumerate(plan.faults):
        if fault.lasting:
            yield _replaced(plan, number, lasting=False, for_ms=max(fault.for_ms, SHORTEST_MS))
        if fault.delay_us:
            yield _replaced(plan, number, delay_us=0)


def _shorter_faults(plan: Plan) -> Iterator[Plan]:
    """Plans with one fault that lasts at most half as long."""
    for number, fault in enumerate(plan.faults):
        for length_ms in dict.fromkeys((SHORTEST_MS, fault.for_ms // 2)):
            if SHORTEST_MS <= length_ms < fault.for_ms and not fault.lasting:
                yield _replaced(plan, number, for_ms=length_ms)


def _fewer_clients(plan: Plan) -> Iterator[Plan]:
    """Plans with fewer clients. A client that has a fault stays."""
    struck = {name for fault in plan.faults for name in fault.target}
    clients = plan.workload.get("clients", [])
    for kept in _parts([name for name in clients if name not in struck]):
        yield _with(plan, clients=[name for name in clients if name in struck or name in kept])


def _less_time(plan: Plan) -> Iterator[Plan]:
    """Plans that end earlier. Except in `swarm`, the time with faults always ends after the last fault."""
    seconds = plan.workload.get("seconds", 1)
    for fewer in dict.fromkeys((1, seconds // 2)):
        if 0 < fewer < seconds:
            yield _with(plan, seconds=fewer)


def _fewer_decisions(plan: Plan) -> Iterator[Plan]:
    """Plans that replace the random decisions of one more part of the world with constants."""
    constant = plan.settings.get("constant", list(STREAMS))
    for name in STREAMS:
        if name not in constant:
            yield attrs.evolve(plan, settings={**plan.settings, "constant": [*constant, name]})


_STEPS: Final = (
    _fewer_faults,
    _fewer_features,
    _fewer_brokers,
    _simpler_faults,
    _shorter_faults,
    _fewer_clients,
    _less_time,
    _fewer_decisions,
    _fewer_faults,  # a simpler run may need fewer of them
)
"""The first steps remove the most, and make the runs of the later steps cheaper."""
