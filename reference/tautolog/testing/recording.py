"""Lets the clients of aiokafka, kafka-python and confluent-kafka write into a `History`.

`install` wraps their methods once, for the rest of the process. A client is recorded while a history has one of its bootstrap addresses. All
other clients work as before. What cannot be recorded is noted in the history, which warns of it when it is checked.
"""

from __future__ import annotations

import functools
import gc
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from tautolog.history.clients import History, Received, Sent
from tautolog.sim.programs.substitution import substitute

histories: WeakSet[History] = WeakSet()
"""The histories that are being recorded."""
_clients: WeakKeyDictionary[Any, tuple[str | Iterable[str], str]] = WeakKeyDictionary()
"""The bootstrap addresses and the isolation level of each client of aiokafka."""
_CONFIG: Final = "_tautolog_config"
"""The attribute with the config of a client of confluent-kafka. A subclass can compare its objects in any way, so they are no keys."""
_compiled: dict[str, type] = {}
"""The classes of confluent-kafka before they were wrapped, by their names."""
_recorded: set[type] = set()
UNCOMMITTED: Final = "read_uncommitted"


def history_of(addresses: str | Iterable[str]) -> History | None:
    """Return the history of the clients with these bootstrap addresses."""
    given = addresses.split(",") if isinstance(addresses, str) else addresses
    parts = [one.strip().rpartition("://")[2].partition(":") for one in given]
    wanted = [f"{'127.0.0.1' if host == 'localhost' else host}:{port or 9092}" for host, _, port in parts]
    return next((found for found in histories if found.recording and not found.addresses.isdisjoint(wanted)), None)


def prepare() -> None:
    """Keep the arguments of each new client, so that a history can record a client that is older than itself."""
    with suppress(ImportError):
        _keep_arguments(import_module("aiokafka"))
    with suppress(ImportError):
        wrap_confluent(import_module("confluent_kafka.cimpl"))


def unrecorded() -> dict[int, str]:
    """Describe the clients in this process whose addresses are unknown, so that no history can record them. The keys are their ids."""
    names = {kind: f"confluent_kafka.{name}" for name, kind in _compiled.items()}
    if library := sys.modules.get("aiokafka"):
        names |= {getattr(library, name): f"aiokafka.{name}" for name in ("AIOKafkaProducer", "AIOKafkaConsumer")}
    kinds = tuple(names)
    clients = [one for one in gc.get_objects() if issubclass(type(one), kinds)]
    known = {id(one) for one in _clients}
    return {
        id(
            one
        ): f"a {name} that was created before Kafka started, or from a reference to its class that was stored before"
        for one in clients
        for kind, name in names.items()
        if isinstance(one, kind) and id(one) not in known and not hasattr(one, _CONFIG)
    }


