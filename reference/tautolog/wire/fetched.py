"""Reads the answer to a Fetch request as a consumer does: without markers of transactions, and without aborted records."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from tautolog.core.messages.fetch import PartitionData
from tautolog.core.records.batch import OVERHEAD, Batch, parse


def batches(data: PartitionData) -> Iterator[tuple[Batch, bool]]:
    """Yield each batch, and whether a consumer sees its records. Raises `RecordsError`.

    Apache Kafka may send only a part of the last batch. It is left out.
    """
    buffer, at = data.records or b"", 0
    starts = deque(sorted((one.first_offset, one.producer_id) for one in data.aborted_transactions or ()))
    aborted = set()
    while at + OVERHEAD + int.from_bytes(buffer[at + 8 : at + OVERHEAD], "big") <= len(buffer):
        batch = parse(buffer, at)
        at += batch.size
        while starts and starts[0][0] <= batch.last_offset:
            aborted.add(starts.popleft()[1])
        if batch.is_control:
            aborted.discard(batch.producer_id)
        yield batch, not batch.is_control and not (batch.is_transactional and batch.producer_id in aborted)
