"""Lets the retry of a marker or of a transactional offset commit wait for the first attempt.

These writes have no sequence numbers, and each of them waits for a sync. If that takes longer than the request may, the sender retries.
A second copy would need a sync of its own and time out as well, so the transaction would never end.

A write is forgotten when a response confirms it, because the next transaction may have the same epoch, and needs its own marker.
"""

from __future__ import annotations

from typing import NamedTuple


class UnconfirmedWrite(NamedTuple):
    """A write of a producer. A retry has an equal `content`. It is committed when the high watermark reaches `end_offset`."""

    producer_id: int
    content: object
    end_offset: int


class UnconfirmedWrites:
    """The last such write of each producer, in one log and one leader epoch."""

    __slots__ = ("_last",)

    def __init__(self) -> None:
        self._last: dict[int, UnconfirmedWrite] = {}

    def find(self, producer_id: int, content: object) -> UnconfirmedWrite | None:
        """Return the write that a request repeats, if there is one."""
        last = self._last.get(producer_id)
        return last if last is not None and last.content == content else None

    def add(self, producer_id: int, content: object, end_offset: int) -> UnconfirmedWrite:
        """Remember a write in place of the producer's previous one."""
        write = self._last[producer_id] = UnconfirmedWrite(producer_id, content, end_offset)
        return write

    def confirm(self, write: UnconfirmedWrite) -> None:
        """The sender gets a successful response, so it will not retry."""
        if self._last.get(write.producer_id) is write:
            del self._last[write.producer_id]

    def clear(self) -> None:
        """Forget all writes, because their offsets may get other records."""
        self._last.clear()
