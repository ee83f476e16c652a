"""The topic configs that examples set. No value makes a broker remove a record while an example runs."""

from __future__ import annotations

from typing import Final, NamedTuple


class ConfigValues(NamedTuple):
    """The values of one config."""

    valid: tuple[str, ...]
    invalid: tuple[str, ...] = ()


TOPIC_CONFIGS: Final = {
    "retention.ms": ConfigValues(("864000000", "-1", "604800000", "9223372036854775807"), ("soon", "-2", "")),
    "cleanup.policy": ConfigValues(("compact", "delete", "compact,delete"), ("tidy", "compact,tidy")),
    "max.message.bytes": ConfigValues(("1000", "100000", "2000000"), ("-1", "2147483648")),
    "message.timestamp.type": ConfigValues(("LogAppendTime", "CreateTime"), ("Now",)),
    "compression.type": ConfigValues(("gzip", "producer", "uncompressed", "zstd", "lz4", "snappy"), ("rar", "none")),
    "retention.bytes": ConfigValues(("5000000000", "-1"), ("1.5",)),
    "segment.bytes": ConfigValues(("16777216",), ("1",)),
    "segment.ms": ConfigValues(("864000000",), ("0",)),
    "min.insync.replicas": ConfigValues(("1",), ("0",)),
    "delete.retention.ms": ConfigValues(("86400000", "500000"), ("-1",)),
    "min.cleanable.dirty.ratio": ConfigValues(("0.25", "1"), ("2",)),
    "index.interval.bytes": ConfigValues(("1", "4096"), ("-1",)),
    "unclean.leader.election.enable": ConfigValues(("false", "true"), ("perhaps",)),
    "message.timestamp.before.max.ms": ConfigValues(("86400000", "60000"), ("-1",)),
    "message.timestamp.after.max.ms": ConfigValues(("60000", "9223372036854775807"), ("-1",)),
}
OF_RECORDS: Final = ("cleanup.policy", "max.message.bytes", "message.timestamp.type", "compression.type")
"""These change what a write does, so they are drawn more often."""
