"""Reads the intact batches of a segment for a replay, which must continue after a corrupt batch."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from tautolog.core.log.segments.segment import Found, Segment
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch, check


def verified(segment: Segment, offset: int) -> Iterator[tuple[Batch, Buffer] | None]:
    """`Segment.walk` for a caller that builds state from the batches, so their checksums must be right.

    A batch with a wrong one is read again. If the disk returns the same bytes, it is corrupt for good, and None
    takes its place. Otherwise this raises `StorageError`.
    """
    for position, batch, chunk in segment.walk(offset, through=partial(_with_true_offsets, segment)):
        if check(chunk, batch.position, batch):
            yield batch, chunk
            continue
        again = segment.storage.read(segment.log_path, position, batch.size)
        header = Batch(0, *HEADER.unpack_from(again))
        problem = f"{segment.log_path} has a wrong checksum at position {position}"
        if header.size == batch.size and check(again, 0, header):
            yield header, again
        elif again == chunk[batch.position : batch.position + batch.size]:
            segment.report("error", f"{problem}: the batch is skipped; check the disk")
            yield None
        else:
            raise StorageError(problem)


def _with_true_offsets(segment: Segment, batches: Iterator[Found]) -> Iterator[Found]:
    """Correct a base offset that corruption has raised, if the batch exactly fills the room between its neighbours.

    No checksum covers this field. A replay would take such a batch for its end, and miss the later ones.
    """
    end = segment.base_offset
    for position, batch, chunk in batches:
        if batch.base_offset > end and position + batch.size + HEADER_SIZE <= segment.size:
            at = batch.position + batch.size
            following = chunk[at : at + 8]
            if at + 8 > len(chunk):
                following = segment.storage.read(segment.log_path, position + batch.size, 8)
            if int.from_bytes(following, "big") == end + batch.last_offset_delta + 1:
                batch.base_offset = end
        end = batch.next_offset
        yield position, batch, chunk
