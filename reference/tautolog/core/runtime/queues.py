"""The limits in bytes of everything that a server keeps for its clients.

A client can send faster than the broker works, or read slower than it answers. A limit in entries does not help then: 512 requests can
be 512 MB. So each queue counts bytes, for each connection and in total, and all of them have one rule:

* A connection with its share of a queue adds nothing more. The server then stops reading from it, so TCP slows the client down.
* Above half of the total, the share is one request. So clients that keep little are still served while others fill the queue.
* Above the total, all connections wait, and are admitted in the order of their arrival.

A queue is checked before a request is served, so it can exceed each limit by one request. The listener for nodes has no limits, because
votes and heartbeats must never wait for the data of clients, and each node has few requests open.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.errors import RecordsError

REQUEST_BYTES: Final = 128 << 20
REQUEST_SHARE_BYTES: Final = 16 << 20
"""Large requests without an answer, which are parked, forwarded or run in slices: of all connections, and of one."""
LINK_BYTES: Final = 32 << 20
"""Requests that wait for the socket of one connection to another node. Further calls on it fail."""
BATCH_BYTES: Final = 256
"""What the objects for one batch of a Produce request count, in the request and again in its answer."""


class ByteQueue:
    """The bytes of one queue. `held` has those of each connection that has any."""

    __slots__ = ("_most", "_share", "crowded", "freed", "full", "held", "total", "waiting")

    def __init__(self, most: float, share: float = math.inf) -> None:
        self._most = most
        self._share = share
        self.held: dict[int, int] = {}
        self.total = 0
        self.crowded = self.full = False
        self.waiting: dict[int, Callable[[], None]] = {}
        """The connections that were held back, in their order, each with the function that gives it a turn."""
        self.freed = False
        """Whether the server must call `wake`. A step of the core calls nobody back."""

    def add(self, connection: int, size: int) -> None:
        """Count `size` more bytes for a connection, or fewer if it is negative."""
        if own := self.held.pop(connection, 0) + size:
            self.held[connection] = own
        self.total += size
        self.crowded, self.full = self.total > self._most / 2, self.total > self._most
        if size < 0 and self.waiting:
            self.freed = True

    def put(self, connection: int, size: int) -> None:
        """A connection has `size` bytes now. Only the server calls this, so those that fit now get their turns at once."""
        self.add(connection, size - self.held.get(connection, 0))
        if self.freed:
            self.wake()

    def admits(self, connection: int) -> bool:
        """Whether a connection may add a request."""
        return not self.full and self.held.get(connection, 0) < (1 if self.crowded else self._share)

    def holds_back(self, connection: int, resume: Callable[[], None]) -> bool:
        """Whether a connection has to wait. Then `resume` is called when it may try again, and it keeps its place until it succeeds."""
        admitted = self.admits(connection)
        if self.full or not admitted:
            self.waiting.setdefault(connection, resume)
        elif self.waiting:
            self.waiting.pop(connection, None)
        return not admitted

    def leave(self, connection: int) -> None:
        """A connection gives up its place."""
        if self.waiting.pop(connection, None):
            self.wake()

    def wake(self) -> None:
        """Give a turn to each waiting connection that is admitted now."""
        self.freed = False
        for connection, resume in self.waiting.items():
            if self.admits(connection):
                resume()


class ReceiveQueue(ByteQueue):
    """Incomplete requests. Only reading more can free their bytes, so the first in line may read on even if the queue is full."""

    __slots__ = ()

    def admits(self, connection: int) -> bool:
        """Whether a connection may read more of a large request."""
        return not self.full or next(iter(self.waiting), connection) == connection

    def wake(self) -> None:
        """Also end the line with the shortage, because a first connection that needs nothing would hold up the next line."""
        super().wake()
        if not self.full:
            self.waiting.clear()


class RecordQueue(ByteQueue):
    """The Produce requests whose records the core keeps after their step. They still count after their connection has ended."""

    __slots__ = ("_kept",)

    def __init__(self, limits: NodeLimits = SHIPPED) -> None:
        super().__init__(limits.record_bytes, limits.record_share_bytes)
        self._kept: dict[object, tuple[int, int, ProduceRequest]] = {}

    def keep(self, owner: object, connection: int, body: ProduceRequest) -> None:
        """Count the records of a request until `release(owner)`."""
        size = sum(len(records) + BATCH_BYTES for records in _batches(body))
        self._kept[owner] = connection, size, body
        self.add(connection, size)

    def release(self, owner: object) -> None:
        """The records of a request are appended or refused."""
        if (kept := self._kept.pop(owner, None)) is not None:
            self.add(kept[0], -kept[1])

    def release_all(self, connection: int) -> None:
        """Stop counting the requests of a connection."""
        for owner in [owner for owner, kept in self._kept.items() if kept[0] == connection]:
            self.release(owner)

    def count_records(self) -> int:
        """The number of records that wait."""
        return sum(count_records(body) for _, _, body in self._kept.values())


class Queues:
    """The queues that all listeners for clients share. Without the `records` of a node, nothing is limited."""

    __slots__ = ("answers", "receiving", "records", "requests")

    def __init__(self, records: RecordQueue | None, limits: NodeLimits = SHIPPED) -> None:
        scale = math.inf if records is None else 1
        self.receiving = ReceiveQueue(scale * limits.receiving_bytes)
        self.records = records or RecordQueue(limits)
        self.requests = ByteQueue(scale * REQUEST_BYTES, scale * REQUEST_SHARE_BYTES)
        self.answers = ByteQueue(scale * limits.answer_bytes)


def count_records(body: ProduceRequest) -> int:
    """The number of records in a request, as the headers of its batches say."""
    count = 0
    for records in _batches(body):
        with suppress(RecordsError):  # the append would refuse it
            count += max(parse(records).record_count, 0)
    return count


def _batches(body: ProduceRequest) -> Iterator[Buffer]:
    return (data.records or b"" for topic in body.topic_data for data in topic.partition_data)
