"""Compares what a replica tells `read_committed` consumers with the markers in its own files.

This needs no history of the partition, so it also holds after committed records were lost.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tautolog.core.log.corruption import aside
from tautolog.core.partition.partition import Partition
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.record import batch_records
from tautolog.sim.disk import SimDisk
from tautolog.sim.server_process import ServerProcess


def wrong_outcomes(process: ServerProcess) -> list[str]:
    """Describe each batch whose outcome the broker does not report as its marker says."""
    partitions = process.node.replicas.partitions.values() if process.is_serving else ()
    with process.disk.without_faults():
        return [text for partition in partitions for text in _wrong_in(process.disk, partition)]


def _wrong_in(disk: SimDisk, partition: Partition) -> Iterator[str]:
    log, unended = partition.log, defaultdict[int, list[Batch]](list)
    for segment in log.segments:
        for _, batch, chunk in aside.intact(disk, segment.log_path, 0):
            if batch is None:
                return  # the broker has not read this damage yet, and it may hide a marker
            if not batch.is_transactional or not batch.record_count or batch.next_offset <= log.start_offset:
                continue
            if not batch.is_control:
                unended[batch.producer_id].append(batch)
                continue
            marker = read_end_marker(next(batch_records(chunk, batch)))
            is_abort = marker is not None and marker.type is ControlType.ABORT
            for ended in unended.pop(batch.producer_id, ()):
                listed = log.producers.aborted_between(ended.base_offset, ended.next_offset)
                if any(aborted.producer_id == ended.producer_id for aborted in listed) != is_abort:
                    told = "an aborted batch as committed" if is_abort else "a committed batch as aborted"
                    yield f"the cluster is healthy, but {partition} serves {told}, at offset {ended.base_offset}"
