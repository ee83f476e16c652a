"""The limits in bytes of everything that a server keeps for its clients.

A client can send faster than the broker works, or read slower than it answers. A limit in entries does not help then: 512 requests can
be 512 MB. So each queue counts the bytes that it holds for each connection.

One limit for all would let the slowest clients set the pace: they keep their bytes longest, so soon they have all the room. So the room
of each queue has three parts:

* The *common part* is for anybody.
* The *reserve* above it is only for quick connections, which give their bytes back soon.
* Each connection has its *share* even if the queue is full: one request or answer of up to `SHARE_BYTES`. New connections bring new
  shares, so these end at `CEILING` times the size of the queue.

A connection without room waits, and the server stops reading from it, so TCP slows the client down. A fetch gets fewer records instead.
A queue is checked before a request is served, so it can exceed each limit by one request. The listener for nodes has no limits, because
votes and heartbeats must never wait for the data of clients, and each node has few requests open.

The reserve is half of a queue, but a fifth of `receiving` and a quarter of `remote-reads`. A connection is quick if it has nothing in the
queue; `QUICK_MS` and `QUICK_REQUEST_BYTES` decide for `receiving`. In `responses`, windows take the place of the reserve. The
shares of `receiving` have no ceiling, and in `remote-reads` the share is a turn, because that size is never exceeded. Connections also
take turns for room, for long checks, for the read threads and for the object store. `limits.py` has the sizes, also those of one
connection, and `queued.max.bytes` is their sum.

On a new connection, responses start with at most 1 MiB of records (8 MiB on an idle broker), and then grow.

The caches for small requests are in no queue. They hold about 1 KiB for each connection and for each of 256 recent
fetches (10 KiB with the longest names), 2 KiB for each partition, 2 MiB of recent responses, and 1 MiB more for each
further version of Fetch in use.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, Generic, NamedTuple, TypeVar

from tautolog.common.text import count
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.errors import RecordsError

SHARE_BYTES: Final = 256 << 10
CEILING: Final = 4
HEADROOM: Final = 4
"""A large batch needs this many times its size below the ceiling, so that large batches always leave room for much smaller ones."""
QUICK_MS: Final = 1000
"""A connection is slow if one request needs longer to arrive, or if an answer needs longer to leave."""
FIRST_WINDOWS: Final = 256
"""The number of new connections that fit into the queue of answers with their first windows. By default this gives each
connection 1 MiB."""
WINDOWS_OF_THE_ONLY_ONE: Final = 8
"""The number of first windows with which a new connection begins if the queue of answers is empty, so that a tool which
asks once gets what Kafka would give it."""
QUICK_REQUEST_BYTES: Final = 16 << 20
"""A larger request does not arrive in the reserve, because a few of them would fill it."""
LINK_BYTES: Final = 32 << 20
"""Requests that wait for the socket of one connection to another node. Further calls on it fail."""
UNLIMITED: Final = 1 << 40
WARN_AGAIN_MS: Final = 60_000
BATCH_BYTES: Final = 256
"""The bytes that the Python objects for one batch of a Produce request count, once in the request and once in its answer."""

T = TypeVar("T")


class ByteQueue:
    """The bytes of one queue. `held` has those of each connection that has any. Here a connection is quick if it has none.

    The queue is `crowded` above its common part, and `full` above `most`. In the common part, one connection has at most `most_of_one`.
    """

    __slots__ = (
        "_common",
        "_common_part",
        "_most",
        "_most_of_one",
        "_share",
        "crowded",
        "freed",
        "full",
        "held",
        "limited",
        "total",
        "waiting",
    )

    def __init__(self, most: float, most_of_one: float = math.inf, *, common: float = 1 / 2) -> None:
        self._common_part = common
        self._most_of_one = most_of_one
        self.held: dict[int, int] = {}
        self.total = 0
        self.resize(most)
        self.limited = 0
        """How often a connection had to wait, or got fewer records, while the queue was crowded."""
        self.waiting: dict[int, tuple[Callable[[], None], float]] = {}
        """The connections that were held back, in their order, each with the function that gives it a turn, and with its size."""
        self.freed = False
        """Whether the server must call `wake`. A step of the core calls nobody back."""

    def resize(self, most: float) -> None:
        """Change the size, for a queue that has it from a config."""
        self._most = most
        self._common = self._common_part * most
        self._share = min(SHARE_BYTES, most / 256)  # the tiny queues of a simulation have tiny shares
        self.crowded, self.full = self.total > self._common, self.total > most

    def add(self, connection: int, size: int) -> None:
        """Count `size` more bytes for a connection, or fewer if it is negative."""
        if own := self.held.pop(connection, 0) + size:
            self.held[connection] = own
        self.total += size
        self.crowded, self.full = self.total > self._common, self.total > self._most
        if size < 0 and self.waiting:
            self.freed = True

    def put(self, connection: int, size: int) -> None:
        """A connection has `size` bytes now. Only the server calls this, so those that fit now get their turns at once."""
        self.add(connection, size - self.held.get(connection, 0))
        if self.freed:
            self.wake()

    def admits(self, connection: int, size: float = math.inf) -> bool:
        """Whether a connection may add a request of this size."""
        own = self.held.get(connection, 0)
        if not self.crowded:
            return own < self._most_of_one
        return not own and (not self.full or (size <= self._share and self.total <= CEILING * self._most))

    def holds_back(self, connection: int, resume: Callable[[], None], size: float) -> bool:
        """Return whether a connection has to wait.

        If so, `resume` is called when the connection may try again, and the connection keeps its place until it
        succeeds.
        """
        if self.admits(connection, size):
            if self.waiting:
                self.waiting.pop(connection, None)
            return False
        self.limited += self.crowded and connection not in self.waiting
        self.waiting[connection] = resume, size
        return True

    def leave(self, connection: int) -> None:
        """A connection gives up its place."""
        if self.waiting.pop(connection, None):
            self.wake()

    def wake(self) -> None:
        """Give a turn to each waiting connection that is admitted now."""
        self.freed = False
        for connection, (resume, size) in self.waiting.items():
            if self.admits(connection, size):
                resume()


class ReceiveQueue(ByteQueue):
    """The buffers of incomplete requests. A connection asks before its buffer grows, and `size` is that of its whole request.

    Only reading more can free these bytes. So the first connections in the line may `finish` their requests, in half of the reserve.
    """

    __slots__ = ("finishing", "slow")

    def __init__(self, most: float) -> None:
        super().__init__(most, common=4 / 5)
        self.slow: set[int] = set()
        """The connections whose present request has needed more than `QUICK_MS`, or will."""
        self.finishing: dict[int, float] = {}

    def note_pace(self, connection: int, spent_ms: int, part: float) -> None:
        """This part of a request has arrived in `spent_ms`.

        Each request is quick in its first second. Many that then turn out to be slow would fill the reserve, and keep it while they
        wait. So its second half is only for those whose pace promises the whole request in time. A short delay can make that estimate
        wrong, so the first half does not ask for it.
        """
        is_scarce = self.total > (self._common + self._most) / 2
        if self.crowded and spent_ms > QUICK_MS * (part if is_scarce else 1):
            self.slow.add(connection)

    def admits(self, connection: int, size: float = math.inf) -> bool:
        """Whether the buffer of a connection may grow. A share needs no ceiling here, because it ends with its connection."""
        if not self.crowded or size <= self._share or connection in self.finishing:
            return True
        return not self.full and connection not in self.slow and size <= QUICK_REQUEST_BYTES

    def holds_back(self, connection: int, resume: Callable[[], None], size: float) -> bool:
        if super().holds_back(connection, resume, size):
            self._let_finish()
        return connection in self.waiting

    def leave(self, connection: int) -> None:
        """The request of a connection has arrived, or never will."""
        self.slow.discard(connection)
        self.waiting.pop(connection, None)
        self.finishing.pop(connection, None)
        self._let_finish()

    def _let_finish(self) -> None:
        room = (self._most - self._common) / 2 - sum(self.finishing.values())
        while self.waiting:
            connection, (resume, size) = next(iter(self.waiting.items()))
            if size > room and self.finishing:
                return
            del self.waiting[connection]
            self.finishing[connection] = size
            room -= size
            resume()


class LargeBatch(NamedTuple):
    """A batch that exceeds the limit of its fetch and `SHARE_BYTES`, with the connections that are sending it."""

    key: bytes
    records: Buffer
    readers: set[int]


class AnswerQueue(ByteQueue):
    """Answers that wait for a sync or for a socket. A fetch can be as small as needed, so it waits only above the ceiling.

    Each connection has a *window*, as in TCP: the most records in one answer. It begins small, doubles with each answer that fills it and
    leaves in `QUICK_MS`, and else shrinks to what leaves in that time. So a slow consumer keeps little, and never takes the room of quick ones.

    A large batch counts once in `total`, and each further reader counts the piece that its transport may copy. These bytes hold back only
    other large batches (`tautolog.core.partition.fetch.large_batches`).
    """

    __slots__ = ("_batch_bytes", "_first_window", "batch_of", "batches", "least_noted", "windows")

    def __init__(self, most: float) -> None:
        super().__init__(most)
        self.windows: dict[int, float] = {}
        self.batches: dict[bytes, LargeBatch] = {}
        self.batch_of: dict[int, LargeBatch] = {}
        self._batch_bytes = 0
        self._first_window = most / FIRST_WINDOWS
        self.least_noted = self._share / 2
        """The size of the smallest answer that is measured. A smaller answer says nothing about the pace of its connection."""

    def admits(self, connection: int, size: float = math.inf) -> bool:  # noqa: ARG002  # it is the same for all
        """Whether a fetch may be served."""
        return self.total - self._batch_bytes <= CEILING * self._most

    def has_room_for(self, key: bytes, size: int) -> bool:
        """Whether one more connection may send a large batch. The only batch may have any size, so only its readers count."""
        if key not in self.batches:
            return not self.batches or self.total + HEADROOM * size <= CEILING * self._most
        return self.total - size + HEADROOM * SHARE_BYTES <= CEILING * self._most

    def put(self, connection: int, size: int) -> None:
        if size and (batch := self.batch_of.get(connection)) is not None:
            size = max(size - len(batch.records), 1)
        super().put(connection, size)

    def room(self, connection: int, wanted: int) -> int:
        """Return how many of the `wanted` bytes a fetch may get now, besides its first batch.

        Half of the free room is left for the next fetches.
        """
        others = self.total - self.held.get(connection, 0)
        window = self.windows.get(connection) or self._first_window * (1 if others else WINDOWS_OF_THE_ONLY_ONE)
        room = max(min(window, (self._most - others) / 2), self._share)
        self.limited += self.crowded and room < wanted
        return int(room) if room < wanted else wanted

    def note_pace(self, connection: int, size: int, spent_ms: int) -> None:
        """The socket has taken an answer of this size in `spent_ms`."""
        if spent_ms > QUICK_MS:
            self.windows[connection] = max(size * QUICK_MS / spent_ms, self._share)
        elif 2 * size > self.windows.get(connection, self._first_window):
            self.windows[connection] = 2 * size

    def answering(self, peer: Peer, size: int, batch: LargeBatch | None = None) -> None:
        """The core has made an answer. It counts at once, because one append can end the waits of all consumers in one step."""
        if size > SHARE_BYTES and peer.listener != CONTROLLERS:
            if peer.connection in self.batch_of:
                self.release_batch(peer.connection)
            if batch is not None:
                self._count_batch(SHARE_BYTES if batch.readers else len(batch.records))
                batch.readers.add(peer.connection)
                self.batches[batch.key] = self.batch_of[peer.connection] = batch
                size -= len(batch.records)
            self.add(peer.connection, size - self.held.get(peer.connection, 0))

    def release_batch(self, connection: int) -> None:
        """A connection has sent its large batch, or never will."""
        if (batch := self.batch_of.pop(connection, None)) is not None:
            batch.readers.remove(connection)
            self._count_batch(-SHARE_BYTES if batch.readers else -len(batch.records))
            if not batch.readers:
                del self.batches[batch.key]

    def _count_batch(self, size: int) -> None:
        self._batch_bytes += size
        self.total += size
        self.crowded, self.full = self.total > self._common, self.total > self._most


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


class Lines(Generic[T]):
    """Reads that wait for `room`, in one line for each connection. The connections take turns, so a long line delays only its own."""

    __slots__ = ("_lines", "_room", "connections")

    def __init__(self, room: ByteQueue) -> None:
        self._room = room
        # The connection whose turn it is comes first. Each read has whether it has lacked room.
        self._lines: OrderedDict[int, OrderedDict[T, bool]] = OrderedDict()
        self.connections: dict[T, int] = {}
        """Each read that waits, with its connection."""

    def has_line(self, connection: int) -> bool:
        """Whether any read of this connection waits."""
        return connection in self._lines

    def add(self, read: T, connection: int, *, first: bool = False) -> None:
        """Let a read wait behind those of its connection, or before all."""
        self.connections[read] = connection
        line = self._lines.setdefault(connection, OrderedDict())
        line[read] = False
        if first:
            line.move_to_end(read, last=False)
            self._lines.move_to_end(connection, last=False)

    def next(self, size: Callable[[T], float], may_begin: Callable[[T], bool] | None = None) -> T | None:
        """Return the next read of the first connection that has room for it."""
        for connection, line in self._lines.items():
            read = next(filter(may_begin, line), None)
            if read is not None:
                if self._room.admits(connection, size(read)):
                    return read
                self._room.limited += not line[read]
                line[read] = True
        return None

    def begin(self, read: T) -> int:
        """A read has had the turn of its connection. Return that."""
        self._lines.move_to_end(self.connections[read])
        return self.remove(read)

    def remove(self, read: T) -> int:
        """A read waits no more. Return its connection."""
        connection = self.connections.pop(read)
        del self._lines[connection][read]
        if not self._lines[connection]:
            del self._lines[connection]
        return connection


class Queues:
    """The queues that all listeners for clients share. The node has three of them. Without `limited`, they only count."""

    __slots__ = ("_told", "answers", "disk_reads", "receiving", "records", "remote_reads", "requests")

    def __init__(self, node: object = None, limits: NodeLimits = SHIPPED, *, limited: bool = True) -> None:
        scale = 1 if limited else UNLIMITED
        self.receiving = ReceiveQueue(scale * limits.receiving_bytes)
        self.records: RecordQueue = getattr(node, "kept_records", None) or RecordQueue(limits)
        self.requests = ByteQueue(scale * limits.request_bytes, scale * limits.request_share_bytes)
        self.answers: AnswerQueue = getattr(node, "kept_answers", None) or AnswerQueue(scale * limits.answer_bytes)
        self.disk_reads = ByteQueue(limits.disk_read_bytes)
        self.remote_reads: ByteQueue = getattr(node, "kept_remote_reads", None) or ByteQueue(UNLIMITED)
        self._told: dict[str, tuple[int, int]] = {}  # the count in the last line about each queue, and its time

    def by_name(self) -> dict[str, ByteQueue]:
        """The names are those of the log, the metrics and `docs/reference/limits.md`."""
        return {
            "receiving": self.receiving,
            "records": self.records,
            "requests": self.requests,
            "responses": self.answers,
            "disk-reads": self.disk_reads,
            "remote-reads": self.remote_reads,
        }

    def warnings(self, now_ms: int) -> Iterator[str]:
        """Yield a line for each queue that has limited clients since its last line. A queue gets at most one in `WARN_AGAIN_MS`."""
        for name, queue in self.by_name().items():
            told, told_ms = self._told.get(name, (0, now_ms - WARN_AGAIN_MS))
            if (times := queue.limited - told) and now_ms - told_ms >= WARN_AGAIN_MS:
                self._told[name] = queue.limited, now_ms
                holds = f"it holds {queue.total >> 20} MiB for {count(len(queue.held), 'connection')}"
                yield f"the queue '{name}' was congested, and has throttled clients {count(times, 'time')}; now {holds}"


def count_records(body: ProduceRequest) -> int:
    """The number of records in a request, as the headers of its batches say."""
    count = 0
    for records in _batches(body):
        with suppress(RecordsError):  # the append would refuse it
            count += max(parse(records).record_count, 0)
    return count


def _batches(body: ProduceRequest) -> Iterator[Buffer]:
    return (data.records or b"" for topic in body.topic_data for data in topic.partition_data)
