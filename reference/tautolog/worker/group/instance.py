"""Ends a worker whose `group_instance_id` another worker has taken, as Kafka's own clients do (KIP-345).

aiokafka's heartbeats lack the instance id. So the replaced member hears UNKNOWN_MEMBER_ID instead of FENCED_INSTANCE_ID, joins again and
replaces the other one, and both read the same partitions for ever. Therefore the worker asks the coordinator which member has the id,
after each join and before the next one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from aiokafka.errors import KafkaError

from tautolog.worker.connections.admin import Admin
from tautolog.worker.errors import WorkerError

RETRY_SECONDS = 0.5


class GroupInstance:
    """The static member of one run. It outlasts a membership, because a worker that was cut off must not take the id back either."""

    def __init__(self, group: str, instance_id: str | None) -> None:
        self._group = group
        self._id = instance_id
        self._member_ids: set[str] = set()  # also the earlier ones, which a former coordinator may still report
        self._knows_member_id = False
        self._joins = 0
        self._is_fenced = False

    def guarded(self, settings: Mapping[str, Any], is_closed: Callable[[], bool]) -> Mapping[str, Any]:
        """The settings for a consumer that does not join once it is fenced or closed, because it would replace its successor."""
        if self._id is None:
            return settings

        def before_join() -> None:
            if self._is_fenced or is_closed():
                raise KafkaError(f"this consumer no longer has the group_instance_id {self._id!r}")
            self._joins += 1
            self._knows_member_id = False  # the join may change it, even if its response is lost

        assignors = [_GuardedAssignor(assignor, before_join) for assignor in settings["partition_assignment_strategy"]]
        return {**settings, "partition_assignment_strategy": assignors}

    async def learn_member_id(self, admin: Admin) -> None:
        """Call this after a join."""
        joins = self._joins
        if member_id := await self._holder(admin, lambda: self._joins != joins):
            self._member_ids.add(member_id)
            self._knows_member_id = True

    async def is_taken(self, admin: Admin, is_closed: Callable[[], bool]) -> bool:
        """Whether another worker has the id. Call this before a join."""
        if self._is_fenced:
            return True
        holder = await self._holder(admin, is_closed) if self._knows_member_id else None
        return holder is not None and holder not in self._member_ids

    def fence(self) -> WorkerError:
        """Prevent further joins, and return the error with which the worker ends."""
        self._is_fenced = True
        return WorkerError(
            f"another worker has joined the group {self._group} with the same group_instance_id {self._id!r}, "
            "so this one stops (FENCED_INSTANCE_ID): give each worker an id of its own, or none"
        )

    async def _holder(self, admin: Admin, is_obsolete: Callable[[], bool]) -> str | None:
        while self._id is not None and not is_obsolete():
            try:
                member_id = await admin.static_member(self._group, self._id)
            except KafkaError:
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return None if is_obsolete() else member_id
        return None


class _GuardedAssignor:
    """An assignor that can prevent a join, which needs its metadata. A rebalance listener cannot: aiokafka only logs its errors."""

    def __init__(self, assignor: Any, before_join: Callable[[], None]) -> None:
        self.name, self.assign, self.on_assignment = assignor.name, assignor.assign, assignor.on_assignment
        self._assignor = assignor
        self._before_join = before_join

    def metadata(self, topics: Any) -> Any:
        self._before_join()
        return self._assignor.metadata(topics)
