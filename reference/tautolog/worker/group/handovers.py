"""Finds out whether the next owner of a partition would wait for a handler that still runs (`owned.py`).

It would not if it has another store, or is no worker. So each member says when it joins which store it has, and on
which partitions it still works. If all have the same store, the leader says so with the assignment. Otherwise it leaves these
partitions where they are, because their owners could not know of a new member when they joined. They then end their work, and join
again. From then on they end it before each rebalance.

A member that the leader keeps out because of its store (`same_store.py`) counts for none of this.
"""

from __future__ import annotations

import contextlib
import json
import logging
import time
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from aiokafka import TopicPartition
from attrs import define

from tautolog import __version__
from tautolog.worker.group.assignors import MemberAssignment, MemberSubscription
from tautolog.worker.group.same_store import StoreIdentity, Verdict, compare_stores

log = logging.getLogger("tautolog.worker")

MARK = b"\0tautolog.handover\0"
"""In the user data of a subscription, this mark is before and after the announcement. The user data of an assignment
ends with the mark if all members agree."""


@define
class Seniority:
    """When the group first accepted a worker, in seconds since 1970. It outlasts a membership."""

    since: float | None = None


class Handovers:
    """What one membership tells its group, and learns from it. `needs_leases` says that its guarantee does.

    Attributes:
        agreed: Each member of the last generation waits for the handover leases of this one.
        busy: The partitions on which this worker still works when it joins.
        verdict: Set while the leader keeps this worker out.
        waits: The number of rebalances in a row in which it has done so.

    """

    def __init__(self, store: StoreIdentity, seniority: Seniority, *, needs_leases: bool = False) -> None:
        self.agreed = False
        self.busy: Collection[TopicPartition] = ()
        self.verdict: Verdict | None = None
        self.waits = 0
        self._store = store
        self._seniority = seniority
        self._needs_leases = needs_leases
        self._warned = False

    def announced(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """The settings for the consumer, with assignors that carry the announcements."""
        assignors = [_Assignor(one, self) for one in settings["partition_assignment_strategy"]]
        return {**settings, "partition_assignment_strategy": assignors}

    def learn(self, user_data: bytes) -> None:
        """Take the result of a rebalance, and say so if the stores have begun to differ."""
        self.agreed = MARK in user_data
        self.verdict = _verdict_in(user_data)
        if self.verdict:
            self.waits += 1
            return
        self.waits = 0
        if self._seniority.since is None:
            self._seniority.since = time.time()
        if not self.agreed and not self._warned:
            log.warning(
                "the workers of this group may have different stores, or a member is no worker; with different stores, "
                "%s: give all of them the same store=, in PostgreSQL or Redis if they run on several machines",
                "their leases do not exclude each other"
                if self._needs_leases
                else "a new owner does not know the finished messages, the ids and the retries of a partition",
            )
        self._warned = not self.agreed

    def announcement(self) -> bytes:
        """What this worker says when it joins. With its version, a later release can refuse to run beside it."""
        store = {"store": self._store.names, "is_current": self._store.is_current, "needs_leases": self._needs_leases}
        store |= {"worker": self._store.worker, "reports": self._store.reports}
        member = {"since": self._seniority.since, "waits": self.waits, "busy": list(self.busy)}
        return json.dumps({**store, **member, "version": __version__}).encode()


def needs_verdict(inherited: MemberAssignment, subscriptions: Iterable[MemberSubscription]) -> bool:
    """Whether the leader must compare the stores again. A restarted static member inherits without a rebalance."""
    said = {str(number): _take_announcement(subscription) for number, subscription in enumerate(subscriptions)}
    return bool(_verdict_in(inherited.user_data) or compare_stores(said))


def is_unchecked(assignment: MemberAssignment) -> bool:
    """Whether a leader that compares no stores, such as one of 0.13, may have given this to a member with another."""
    return MARK not in assignment.user_data and not _verdict_in(assignment.user_data)


def checked(
    assignment: MemberAssignment, member: str, subscriptions: Mapping[str, MemberSubscription]
) -> MemberAssignment:
    """What the member would have got from a leader that compares the stores."""
    verdict = compare_stores({name: _take_announcement(said) for name, said in subscriptions.items()}).get(member)
    return _kept_out(verdict) if verdict else assignment


def _kept_out(verdict: Verdict) -> MemberAssignment:
    return MemberAssignment(0, [], verdict.value)


def _verdict_in(user_data: bytes) -> Verdict | None:
    return next((verdict for verdict in Verdict if verdict.value == user_data), None)


class _Assignor:
    """One of aiokafka's assignors, under its own name. If it returns bytes, its group never agrees."""

    def __init__(self, assignor: Any, handovers: Handovers) -> None:
        self.name = assignor.name
        self._assignor = assignor
        self._handovers = handovers

    def metadata(self, topics: Any) -> Any:
        return _with(self._assignor.metadata(topics), MARK + self._handovers.announcement() + MARK)

    def assign(self, cluster: Any, members: Mapping[str, Any]) -> Any:
        said = {member: _take_announcement(one) for member, one in members.items()}
        kept_out = {member: _kept_out(verdict) for member, verdict in compare_stores(said).items()}
        accepted = {member: subscription for member, subscription in members.items() if member not in kept_out}
        return {**self._assign(cluster, accepted, said), **kept_out}

    def _assign(self, cluster: Any, members: Mapping[str, Any], said: Mapping[str, Mapping[str, Any]]) -> Any:
        assignments = self._assignor.assign(cluster, members)
        if len(members) == 1 or set.intersection(*(set(said[member].get("store", ())) for member in members)):
            return {member: _with(one, MARK) for member, one in assignments.items()}
        if not any(isinstance(one, bytes) for one in assignments.values()):
            for member in assignments:
                for topic, number in said[member].get("busy", ()):
                    if topic in members[member].subscription:
                        _give(TopicPartition(topic, number), member, assignments)
        return assignments

    def on_assignment(self, assignment: Any) -> None:
        self._handovers.learn(assignment.user_data or b"")
        self._assignor.on_assignment(_with(assignment, b""))


def _with(message: Any, end: bytes) -> Any:
    """Replace what follows the assignor's own user data."""
    if not isinstance(message, bytes):
        message.user_data = (message.user_data or b"").partition(MARK)[0] + end
    return message


def _take_announcement(subscription: Any) -> dict[str, Any]:
    parts = (subscription.user_data or b"").split(MARK)
    _with(subscription, b"")
    with contextlib.suppress(IndexError, ValueError):
        return dict(json.loads(parts[1]))
    return {}


def _give(partition: TopicPartition, owner: str, assignments: Mapping[str, Any]) -> None:
    """Move a partition to this member, if it still exists."""
    if any(partition in one.partitions() for one in assignments.values()):
        for member, one in assignments.items():
            topics: dict[str, list[int]] = {}
            for topic, number in sorted(
                {*one.partitions()} - {partition} | ({partition} if member == owner else set())
            ):
                topics.setdefault(topic, []).append(number)
            one.assignment = list(topics.items())
