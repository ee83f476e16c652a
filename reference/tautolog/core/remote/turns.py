"""Lets the partitions of a wide fetch take turns at the object store.

An answer may have less than one chunk, while its fetch names hundreds of partitions. If each of them asked for its chunk, the chunks
would evict each other before their use. So a fetch has only a few *open* partitions, whose chunks are in memory or on their way. One
stays open until its chunk is used up. Then the first other one follows. Sessions and clients move a partition that had records to the
end of their order, so each gets its turn.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.partition.partition import Partition
from tautolog.core.remote.cache import NotLoaded
from tautolog.core.remote.reading import CHUNKS_AHEAD, Read, RemoteReads
from tautolog.core.remote.uploads import CHUNK_BYTES

MOST_OPEN: Final = 32
"""Half of the default cache."""


class RemoteTurns:
    """One pass over a fetch for `max_bytes`. `positions` are its partitions that are below their local logs, with their offsets."""

    def __init__(self, reads: RemoteReads, positions: list[tuple[Partition, int]], max_bytes: int) -> None:
        self._reads = reads
        self._open: dict[Partition, None] = {}
        self._free = min(max(max_bytes, 0) // CHUNK_BYTES + CHUNKS_AHEAD, MOST_OPEN)
        self._ahead = min(2 * CHUNKS_AHEAD // len(positions), CHUNKS_AHEAD)
        for partition, offset in positions:
            if (entry := reads.awaited(partition, offset)) is not None:
                self._open[partition] = None
                self._free -= not entry.error  # lost objects must not keep the other partitions waiting

    def read(
        self, partition: Partition, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool, connection: int
    ) -> Read | None:
        """`RemoteReads.read`, but without records for a partition that must wait for its turn."""
        opens = partition not in self._open
        if opens and self._free <= 0:
            return Read(b"", offset, [])
        try:
            read = self._reads.read(
                partition,
                offset,
                max_bytes,
                end_offset,
                at_least_one=at_least_one,
                ahead=self._ahead,
                connection=connection,
            )
        except NotLoaded:
            self._free -= opens
            raise
        if opens and read is not None and self._reads.awaited(partition, read.end_offset) is not None:
            self._free -= 1
        return read