@functools.cache
def _keep_arguments(library: ModuleType) -> None:
    """The public interface of aiokafka does not show the addresses or the isolation level of a consumer."""

    def keeping(create: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(create)
        def kept(self: Any, *arguments: Any, **options: Any) -> None:
            create(self, *arguments, **options)
            _clients[self] = options.get("bootstrap_servers", "localhost"), options.get("isolation_level", UNCOMMITTED)

        return kept

    for client in (library.AIOKafkaProducer, library.AIOKafkaConsumer):
        client.__init__ = keeping(client.__init__)


def install() -> None:
    """Wrap the clients of all libraries that are installed."""
    for name, wrap in (
        ("aiokafka", wrap_aiokafka),
        ("kafka", wrap_kafka_python),
        ("confluent_kafka.cimpl", wrap_confluent),
    ):
        with suppress(ImportError):
            wrap(import_module(name))


@functools.cache
def wrap_aiokafka(library: ModuleType) -> None:
    """Wrap the methods that send and return records."""
    _keep_arguments(library)
    producer, consumer = library.AIOKafkaProducer, library.AIOKafkaConsumer
    send, send_batch, getone, getmany = producer.send, producer.send_batch, consumer.getone, consumer.getmany

    def addresses(client: Any) -> str | Iterable[str]:
        return _clients[client][0] if client in _clients else ()

    def finish(sent: Sent, future: Any) -> None:
        if not future.cancelled() and future.exception() is None and future.result() is not None:  # None with acks=0
            sent.acknowledged(future.result().partition, future.result().offset)

    @functools.wraps(send)
    async def recorded_send(
        self: Any,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: Any = None,
    ) -> Any:
        history = history_of(addresses(self))
        if history is None:
            return await send(self, topic, value, key, partition, timestamp_ms, headers)
        sent, header = history.send(self, topic, value)
        future = await send(self, topic, value, key, partition, timestamp_ms, [*(headers or ()), header])
        future.add_done_callback(functools.partial(finish, sent))
        return future

    @functools.wraps(send_batch)
    async def noted_send_batch(self: Any, *arguments: Any, **options: Any) -> Any:
        if history := history_of(addresses(self)):
            history.misses("the records of send_batch")
        return await send_batch(self, *arguments, **options)

    @functools.wraps(getone)
    async def recorded_getone(self: Any, *partitions: Any) -> Any:
        record = await getone(self, *partitions)
        history = history_of(addresses(self))
        if history is not None:
            history.receive(self, [record])
        return record

    @functools.wraps(getmany)
    async def recorded_getmany(self: Any, *partitions: Any, **options: Any) -> Any:
        polled = await getmany(self, *partitions, **options)
        history = history_of(addresses(self))
        if history is not None:
            history.receive(self, [record for records in polled.values() for record in records], _clients[self][1])
        return polled

    producer.send, consumer.getone, consumer.getmany = recorded_send, recorded_getone, recorded_getmany
    producer.send_batch = noted_send_batch


@functools.cache
def wrap_kafka_python(library: ModuleType) -> None:
    """Wrap the methods that send and return records. The iterator of a consumer calls `poll`."""
    producer, consumer = library.KafkaProducer, library.KafkaConsumer
    send, poll = producer.send, consumer.poll

    @functools.wraps(send)
    def recorded_send(
        self: Any,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> Any:
        history = history_of(self.config["bootstrap_servers"])
        if history is None:
            return send(self, topic, value, key, headers, partition, timestamp_ms)
        sent, header = history.send(self, topic, value)
        future = send(self, topic, value, key, [*(headers or ()), header], partition, timestamp_ms)
        return future.add_callback(lambda result: sent.acknowledged(result.partition, result.offset))

    @functools.wraps(poll)
    def recorded_poll(self: Any, *arguments: Any, **options: Any) -> Any:
        polled = poll(self, *arguments, **options)
        history = history_of(self.config["bootstrap_servers"])
        if history is not None:
            found = [record for records in polled.values() for record in records]
            history.receive(self, found, self.config.get("isolation_level", UNCOMMITTED))
        return polled

    producer.send, consumer.poll = recorded_send, recorded_poll


def wrap_confluent(library: ModuleType) -> None:
    """Put subclasses in the place of `Producer` and `Consumer`, because their methods are written in C and cannot be replaced."""
    producer, consumer = library.Producer, library.Consumer
    if producer in _recorded or not isinstance(library.Producer, type):  # a test may have put a mock in its place
        return

    def keeping_config(kind: Any) -> Callable[..., None]:
        def create(self: Any, *arguments: Any, **options: Any) -> None:
            kind.__init__(self, *arguments, **options)
            setattr(self, _CONFIG, {**(arguments[0] if arguments else {}), **options})

        return create

    def history_for(client: Any) -> History | None:
        config = getattr(client, _CONFIG, {})
        return history_of(str(config.get("bootstrap.servers") or config.get("metadata.broker.list")))

    def produce(self: Any, *arguments: Any, **options: Any) -> None:
        history = history_for(self)
        if history is None:
            producer.produce(self, *arguments, **options)
            return
        names = "topic", "value", "key", "partition", "callback", "on_delivery", "timestamp", "headers"
        options |= zip(names, arguments, strict=False)
        callbacks = options.pop("callback", None), options.pop("on_delivery", None)
        then = callbacks[0] or callbacks[1] or getattr(self, _CONFIG).get("on_delivery")
        headers = options.pop("headers", None) or ()
        sent, header = history.send(self, options["topic"], options.get("value"))

        def delivered(error: Any, message: Any) -> None:
            if error is None:
                sent.acknowledged(message.partition(), message.offset())
            if then is not None:
                then(error, message)

        if getattr(self, _CONFIG).get("delivery.report.only.error") in {True, "true"}:
            history.misses("the acknowledgements of a producer with delivery.report.only.error")
        pairs = headers.items() if isinstance(headers, dict) else headers
        producer.produce(self, on_delivery=delivered, headers=[*pairs, header], **options)

    def produce_batch(self: Any, *arguments: Any, **options: Any) -> Any:
        if history := history_for(self):
            history.misses("the records of produce_batch")
        return producer.produce_batch(self, *arguments, **options)

    def poll(self: Any, *arguments: Any, **options: Any) -> Any:
        message = consumer.poll(self, *arguments, **options)
        record(self, [] if message is None else [message])
        return message

    def consume(self: Any, *arguments: Any, **options: Any) -> Any:
        messages = consumer.consume(self, *arguments, **options)
        record(self, messages)
        return messages

    def record(client: Any, messages: list[Any]) -> None:
        if messages and (history := history_for(client)):
            records = [one for one in messages if one.error() is None]
            found = [Received(m.topic(), m.partition(), m.offset(), m.headers(), m.value()) for m in records]
            history.receive(client, found, getattr(client, _CONFIG).get("isolation.level", "read_committed"))

    batches = {"produce_batch": produce_batch} if hasattr(producer, "produce_batch") else {}
    substitute({
        producer: {"__init__": keeping_config(producer), "produce": produce, **batches},
        consumer: {"__init__": keeping_config(consumer), "poll": poll, "consume": consume},
    })  # fmt: skip
    _compiled.update(Producer=producer, Consumer=consumer)
    _recorded.add(library.Producer)
