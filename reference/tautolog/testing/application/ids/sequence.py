"""Chooses the next fault of a seed in the check by ids, from the plan of `schedule` and from the faults that have struck until now."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import MOST_REQUESTS
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.history import Errors
from tautolog.testing.application.schedule import COMMITS, Plan, command_of, plan, possible

TIMER_S: Final = 0.5
TIMER_REPEATS: Final = 2
"""A program that commits so seldom gets more faults `after_commit`, because a timer can fire in the last instant of a handler."""


class Strike(NamedTuple):
    """A fault. If it `is_for_one_record`, an idle program gets one record, so that the number of a request says which it is."""

    fault: Fault
    is_for_one_record: bool = False


def expecting_commits(state: ProgramState) -> ProgramState:
    """A member of a group may commit only every few seconds. The other moments have come with the first results, or never will."""
    commands = {
        name: attrs.evolve(command, seen=[*command.seen, *COMMITS]) if "in_rebalance" in command.seen else command
        for name, command in state.commands.items()
    }
    return attrs.evolve(state, commands=commands)


class FaultSequence:
    """The faults of all seeds. The runner adds each fault that has struck to the `coverage` before it asks for the next one.

    `state` returns the present state of the program, and a fault waits `moment_s` for its moment. The `outages` come once, at the end of
    the first seed and with the pairs among them, because all other faults are quicker.
    The `last_outage` follows them.
    """

    def __init__(
        self,
        state: Callable[[], ProgramState],
        coverage: Coverage,
        moment_s: float,
        outages: Iterable[Fault] = (),
        last_outage: Callable[[], Sequence[Fault]] = tuple,
    ) -> None:
        self._state, self._coverage, self._moment_s = state, coverage, moment_s
        self._outages = list(outages)
        self._last_outage = last_outage
        self._missed: set[tuple[str, str, str]] = set()
        """The commands, moments and topics for which a fault has waited in vain. No other fault waits for them."""
        self._requests: dict[Fault, int] = {}
        """How many requests of a record each fault at a dependency has struck."""

    def of_seed(self, seed: int, kinds: Sequence[str], moments: Sequence[str]) -> Iterator[Strike | Errors]:
        """Yield the faults, and between two parts the errors of the next one.

        Each part is planned when it begins, because the parts before it may have shown more moments and topics.
        """

        def planned() -> Plan:
            return plan(seed, kinds, moments, expecting_commits(self._state()))

        yield from self._at_requests(seed, planned().at_responses)
        first, known = planned().first_kind, self._state().usual_topics
        yield from self._at_moments(first)
        # The first few records may not have reached a topic that is seldom written.
        yield from self._at_moments(fault for fault in planned().first_kind if fault.topic and fault.topic not in known)
        state = self._state()
        by_timer = [fault for fault in first if command_of(fault, state).commit_interval_s >= TIMER_S]
        yield from self._at_moments([fault for fault in by_timer if fault.moment == "after_commit"] * TIMER_REPEATS)
        if faults := planned().dependency_errors:
            yield "dependencies"
            yield from self._at_requests(seed, faults)
        if faults := planned().kafka_errors:
            yield "kafka"
            yield from self._at_moments(faults)
        if faults := planned().other_kinds:
            yield "none"
            yield from self._at_moments(faults)
        outages, self._outages = self._outages, []
        for outage in outages:
            for fault in possible([outage], self._state()):
                if (fault.command, fault.moment, "") not in self._missed:
                    yield "dependencies" if fault.dependency else "kafka"
                    yield Strike(fault)
        for fault in self._last_outage() if outages else ():
            yield "kafka"
            yield Strike(fault)

    def _at_requests(self, seed: int, faults: Iterable[Fault]) -> Iterator[Strike]:
        """Strike each request of a record to a dependency. Later seeds strike one request, among those of several records."""
        struck = self._coverage.faults
        for fault in faults:
            if fault not in self._requests:
                self._requests[fault] = 0
                for number in range(1, MOST_REQUESTS + 1):
                    before = len(struck)
                    yield Strike(fault._replace(number=number), is_for_one_record=True)
                    if fault._replace(number=number) not in struck[before:]:
                        break
                    self._requests[fault] = number
                if fault.kind != "fail_request":  # it counts only the requests that can be refused
                    self._coverage.note_requests(fault.dependency, self._requests[fault])
            elif count := self._requests[fault]:
                number = random.Random(f"{seed} {fault}").randint(1, 2 * count)  # noqa: S311  # no secret
                yield Strike(fault._replace(number=number))

    def _at_moments(self, faults: Iterable[Fault]) -> Iterator[Strike]:
        struck = self._coverage.faults
        for fault in faults:
            if {(fault.command, fault.moment, topic) for topic in ("", fault.topic)} & self._missed:
                continue
            before = len(struck)
            yield Strike(fault)
            if fault not in struck[before:] and not fault.is_alone:
                for moment in COMMITS if fault.moment in COMMITS else [fault.moment]:
                    self._missed.add((fault.command, moment, fault.topic))
                    self._coverage.miss(fault._replace(moment=moment), f"within {self._moment_s:g} s")
