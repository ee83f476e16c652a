"""The settings of a client. The installed library checks and reads them, so each mistake raises what it raises in production.

For this, a real client is created without the address of a broker, and destroyed at once. So it opens no socket, and its threads have
ended when `read` returns. With `debug=conf` it logs each given setting with its main name and a normal form of its value.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Mapping
from typing import Any, Final

from confluent_kafka import KafkaError, KafkaException, cimpl

Settings = dict[str, Any]

MOST: Final = 2**31 - 1

DEFAULTS: Final[Mapping[str, Any]] = {
    "client.id": "rdkafka",
    "client.rack": "",
    "allow.auto.create.topics": False,
    "max.in.flight.requests.per.connection": 10**6,
    "message.max.bytes": 10**6,
    "retry.backoff.ms": 100,
    "retry.backoff.max.ms": 1000,
    "socket.timeout.ms": 60_000,
    "statistics.interval.ms": 0,
    "topic.metadata.refresh.interval.ms": 300_000,
    "topic.metadata.propagation.max.ms": 30_000,
    # producers
    "batch.num.messages": 10_000,
    "batch.size": 10**6,
    "compression.codec": "none",
    "enable.idempotence": False,
    "message.send.max.retries": MOST,
    "message.timeout.ms": 300_000,
    "partitioner": "consistent_random",
    "queue.buffering.max.kbytes": 1_048_576,
    "queue.buffering.max.messages": 100_000,
    "queue.buffering.max.ms": 5,
    "request.required.acks": -1,
    "request.timeout.ms": 30_000,
    "sticky.partitioning.linger.ms": 10,
    "transaction.timeout.ms": 60_000,
    "transactional.id": None,
    # consumers
    "auto.commit.interval.ms": 5000,
    "auto.offset.reset": "largest",
    "enable.auto.commit": True,
    "enable.auto.offset.store": True,
    "enable.partition.eof": False,
    "fetch.max.bytes": 52_428_800,
    "fetch.message.max.bytes": 1_048_576,
    "fetch.min.bytes": 1,
    "fetch.wait.max.ms": 500,
    "group.id": None,
    "group.instance.id": None,
    "group.protocol": "classic",
    "group.remote.assignor": None,
    "heartbeat.interval.ms": 3000,
    "isolation.level": "read_committed",
    "max.poll.interval.ms": 300_000,
    "partition.assignment.strategy": "range,roundrobin",
    "queued.min.messages": 100_000,
    "session.timeout.ms": 45_000,
}
"""The settings that the simulated clients follow, with librdkafka's defaults. The library does not log these."""
_OF_PYTHON: Final = ("error_cb", "on_commit", "on_delivery", "stats_cb", "delivery.report.only.error")
"""The settings that the Python wrapper uses itself, and that never reach librdkafka."""
_ADDRESSES: Final = ("bootstrap.servers", "metadata.broker.list")
_REFUSED: Final = {
    # These settings change which records an application gets.
    "enable.gapless.guarantee": "true|t|1",
    "group.protocol.type": "(?!consumer$).*",
    "offset.store.method": "file|none",
    "queuing.strategy": "lifo",
    "topic.blacklist": ".+",
    # With these, the real client would also open a socket, run other code or change the real process.
    "internal.termination.signal": "[^0].*",
    "oauth_cb": ".+",
    "plugin.library.paths": ".+",
    "sasl.oauthbearer.metadata.authentication.type": "(?!none$).*",
    "security.protocol": ".*(ssl|sasl).*",
    "test.mock.num.brokers": "(?!0$).*",
}
"""The values that have no simulated form. All other settings tune librdkafka's log, sockets and memory, or need TLS or SASL."""
_LOGGED: Final = re.compile(r"(?:\[thrd:\w+\]: )?  (\S+) = (.*)", re.DOTALL)


class Unsupported(Exception):  # noqa: N818  # named after what happened
    """The application uses something that has no simulated form. The text names it."""


def failure(code: int, reason: str | None = None, **flags: bool) -> KafkaException:
    """The exception for an error code of librdkafka."""
    return KafkaException(KafkaError(int(code), reason, **flags))


def read(compiled: type, config: Mapping[str, Any]) -> Settings:
    """Return all settings for a client of this compiled class."""
    config = {**config, **config.get("default.topic.config", {})}
    config.pop("default.topic.config", None)
    for name, value in config.items():
        if name in _REFUSED and value is not None and re.fullmatch(_REFUSED[name], str(value).strip().lower()):
            raise Unsupported(f"the setting {name}" if callable(value) else f"the setting {name}={value}")
    is_consumer = issubclass(cimpl.Consumer, compiled)
    if (
        is_consumer and not str(config.get("group.id") or "").strip()
    ):  # with an empty one, the library aborts the process
        raise ValueError("Failed to create consumer: group.id must be set")
    passed = tuple((str(name), _plain(value)) for name, value in config.items() if name not in {*_ADDRESSES, "logger"})
    given = _ask_library(compiled, passed)
    addresses = [value for name, value in config.items() if name in _ADDRESSES] or [None]
    settings = {**DEFAULTS, **given, "bootstrap.servers": str(addresses[-1] or "")}
    settings |= {name: config.get(name) for name in _OF_PYTHON}
    return settings if is_consumer else settings | _of_producer(settings, given)


def _of_producer(settings: Settings, given: Settings) -> Settings:
    """The defaults that depend on other settings."""
    linger_ms, timeout_ms = settings["queue.buffering.max.ms"], settings["transaction.timeout.ms"]
    implied: Settings = {"allow.auto.create.topics": True, "sticky.partitioning.linger.ms": 2 * linger_ms}
    if settings["transactional.id"]:
        implied |= {"enable.idempotence": True, "message.timeout.ms": timeout_ms}
        implied["socket.timeout.ms"] = max(timeout_ms - 100, 900)
    if settings["transactional.id"] or settings["enable.idempotence"]:
        implied["max.in.flight.requests.per.connection"] = 5
    if 0 < settings["message.timeout.ms"] <= linger_ms:
        implied["queue.buffering.max.ms"] = settings["message.timeout.ms"] - 1
    return implied | given


def _plain(value: object) -> object:
    """The value for the real client, which must not call the application."""
    if value is None or isinstance(value, bool):
        return value
    return _ignore if callable(value) else str(value)


def _ignore(*_: object) -> None:
    """Stands for a callback."""


class _Log:
    """Takes the given settings from the log of a real client."""

    def __init__(self) -> None:
        self.given: Settings = {}
        self._is_of_topics = False

    def log(self, _level: int, _form: str, _facility: str, _client: str, text: str) -> None:
        self._is_of_topics |= text.endswith("Default topic configuration:")
        if (found := _LOGGED.fullmatch(text)) and found[1] in DEFAULTS:
            name, value = found.groups()
            if self._is_of_topics and (name == "auto.commit.interval.ms" or value == "inherit"):
                return  # the setting of the same name for the whole client counts
            if isinstance(DEFAULTS[name], bool):
                self.given[name] = value == "true"
            else:
                self.given[name] = int(float(value)) if isinstance(DEFAULTS[name], int) else value


@functools.cache
def _ask_library(compiled: type, items: tuple[tuple[str, object], ...]) -> Settings:
    config, log = dict(items), _Log()
    debug = f"{config['debug']},conf" if "debug" in config else "conf"
    compiled(config | {"debug": debug, "logger": log}).poll(0)
    return log.given
