"""Checks the segments of a restored topic, and adapts its partitions to them. The functions change nothing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tautolog.common.steps import RECORD, Steps
from tautolog.core.controller.remote_logs import is_valid
from tautolog.core.metadata.records import MetadataRecord, PartitionRecord, RemoteLogRecord
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.QUORUM

_MOST_EPOCH = 2**30
"""The highest leader epoch that is restored, because a restored partition needs room for its own epochs."""


def first_epochs(logs: Iterable[RemoteLogRecord], topic_id: bytes, partitions: int) -> Steps[dict[int, int]]:
    """Return the first leader epoch of each partition in `logs`. Raises `RecordsError` if they would break the metadata.

    It is above all epochs of the old cluster, because the epochs of a log never decrease.
    """
    epochs: dict[int, int] = {}
    starts: dict[int, int] = {}
    ends: dict[int, int] = {}
    for log in logs:
        index, start = log.partition_id, log.start_offset
        if log != RemoteLogRecord(topic_id, index, starts.setdefault(index, start), log.segments) or start < 0:
            raise RecordsError("it belongs to another topic")
        if not 0 <= index < partitions:
            raise RecordsError(f"it describes partition {index}, which the topic does not have")
        for segment in log.segments:
            base, end = segment.base_offset, segment.end_offset
            if not is_valid(segment) or not (base == ends[index] if index in ends else 0 <= base <= start < end):
                raise RecordsError(f"the segment at offset {base} of partition {index} does not fit")
            ends[index] = end
            epochs[index] = max(
                epochs.get(index, 0), segment.leader_epoch + 1, *(one.epoch + 1 for one in segment.epochs)
            )
            if epochs[index] > _MOST_EPOCH:
                raise RecordsError(f"partition {index} has too high a leader epoch")
        yield RECORD * (1 + len(log.segments))
    return epochs


def with_epochs(records: Sequence[MetadataRecord], epochs: dict[int, int]) -> list[MetadataRecord]:
    """Return the records of a new topic, with these first epochs."""
    return [
        record._replace(leader_epoch=epoch, partition_epoch=epoch)
        if isinstance(record, PartitionRecord) and (epoch := epochs.get(record.partition_id, 0))
        else record
        for record in records
    ]
