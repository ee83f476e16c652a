"""The last small answers for the end of a partition. The groups of a topic ask for the same new records a moment after each other.

They share the read and the encoded answer. The key of an answer has all that `read_partition` has looked at, so no change of a log needs
to tell this module. A large read needs no entry, because its readers share the buffer (`tautolog.core.log.segments.reader`).
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from tautolog.core.partition.partition import Partition
from tautolog.protocol.messages.fetch import FetchPartition, PartitionData
from tautolog.protocol.shared_parts import SharedPartitionData

MOST_ANSWERS: Final = 256
KEPT_MS: Final = 100
"""After this time the records come from the log again, which may have found or repaired damage."""


def _key(partition: Partition, wanted: FetchPartition, *, committed: bool) -> Hashable:
    """What decides the answer for a consumer, except for its limit."""
    log = partition.log
    return (
        wanted.fetch_offset,
        wanted.current_leader_epoch,
        wanted.last_fetched_epoch,
        committed,
        partition,
        partition.leader_epoch,
        log.high_watermark,
        partition.last_stable_offset,
        partition.log_start_offset,
        log.version,
    )


class SharedReads:
    """The answers of one broker."""

    def __init__(self) -> None:
        self._answers: dict[Hashable, PartitionData] = {}
        self._until_ms = 0

    def clear(self) -> None:
        """Forget all answers, because their keys would keep deleted partitions in memory."""
        self._answers.clear()

    def find(
        self, partition: Partition, wanted: FetchPartition, max_bytes: int, now_ms: int, *, committed: bool
    ) -> PartitionData | None:
        """Return the answer with all records up to the end, if it is known and has at most `max_bytes`."""
        if now_ms >= self._until_ms:
            return None
        data = self._answers.get(_key(partition, wanted, committed=committed))
        return data if data is not None and len(data.records or b"") <= max_bytes else None

    def add(
        self, partition: Partition, wanted: FetchPartition, data: PartitionData, now_ms: int, *, committed: bool
    ) -> PartitionData:
        """Keep a leader's small answer that has all local records up to the end. Return the answer to send."""
        if now_ms >= self._until_ms:
            self._answers.clear()
            self._until_ms = now_ms + KEPT_MS
        elif len(self._answers) >= MOST_ANSWERS:
            del self._answers[next(iter(self._answers))]
        shared = self._answers[_key(partition, wanted, committed=committed)] = SharedPartitionData.of(data)
        return shared
