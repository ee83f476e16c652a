"""The leader-epoch cache (KIP-101, KIP-279): the offset at which each leader epoch began.

A follower uses the cache of its leader to find the end of its own last epoch there, and truncates the records after it.
The cache is built from the leader epochs in the batches. The file `leader-epoch-checkpoint` has Kafka's text format: a
version, the number of entries, and one line `epoch offset` for each entry.

The cache of a log reaches back to the last deleted record, whose epoch is the *start epoch*. Raft calls it the last
included term of a snapshot. With it, an emptied log still has a last record that can be compared, and a gap at the
start of a compacted log has an epoch. No batch has the start epoch, so the log's checkpoint stores it, in the same
atomic write as the start offset. It is unknown if that file was lost, or is from before data version 6.

A cache that was built across a gap is provisional (`corruption/derived.py`). It then has `guesses`, in which it
continues the epoch before the gap. So `epoch_at` is only a lower bound there. A caller that removes, refuses or elects
because an epoch is equal or different must use `known_epoch_at`, `known_entries` or `allows`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from typing import Final

from tautolog.core.errors import require
from tautolog.protocol.messages._base import Buffer

FILE: Final = "leader-epoch-checkpoint"
NO_EPOCH: Final = -1
NO_OFFSET: Final = -1


class EpochCache:
    """Epochs and their first offsets, both strictly ascending. `changed` means that the file is out of date."""

    __slots__ = ("_epochs", "_starts", "changed", "guesses")

    def __init__(self) -> None:
        self._epochs: list[int] = []
        self._starts: list[int] = []
        self.changed = True  # a log with a checkpoint has this file, even if it is empty
        self.guesses: list[range] = []
        """The offset ranges in which unknown epochs may begin, in order."""

    @property
    def latest(self) -> int:
        """The newest epoch, or -1."""
        return self._epochs[-1] if self._epochs else NO_EPOCH

    @property
    def entries(self) -> list[tuple[int, int]]:
        """All pairs (epoch, start offset), the oldest first."""
        return list(zip(self._epochs, self._starts, strict=True))

    @property
    def known_entries(self) -> list[tuple[int, int]]:
        """`entries`, but each guess has the epoch -1."""
        borders = {offset for guess in self.guesses for offset in (guess.start, guess.stop)}
        return [(self.known_epoch_at(start), start) for start in sorted({*self._starts, *borders})]

    def assign(self, epoch: int, start_offset: int) -> None:
        """Record that `epoch` begins at `start_offset`. Entries that contradict this are removed."""
        epochs, starts = self._epochs, self._starts
        if epoch < 0 or (epochs and epochs[-1] == epoch and starts[-1] <= start_offset):
            return
        while epochs and (epochs[-1] > epoch or starts[-1] >= start_offset):
            epochs.pop()
            starts.pop()
        if self.latest != epoch:
            epochs.append(epoch)
            starts.append(start_offset)
        self.changed = True

    def include(self, starts: Mapping[int, int], start_offset: int) -> None:
        """Add the epochs in `starts`, which has the offset of a batch of each epoch.

        A log that was copied from a compacted log may not have seen these epochs.
        """
        before, changed = self.entries, self.changed
        known = dict(before)
        self.clear()
        for epoch in sorted({*known, *starts}):
            self.assign(epoch, max(min(table[epoch] for table in (known, starts) if epoch in table), start_offset))
        self.changed = changed or self.entries != before

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of the record at `offset`, or -1."""
        index = bisect_right(self._starts, offset) - 1
        return self._epochs[index] if index >= 0 else NO_EPOCH

    def first_from(self, epoch: int) -> tuple[int, int] | None:
        """Return the first epoch that is not below this one, and its start offset."""
        index = bisect_left(self._epochs, epoch)
        return (self._epochs[index], self._starts[index]) if index < len(self._epochs) else None

    def guess_at(self, offset: int) -> range | None:
        """Return the guess that has this offset, if any."""
        return next((guess for guess in self.guesses if offset in guess), None)

    def known_epoch_at(self, offset: int) -> int:
        """`epoch_at`, but -1 in place of a guess."""
        return NO_EPOCH if self.guesses and self.guess_at(offset) else self.epoch_at(offset)

    def allows(self, epoch: int, offset: int) -> bool:
        """Whether the record at `offset` can have this leader epoch."""
        if (guess := self.guess_at(offset)) is None:
            return epoch == self.epoch_at(offset)
        following = bisect_left(self._starts, guess.stop)
        return self.epoch_at(guess.start) <= epoch and (
            following == len(self._epochs) or epoch <= self._epochs[following]
        )

    def confirm(self, offsets: range) -> None:
        """Stop guessing at these offsets, whose epochs are included now."""
        below = [range(guess.start, min(guess.stop, offsets.start)) for guess in self.guesses]
        above = [range(max(guess.start, offsets.stop), guess.stop) for guess in self.guesses]
        self.guesses = [guess for guess in (*below, *above) if guess]
        self.changed = True

    def guess_with_end_of(self, epoch: int) -> range | None:
        """Return the guess in which this epoch may end, if any."""
        following = bisect_right(self._epochs, epoch)
        return self.guess_at(self._starts[following] - 1) if following < len(self._starts) else None

    def end_offset_for(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Return the largest known epoch that is not above `epoch`, and the offset at which it ends in this log (KIP-279).

        The result is (-1, -1) if `epoch` is negative or newer than all known epochs. An epoch that may end in a guess
        gets the end of that guess, so that nobody truncates records that this log may have.
        """
        epochs, starts = self._epochs, self._starts
        if epoch < 0 or not epochs or epoch > epochs[-1]:
            return NO_EPOCH, NO_OFFSET
        if epoch == epochs[-1]:
            return epoch, log_end_offset
        index = bisect_right(epochs, epoch)
        if not index or (self.guesses and self.guess_with_end_of(epoch)):
            return epoch, starts[index]
        return epochs[index - 1], starts[index]

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove epochs that begin at or after `end_offset`, after the log was truncated there."""
        if self.guesses:
            self.guesses = [
                range(guess.start, min(guess.stop, end_offset)) for guess in self.guesses if guess.start < end_offset
            ]
        while self._starts and self._starts[-1] >= end_offset:
            self._epochs.pop()
            self._starts.pop()
            self.changed = True

    def truncate_from_start(self, start_offset: int) -> None:
        """Remove epochs that ended before `start_offset`. The epoch at `start_offset` now begins there."""
        if self.guesses:
            self.guesses = [
                range(max(guess.start, start_offset), guess.stop) for guess in self.guesses if guess.stop > start_offset
            ]
        drop = bisect_right(self._starts, start_offset) - 1
        if drop >= 0 and self._starts[drop] != start_offset:
            self._starts[drop] = start_offset
            self.changed = True
        if drop > 0:
            del self._epochs[:drop], self._starts[:drop]
            self.changed = True

    def start_after(self, start_epoch: int, start_offset: int) -> None:
        """Let the cache begin with the last deleted record, or at `start_offset` if the start epoch is unknown.

        A start epoch that is newer than the first batch counts as unknown, because the batches are the better evidence.
        """
        self.truncate_from_start(start_offset)
        if self._epochs[:1] == [start_epoch]:
            self._starts[0] = start_offset - 1
        elif start_epoch != NO_EPOCH and (not self._epochs or start_epoch < self._epochs[0]):
            self._epochs.insert(0, start_epoch)
            self._starts.insert(0, start_offset - 1)

    def clear(self) -> None:
        self.changed = True
        self._epochs.clear()
        self._starts.clear()

    def encode(self, start_offset: int = 0) -> bytes:
        """Return the content of the file. It begins at `start_offset`, which a log without a checkpoint reads there."""
        entries = [(epoch, start) for epoch, start in self.entries if start > start_offset]
        if (first_epoch := self.epoch_at(start_offset)) != NO_EPOCH:
            entries.insert(0, (first_epoch, start_offset))
        lines = [f"{epoch} {start}\n" for epoch, start in entries]
        return f"0\n{len(lines)}\n{''.join(lines)}".encode()

    def load(self, content: Buffer) -> bool:
        """Read the content of a file. Return False if it is corrupt; the cache is empty then."""
        self.clear()
        try:
            lines = bytes(content).decode("ascii").splitlines()
            entries = [(int(epoch), int(start)) for epoch, start in (line.split(" ") for line in lines[2:])]
            if lines[0] != "0" or int(lines[1]) != len(entries):
                return False
        except (ValueError, IndexError):
            return False
        for epoch, start in entries:
            if epoch <= self.latest or epoch < 0 or (self._starts and start <= self._starts[-1]) or start < 0:
                self.clear()
                return False
            self._epochs.append(epoch)
            self._starts.append(start)
        self.changed = False
        return True

    def check_invariants(self) -> None:
        """Lookups bisect both lists."""
        require(self._epochs == sorted(set(self._epochs)), "the leader epochs ascend", self._epochs)
        require(self._starts == sorted(set(self._starts)), "the start offsets of the epochs ascend", self._starts)
