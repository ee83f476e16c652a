"""Starts the transactional producer for a partition, which fences those of all earlier owners and of no other group.

Earlier releases use the id `GROUP-TOPIC-PARTITION`. The group `billing` on `eu-orders` and the group `billing-eu` on `orders` then
share one, and fence each other. So where a name has a hyphen, the id ends with `:` and the length of the group's name.

An old worker fences only the old id. Therefore a group takes the new ids only in a generation in which all its members know them:
each member says so when it joins, and the leader tells them with the assignment. A worker always fences the other id, too.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import TransactionalIdAuthorizationFailed

from tautolog.worker.connections import kafka

log = logging.getLogger("tautolog.worker")

MARK = b"tautolog.ids.2"
"""The end of the user data of a subscription, and of an assignment."""


def ids_of(group: str, partition: TopicPartition) -> tuple[str, str]:
    """The old and the new id. Both begin with `GROUP-`, so one ACL with this prefix allows them.

    >>> ids_of("billing", TopicPartition("eu-orders", 0)), ids_of("billing", TopicPartition("orders", 0))[1]
    (('billing-eu-orders-0', 'billing-eu-orders-0:7'), 'billing-orders-0')
    """
    old = f"{group}-{partition.topic}-{partition.partition}"
    return old, f"{old}:{len(group)}" if "-" in group + partition.topic else old


class Fencing:
    """The transactional ids of one membership.

    Attributes:
        agreed: All members of this generation know the new ids.

    """

    def __init__(self, group: str) -> None:
        self.agreed = False
        self._group = group
        self._warned = False

    def announced(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """The settings for the member, with assignors that carry `MARK`."""
        assignors = [_FencingAssignor(one, self) for one in settings["partition_assignment_strategy"]]
        return {**settings, "partition_assignment_strategy": assignors}

    async def start(
        self, new_producer: Callable[[str], AIOKafkaProducer], partition: TopicPartition
    ) -> AIOKafkaProducer:
        """Return the started producer. No earlier one can commit afterwards. Raises `KafkaError`."""
        old, new = ids_of(self._group, partition)
        if old == new:
            return await kafka.started(new_producer(old))
        own, other = (new, old) if self.agreed else (old, new)
        try:
            producer = await kafka.started(new_producer(own))
        except TransactionalIdAuthorizationFailed:
            if own == old:
                raise
            return await self._with_old_id(new_producer, old)
        # This comes second. If two workers with different ids start at once, at least one is then fenced.
        try:
            await kafka.close((await kafka.started(new_producer(other))).stop)
        except TransactionalIdAuthorizationFailed:  # then no worker of this group can use it
            pass
        except BaseException:
            await kafka.close(producer.stop)
            raise
        return producer

    async def _with_old_id(self, new_producer: Callable[[str], AIOKafkaProducer], name: str) -> AIOKafkaProducer:
        producer = await kafka.started(new_producer(name))
        if not self._warned:
            self._warned = True
            log.warning(
                "this worker uses the transactional id %s, which another group may use too: "
                "grant it Write permission on the transactional ids with the prefix %s-",
                *(name, self._group),
            )
        return producer


class _FencingAssignor:
    """One of aiokafka's assignors, under its own name, so that old and new workers form one group."""

    def __init__(self, assignor: Any, fencing: Fencing) -> None:
        self.name = assignor.name
        self._assignor = assignor
        self._fencing = fencing

    def metadata(self, topics: Any) -> Any:
        return _marked(self._assignor.metadata(topics))

    def assign(self, cluster: Any, members: Mapping[str, Any]) -> Any:
        marks = [_unmark(one) for one in members.values()]
        assignments = self._assignor.assign(cluster, members)
        return {member: _marked(one) for member, one in assignments.items()} if all(marks) else assignments

    def on_assignment(self, assignment: Any) -> None:
        self._fencing.agreed = _unmark(assignment)
        self._assignor.on_assignment(assignment)


def _marked(message: Any) -> Any:
    """An assignor of the user may return bytes. Its group then keeps the old ids."""
    if not isinstance(message, bytes):
        message.user_data = (message.user_data or b"").removesuffix(MARK) + MARK
    return message


def _unmark(message: Any) -> bool:
    """Remove the mark, and return whether it was there."""
    if found := (message.user_data or b"").endswith(MARK):
        message.user_data = message.user_data.removesuffix(MARK)
    return found
