"""The transactional producers of a worker, which come from aiokafka, and the settings in the form that aiokafka takes."""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any

from aiokafka import AIOKafkaClient, AIOKafkaProducer
from aiokafka.errors import KafkaConnectionError, KafkaError, NodeNotReadyError
from aiokafka.producer.message_accumulator import BatchBuilder

from tautolog.client import partitioners
from tautolog.client.protocol import METADATA
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.records.codecs import Codec
from tautolog.worker.connections.cluster import ONLY_BROKERS, KnownCluster
from tautolog.worker.connections.connection import Address, BrokerConnection, never_long_idle
from tautolog.worker.connections.credentials import CREDENTIALS, Credentials
from tautolog.worker.connections.failover import until_fenced
from tautolog.worker.connections.limits import TOO_LARGE
from tautolog.worker.connections.own_threads import own_threads
from tautolog.worker.connections.refusals import DisconnectedError
from tautolog.worker.connections.tokens import PROVIDER, TokenProvider, tokens_of
from tautolog.worker.errors import UsageError
from tautolog.worker.message import NULL

NEVER_MS = 2**31 - 1
UNLIMITED = {"connections_max_idle_ms", "max_poll_records", "metadata_max_age_ms"}
"""No broker sees these settings, so programs give any large number for "never"."""
LEAVE_SECONDS = 5.0
LOGIN_SECONDS = 10.0
MAX_REQUEST_BYTES = 2**30
"""This is larger than any record, so that only the broker limits the size of a dead letter."""
MAX_DISCONNECTS = 3
"""A transaction fails when a broker has closed the connection for this many Produce requests in a row."""
TRANSACTION_APIS = {0, 24, 25, 26, 28}
"""Produce, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn and TxnOffsetCommit."""


class TransactionalProducer(AIOKafkaProducer):  # type: ignore[misc]  # aiokafka has no types
    """A producer that starts with a broker that responds, and knows when it must not begin another transaction.

    aiokafka silently repeats a request that got no response, and keeps its epoch. The first copy may still arrive, and the broker takes
    it for a part of the transaction that is open then: a late EndTxn commits half of it (KAFKA-17754). Only a new epoch fences that copy.

    It would also repeat a request for ever that is above a broker's limit. Its records fail with `DisconnectedError`.
    """

    needs_new_epoch = False

    def __init__(self, bootstrap_servers: str, **settings: Any) -> None:
        # aiokafka reads this list when it starts. If a later version copies it earlier, `test_silent_brokers.py` fails.
        self._servers = bootstrap_servers.split(",")
        defaults = {name: parameter.default for name, parameter in inspect.signature(AIOKafkaClient).parameters.items()}
        self._all_settings = {**defaults, **settings}
        self._credentials: Credentials | None = settings.pop(CREDENTIALS, None)
        self._provider: TokenProvider | None = None
        if (tokens := tokens_of(self._all_settings)) is not None:
            self._provider = settings[PROVIDER] = TokenProvider(tokens)
        super().__init__(bootstrap_servers=self._servers, **settings)
        self._seen_brokers: dict[int, Address] = {}
        send = self.client.send
        disconnects = Counter[int]()  # for Produce requests in a row, by broker

        async def send_and_note(node_id: int, request: Any, **options: Any) -> Any:
            try:
                with own_threads():
                    response = await send(node_id, request, **options)
            except BaseException as error:
                if not isinstance(error, NodeNotReadyError):  # or else nothing was sent
                    self.needs_new_epoch |= request.API_KEY in TRANSACTION_APIS
                if self._provider is not None:
                    self._provider.doubt()
                if request.API_KEY == PRODUCE and isinstance(error, KafkaConnectionError):
                    disconnects[node_id] += 1
                    if disconnects[node_id] >= MAX_DISCONNECTS:
                        del disconnects[node_id]
                        why = f"the broker {node_id} keeps closing the connection: {TOO_LARGE}"
                        raise DisconnectedError(why) from error
                raise
            if request.API_KEY == PRODUCE:
                del disconnects[node_id]
            return response

        self.client.send = send_and_note
        if self._credentials is not None:
            self.client.ready = partial(self._connect_with_renewal, self.client.ready, self._credentials)

    async def _connect_with_renewal(
        self, connect: Callable[..., Awaitable[bool]], credentials: Credentials, node_id: int, **options: Any
    ) -> bool:
        """Connect. aiokafka hides why that fails, so a connection of the worker tries renewed credentials."""
        tried = self._use(credentials)
        if await connect(node_id, **options):
            return True
        if (address := self.brokers().get(node_id)) and await credentials.instead_of(tried):
            with closing(BrokerConnection(address, self._all_settings)) as connection, suppress(KafkaError):
                await connection.ask(METADATA, ONLY_BROKERS, LOGIN_SECONDS)
            self._use(credentials)
        return False

    def _use(self, credentials: Credentials) -> Mapping[str, Any]:
        """Give the current credentials to the next connections. aiokafka has no public way to change them."""
        current = credentials.current
        for name, value in current.items():
            setattr(self.client, f"_{name}", value)
        return current

    async def start(self) -> None:
        """Raises `BrokerFencedError` if a new producer would be ready sooner: aiokafka asks a random broker for its coordinator.

        It would also wait `request_timeout_ms` for a silent bootstrap server, so it gets only the one that responds first. If none does,
        all remain, because it waits longer for a slow one. That request also replaces refused credentials.
        """
        with closing(KnownCluster(",".join(self._servers), self._all_settings, ())) as cluster:
            if len(self._servers) > 1 or self._provider is not None or self._credentials is not None:
                with suppress(KafkaError):
                    self._servers[:] = [str(await cluster.refresh_from_any())]
            if self._credentials is not None:
                self._use(self._credentials)
            async with until_fenced(lambda: cluster.fenced_and_silent(self.brokers())):
                with own_threads():  # also for the tasks that it starts
                    await super().start()
        self._seen_brokers = self.brokers()

    async def send_compressed(
        self, topic: str, codec: Codec, *, partition: int, **fields: Any
    ) -> asyncio.Future[object]:
        """Like `send`, but in a batch of its own with this codec, and without the limit `max_request_size`."""
        batch = BatchBuilder(MAX_REQUEST_BYTES, int(codec), is_transactional=True)
        batch.append(timestamp=None, **fields)
        batch.close()
        sent: asyncio.Future[object] = await self.send_batch(batch, topic, partition=partition)
        return sent

    def brokers(self) -> dict[int, Address]:
        """The brokers that this producer may wait for. Newer metadata end no request, so those of its start count, too."""
        current = {broker.nodeId: Address(broker.host, broker.port) for broker in self.client.cluster.brokers()}
        return self._seen_brokers | current


