"""The clients of a worker that come from aiokafka: a consumer for the group and its commits, and producers.

The consumer fetches nothing: `reading.py` does that, for the reasons in `__init__.py`.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from typing import Any

from aiokafka import AIOKafkaClient, AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider
from aiokafka.errors import KafkaConnectionError, KafkaError, NodeNotReadyError

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.connection import Address
from tautolog.worker.connections.failover import until_fenced
from tautolog.worker.errors import UsageError
from tautolog.worker.message import NULL

NEVER_MS = 2**31 - 1
UNLIMITED = {"connections_max_idle_ms", "max_poll_records", "metadata_max_age_ms"}
"""No broker sees these settings, so programs give any large number for "never"."""
ALL_TOPICS_MS = 300_000
"""The consumer asks for the metadata of all topics, which is much on a large cluster. The worker tells it when to ask earlier."""
LEAVE_SECONDS = 5.0
MAX_REQUEST_BYTES = 2**30
"""This is larger than any record, so that only the broker limits the size of a dead letter."""
TRANSACTION_APIS = {0, 24, 25, 26, 28}
"""Produce, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn and TxnOffsetCommit."""


class _Bootstrap:
    """The `bootstrap_servers` of one client. aiokafka tries them in random order, and waits `request_timeout_ms` for a silent one.

    It reads the list when the client starts. If a later version copies it earlier, all servers remain, and `test_silent_brokers.py` fails.
    """

    def __init__(self, bootstrap: str, settings: Mapping[str, Any]) -> None:
        self.servers = bootstrap.split(",")
        defaults = {name: parameter.default for name, parameter in inspect.signature(AIOKafkaClient).parameters.items()}
        self._settings = {**defaults, **settings}

    @asynccontextmanager
    async def narrowed(self) -> AsyncIterator[KnownCluster]:
        """Keep only the server that responds first. If none does, all remain, because aiokafka waits longer for a slow one."""
        with closing(KnownCluster(",".join(self.servers), self._settings, ())) as cluster:
            if len(self.servers) > 1:
                with suppress(KafkaError):
                    self.servers[:] = [str(await cluster.refresh_from_any())]
            yield cluster


class Consumer(AIOKafkaConsumer):  # type: ignore[misc]  # aiokafka has no types
    """A consumer that starts with a broker that responds."""

    def __init__(self, bootstrap_servers: str, **settings: Any) -> None:
        self.bootstrap = _Bootstrap(bootstrap_servers, settings)
        super().__init__(bootstrap_servers=self.bootstrap.servers, **settings)

    async def start(self) -> None:
        async with self.bootstrap.narrowed():
            await super().start()


class Producer(AIOKafkaProducer):  # type: ignore[misc]  # aiokafka has no types
    """A producer that starts with a broker that responds."""

    def __init__(self, bootstrap_servers: str, **settings: Any) -> None:
        self.bootstrap = _Bootstrap(bootstrap_servers, settings)
        super().__init__(bootstrap_servers=self.bootstrap.servers, **settings)
        self._seen_brokers: dict[int, Address] = {}

    async def start(self) -> None:
        """Raises `BrokerFencedError` if a new producer would be ready sooner: aiokafka asks a random broker for the producer id."""
        async with (
            self.bootstrap.narrowed() as cluster,
            until_fenced(lambda: cluster.fenced_and_silent(self.brokers())),
        ):
            await super().start()
        self._seen_brokers = self.brokers()

    def brokers(self) -> dict[int, Address]:
        """The brokers that this producer may wait for. Newer metadata end no request, so those of its start count, too."""
        current = {broker.nodeId: Address(broker.host, broker.port) for broker in self.client.cluster.brokers()}
        return self._seen_brokers | current

    def refresh_if_outdated(self, live_brokers: Collection[int]) -> None:
        """Look for the new leaders while a request waits. After its timeout, the search could cost a second timeout."""
        if any(broker.nodeId not in live_brokers for broker in self.client.cluster.brokers()):
            self.client.force_metadata_update()


class TransactionalProducer(Producer):
    """A producer that knows when it must not begin another transaction.

    aiokafka silently repeats a request that got no response, and keeps its epoch. The first copy may still arrive, and the broker takes
    it for a part of the transaction that is open then: a late EndTxn commits half of it (KAFKA-17754). Only a new epoch fences that copy.
    """

    needs_new_epoch = False

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        send = self.client.send

        async def send_and_note(node_id: int, request: Any, **options: Any) -> Any:
            try:
                return await send(node_id, request, **options)
            except NodeNotReadyError:  # nothing was sent
                raise
            except BaseException:
                self.needs_new_epoch |= request.API_KEY in TRANSACTION_APIS
                raise

        self.client.send = send_and_note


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


def consumer(bootstrap: str, group: str, settings: Mapping[str, Any]) -> AIOKafkaConsumer:
    """Create the consumer of a worker. It stays in the group even if the handlers are slow."""
    own = {
        "bootstrap_servers": bootstrap,
        "group_id": group,
        "enable_auto_commit": False,
        "exclude_internal_topics": False,
        "max_poll_interval_ms": NEVER_MS,
        "metadata_max_age_ms": ALL_TOPICS_MS,
        "consumer_timeout_ms": ALL_TOPICS_MS,
    }
    with refused_settings():
        return Consumer(**_accepted(AIOKafkaConsumer, settings) | own)


def producer(bootstrap: str, more: Mapping[str, Any], transactional_id: str | None = None) -> AIOKafkaProducer:
    """Create a producer. It is idempotent, and waits for all in-sync replicas."""
    settings = _accepted(AIOKafkaProducer, more)
    settings |= {"acks": "all", "enable_idempotence": True, "max_request_size": MAX_REQUEST_BYTES}
    settings["value_serializer"] = lambda value: None if value is NULL else value
    kind = Producer if transactional_id is None else TransactionalProducer
    with refused_settings():
        return kind(bootstrap_servers=bootstrap, transactional_id=transactional_id, **settings)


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


class _Tokens(AbstractTokenProvider):  # type: ignore[misc]  # aiokafka has no types
    """aiokafka's form of a function that returns a token for OAUTHBEARER."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self._function = function

    async def token(self) -> str:
        try:
            found = await asyncio.to_thread(self._function)
            found = await found if inspect.isawaitable(found) else found
            return str(found[0] if isinstance(found, tuple) else found)  # the signer of MSK adds the expiry
        except Exception as error:  # aiokafka tries again only after this kind
            raise KafkaConnectionError(f"the token function has failed: {error!r}") from error


def usable(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The settings of a user in the form that the clients take."""
    found = dict(settings)
    provider = found.get("sasl_oauth_token_provider")
    if callable(provider) and not hasattr(provider, "token"):
        found["sasl_oauth_token_provider"] = _Tokens(provider)
    for name in UNLIMITED & found.keys():
        if isinstance(found[name], int | float):
            found[name] = min(found[name], NEVER_MS)
    return found


def _accepted(client: type, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that this client supports. These are the settings for the connection."""
    known = inspect.signature(client).parameters
    return {name: value for name, value in usable(settings).items() if name in known}
