"""What recovery has seen, as immutable data. `verdicts` decides from these values, without a disk."""

from __future__ import annotations

from typing import NamedTuple


class LogFacts(NamedTuple):
    """What the checkpoint, the manifest and the metadata say about a log, before any of its batches is read."""

    start_offset: int = 0
    recovery_point: int = 0
    producers_end: int = 0
    """The producer snapshot that the checkpoint names covers the batches below this offset."""
    synced_end: int = 0
    """The manifest says that the records below this offset were committed, and durable on this disk."""
    committed_end: int = 0
    """The synced end, or a higher high watermark at which this same process has closed the log after an exception."""
    lost_end: int = 0
    """An earlier recovery has missed records below this offset, and the log has not gone on without them."""
    no_power_cut: bool = False
    """Whether it is certain that the power has not failed since the log was last recovered."""
    restorable: bool = True
    """Whether a repair or an operator may bring missing records back. Such a log keeps their offsets free, and records
    the loss. This is false only for the metadata log, which keeps its own record (`core/quorum/losses.py`)."""
    has_checkpoint: bool = True
    """Whether the folder has a valid checkpoint, which may be the replacement of a lost one. A new log has none."""
    lost_checkpoint: bool = False
    """Whether the log's own checkpoint is lost, so that the real recovery point is unknown."""
    known_epoch: int | None = None
    """The highest leader epoch that the partition is known to have reached, or None if the epochs of batches are not checked."""
    branches: tuple[tuple[int, int], ...] = ()
    """`Note.branches`."""

    @property
    def is_sole(self) -> bool:
        """Whether only an operator can bring missing records back, because the partition has no other replica."""
        return self.restorable and self.known_epoch is None


class SegmentFile(NamedTuple):
    """A segment's file as the scan has found it. `next_base` is the base offset of the following file, if there is one."""

    path: str
    base_offset: int
    size: int
    next_base: int | None


class InvalidTail(NamedTuple):
    """The bytes and files that do not continue the log, whose valid batches end at `offset`."""

    offset: int
    why: str
    later: tuple[int, ...]
    """The base offsets of the segments that leave the log as a whole."""
    file: SegmentFile | None = None
    """The file that has an invalid batch at `position`, or None if the log ends at a gap between two files."""
    position: int = 0
