"""The configs of a topic that its log uses, with types and with Kafka's defaults."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from tautolog.protocol.records.codecs import Codec

_DAY_MS = 24 * 60 * 60 * 1000
AS_RETENTION = -2
"""The default of `local.retention.*`. It means the value of `retention.*`."""
ANY_RECORD_BYTES = 2147483639
"""The default of `max.decompressed.message.bytes`. It means that there is no limit."""


class LogConfig(NamedTuple):
    """The settings of one topic. The names are Kafka's, with underscores for dots. A change creates a new object.

    Sizes are in bytes and times in milliseconds. A retention of -1 means that there is no limit.
    """

    cleanup_policy: tuple[str, ...] = ("delete",)
    segment_bytes: int = 1024 * 1024 * 1024
    segment_ms: int = 7 * _DAY_MS
    segment_jitter_ms: int = 0
    segment_index_bytes: int = 10 * 1024 * 1024
    index_interval_bytes: int = 4096
    retention_ms: int = 7 * _DAY_MS
    retention_bytes: int = -1
    delete_retention_ms: int = _DAY_MS
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int = 2**63 - 1
    max_message_bytes: int = 1048588
    max_decompressed_message_bytes: int = ANY_RECORD_BYTES
    compression_type: str = "producer"
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_zstd_level: int = 3
    message_timestamp_type: str = "CreateTime"
    message_timestamp_before_max_ms: int = 2**63 - 1
    message_timestamp_after_max_ms: int = 60 * 60 * 1000
    min_insync_replicas: int = 1
    flush_messages: int = 2**63 - 1
    flush_ms: int = 2**63 - 1
    remote_storage_enable: bool = False
    local_retention_ms: int = AS_RETENTION
    local_retention_bytes: int = AS_RETENTION
    remote_log_copy_disable: bool = False
    remote_copy_lag_ms: int = 0
    remote_copy_lag_bytes: int = -1
    producer_id_expiration_ms: int = _DAY_MS
    """A setting of the broker. Each log removes its own idle producers."""

    @property
    def codec(self) -> tuple[Codec, int | None] | None:
        """The compression of stored batches with its level, or None to store them as the producer sent them."""
        if self.compression_type == "producer":
            return None
        codec = Codec[self.compression_type]
        levels = {
            Codec.gzip: self.compression_gzip_level if self.compression_gzip_level >= 0 else None,
            Codec.lz4: self.compression_lz4_level,
            Codec.zstd: self.compression_zstd_level,
        }
        return codec, levels.get(codec)

    @property
    def deletes(self) -> bool:
        """Whether retention by time and size applies: `cleanup.policy` contains `delete`."""
        return "delete" in self.cleanup_policy

    @property
    def compacts(self) -> bool:
        """Whether only the last record of each key is kept: `cleanup.policy` contains `compact`."""
        return "compact" in self.cleanup_policy

    @property
    def local(self) -> LogConfig:
        """For a tiered topic: the configs whose retention is that of the local copies of remote records."""
        return _local(self)

    @property
    def roll_ms(self) -> int:
        """The maximum age of the active segment: `segment.ms`, or less if records must be compacted earlier."""
        return min(self.segment_ms, self.max_compaction_lag_ms) if self.compacts else self.segment_ms


@lru_cache(maxsize=64)
def _local(config: LogConfig) -> LogConfig:
    """Each look at a tiered partition needs this several times."""
    limits = (config.retention_ms, config.retention_bytes) if config.deletes else (-1, -1)
    own = (config.local_retention_ms, config.local_retention_bytes)
    ms, size = (
        total if local == AS_RETENTION or config.remote_log_copy_disable else local
        for total, local in zip(limits, own, strict=True)
    )
    return config._replace(cleanup_policy=("delete",), retention_ms=ms, retention_bytes=size)
