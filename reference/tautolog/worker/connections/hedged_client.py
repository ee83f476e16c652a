"""Gives aiokafka's producers and consumers the rules of the worker's own connections: `client/hedging.py` and `failover.py`.

aiokafka picks a random broker for the bootstrap, for metadata, for a coordinator lookup and for a producer id, and waits
`request_timeout_ms` for it each time. While it connects to one broker, it connects to no other. With a silent broker these waits add
up to minutes. It has no public way to change this, so `tests/unit/worker/test_private_names.py` lists the names that are used here.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Collection, Mapping
from typing import Any

from aiokafka.client import AIOKafkaClient, ConnectionGroup
from aiokafka.conn import CloseReason
from aiokafka.errors import KafkaConnectionError, KafkaError, NodeNotReadyError, RequestTimedOutError
from aiokafka.protocol.metadata import MetadataRequest

from tautolog.client.hedging import AllFailed, first_response
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.connection import Address
from tautolog.worker.connections.failover import until_fenced
from tautolog.worker.connections.refusals import describe

log = logging.getLogger("tautolog.worker")

ANY_BROKER = "any"
"""In place of a node id: the first broker that responds."""


class HedgedClient(AIOKafkaClient):  # type: ignore[misc]  # aiokafka has no types
    """The connections of one producer or consumer."""

    _get_conn_lock = contextlib.nullcontext()  # `_connecting` does its job, for each connection by itself
    _connecting: dict[tuple[int, int], asyncio.Task[Any]]
    _settings: Mapping[str, Any]
    _responder: Address | None = None

    @classmethod
    def adopt(cls, client: Any, settings: Mapping[str, Any]) -> None:
        """Convert a client that is not started. Producers and consumers create their own, and take no class for it."""
        client.__class__ = cls
        vars(client).update(_connecting={}, _settings=settings)

    @property
    def hosts(self) -> list[Any]:
        return sorted(super().hosts, key=lambda host: host[:2] != self._responder)

    async def bootstrap(self) -> None:
        if len(hosts := self.hosts) > 1:
            addresses = ",".join(str(Address(host, port)) for host, port, _ in hosts)
            with contextlib.closing(KnownCluster(addresses, self._settings, ())) as cluster:
                try:
                    self._responder = await cluster.refresh_from_any()
                except KafkaError as error:
                    raise KafkaConnectionError(describe(error)) from error
        await super().bootstrap()

    async def close(self) -> None:
        if self._sync_task:  # first, because it would open connections again
            self._sync_task.cancel()
        while self._connecting:
            for task in self._connecting.values():
                task.cancel()
            await asyncio.wait(self._connecting.values())
        await super().close()

    def get_random_node(self) -> str | None:
        return ANY_BROKER if self.cluster.brokers() else None

    async def ready(self, node_id: int, *, group: int = ConnectionGroup.DEFAULT) -> bool:
        if self._open_connection(node_id, group):
            return True
        try:
            async with until_fenced(node_id, self._live_brokers):
                return await self._get_conn(node_id, group=group) is not None
        except TimeoutError:
            self._disconnect(node_id, group)
            return False

    async def send(self, node_id: Any, request: Any, *, group: int = ConnectionGroup.DEFAULT) -> Any:
        if node_id == ANY_BROKER:
            return await self._ask_any(request)
        if not await self.ready(node_id, group=group):
            raise NodeNotReadyError(f"the broker {node_id} cannot be reached")
        try:
            async with until_fenced(node_id, self._live_brokers):
                return await super().send(node_id, request, group=group)
        except TimeoutError:
            self._disconnect(node_id, group)
            raise RequestTimedOutError(f"the broker {node_id} has left the cluster") from None

    async def _metadata_update(self, cluster_metadata: Any, topics: Collection[str] | None) -> bool:
        if ("bootstrap", ConnectionGroup.DEFAULT) in self._conns:  # no broker is known yet
            return bool(await super()._metadata_update(cluster_metadata, topics))
        try:
            metadata = await self._ask_any(MetadataRequest(list(topics) if topics else None))
        except KafkaError as error:
            log.debug("no broker has sent metadata: %s", describe(error))
            cluster_metadata.failed_update(None)
            return False
        if metadata.brokers:
            cluster_metadata.update_metadata(metadata)
        return bool(metadata.brokers)

    async def _get_conn(self, node_id: int, *, group: int = ConnectionGroup.DEFAULT) -> Any:
        """Return the connection or None. It opens even if the caller gives up, or a broker with a slow login would never be asked."""
        if connection := self._open_connection(node_id, group):
            return connection
        key = node_id, group
        if key not in self._connecting:
            self._connecting[key] = asyncio.create_task(super()._get_conn(node_id, group=group))
            self._connecting[key].add_done_callback(lambda _: self._connecting.pop(key))
        await asyncio.wait([task := self._connecting[key]])
        return self._open_connection(node_id, group) if not task.cancelled() and task.result() else None

    def _open_connection(self, node_id: int, group: int) -> Any:
        connection = self._conns.get((node_id, group))
        return connection if connection and connection.connected() else None

    def _disconnect(self, node_id: int, group: int) -> None:
        if task := self._connecting.get((node_id, group)):
            task.cancel()
        if connection := self._open_connection(node_id, group):
            connection.close(reason=CloseReason.CONNECTION_TIMEOUT)
        self.force_metadata_update()

    async def _live_brokers(self, first: int) -> list[int]:
        return [broker[0] for broker in (await self._ask_any(MetadataRequest([]), first)).brokers]

    async def _ask_any(self, request: Any, first: int | None = None) -> Any:
        async def ask(node_id: int) -> Any:
            if (connection := await self._get_conn(node_id)) is None:
                raise NodeNotReadyError(f"the broker {node_id} cannot be reached")
            try:
                return await connection.send(request)
            except TimeoutError:
                connection.close(reason=CloseReason.CONNECTION_TIMEOUT)
                raise RequestTimedOutError from None

        nodes = sorted(broker.nodeId for broker in self.cluster.brokers())
        random.shuffle(nodes)  # a broker that is cut off from the controller still responds, with old metadata
        nodes.sort(key=lambda node_id: node_id != first)
        try:
            return (await first_response(nodes, ask, (KafkaError,)))[1]
        except AllFailed as failed:
            raise (failed.errors[-1] if nodes else NodeNotReadyError("no broker is known")) from None
