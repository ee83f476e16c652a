"""The requests that wait for one partition. Kafka calls them delayed operations, and keeps them in a *purgatory*.

    a produce request with `acks=all`   waits for the high watermark to pass its batch
    a produce request with `acks=1`     waits only if its batch is held for a sync (`produce/flushes.py`)
    a consumer's fetch                  waits for newly committed bytes
    DeleteRecords                       waits for the in-sync replicas to raise their start offsets

Each request has its own timeout, so this module has no timer. No request waits beyond its leader epoch (`abort_all`).
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable
from operator import itemgetter
from typing import Any, Protocol, TypeAlias

import attrs

from tautolog.core.errors import require
from tautolog.protocol.errors import ErrorCode

Committed: TypeAlias = Callable[[ErrorCode], None]
"""Called once: with NONE when the offset is reached, or with the reason why this leader will never reach it."""


class WaitingConsumer(Protocol):
    """A consumer's fetch that waits for records."""

    @property
    def committed(self) -> bool:
        """Whether the consumer reads with the isolation level `read_committed`."""

    def arrived(self, partition: Any, size: int) -> None:
        """`size` more bytes of a partition can be read."""

    def complete(self) -> None:
        """Stop waiting, and respond with the available records."""


@attrs.define(eq=False)
class Purgatory:
    """The waiting requests of one partition."""

    awaiting_commit: deque[tuple[int, Committed]] = attrs.Factory(deque)
    awaiting_flush: deque[tuple[int, Committed]] = attrs.Factory(deque)
    """Both queues are sorted by the offset that a request waits for."""
    fetches: dict[WaitingConsumer, None] = attrs.Factory(dict)
    deletions: list[Callable[[], bool]] = attrs.Factory(list)
    """Each function tries to complete a DeleteRecords request, and returns whether it did."""
    uncommitted_batches: deque[tuple[int, int]] = attrs.Factory(deque)
    """The end offset and the size of each batch above the high watermark. So `min_bytes` is counted without reading the log."""
    unannounced_bytes: int = 0
    """The bytes that were committed since the last `wake_fetches`."""
    _last_stable_offset: int = 0
    _had_open_transaction: bool = False
    """Both as of the last time that the fetches were woken."""

    def await_commit(self, end_offset: int, then: Committed) -> None:
        """Call `then` when the high watermark reaches `end_offset`."""
        if not self.awaiting_commit or self.awaiting_commit[-1][0] <= end_offset:
            self.awaiting_commit.append((end_offset, then))
        else:  # a retry waits for the offset of the original batch
            insort(self.awaiting_commit, (end_offset, then), key=itemgetter(0))

    def await_flush(self, end_offset: int, then: Committed) -> None:
        """Call `then` when no record below `end_offset` is held for a sync."""
        insort(self.awaiting_flush, (end_offset, then), key=itemgetter(0))

    def committed(self, high_watermark: int) -> None:
        """Complete the produce requests below a new high watermark."""
        batches, requests = self.uncommitted_batches, self.awaiting_commit
        while batches and batches[0][0] <= high_watermark:
            self.unannounced_bytes += batches.popleft()[1]
        while requests and requests[0][0] <= high_watermark:
            requests.popleft()[1](ErrorCode.NONE)

    def flushed(self, offset: int) -> None:
        """Complete the produce requests that waited for a sync up to `offset`."""
        while self.awaiting_flush and self.awaiting_flush[0][0] <= offset:
            self.awaiting_flush.popleft()[1](ErrorCode.NONE)

    def begin_wait(self, last_stable_offset: int, high_watermark: int) -> None:
        """A `read_committed` fetch has seen these offsets. A sole replica announces no batch while no fetch waits."""
        if not self.unannounced_bytes:
            self._last_stable_offset = last_stable_offset
            self._had_open_transaction = last_stable_offset < high_watermark

    def wake_fetches(self, partition: object, last_stable_offset: int, high_watermark: int) -> None:
        """On the leader: count the newly committed bytes towards the `min_bytes` of each fetch.

        Behind an open transaction, these bytes are not what a `read_committed` consumer can read. So its fetch ignores `min_bytes`,
        and completes as soon as the last stable offset moves.
        """
        size, self.unannounced_bytes = self.unannounced_bytes, 0
        has_moved, was_open = last_stable_offset > self._last_stable_offset, self._had_open_transaction
        self._last_stable_offset, self._had_open_transaction = last_stable_offset, last_stable_offset < high_watermark
        for fetch in list(self.fetches):
            if not fetch.committed or not (was_open or self._had_open_transaction):
                fetch.arrived(partition, size)
            elif has_moved:
                fetch.complete()

    def complete_fetches(self, last_stable_offset: int) -> None:
        """On a follower, which counts no bytes: complete each fetch that a new high watermark lets read more."""
        for fetch in list(self.fetches):
            if not fetch.committed or last_stable_offset > self._last_stable_offset:
                fetch.complete()
        self._last_stable_offset = last_stable_offset

    def try_deletions(self) -> None:
        """Complete the DeleteRecords requests that no longer need to wait."""
        if self.deletions:
            self.deletions = [try_complete for try_complete in self.deletions if not try_complete()]

    def abort_all(self) -> None:
        """The leader epoch has ended. No request may keep waiting, because the next leader may put other records at its offsets."""
        requests = self.awaiting_commit + self.awaiting_flush
        self.awaiting_commit, self.awaiting_flush = deque(), deque()
        self.uncommitted_batches.clear()
        for _, then in requests:
            then(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        for fetch in list(self.fetches):
            fetch.complete()
        self.try_deletions()

    def check_invariants(self) -> None:
        """Only the front of a queue is ever tested, so a request out of order would wait too long."""
        for queue in filter(None, (self.awaiting_commit, self.awaiting_flush)):
            offsets = [offset for offset, _ in queue]
            require(offsets == sorted(offsets), "requests wait in the order of their offsets", offsets)