@contextmanager
def refused_settings() -> Iterator[None]:
    """Convert the errors with which aiokafka refuses a setting."""
    try:
        yield
    except (ValueError, RuntimeError) as error:  # the second one if the library of a codec is missing
        raise UsageError(f"aiokafka refuses a setting of this worker: {error}") from error


def check_security(bootstrap: str, settings: Mapping[str, Any]) -> None:
    """Raise `UsageError` if the settings for TLS and SASL do not fit together. It needs an event loop, but opens no connection."""
    with refused_settings():
        AIOKafkaClient(bootstrap_servers=bootstrap, **_accepted(AIOKafkaClient, settings))


def producer(bootstrap: str, more: Mapping[str, Any], transactional_id: str) -> AIOKafkaProducer:
    """Create a transactional producer. It waits for all in-sync replicas."""
    settings = _accepted(AIOKafkaProducer, never_long_idle(more))
    settings |= {"acks": "all", "enable_idempotence": True}
    settings.setdefault("max_request_size", MAX_REQUEST_BYTES)
    settings["partitioner"] = partial(partitioners.choose, more.get("partitioner", partitioners.DEFAULT))
    settings["value_serializer"] = lambda value: None if value is NULL else value
    settings[CREDENTIALS] = more.get(CREDENTIALS)
    with refused_settings():
        return TransactionalProducer(bootstrap_servers=bootstrap, transactional_id=transactional_id, **settings)


async def started(new: AIOKafkaProducer) -> AIOKafkaProducer:
    """Start a producer, and close it if that fails."""
    try:
        await new.start()
    except BaseException:
        await close(new.stop)
        raise
    return new


async def close(stop: Callable[[], Awaitable[None]]) -> None:
    """Close a client. If its broker does not answer, the client closes in the background when its requests time out."""
    await asyncio.wait([asyncio.ensure_future(stop())], timeout=LEAVE_SECONDS)


def usable(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The settings of a user in the form that the clients take."""
    found = dict(settings)
    for name in UNLIMITED & found.keys():
        if isinstance(found[name], int | float):
            found[name] = min(found[name], NEVER_MS)
    return found


def _accepted(client: type, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that this client supports. These are the settings for the connection."""
    known = inspect.signature(client).parameters
    return {name: value for name, value in usable(settings).items() if name in known}
