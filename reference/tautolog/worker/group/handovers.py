"""Finds out whether the next owner of a partition would wait for a handler that still runs (`owned.py`).

It would not if it has another store, or is no worker. So each member says when it joins which store it has, and on
which partitions it still works. If all have the same store, the leader says so with the assignment. Otherwise it leaves these
partitions where they are, because their owners could not know of a new member when they joined. They then end their work, and join
again. From then on they end it before each rebalance.
"""

from __future__ import annotations

import contextlib
import json
import logging
import socket
from collections.abc import Collection, Mapping
from typing import Any

from aiokafka import TopicPartition

from tautolog import __version__
from tautolog.worker.store import Partition, Progress, StoreError
from tautolog.worker.store.retrying import RetryingStore

log = logging.getLogger("tautolog.worker")

MARK = b"\0tautolog.handover\0"
"""In the user data of a subscription, this mark is before and after the announcement. The user data of an assignment
ends with the mark if all members agree."""
NUMBERS = Partition("store", 0)
"""A made-up partition whose finished offsets are random numbers that tell one store from another. A URL cannot do that,
because each machine has a `localhost` and the same paths."""


class Handovers:
    """What one membership tells its group, and learns from it. `number` is random.

    `needs_leases` says that nothing but the leases of the store keeps two workers apart.

    Attributes:
        agreed: Each member of the last generation waits for the handover leases of this one.
        busy: The partitions on which this worker still works when it joins.

    """

    def __init__(self, number: int, *, needs_leases: bool = False) -> None:
        self.agreed = False
        self._needs_leases = needs_leases
        self._warned = False
        self.busy: Collection[TopicPartition] = ()
        self._number = number
        self._store_ids = [str(number)]  # until the store has answered, it counts as one of its own

    async def identify(self, store: RetryingStore, url: str) -> None:
        """Read the numbers of the store. It gets several if its first workers start at once, and each of them sees the first."""
        machine = socket.gethostname() if url.startswith("sqlite:") else ""  # an image may contain a copy of the file
        with contextlib.suppress(StoreError):  # the worker can do without them
            if not (await store.load([NUMBERS]))[NUMBERS].finished:
                await store.save(Progress(finished={NUMBERS: [range(self._number, self._number + 1)]}), {})
            numbers = (await store.load([NUMBERS]))[NUMBERS].finished
            self._store_ids = [f"{one.start} {machine}" for one in numbers]

    def announced(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """The settings for the consumer, with assignors that carry the announcements."""
        assignors = [_Assignor(one, self) for one in settings["partition_assignment_strategy"]]
        return {**settings, "partition_assignment_strategy": assignors}

    def learn(self, *, agreed: bool) -> None:
        """Take the result of a rebalance, and say so if the stores have begun to differ."""
        if not agreed and not self._warned:
            log.log(
                logging.ERROR if self._needs_leases else logging.WARNING,
                "the workers of this group have different stores, or a member is no worker; with different stores, %s: "
                "give all of them the same store=, in PostgreSQL or Redis if they run on several machines",
                "their leases do not exclude each other, and two workers can run a message at once with the same token"
                if self._needs_leases
                else "a new owner does not know the finished messages, the ids and the retries of a partition",
            )
        self.agreed, self._warned = agreed, not agreed

    def announcement(self) -> bytes:
        """What this worker says when it joins. With its version, a later release can refuse to run beside it."""
        return json.dumps({"store": self._store_ids, "busy": list(self.busy), "version": __version__}).encode()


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
        assignments = self._assignor.assign(cluster, members)
        if set.intersection(*(set(one.get("store", ())) for one in said.values())):
            return {member: _with(one, MARK) for member, one in assignments.items()}
        if not any(isinstance(one, bytes) for one in assignments.values()):
            for member in assignments:
                for topic, number in said[member].get("busy", ()):
                    if topic in members[member].subscription:
                        _give(TopicPartition(topic, number), member, assignments)
        return assignments

    def on_assignment(self, assignment: Any) -> None:
        self._handovers.learn(agreed=MARK in (assignment.user_data or b""))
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
