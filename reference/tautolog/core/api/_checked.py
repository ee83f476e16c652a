"""Checks the batches of a large or compressed Produce request in slices, before any of them is appended."""

from __future__ import annotations

from typing import Final

from tautolog.core.errors import ErrorCode
from tautolog.core.messages.produce import ProduceRequest
from tautolog.core.partition.validation import Checked, InvalidBatch, checking
from tautolog.core.records.batch import COMPRESSION_MASK, TRANSACTIONAL
from tautolog.core.services import Services
from tautolog.core.slices import ENTRY, RECORD
from tautolog.core.steps import Steps, bytes_cost
from tautolog.core.topic_partition import TopicPartition

MOST_REPEATS: Final = 128
"""So many batches of a request may be for a partition that it has named before."""
_SMALL_BYTES: Final = 64 << 10
_BATCH_BYTES: Final = _SMALL_BYTES // MOST_REPEATS
"""Each batch counts this much more than its size, so a small request cannot have too many repeats."""
_ATTRIBUTES_AT: Final = 22
"""The position of the lower byte of the attributes in the header of a batch."""
_REPEATED: Final = InvalidBatch(
    ErrorCode.INVALID_REQUEST, "The request names its partitions too often", before_log=True
)


def survey(body: ProduceRequest) -> tuple[bool, bool]:
    """Return whether the request is checked quickly, whatever its records are, and whether a batch says that it is transactional."""
    size = attributes = 0
    for topic in body.topic_data:
        for data in topic.partition_data:
            records = data.records or b""
            length = len(records)
            size += length + _BATCH_BYTES
            if length > _ATTRIBUTES_AT:
                attributes |= records[_ATTRIBUTES_AT]
    return size <= _SMALL_BYTES and not attributes & COMPRESSION_MASK, attributes & TRANSACTIONAL != 0


def checking_all(broker: Services, body: ProduceRequest) -> Steps[list[Checked | None]]:
    """Return the result for each batch in the order of the request, or None for a batch whose partition this broker does not lead.

    After a pause, the work does not look at a buffer of the request that it has had before.
    """
    results: list[Checked | None] = []
    named: set[TopicPartition] = set()
    repeats = 0
    for topic in body.topic_data:
        known = broker.image.by_id.get(topic.topic_id)
        name = topic.name if known is None else known.name
        for data in topic.partition_data:
            key = name, data.index
            repeats += key in named
            partition = broker.replicas.partitions.get(key) or broker.replicas.open_now(*key)
            if partition is None or not partition.leads:
                results.append(None)
                yield ENTRY
            elif key in named and repeats > MOST_REPEATS:
                results.append(_REPEATED)
                yield ENTRY
            else:
                named.add(key)
                results.append((yield from checking(data.records, partition.log.config, broker.now.wall_ms)))
                yield RECORD + bytes_cost(len(data.records or b"")) // 8  # the checksum is fast
    return results
