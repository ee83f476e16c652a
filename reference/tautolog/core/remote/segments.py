"""The replicated state of tiered storage: the remote segments of one partition, and its start offset.

A segment is *published* when this state has it in committed metadata. From then on it is the history of its partition, whatever a
later leader has in its own log. The list has no gaps, so each replica can delete its local segments below `end_offset`.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from typing import Final, NamedTuple

import attrs

from tautolog.core.log.epochs import NO_EPOCH, NO_OFFSET
from tautolog.protocol.records.fields import INT32, INT64, UUID, Layout, array

_END_OFFSET: Final = attrgetter("end_offset")


class EpochStart(NamedTuple):
    """The batches from `offset` on have this leader epoch."""

    epoch: int
    offset: int


class RemoteSegment(NamedTuple):
    """The offsets from `base_offset` to below `end_offset`, in `parts` objects with `size_bytes` of batches, and one index object.

    The first batch can begin below `base_offset`, because DeleteRecords can move the start into a batch. As in a local log, offsets
    can be missing if the topic was once compacted. A segment has at least one batch.
    """

    base_offset: int
    end_offset: int
    leader_epoch: int
    """The epoch of the leader that has uploaded it. With `base_offset` and `upload_id`, it names the objects."""
    upload_id: bytes
    size_bytes: int
    parts: int
    index_bytes: int
    producers_bytes: int
    """The index object has the index, and then the states of the producers at `end_offset`."""
    max_timestamp: int
    """The largest timestamp of a batch, or -1."""
    newest_ms: int
    """The time from which `retention.ms` counts: `max_timestamp`, or the time of the last append if there is none."""
    epochs: list[EpochStart]
    """The leader epochs of the batches. The first one begins at `base_offset`."""


_EPOCH_START: Final = Layout(EpochStart, {"epoch": INT32, "offset": INT64})
SEGMENT: Final = Layout(
    RemoteSegment,
    {
        "base_offset": INT64,
        "end_offset": INT64,
        "leader_epoch": INT32,
        "upload_id": UUID,
        "size_bytes": INT64,
        "parts": INT32,
        "index_bytes": INT32,
        "producers_bytes": INT32,
        "max_timestamp": INT64,
        "newest_ms": INT64,
        "epochs": array(_EPOCH_START.kind),
    },
)


@attrs.define
class RemoteLog:
    """The remote part of one partition. Only the image changes it, and always in place.

    `start_offset` is the first offset that clients may read. It is -1 until the leader of a tiered topic has published something, and
    again after the topic has switched tiered storage off. Otherwise it never decreases, and neither does `end_offset`.
    """

    start_offset: int = NO_OFFSET
    segments: list[RemoteSegment] = attrs.field(factory=list)
    """The oldest first. The first one contains `start_offset`."""
    size_bytes: int = 0
    removed_below_epoch: int = 0
    """The uploads of earlier leader epochs are from before tiered storage was switched off."""
    unknown_below_epoch: int = 0
    """The uploads of earlier leader epochs may have been published in metadata that `tautolog recover` has given up."""

    @property
    def end_offset(self) -> int:
        """The offset at which the next segment must begin, or -1 if it may begin anywhere. No replica needs its records below it."""
        return self.segments[-1].end_offset if self.segments else self.start_offset

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last remote batch, or -1."""
        return self.segments[-1].epochs[-1].epoch if self.segments else NO_EPOCH

    def place_of(self, offset: int) -> int:
        """Return the index of the first segment that ends after `offset`."""
        return bisect_right(self.segments, offset, key=_END_OFFSET)

    def segment_at(self, offset: int) -> RemoteSegment | None:
        """Return the segment that contains `offset`, or None."""
        place = self.place_of(offset)
        if place < len(self.segments) and self.segments[place].base_offset <= offset:
            return self.segments[place]
        return None

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of the remote record at `offset`, or -1."""
        segment = self.segment_at(offset)
        if segment is None:
            return NO_EPOCH
        return next(start.epoch for start in reversed(segment.epochs) if start.offset <= offset)

    def epoch_starts(self, offsets: range) -> dict[int, int]:
        """Return the first of these offsets for each leader epoch that has one of them."""
        starts = {self.epoch_at(offsets.start): offsets.start}
        for segment in self.segments[self.place_of(offsets.start) : self.place_of(offsets.stop - 1) + 1]:
            for epoch, offset in segment.epochs:
                if offset in offsets:
                    starts.setdefault(epoch, offset)
        return starts

    def end_offset_for(self, epoch: int) -> tuple[int, int]:
        """`EpochCache.end_offset_for`, for an epoch below `last_epoch`."""
        place = bisect_right(self.segments, epoch, key=lambda segment: segment.epochs[-1].epoch)
        starts = [start for segment in self.segments[max(place - 1, 0) : place + 1] for start in segment.epochs]
        later = bisect_right(starts, epoch, key=attrgetter("epoch"))
        end_offset = max(starts[later].offset, self.start_offset)
        return (starts[later - 1].epoch if end_offset > self.start_offset and later else epoch), end_offset

    def extend(self, segments: list[RemoteSegment]) -> None:
        """Add segments that continue the list."""
        self.segments += segments
        self.size_bytes += sum(segment.size_bytes for segment in segments)

    def start_at(self, offset: int) -> None:
        """Move the start, and forget the segments below it. -1 forgets all."""
        count = len(self.segments) if offset < 0 else self.place_of(offset)
        self.size_bytes -= sum(segment.size_bytes for segment in self.segments[:count])
        del self.segments[:count]
        self.start_offset = offset
