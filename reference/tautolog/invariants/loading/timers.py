"""Each state that waits for something has the timer that ends the wait, in a live broker and in one that has just loaded it.

A missing timer shows in a history only if the client that it waits for never returns. These checks need no such fault. Each function
yields a sentence for each timer that is missing.
"""

# ruff: noqa: SLF001  # these checks compare private state

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

from tautolog.core.broker import Broker
from tautolog.core.coordinator.backlog import RETRY_MS, Backlog
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import MemberState
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.runtime.timers import Timer
from tautolog.core.services import Services
from tautolog.core.share.leader import SharePartition
from tautolog.core.transactions.transaction import State
from tautolog.invariants import Check, Running
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.steps import BrokenInvariant

_LOOKS: Final = 3
"""One of so many looks checks the timers of one broker. A timer that is missing stays missing."""
_REVOCATION: Final = "ExclusiveSteps._expect_revocation.<locals>.overdue"


class TimersAreSet(Check):
    """Checks the timers of the live brokers."""

    def __init__(self) -> None:
        self._looks = 0

    def watch(self, broker: Broker, disk: SimDisk) -> None:  # noqa: ARG002  # the signature of a check
        """Check a new controller at once, because the first heartbeat of a live broker sets a timer that was missing."""
        lead = broker.lead

        def checked(epoch: int) -> None:
            lead(epoch)
            for problem in _of_controller(broker):
                raise BrokenInvariant(broker.node_id, problem, Guarantee.PROGRESS)

        vars(broker).update(lead=checked)

    def look(self, running: Running) -> None:
        """See `Check.look`."""
        self._looks += 1
        if running and not self._looks % _LOOKS:
            turn = self._looks // _LOOKS
            _check(running[turn % len(running)][0], periodic=turn % 7 == 0)

    def finish(self, running: Running) -> None:
        """See `Check.finish`."""
        for broker, _ in running:
            _check(broker, periodic=True)


def _check(broker: Services, *, periodic: bool) -> None:
    missing = [*of_groups(broker), *of_transactions(broker), *of_share_states(broker), *_of_locks(broker)]
    missing += _of_retries(broker)
    missing += _of_controller(broker)
    if periodic and broker.replicas._started:
        missing += _of_periodic_work(broker)
    if missing:
        raise BrokenInvariant(broker.node_id, missing[0], Guarantee.PROGRESS)


def _is_set(timer: Timer | None) -> bool:
    return timer is not None and timer.action is not None


def _actions(broker: Services) -> Counter[str]:
    """The names of the functions that wait for a timer."""
    return Counter(getattr(action, "__qualname__", "") for action in _waiting(broker))


def _plans(backlog: Backlog[Any], key: object) -> bool:
    return backlog._running or key in backlog._later


def of_groups(broker: Services, *, just_loaded: bool = False) -> Iterator[str]:
    """Sessions, rebalances, and the removal of deleted topics. A member that was just loaded has its whole session timeout."""
    coordinator, topics = broker.groups, broker.image.by_id
    if coordinator.journal.unread or broker.slices.busy:
        return
    revocations: list[dict[str, Any]] | None = None
    for name, group in coordinator.groups.items():
        sessions: Sequence[tuple[str, Timer | None, int]] = ()
        if isinstance(group, ClassicGroup):
            yield from _of_rebalance(group)
            if group.members and group.leader_id is None:
                yield f"group {name} has members without a leader, and starts no rebalance"
            waited_for = (member for member in group.members.values() if not member.excused())
            sessions = [(member.member_id, member.session_timer, member.session_timeout_ms) for member in waited_for]
        elif isinstance(group, EpochGroup):
            sessions = list(_sessions(broker, group))
            for member_id, current in group.assignments.items():
                if current.state is MemberState.UNREVOKED_PARTITIONS and group.members[member_id].classic is None:
                    revocations = revocations or _revocations(broker)
                    if not any(one["group"] is group and one.get("current", current) is current for one in revocations):
                        yield f"no timer ends the wait for a revocation by member {member_id} of group {name}"
        for member_id, timer, timeout_ms in sessions:
            if timer is None or not _is_set(timer):
                yield f"no timer ends the session of member {member_id} of group {name}"
            elif just_loaded and (left_ms := timer.deadline_ms - broker.now.monotonic_ms) != timeout_ms:
                yield f"the session of member {member_id} of group {name} ends in {left_ms} ms, not in {timeout_ms} ms"
        for topic, partitions in group.offsets.items():
            orphans = any(map(coordinator.offsets._is_orphan, partitions.values()))
            if orphans and not _plans(coordinator.offsets._orphans, (name, topic)):
                yield f"nothing removes the offsets of group {name} for the deleted topic {topic}"
        orphans = isinstance(group, ShareGroup) and not group.partitions.names.keys() <= topics.keys()
        if orphans and not _plans(coordinator.share_heartbeats._orphans, name):
            yield f"nothing removes the partitions of a deleted topic from share group {name}"


def _waiting(broker: Services) -> list[Any]:
    return [timer.action for _, _, timer in broker.timers._heap if timer.action is not None]


def _revocations(broker: Services) -> list[dict[str, Any]]:
    """The variables of each timer for a revocation. The timers of earlier ones are not cancelled, so a count would say little."""
    return [
        {name: cell.cell_contents for name, cell in zip(action.__code__.co_freevars, action.__closure__, strict=True)}
        for action in _waiting(broker)
        if getattr(action, "__qualname__", "") == _REVOCATION
    ]


