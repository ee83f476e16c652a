"""The checkpoint of a log: a small file that lists its segments, and says where the scan of the log starts after a crash.

It is written when all data below its recovery point is durable: before segments are deleted or replaced, before committed records are
given up, and about once a minute. It is a text file with one field in each line.
The last line has a checksum. If the file is missing or corrupt, the whole log is scanned.

A log without segments will name its next one after the start offset. Until then its list has the names of its former
segments, because a file with such a name can reach past the start offset, and a recovery must know what it is:

| the log is empty because | `cleaned_to` | a listed file that a recovery finds |
|---|---|---|
| it has restarted, and given up the old records | the start offset | is deleted (`discarded_segments`) |
| its files were missing, or a truncation has removed them | 0 | belongs to the log again (`absent_segment`) |

A field of its own would need a new data version, because a checkpoint with an unknown field counts as corrupt.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.segments.segment import Segment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.crc32c import crc32c

FILE: Final = "log-checkpoint"
_VERSION: Final = 0
_LISTS: Final = "segments", "sizes", "rewritten", "swapping"
_OPTIONAL: Final = (
    "discarded_to",
    "copying",
    "shortenings",
    "last_epoch",
    "number",
    "start_epoch",
    "leader_start",
    *_LISTS,
)
"""The file leaves these fields out while they have their default."""


class Checkpoint(NamedTuple):
    """The recovery point of a log, and the offsets that must survive a restart.

    The recovery point is the offset up to which batches, indexes, epochs and producer states are synced. It is at
    `position` in the segment that starts at `segment`. At this point, the index files had `index_entries` and
    `time_entries` entries. The largest timestamp was `max_timestamp`, in the batch that ends with `max_offset`.
    """

    start_offset: int = 0
    high_watermark: int = 0
    recovery_point: int = 0
    segment: int = 0
    position: int = 0
    index_entries: int = 0
    time_entries: int = 0
    max_timestamp: int = -1
    max_offset: int = 0
    snapshot: int = -1
    """The offset of the producer snapshot for the recovery point, or -1 if there were no producers."""
    cleaned_to: int = 0
    """The first offset that the cleaner has not processed."""
    discarded_to: int = 0
    """If not 0, the log is empty, and all segment files must go (`truncation/discard.py`). The value is the offset at
    which these files ended."""
    segments: tuple[int, ...] = ()
    """The base offsets of the segments up to `segment` (`listing`). A checkpoint from before data version 5 has none."""
    sizes: tuple[int, ...] = ()
    """The size of each segment in `segments`, in bytes. A size counts only for a segment before `segment`, and not
    while a swap is announced."""
    rewritten: tuple[int, ...] = ()
    """The base offsets of the segments with `Segment.rewritten`. The size does not tell them apart: the file from
    before a merge can have the same size, but it ends too early. Without `segments`, an entry says that the list was
    lost, and stands for each segment before `segment`."""
    swapping: tuple[int, ...] = ()
    """The segments that a rewritten file is about to replace, or has just replaced."""
    copying: int = 0
    """If not 0, rewritten files that are not announced are from a repair that has not ended. They replace nothing, and can go."""
    shortenings: int = 0
    """The number of truncations below the end in the manifest. An end that was noted with a lower number is void (`manifest_entry.py`)."""
    last_epoch: int = 0
    """The leader epoch of the record before the recovery point, if known. A file of leader epochs without it is out of date."""
    number: int = 0
    """A number that grows with each checkpoint of a log, so that a checkpoint from an older copy of the directory does
    not replace a newer one."""
    start_epoch: int = NO_EPOCH
    """The leader epoch of the record before `start_offset`. A checkpoint from before data version 6 has none."""
    leader_start: int = 0
    """The part of `start_offset` that a leader has decided for all replicas. The rest is this log's own retention."""

    def scanning_from(self, base_offset: int, *, snapshot: int) -> Checkpoint:
        """Return a checkpoint for the same log that requires a scan from the start of this segment."""
        kept = bisect_right(self.segments, base_offset)
        return self._replace(
            recovery_point=base_offset,
            segment=base_offset,
            position=0,
            index_entries=0,
            time_entries=0,
            max_timestamp=-1,
            max_offset=base_offset,
            snapshot=snapshot,
            segments=self.segments[:kept],
            sizes=self.sizes[:kept],
            rewritten=tuple(base for base in self.rewritten if base < base_offset),
            last_epoch=0,
        )

    def listing(self, segments: Sequence[Segment]) -> Checkpoint:
        """Return this checkpoint with the list of these segments. Without any, it keeps the names that it has."""
        if not segments:
            return self
        kept = [segment for segment in segments if segment.base_offset <= self.segment]
        sizes = (
            max(segment.size, segment.listed_size) if segment.base_offset < self.segment else 0 for segment in kept
        )
        return self._replace(
            segments=tuple(segment.base_offset for segment in kept),
            sizes=tuple(sizes),
            rewritten=tuple(segment.base_offset for segment in kept if segment.rewritten),
        )

    @property
    def discarded_segments(self) -> tuple[int, ...]:
        """The segments that a restart has given up. Their files may still exist."""
        return self.segments if self._has_no_segment and self.cleaned_to >= self.start_offset else ()

    def absent_segment(self, bases: Sequence[int]) -> int | None:
        """Return which of these files has the start offset of a log that became empty without a restart, if any.

        Release 0.9 dropped the list with its next checkpoint. Then it is the last file that begins before the start.
        """
        if not self._has_no_segment or self.cleaned_to >= self.start_offset or self.segment in bases:
            return None
        base = max((base for base in self.segments or bases if base < self.start_offset), default=None)
        return base if base in bases else None

    @property
    def _has_no_segment(self) -> bool:
        return self.segment == self.start_offset and not self.position and self.segment not in self.segments

    @property
    def is_current(self) -> bool:
        """Whether the recovery point is true. After a loss, releases up to 0.6 lowered only the high watermark."""
        return self.recovery_point <= max(self.high_watermark, self.start_offset)

    def voids(self, snapshot: int) -> bool:
        """Whether a snapshot must be ignored: the checkpoint knows no producers, so an earlier snapshot describes truncated records."""
        return self.snapshot < 0 < self.recovery_point and snapshot <= self.recovery_point

    def encode(self) -> bytes:
        """Return the content of the file."""
        lines = [f"version {_VERSION}\n"]
        for name, value in self._asdict().items():
            if name not in _OPTIONAL or value != self._field_defaults[name]:
                lines.append(f"{name} {','.join(map(str, value)) if name in _LISTS else value}\n")
        text = "".join(lines).encode()
        return text + f"crc32c {crc32c(text)}\n".encode()

    @classmethod
    def decode(cls, content: Buffer) -> Checkpoint | None:
        """Return the checkpoint in a file, or None if the file is corrupt or has another version."""
        text, separator, last = bytes(content).rpartition(b"crc32c ")
        try:
            if not separator or int(last) != crc32c(text):
                return None
            fields: dict[str, Any] = {
                name: tuple(map(int, value.split(","))) if name in _LISTS else int(value)
                for name, value in (line.split(" ") for line in text.decode().splitlines())
            }
            if fields.pop("version") != _VERSION:
                return None
            return cls(**fields)
        except (ValueError, KeyError, TypeError):
            return None
