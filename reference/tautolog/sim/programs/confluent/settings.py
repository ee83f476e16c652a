"""The settings of librdkafka that the simulated clients know, with librdkafka's defaults.

A value that librdkafka refuses raises `KafkaException`, as there. Any other setting or value raises `Unsupported`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from confluent_kafka import KafkaError, KafkaException

from tautolog.sim.clients.assignors import ASSIGNORS, COOPERATIVE

Settings = dict[str, Any]
Parse = Callable[[str], Any]

MOST: Final = 2**31 - 1
HOUR_MS: Final = 3_600_000


class Unsupported(Exception):  # noqa: N818  # named after what happened
    """The application uses something that has no simulated form. The text names it."""


def failure(code: int, reason: str | None = None, **flags: bool) -> KafkaException:
    """The exception for an error code of librdkafka."""
    return KafkaException(KafkaError(int(code), reason, **flags))


def _number(lowest: int, highest: int = MOST) -> Parse:
    def parse(text: str) -> int:
        if not lowest <= float(text) <= highest:
            raise ValueError(text)
        return int(float(text))

    return parse


def _choice(*same: str, **meanings: Any) -> Parse:
    return lambda text: ({name: name for name in same} | meanings)[text.lower()]


def _acks(text: str) -> int:
    return -1 if text.lower() == "all" else int(_number(-1, 1000)(text))


def _assignors(text: str) -> list[str]:
    names = [name.strip() for name in text.split(",")]
    if not ASSIGNORS.keys() >= set(names) or len({name in COOPERATIVE for name in names}) > 1:
        raise ValueError(text)
    return names


_FLAG: Final = _choice(**dict.fromkeys(("true", "t", "1"), True), **dict.fromkeys(("false", "f", "0"), False))
_RESET: Final = _choice(
    "error",
    **dict.fromkeys(("smallest", "earliest", "beginning"), "earliest"),
    **dict.fromkeys(("largest", "latest", "end"), "latest"),
)
_PARTITIONERS: Final = _choice(
    "random", "consistent", "consistent_random", "murmur2", "murmur2_random", "fnv1a", "fnv1a_random"
)

KNOWN: Final[Mapping[str, tuple[Parse, Any]]] = {
    "bootstrap.servers": (str, ""),
    "client.id": (str, "rdkafka"),
    "client.rack": (str, ""),
    "allow.auto.create.topics": (_FLAG, None),  # True for a producer, False for a consumer
    "message.max.bytes": (_number(1000, 10**9), 10**6),
    "max.in.flight": (_number(1, 10**6), 10**6),
    "retry.backoff.ms": (_number(1, 300_000), 100),
    "retry.backoff.max.ms": (_number(1, 300_000), 1000),
    "socket.timeout.ms": (_number(10, 300_000), 60_000),
    "topic.metadata.refresh.interval.ms": (_number(-1, HOUR_MS), 300_000),
    "topic.metadata.propagation.max.ms": (_number(0, HOUR_MS), 30_000),
    # producers
    "acks": (_acks, -1),
    "batch.num.messages": (_number(1, 10**6), 10_000),
    "batch.size": (_number(1), 10**6),
    "compression.type": (_choice("gzip", "snappy", "lz4", "zstd", none="uncompressed"), "uncompressed"),
    "delivery.report.only.error": (_FLAG, False),
    "enable.idempotence": (_FLAG, False),
    "linger.ms": (_number(0, 900_000), 5),
    "message.timeout.ms": (_number(0), 300_000),
    "partitioner": (_PARTITIONERS, "consistent_random"),
    "queue.buffering.max.kbytes": (_number(1), 1_048_576),
    "queue.buffering.max.messages": (_number(0), 100_000),
    "request.timeout.ms": (_number(1, 900_000), 30_000),
    "retries": (_number(0), MOST),
    "sticky.partitioning.linger.ms": (_number(0, 900_000), 10),
    "transaction.timeout.ms": (_number(1000), 60_000),
    "transactional.id": (str, None),
    # consumers
    "auto.commit.interval.ms": (_number(0, 24 * HOUR_MS), 5000),
    "auto.offset.reset": (_RESET, "latest"),
    "enable.auto.commit": (_FLAG, True),
    "enable.auto.offset.store": (_FLAG, True),
    "enable.partition.eof": (_FLAG, False),
    "fetch.max.bytes": (_number(0), 52_428_800),
    "fetch.min.bytes": (_number(1, 10**8), 1),
    "fetch.wait.max.ms": (_number(0, 300_000), 500),
    "group.id": (str, None),
    "group.instance.id": (str, None),
    "group.protocol": (_choice("classic", "consumer"), "classic"),
    "group.remote.assignor": (str, None),
    "heartbeat.interval.ms": (_number(1, HOUR_MS), 3000),
    "isolation.level": (_choice("read_committed", "read_uncommitted"), "read_committed"),
    "max.partition.fetch.bytes": (_number(1, 10**9), 1_048_576),
    "max.poll.interval.ms": (_number(1, 24 * HOUR_MS), 300_000),
    "partition.assignment.strategy": (_assignors, ["range", "roundrobin"]),
    "queued.min.messages": (_number(1, 10**7), 100_000),
    "session.timeout.ms": (_number(1, HOUR_MS), 45_000),
}
"""Name -> the function that reads a value, and the default."""
ALIASES: Final = {
    "compression.codec": "compression.type",
    "delivery.timeout.ms": "message.timeout.ms",
    "fetch.message.max.bytes": "max.partition.fetch.bytes",
    "max.in.flight.requests.per.connection": "max.in.flight",
    "message.send.max.retries": "retries",
    "metadata.broker.list": "bootstrap.servers",
    "queue.buffering.max.ms": "linger.ms",
    "request.required.acks": "acks",
}
CALLBACKS: Final = ("error_cb", "on_commit", "on_delivery", "stats_cb")
ONLY: Final = {"security.protocol": "plaintext", "statistics.interval.ms": "0", "enable.gapless.guarantee": "false"}
"""Settings that can only have their default."""
WITHOUT_EFFECT: Final = (
    "api.version.", "broker.address.", "broker.version.fallback", "check.crcs", "client.dns.lookup", "client.software.",
    "compression.level", "connections.max.idle.ms", "debug", "enable.metrics.push", "enable.ssl.", "fetch.error.backoff.ms",
    "fetch.queue.backoff.ms", "log.", "log_level", "logger", "metadata.max.age.ms", "queued.max.messages.kbytes",
    "receive.message.max.bytes", "reconnect.backoff.", "sasl.", "socket.connection.setup.timeout.ms", "socket.keepalive.enable",
    "socket.nagle.disable", "socket.receive.buffer.bytes", "socket.send.buffer.bytes", "ssl.",
)  # fmt: skip
"""They tune librdkafka's log, sockets and memory, or do nothing without TLS and SASL. A name with a dot at its end is a prefix."""