def _of_retries(broker: Services) -> Iterator[str]:
    """Loads and writes that have failed."""
    groups, shares = broker.groups, broker.share_coordinator
    for journal in (groups.journal, broker.transactions.journal, shares.journal):
        yield from (f"nothing loads {journal._topic}-{index}" for index in journal.stalled())
    for backlog in (
        groups.offsets._orphans,
        groups.rebalances._emptied,
        groups.share_heartbeats._orphans,
        shares._orphans,
    ):
        if backlog._later and backlog._again not in _waiting(broker):
            yield f"no timer repeats {backlog._what}"


def _sessions(broker: Services, group: EpochGroup) -> Iterator[tuple[str, Timer | None, int]]:
    """The id, the timer and the session timeout of each member."""
    steps = broker.groups._steps[group.type]
    timeout_ms = steps._setting(group.group_id, steps.configs.session_timeout)
    for member_id, member in group.members.items():
        timer = steps._sessions._timers.get((group.group_id, member_id))
        yield member_id, timer, timeout_ms if member.classic is None else member.classic.session_timeout_ms


def _of_rebalance(group: ClassicGroup) -> Iterator[str]:
    if group.state is GroupState.PREPARING_REBALANCE and not _is_set(group.join_timer):
        yield f"no timer ends the wait of group {group.group_id} for JoinGroup"
    if (group.pending_syncs or group.state is GroupState.COMPLETING_REBALANCE) and not _is_set(group.sync_timer):
        yield f"no timer ends the wait of group {group.group_id} for SyncGroup"
    for member_id, timer in group.pending_joins.items():
        if not _is_set(timer):
            yield f"no timer ends the wait of group {group.group_id} for the new member {member_id}"


def of_transactions(broker: Services, *, just_loaded: bool = False) -> Iterator[str]:
    """Transaction timeouts. They count from the start of the transaction, also for a new coordinator."""
    coordinator = broker.transactions
    for name, transaction in coordinator.transactions.items():
        if transaction.state is not State.ONGOING:
            continue
        timer = coordinator._timeouts.get(name)
        if timer is None or not _is_set(timer):
            yield f"no timer aborts the open transaction {name}"
            continue
        left_ms, timeout_ms = timer.deadline_ms - broker.now.monotonic_ms, transaction.timeout_ms
        due_ms = min(max(transaction.started_ms + timeout_ms - broker.now.wall_ms, 0), timeout_ms)
        # The wall clock of a live broker may have jumped since it has set the timer.
        if left_ms != due_ms if just_loaded else left_ms > max(timeout_ms, RETRY_MS):
            yield f"the open transaction {name} is aborted in {left_ms} ms, not in {due_ms} ms"


def of_share_states(broker: Services) -> Iterator[str]:
    """The removal of the states of deleted topics."""
    coordinator = broker.share_coordinator
    for key in () if coordinator.journal.unread else coordinator._states:
        if key.topic_id not in broker.image.by_id and not _plans(coordinator._orphans, key):
            yield f"nothing removes the state of share group {key.group_id} for a deleted topic"


def _of_locks(broker: Services) -> Iterator[str]:
    for group in broker.share_fetches.leader._groups.values():
        for key, shared in group.items():
            locked = shared.in_flight is not None and shared.in_flight.next_deadline() is not None
            if locked and shared.current and not shared.writes and not _is_set(shared.timer):
                yield f"no timer ends the locks of share group {key.group_id} in {shared.partition.topic}-{key.partition}"
            if shared.owed and shared.current and not any(_repeats(action, shared) for action in _waiting(broker)):
                yield f"no timer repeats a failed write of share group {key.group_id}"
            waits = shared.in_flight is not None and shared.in_flight.undeliverable()
            if waits and shared.current and not shared.writes and not shared.archives:
                yield f"nothing writes the dead letters of share group {key.group_id}"


def _repeats(action: Any, shared: SharePartition) -> bool:
    return isinstance(action, partial) and action.args == (shared,) and action.func.__name__ == "_free_expired"


def _of_controller(broker: Services) -> Iterator[str]:
    if broker.quorum.leader is None:
        return
    for node_id, known in broker.controller.image.brokers.items():
        session = broker.brokers._sessions.get(node_id)
        if not known.fenced and (session is None or not _is_set(session.timer)):
            yield f"the active controller has no timer that fences broker {node_id}"
    if broker.config.get_bool("auto.leader.rebalance.enable") and not _is_set(broker.partitions._rebalance):
        yield "the active controller has no timer that elects the preferred leaders"
    if not _is_set(broker.spreading._timer):
        yield "the active controller has no timer that moves displaced partitions"


def _of_periodic_work(broker: Services) -> Iterator[str]:
    actions = _actions(broker)
    for action, count, work in (
        ("GroupCoordinator._check", 1, "the expiry of offsets"),
        ("TransactionCoordinator._expire", 1, "the expiry of transactional ids"),
        ("Maintenance._every.<locals>.again", 2, "retention or the checkpoints"),
        ("IsrChanges.start", 1, "the search for lagging followers"),
    ):
        if actions[action] < count:
            yield f"no timer starts {work}"
