"""Checks the batches of a large or compressed Produce request in slices, before any of them is appended.

The appends of a transaction stay in one step, because it must not end between the verification of a batch and its append.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from tautolog.core.errors import ErrorCode
from tautolog.core.messages.produce import ProduceRequest
from tautolog.core.partition.validation import Checked, InvalidBatch, checking
from tautolog.core.records.batch import COMPRESSION_MASK
from tautolog.core.services import Services
from tautolog.core.slices import ENTRY, RECORD, Work
from tautolog.core.steps import bytes_cost

MOST_REPEATS: Final = 128
"""So many batches of a request may be for a partition that it has named before."""
_SMALL_BYTES: Final = 64 << 10
_REPEATED: Final = InvalidBatch(
    ErrorCode.INVALID_REQUEST, "The request names its partitions too often", before_log=True
)

Results: TypeAlias = list[Checked | None]
"""The result for each batch in the order of the request, or None if its partition was not there."""


def is_small(body: ProduceRequest) -> bool:
    """Whether the request is checked quickly, whatever its records are."""
    size = 0
    for topic in body.topic_data:
        for data in topic.partition_data:
            records = data.records or b""
            length = len(records)
            size += length + _SMALL_BYTES // MOST_REPEATS
            if size > _SMALL_BYTES or (length > 22 and records[22] & COMPRESSION_MASK):
                return False
    return True


def checking_all(broker: Services, body: ProduceRequest, results: Results) -> Work:
    """Fill `results`. After a pause, the work does not look at a buffer of the request that it has had before."""
    results.clear()
    named: set[tuple[str, int]] = set()
    repeats = 0
    for topic in body.topic_data:
        known = broker.image.by_id.get(topic.topic_id)
        name = topic.name if known is None else known.name
        for data in topic.partition_data:
            place = name, data.index
            repeats += place in named
            partition = broker.replicas.partitions.get(place) or broker.replicas.open_now(*place)
            if partition is None or not partition.leads:
                results.append(None)
                yield ENTRY
            elif place in named and repeats > MOST_REPEATS:
                results.append(_REPEATED)
                yield ENTRY
            else:
                named.add(place)
                results.append((yield from checking(data.records, partition.log.config, broker.now.wall_ms)))
                yield RECORD + bytes_cost(len(data.records or b"")) // 8  # the checksum is fast
