"""Lets the clients of aiokafka, kafka-python and confluent-kafka write into a `History`.

`install` wraps their methods once, for the rest of the process. A client is recorded while a history has one of its bootstrap addresses. All
other clients work as before.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from tautolog.history.clients import History, Received, Sent

histories: WeakSet[History] = WeakSet()
"""The histories that are being recorded."""
_clients: WeakKeyDictionary[Any, tuple[str | Iterable[str], str]] = WeakKeyDictionary()
"""The bootstrap addresses and the isolation level of each client of aiokafka."""
UNCOMMITTED: Final = "read_uncommitted"


def history_of(addresses: str | Iterable[str]) -> History | None:
    """Return the history of the clients with these bootstrap addresses."""
    given = addresses.split(",") if isinstance(addresses, str) else addresses
    wanted = [one.strip() if ":" in one else f"{one.strip()}:9092" for one in given]
    return next((found for found in histories if found.recording and not found.addresses.isdisjoint(wanted)), None)


def prepare() -> None:
    """Keep the arguments of each new client of aiokafka, so that a history can record a client that is older than itself."""
    with suppress(ImportError):
        _keep_arguments(import_module("aiokafka"))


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
    for name, wrap in (("aiokafka", wrap_aiokafka), ("kafka", wrap_kafka_python), ("confluent_kafka", wrap_confluent)):
        with suppress(ImportError):
            wrap(import_module(name))


@functools.cache
def wrap_aiokafka(library: ModuleType) -> None:
    """Wrap the methods that send and return records."""
    _keep_arguments(library)
    producer, consumer = library.AIOKafkaProducer, library.AIOKafkaConsumer
    send, getone, getmany = producer.send, consumer.getone, consumer.getmany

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


@functools.cache
def wrap_confluent(library: ModuleType) -> None:
    """Put subclasses in the place of `Producer` and `Consumer`, in every module that has imported them.

    Methods of these classes cannot be replaced, because they are written in C. So only new clients are recorded.
    """

    def config_of(arguments: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
        return {**(arguments[0] if arguments else options.get("config", {})), **options}

    def addresses(config: dict[str, Any]) -> str:
        return str(config.get("bootstrap.servers") or config.get("metadata.broker.list"))

    class Producer(library.Producer):  # type: ignore[misc, name-defined]  # the library has no types
        """A producer that can be recorded."""

        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)
            self.__config = config_of(arguments, options)

        def produce(self, topic: str, value: Any = None, *arguments: Any, **options: Any) -> None:
            history = history_of(addresses(self.__config))
            if history is None:
                super().produce(topic, value, *arguments, **options)
                return
            options |= zip(("key", "partition", "on_delivery", "timestamp", "headers"), arguments, strict=False)
            then = options.pop("callback", None) or options.pop("on_delivery", None) or self.__config.get("on_delivery")
            headers = options.pop("headers", None) or ()
            sent, header = history.send(self, topic, value)

            def delivered(error: Any, message: Any) -> None:
                if error is None:
                    sent.acknowledged(message.partition(), message.offset())
                if then is not None:
                    then(error, message)

            pairs = headers.items() if isinstance(headers, dict) else headers
            super().produce(topic, value, on_delivery=delivered, headers=[*pairs, header], **options)

    class Consumer(library.Consumer):  # type: ignore[misc, name-defined]  # the library has no types
        """A consumer that can be recorded."""

        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)
            self.__config = config_of(arguments, options)

        def poll(self, *arguments: Any, **options: Any) -> Any:
            message = super().poll(*arguments, **options)
            self._record([] if message is None else [message])
            return message

        def consume(self, *arguments: Any, **options: Any) -> Any:
            messages = super().consume(*arguments, **options)
            self._record(messages)
            return messages

        def _record(self, messages: list[Any]) -> None:
            history = history_of(addresses(self.__config))
            if history is not None:
                records = [one for one in messages if one.error() is None]
                found = [Received(m.topic(), m.partition(), m.offset(), m.headers(), m.value()) for m in records]
                history.receive(self, found, self.__config.get("isolation.level", "read_committed"))

    replace({library.Producer: Producer, library.Consumer: Consumer})
    for subclass, base in (library.SerializingProducer, Producer), (library.DeserializingConsumer, Consumer):
        replace({subclass: type(subclass.__name__, (subclass, base), {})})
        setattr(sys.modules[subclass.__module__], subclass.__name__, subclass)  # its calls of `super` use this name


def replace(classes: dict[Any, Any]) -> None:
    """Replace classes in every module that has them as a global name."""
    for module in list(sys.modules.values()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if isinstance(value, type) and value in classes:
                setattr(module, name, classes[value])