def read(config: Mapping[str, Any]) -> tuple[Settings, Settings]:
    """Return all settings, and those that the application has given."""
    given: Settings = {}
    for written, value in {**config.get("default.topic.config", {}), **config}.items():
        name = ALIASES.get(written, written)
        if value is None or name == "default.topic.config":
            continue
        if name in KNOWN:
            try:
                given[name] = KNOWN[name][0](str(value))
            except (ValueError, KeyError):
                raise _invalid(f'Invalid value "{value}" for configuration property "{written}"') from None
        elif name in CALLBACKS:
            if not callable(value):
                raise TypeError(f"expected {name} property as a callable function")
            given[name] = value
        elif name in ONLY:
            if str(value).lower() != ONLY[name]:
                raise Unsupported(f"the setting {name}={value}")
        elif not any(name.startswith(one) if one.endswith(".") else name == one for one in WITHOUT_EFFECT):
            raise Unsupported(f"the setting {name}")
    return {name: default for name, (_, default) in KNOWN.items()} | dict.fromkeys(CALLBACKS) | given, given


def of_producer(config: Mapping[str, Any]) -> Settings:
    """Read the settings of a producer. Transactions and idempotence change some defaults."""
    settings, given = read(config)
    implied: Settings = {"allow.auto.create.topics": True}
    if settings["transactional.id"]:
        implied |= {"enable.idempotence": True, "message.timeout.ms": settings["transaction.timeout.ms"]}
        implied["socket.timeout.ms"] = max(settings["transaction.timeout.ms"] - 100, 900)
    if (implied | given).get("enable.idempotence"):
        implied["max.in.flight"] = 5
    settings |= implied | given
    if settings["transactional.id"]:
        _require(settings["enable.idempotence"], "`transactional.id` requires `enable.idempotence=true`")
        for name in ("message.timeout.ms", "socket.timeout.ms"):
            fits = settings[name] <= settings["transaction.timeout.ms"]
            _require(fits, f"`{name}` must be set <= `transaction.timeout.ms`")
    if settings["enable.idempotence"]:
        _require(settings["acks"] == -1, "`acks` must be set to `all` when `enable.idempotence` is true")
        _require(settings["max.in.flight"] <= 5, "`max.in.flight` must be set <= 5 when `enable.idempotence` is true")
        _require(settings["retries"] >= 1, "`retries` must be set >= 1 when `enable.idempotence` is true")
    if 0 < settings["message.timeout.ms"] <= settings["linger.ms"]:
        _require("linger.ms" not in given, "`message.timeout.ms` must be greater than `linger.ms`")
        settings["linger.ms"] = settings["message.timeout.ms"] - 1
    return settings


def of_consumer(config: Mapping[str, Any]) -> Settings:
    """Read the settings of a consumer."""
    settings, given = read(config)
    if not settings["group.id"]:
        raise ValueError("Failed to create consumer: group.id must be set")
    if settings["group.protocol"] == "consumer":
        for name in ("session.timeout.ms", "heartbeat.interval.ms", "partition.assignment.strategy"):
            _require(name not in given, f"`{name}` is not supported for `group.protocol=consumer`")
    else:
        fits = settings["max.poll.interval.ms"] >= settings["session.timeout.ms"]
        _require(fits, "`max.poll.interval.ms` must be >= `session.timeout.ms`")
    return settings


def _require(condition: bool, reason: str) -> None:  # noqa: FBT001  # it reads like an assertion
    if not condition:
        raise _invalid(reason)


def _invalid(reason: str) -> KafkaException:
    return failure(KafkaError._INVALID_ARG, reason)
