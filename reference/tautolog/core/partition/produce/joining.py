"""Joins the batches that have arrived together for a partition, so that one write appends them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from tautolog.core.log.producers.states import ProducerStates, follows
from tautolog.core.partition.produce.validation import Checked, InvalidBatch
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import PartitionProduceData
from tautolog.protocol.records.batch import Batch

Following: TypeAlias = Iterable[tuple[PartitionProduceData, Checked | None]]
"""The next batches for the same partition, each with the result of its checks, or with None if it has no result."""


def join(first: memoryview, batches: list[Batch], following: Following, producers: ProducerStates) -> memoryview:
    """Concatenate the batch in `first` with the following batches. Stop before a batch that is invalid, out of sequence, or a retry.

    `batches` has the header of the first batch. The other headers are added to it, with their positions in the result.
    """
    parts: list[Buffer] = [first]
    last = {batches[0].producer_id: batches[0]}  # `producers` learns of the joined batches only after the write
    position = batches[0].size
    for data, checked in following:
        if type(checked) is Batch:
            batch, records = checked, data.records
        elif type(checked) is tuple and not isinstance(checked, InvalidBatch):
            batch, records = checked
        else:
            break
        if records is None or len(records) != batch.size:
            break
        if (producer_id := batch.producer_id) >= 0:
            earlier = last.get(producer_id)
            if not (producers.check(batch) is ErrorCode.NONE if earlier is None else follows(batch, earlier)):
                break
            last[producer_id] = batch
        batch.position = position
        position += batch.size
        parts.append(records)
        batches.append(batch)
    return first if len(parts) == 1 else memoryview(bytearray().join(parts))
