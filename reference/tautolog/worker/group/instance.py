"""Ends a worker whose `group_instance_id` another worker has taken, as Kafka's own clients do (KIP-345).

aiokafka's heartbeats lack the instance id. So the replaced member hears UNKNOWN_MEMBER_ID instead of FENCED_INSTANCE_ID, joins again and
replaces the other one, and both read the same partitions for ever. Therefore the worker sends a heartbeat with the id before each join.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from aiokafka import AIOKafkaConsumer
from aiokafka.errors import KafkaError

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.worker.connections import kafka
from tautolog.worker.connections.admin import Admin
from tautolog.worker.errors import WorkerError

RETRY_SECONDS = 0.5


class GroupInstance:
    """The static member of one run. It outlasts a membership, because a worker that was cut off must not take the id back either."""

    def __init__(self, group: str, instance_id: str | None) -> None:
        self._group = group
        self._id = instance_id
        self._heartbeat: HeartbeatRequest | None = None
        self._is_fenced = False

    def guard(self, consumer: AIOKafkaConsumer, admin: Admin, leave: Callable[[WorkerError], None]) -> None:
        """Once the id belongs to another member, let this consumer call `leave` instead of joining."""
        if self._id is None:
            return
        client = kafka.client_of(consumer)
        send = client.send

        async def send_unless_fenced(node_id: int, request: Any, **options: Any) -> Any:
            if request.API_KEY not in {api_keys.JOIN_GROUP, api_keys.SYNC_GROUP}:
                return await send(node_id, request, **options)
            if is_join := request.API_KEY == api_keys.JOIN_GROUP:
                await self._check(admin)
            if not self._is_fenced:
                response = await send(node_id, request, **options)
                if is_join and not response.error_code:
                    member = response.generation_id, response.member_id
                    self._heartbeat = HeartbeatRequest(self._group, *member, self._id)
                if response.error_code != ErrorCode.FENCED_INSTANCE_ID:
                    return response
                self._is_fenced = True
            error = WorkerError(
                f"another worker has joined the group {self._group} with the same group_instance_id {self._id!r}, "
                "so this one stops (FENCED_INSTANCE_ID): give each worker an id of its own, or none"
            )
            leave(error)
            await asyncio.sleep(RETRY_SECONDS)  # aiokafka tries again until the handlers have ended
            raise KafkaError(str(error))

        client.send = send_unless_fenced

    async def _check(self, admin: Admin) -> None:
        if self._heartbeat is not None:
            self._is_fenced |= await admin.is_fenced(self._heartbeat)
            self._heartbeat = None  # the join may replace this member id, even if its response is lost
