"""Measures how long each piece of work stays due, in the time in which its process could run (`Node.running_ms`)."""

from __future__ import annotations

from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from tautolog.core.runtime.node import Effect
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.observer import Due, Node, Observer, Replica, Rule
from tautolog.invariants.progress import controller, coordinators, leaders, logs, requests
from tautolog.invariants.progress.disturbances import Disturbances
from tautolog.invariants.progress.facts import Facts
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

SLACK_MS: Final = 500
"""The time for the steps and the syncs of work that has begun in time."""
_LOOK_INTERVAL_MS: Final = 250


class _Deadline(NamedTuple):
    """Since when a piece of work is due, and the longest time limit that it has had."""

    since_ms: int
    limit_ms: int


@attrs.define
class _Process:
    """What `Progress` knows about one process of a broker."""

    disturbances: Disturbances
    facts: Facts
    looked_ms: int = 0
    due: dict[str, _Deadline] = attrs.field(factory=dict)
    """The work that was due at the last look, by its sentence."""


class Progress(Rule):
    """Fails if work stays due for longer than its time."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._processes: dict[Node, _Process] = {}

    def watch(self, node: Node) -> None:
        disturbances = Disturbances(node)
        facts = Facts(node, disturbances)
        self._processes[node] = _Process(disturbances, facts)
        probes.PARTITIONS_BALANCE.around(node.broker.partitions, partial(controller.check_preferred_leaders, facts))

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:
        self._processes[node].disturbances.stepping(now.monotonic_ms, arguments)

    def produced(self, node: Node, effect: Effect) -> None:
        self._processes[node].disturbances.produced(effect)

    def opened(self, replica: Replica) -> None:
        self._processes[replica.node].facts.opened(replica)

    def removing(self, replica: Replica) -> None:
        """A truncation or a new log start cancels the checkpoint in flight, so the next one has a whole interval."""
        sentence = _prefix(replica) + logs.no_checkpoint(replica.log.end_offset)
        self._processes[replica.node].due.pop(sentence, None)

    def closed(self, replica: Replica) -> None:
        """The work of this replica is no longer due, even if the replica returns before the next look."""
        process = self._processes[replica.node]
        process.facts.closed(replica)
        prefix = _prefix(replica)
        process.due = {sentence: times for sentence, times in process.due.items() if not sentence.startswith(prefix)}

    def look(self, node: Node) -> None:
        """Compare the work that is due with that of the earlier looks."""
        process = self._processes[node]
        if _has_timer_to_run(node) or node.running_ms < process.looked_ms + _LOOK_INTERVAL_MS:
            return
        process.looked_ms = node.running_ms
        if process.disturbances.take():
            process.due = {}
        self._check_requests(node)
        work = self._work_that_is_due(process.facts)
        earlier = process.due
        process.due = {}
        for sentence, limit_ms in work:
            known = earlier.get(sentence, _Deadline(node.running_ms, 0))
            process.due[sentence] = _Deadline(known.since_ms, max(limit_ms, known.limit_ms))
        for sentence, (since_ms, limit_ms) in process.due.items():
            waited_ms = node.running_ms - since_ms
            if waited_ms > limit_ms + SLACK_MS:
                node.fail(f"{sentence} for {waited_ms} ms, but the limit is {limit_ms} ms", Guarantee.PROGRESS)

    @staticmethod
    def _check_requests(node: Node) -> None:
        """These rules need only a timer. All timers that are due have run, so no disturbance excuses the broker."""
        requests.check_timeouts(node, SLACK_MS)
        requests.check_waiting_fetches(node)

    def _work_that_is_due(self, facts: Facts) -> list[Due]:
        node = facts.node
        work = [*controller.due(facts), *coordinators.due(facts), *logs.deleted_files_go(facts)]
        for replica in node.replicas.values():
            replica.update()
            for sentence, limit_ms in (*logs.due(replica, facts), *leaders.due(replica, facts)):
                work.append((_prefix(replica) + sentence, limit_ms))
        work += requests.due(facts)
        for due_of_rule in self.observer.hooks["due"]:
            work += due_of_rule(node)
        return work


def _has_timer_to_run(node: Node) -> bool:
    """Such a timer may be about to do the work, so the look waits for it."""
    wake_ms = node.broker.next_wake()
    return wake_ms is not None and wake_ms <= node.now_ms


def _prefix(replica: Replica) -> str:
    return f"{replica.name}: "
