"""Checks `Worker(kafka=…)`: the settings of aiokafka's consumer, which also apply to the worker's own connections.

A setting that would break a guarantee is refused. One that can have no effect gives a warning, because programs that pass it work.
"""

from __future__ import annotations

import inspect
import logging
import math
from collections.abc import Mapping
from typing import Any

from aiokafka import AIOKafkaConsumer

from tautolog.client import partitioners
from tautolog.client.managed import IDLE_MS, SMALL_BYTES
from tautolog.worker.connections import kafka
from tautolog.worker.connections.credentials import Credentials
from tautolog.worker.errors import UsageError
from tautolog.worker.options import Options

log = logging.getLogger("tautolog.worker")

AIOKAFKA: Mapping[str, Any] = {
    name: parameter.default
    for name, parameter in inspect.signature(AIOKafkaConsumer).parameters.items()
    if parameter.kind is parameter.KEYWORD_ONLY
}
"""The settings of the installed aiokafka, with their defaults."""
DEFAULTS: Mapping[str, Any] = {
    **AIOKAFKA,
    "auto_offset_reset": "earliest",
    "connections_max_idle_ms": IDLE_MS,
    "isolation_level": "read_committed",
    "metadata_max_age_ms": 10_000,  # the worker finds new partitions within this time
    "max_batch_size": 16_384,  # this and the next four are of the producers
    "max_request_size": kafka.MAX_REQUEST_BYTES,
    "compression_type": None,
    "linger_ms": 0,
    "partitioner": partitioners.DEFAULT,
    "client_rack": None,  # older versions of aiokafka lack it, and the worker fetches without aiokafka
}
OWN = {"bootstrap_servers", "group_id", "enable_auto_commit"}
CHOICES = {
    "auto_offset_reset": ("earliest", "latest", "none"),
    "isolation_level": ("read_committed", "read_uncommitted"),
    "partitioner": partitioners.NAMES,
    "security_protocol": ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"),
}
LEAST = {
    "connections_max_idle_ms": 1,
    "fetch_max_bytes": 0,
    "fetch_max_wait_ms": 0,
    "fetch_min_bytes": 0,
    "heartbeat_interval_ms": 1,
    "linger_ms": 0,
    "max_batch_size": 1,
    "max_partition_fetch_bytes": 0,
    "max_poll_records": 1,
    "max_request_size": SMALL_BYTES,
    "metadata_max_age_ms": 0,
    "rebalance_timeout_ms": 1,
    "request_timeout_ms": 1,
    "retry_backoff_ms": 0,
    "session_timeout_ms": 1,
}
MAY_BE_NONE = {"connections_max_idle_ms", "max_poll_records", "rebalance_timeout_ms"}
CODECS = ("gzip", "lz4", "snappy", "zstd")
HIGHEST = 2**31 - 1
WITHOUT_EFFECT = {
    "auto_commit_interval_ms": "the worker commits only finished messages, several times a second",
    "check_crcs": "the worker always compares checksums, because a damaged batch could make it skip messages",
    "consumer_timeout_ms": "the worker does not poll",
    "exclude_internal_topics": "the worker reads exactly the topics of its handlers",
    "max_poll_interval_ms": "the worker stays in its group however long a handler runs",
}


def of(options: Options, name: str) -> dict[str, Any]:
    """All settings of a worker with this name: those of the user, or else the defaults."""
    settings = {
        **DEFAULTS,
        "client_id": name,
        "rebalance_timeout_ms": int(min(max(options.stop_seconds, 30) * 1000 + 10_000, HIGHEST)),  # for `Owned.drain`
        **kafka.usable(options.kafka),
    }
    if "heartbeat_interval_ms" not in options.kafka:
        settings["heartbeat_interval_ms"] = min(settings["heartbeat_interval_ms"], settings["session_timeout_ms"] // 3)
    settings["auto_offset_reset"] = settings["auto_offset_reset"].lower()
    if options.guarantee.exactly_once:
        settings["isolation_level"] = "read_committed"
    return settings


def of_producer(options: Options, name: str) -> dict[str, Any]:
    """The settings of a producer. It renews its metadata as rarely as aiokafka's producer."""
    return {**of(options, name), "metadata_max_age_ms": AIOKAFKA["metadata_max_age_ms"], **kafka.usable(options.kafka)}


def check(options: Options) -> None:
    """Raise `UsageError` if a setting is unknown or invalid, or would break a guarantee."""
    for name, value in options.kafka.items():
        if why := _why_invalid(name, value) or _why_unsafe(options, name, value):
            raise UsageError(f"kafka={{{name!r}: …}}: {why}")


def warn(options: Options) -> None:
    """Log the settings that do not do what their user expects."""
    for name, value in options.kafka.items():
        if name in WITHOUT_EFFECT and value != DEFAULTS[name]:
            log.warning("kafka={%r: %r} has no effect: %s", name, value, WITHOUT_EFFECT[name])
    if options.kafka.get("isolation_level") == "read_uncommitted" and options.guarantee.exactly_once:
        log.warning("isolation_level has no effect: guarantee=%r reads only committed records", options.guarantee.name)
    settings = of(options, "")
    if (settings["rebalance_timeout_ms"] or settings["session_timeout_ms"]) < options.stop_seconds * 1000:
        log.warning("rebalance_timeout_ms is less than stop_seconds: the group may not wait for running handlers")


def _why_invalid(name: str, value: Any) -> str | None:
    if name not in DEFAULTS and not isinstance(value, Credentials):
        return (
            "aiokafka's consumer has no such setting; the supported producer settings are "
            "compression_type, linger_ms, max_batch_size, max_request_size, partitioner"
        )
    if name.endswith("_deserializer") and not (value is None or callable(value)):
        return "it must be a function"
    if name == "compression_type" and value not in (None, *CODECS):
        return f"choose None or one of {', '.join(CODECS)}"
    if name in OWN:
        return "the worker chooses this setting itself"
    if name in CHOICES and (str(value).lower() if name == "auto_offset_reset" else value) not in CHOICES[name]:
        return f"choose one of {', '.join(CHOICES[name])}"
    if name == "auto_offset_reset" and value is None:
        return "write 'none' as a string"
    if name in LEAST and not (value is None and name in MAY_BE_NONE):
        whole = name.endswith(("_bytes", "_records", "_size"))
        highest = math.inf if name in kafka.UNLIMITED else HIGHEST
        if not isinstance(value, int if whole else int | float) or not LEAST[name] <= value <= highest:
            return f"it must be a number from {LEAST[name]} to {highest}"
    if name == "partition_assignment_strategy" and not (isinstance(value, list | tuple) and value):
        return "it must be a list of aiokafka's assignors"
    return None


def _why_unsafe(options: Options, name: str, value: Any) -> str | None:
    if (
        name == "isolation_level"
        and value == "read_uncommitted"
        and any(one.delayed for one in options.subscriptions.values())
    ):
        return "delayed=True needs read_committed, because messages are moved in transactions"
    session_ms = options.kafka.get("session_timeout_ms", DEFAULTS["session_timeout_ms"])
    if name == "heartbeat_interval_ms" and isinstance(session_ms, int | float) and value >= session_ms:
        return (
            f"it must be less than session_timeout_ms ({session_ms}), or the worker loses its partitions all the time"
        )
    if name == "group_instance_id" and value is not None and str(options.scale) not in {"1", "1..1"}:
        return f"with scale={options.scale} all processes would have this id, and each would fence the others"
    return None
