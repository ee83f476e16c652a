"""Checks the batches of a large or compressed Produce request in slices, before any of them is appended."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tautolog.common.steps import ENTRY, RECORD, Steps
from tautolog.core.partition.produce.validation import Checked, InvalidBatch, check_quickly, reading
from tautolog.core.runtime.limits import BYTES_A_BATCH, SMALL_PRODUCE_BYTES
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.records.batch import COMPRESSION_MASK, TRANSACTIONAL, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition

ZSTD_SINCE: Final = 7
"""The first version of Produce that may have batches with zstd."""
MOST_REPEATS: Final = 128
"""The most batches in one request that may repeat a partition which the request has named before."""
_CHECKSUM_SHIFT: Final = 12
"""The checksum of 4 KiB costs one unit."""
_PAUSE_AFTER: Final = 500
"""A pause after each small batch would cost a tenth of its check."""
_ATTRIBUTES_AT: Final = 22
"""The position of the lower byte of the attributes in the header of a batch."""
_PRODUCER_ID: Final = slice(43, 51)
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
            size += length + BYTES_A_BATCH
            if length > _ATTRIBUTES_AT:
                attributes |= records[_ATTRIBUTES_AT]
    return size <= SMALL_PRODUCE_BYTES and not attributes & COMPRESSION_MASK, attributes & TRANSACTIONAL != 0


def is_transactional(records: Buffer | None) -> bool:
    """Whether the header of a batch says that it is transactional. Nothing else is checked."""
    return records is not None and len(records) > _ATTRIBUTES_AT and records[_ATTRIBUTES_AT] & TRANSACTIONAL != 0


def has_transactional_batch(body: ProduceRequest) -> bool:
    """Whether a whole batch is transactional. Bytes that are no batch fail only their own partition."""
    for topic in body.topic_data:
        for data in topic.partition_data:
            with suppress(RecordsError):
                if is_transactional(data.records) and parse(data.records or b"").is_transactional:
                    return True
    return False


def same_producer(records: Buffer | None, other: Buffer | None) -> bool:
    """Whether the headers of two batches name the same producer id. Nothing else is checked."""
    return records is not None and other is not None and records[_PRODUCER_ID] == other[_PRODUCER_ID]


def checking_all(broker: Services, body: ProduceRequest) -> Steps[list[Checked | None]]:
    """Return the result for each batch in the order of the request, or None for a batch whose partition this broker does not lead.

    After a pause, the work does not look at a buffer of the request that it has had before.
    """
    results: list[Checked | None] = []
    named: set[TopicPartition] = set()
    repeats = cost = 0
    for topic in body.topic_data:
        known = broker.image.by_id.get(topic.topic_id)
        name = topic.name if known is None else known.name
        index = config = None
        for data in topic.partition_data:
            if data.index == index:
                repeated = config is not None
            else:
                index = data.index
                key = name, index
                repeated = key in named
                partition = broker.replicas.partitions.get(key) or broker.replicas.open_now(*key)
                config = partition.log.local.config if partition is not None and partition.leads else None
                if config is not None:
                    named.add(key)
            repeats += repeated
            if config is None or (repeated and repeats > MOST_REPEATS):
                results.append(None if config is None else _REPEATED)
                cost += ENTRY
            else:
                records, now_ms = data.records, broker.now.wall_ms
                cost += RECORD + (len(records or b"") >> _CHECKSUM_SHIFT)
                found = check_quickly(records, config, now_ms)
                if found is None:
                    results.append((yield from reading(records, config, now_ms)))
                    index = None  # the partition may have changed during a pause
                else:
                    results.append(found)
            if cost > _PAUSE_AFTER:
                yield cost
                cost, index = 0, None
    yield cost
    return results
