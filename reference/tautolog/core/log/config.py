"""The topic configs that a log uses. Each is declared here, and only here.

To add one, add an attribute to `LogConfig`: its type, `Spec(valid values, broker configs that supply its default)`, its default, and a
docstring of one sentence (`tautolog.core.config_declaration`). Validation, DescribeConfigs and the reference page (`python -m tools`)
derive from that, and a log finds the current value in `log.config`. `CONTRIBUTING.md` has all the steps.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Annotated, NamedTuple

from tautolog.core.config_declaration import Long, Spec, Strings
from tautolog.protocol.records.codecs import Codec

_DAY_MS = 24 * 60 * 60 * 1000
_MAX = 2**63 - 1
AS_RETENTION = -2
"""The default of `local.retention.*`. It means the value of `retention.*`."""
ANY_RECORD_BYTES = 2147483639
"""The default of `max.decompressed.message.bytes`. It means that there is no limit."""


class LogConfig(NamedTuple):
    """The configs of one topic, in Kafka's order, and with Kafka's names and defaults. A change creates a new object."""

    segment_bytes: Annotated[int, Spec("1048576..", "log.segment.bytes")] = 1024 * 1024 * 1024
    """The log rolls a new segment before the active one would exceed this size, and rejects a batch that is larger."""
    segment_ms: Annotated[Long, Spec("1..", "log.roll.ms", "log.roll.hours")] = 7 * _DAY_MS
    """The log rolls a new segment for a batch whose timestamp is more than this after that of the active segment's first batch."""
    segment_jitter_ms: Annotated[Long, Spec("0..", "log.roll.jitter.ms", "log.roll.jitter.hours")] = 0
    """Each segment rolls up to this much earlier than `segment.ms`, so that partitions do not all roll at once."""
    segment_index_bytes: Annotated[int, Spec("4..", "log.index.size.max.bytes")] = 10 * 1024 * 1024
    """The log rolls a new segment when the index of the active one has reached this size."""
    flush_messages: Annotated[Long, Spec("1..", "log.flush.interval.messages")] = _MAX
    """The log is synced to disk after this many records, and the batch that reaches the count is acknowledged only after the sync."""
    flush_ms: Annotated[Long, Spec("0..", "log.flush.interval.ms", "log.flush.scheduler.interval.ms")] = _MAX
    """A sync to disk starts at most this long after an append; the producer does not wait for it."""
    retention_bytes: Annotated[Long, Spec("", "log.retention.bytes")] = -1
    """Retention deletes a partition's oldest segments as long as at least this many bytes remain; -1 means no limit."""
    retention_ms: Annotated[Long, Spec("-1..", "log.retention.ms", "log.retention.minutes", "log.retention.hours")] = (
        7 * _DAY_MS
    )
    """Retention deletes a partition's oldest segment once its newest record is older than this; -1 means no limit."""
    max_message_bytes: Annotated[int, Spec("0..", "message.max.bytes")] = 1048588
    """The size of the largest record batch that the leader accepts, measured after compression."""
    max_decompressed_message_bytes: Annotated[int, Spec(f"1..{ANY_RECORD_BYTES}", "max.decompressed.message.bytes")] = (
        ANY_RECORD_BYTES
    )
    """The leader rejects a compressed batch if one of its records is larger than this when decompressed."""
    index_interval_bytes: Annotated[int, Spec("0..", "log.index.interval.bytes")] = 4096
    """The bytes of log between two index entries: a smaller value gives shorter scans and a larger index."""
    delete_retention_ms: Annotated[Long, Spec("0..", "log.cleaner.delete.retention.ms")] = _DAY_MS
    """How long a tombstone stays, at least, after compaction has first passed it, so that slow consumers still see the deletion."""
    min_compaction_lag_ms: Annotated[Long, Spec("0..", "log.cleaner.min.compaction.lag.ms")] = 0
    """Compaction leaves a segment alone until its newest record is this old."""
    max_compaction_lag_ms: Annotated[Long, Spec("1..", "log.cleaner.max.compaction.lag.ms")] = _MAX
    """Compaction starts at any dirty ratio once a closed, uncompacted segment begins with a record this old; it also caps `segment.ms`."""
    min_cleanable_dirty_ratio: Annotated[float, Spec("0..1", "log.cleaner.min.cleanable.ratio")] = 0.5
    """Compaction starts when more than this fraction of the bytes that it may clean has not been compacted yet."""
    cleanup_policy: Annotated[Strings, Spec("each compact,delete", "log.cleanup.policy")] = ("delete",)
    """With `delete`, retention removes old segments; with `compact`, compaction keeps the latest record of each key; both may be listed."""
    min_insync_replicas: Annotated[int, Spec("1..", "min.insync.replicas")] = 1
    """Unless this many replicas (or all, if there are fewer) are in sync, the leader rejects `acks=all` and commits no records."""
    compression_type: Annotated[str, Spec("in uncompressed,zstd,lz4,snappy,gzip,producer", "compression.type")] = (
        "producer"
    )
    """The codec of stored batches: the leader recompresses a batch that has another one, and `producer` keeps each as it was sent."""
    compression_gzip_level: Annotated[int, Spec("gzip-level", "compression.gzip.level")] = -1
    """The level at which the leader recompresses batches for `compression.type=gzip`; -1 is the codec's default."""
    compression_lz4_level: Annotated[int, Spec("1..17", "compression.lz4.level")] = 9
    """The level at which the leader recompresses batches for `compression.type=lz4`."""
    compression_zstd_level: Annotated[int, Spec("-131072..22", "compression.zstd.level")] = 3
    """The level at which the leader recompresses batches for `compression.type=zstd`."""
    message_timestamp_type: Annotated[str, Spec("in CreateTime,LogAppendTime", "log.message.timestamp.type")] = (
        "CreateTime"
    )
    """Whether records keep the producer's timestamps (`CreateTime`) or get the time at which the leader appends them."""
    message_timestamp_before_max_ms: Annotated[Long, Spec("0..", "log.message.timestamp.before.max.ms")] = _MAX
    """With `CreateTime`, the leader rejects a batch with a timestamp that is more than this behind its own clock."""
    message_timestamp_after_max_ms: Annotated[Long, Spec("0..", "log.message.timestamp.after.max.ms")] = 3_600_000
    """With `CreateTime`, the leader rejects a batch with a timestamp that is more than this ahead of its own clock."""
    remote_storage_enable: Annotated[bool, Spec()] = False
    """Whether the leader uploads closed segments to the object store (tiered storage), which a compacted topic cannot use."""
    local_retention_ms: Annotated[Long, Spec("-2..", "log.local.retention.ms")] = AS_RETENTION
    """The age at which the local copy of an uploaded segment is deleted; -2 means `retention.ms`, and -1 no limit."""
    local_retention_bytes: Annotated[Long, Spec("-2..", "log.local.retention.bytes")] = AS_RETENTION
    """The local size of a partition above which copies of uploaded segments are deleted; -2 means `retention.bytes`, and -1 no limit."""
    remote_log_copy_disable: Annotated[bool, Spec()] = False
    """Stops the uploads of a tiered topic, whose remote segments stay readable."""
    remote_copy_lag_ms: Annotated[Long, Spec("-1..", "log.remote.copy.lag.ms")] = 0
    """Delays the upload of a closed segment until it is this old; 0 means no delay, and -1 means `local.retention.ms`."""
    remote_copy_lag_bytes: Annotated[Long, Spec("-1..", "log.remote.copy.lag.bytes")] = -1
    """Ends the delay of `remote.copy.lag.ms` once this many bytes follow the segment; -1 means `local.retention.bytes`."""
    producer_id_expiration_ms: int = _DAY_MS
    """A broker config that topics cannot override, so it has no `Spec`. Each log removes its own idle producers."""
    min_insync_is_auto: bool = False
    """Whether a partition with many replicas needs more than `min_insync_replicas` (`core/configs/min_insync.py`)."""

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

    def compacted_to(self, cleaned_to: int) -> int:
        """Below this offset, compaction may have removed records, here or on the replica that this log has copied."""
        return _MAX if self.compacts else cleaned_to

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
    """Cached, because each check of a tiered partition needs this several times."""
    limits = (config.retention_ms, config.retention_bytes) if config.deletes else (-1, -1)
    own = (config.local_retention_ms, config.local_retention_bytes)
    ms, size = (
        total if local == AS_RETENTION or config.remote_log_copy_disable else local
        for total, local in zip(limits, own, strict=True)
    )
    return config._replace(cleanup_policy=("delete",), retention_ms=ms, retention_bytes=size)
