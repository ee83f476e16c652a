"""Keeps the start of a log still for a follower that frequent deletions have outrun.

A follower needs the leader's current start twice: to continue from its snapshot, and to join the ISR. Adopting a start
takes a round trip and often a sync. If an application calls DeleteRecords more often than that, the follower would
chase the start for ever. So when a follower has adopted one start and is behind again, DeleteRecords waits until it has
the current one. A follower that makes no progress, for example on a full disk, holds nothing.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages.fetch import FetchPartition

LONGEST_HOLD_MS: Final = 10_000
"""Ends the hold of a follower that has failed."""


def note_position(runtime: Runtime, partition: Partition, node_id: int, position: FetchPartition) -> None:
    """Begin or end the hold of a follower, after the leader has handled its position."""
    start_offset = position.log_start_offset
    previous = partition.lagging_starts.pop(node_id, start_offset)
    if node_id not in partition.isr and partition.starts_after(start_offset):
        partition.lagging_starts[node_id] = start_offset
        if start_offset > previous and node_id not in partition.start_holds:
            partition.start_holds[node_id] = runtime.after(LONGEST_HOLD_MS, partial(partition.release_start, node_id))
    elif position.fetch_offset > start_offset or position.fetch_offset == partition.log_end_offset:
        partition.release_start(node_id)  # it no longer needs the first batch either
