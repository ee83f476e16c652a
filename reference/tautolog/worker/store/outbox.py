"""The outbox of a store: the records of committed transactions that Kafka has not acknowledged yet.

Each topic is a queue of its own, so a topic that Kafka refuses holds back no other. A record gets its place in the queue when its
transaction commits. A record can become visible after one with a higher place, so a reader begins at the lowest place, unless
the store tells it that none can come below a certain one.

The partition and the timestamp of a record are stored as its last headers.
"""

from __future__ import annotations

import contextlib
import json
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from typing import NamedTuple

PAGE_RECORDS, PAGE_BYTES = 5000, 8 << 20
"""The most records and bytes that one read returns. A read returns at least one record, even a larger one."""
PARTITION_HEADER, TIMESTAMP_HEADER = "tautolog.outbox.partition", "tautolog.outbox.timestamp"
_PARTITION = re.compile(rf'\["{re.escape(PARTITION_HEADER)}", "(\d{{1,10}})"\]')


class Entry(NamedTuple):
    """A record as a store keeps it. `headers` is the result of `stored_headers`."""

    topic: str
    key: bytes | None
    value: bytes | None
    headers: str


class Row(NamedTuple):
    """A record in the queue of a topic. `written` is in microseconds since 1970.

    Both `place` and `written` name the row, because a server that has lost its last writes uses their places again.
    """

    place: int
    written: int
    key: bytes | None
    value: bytes | None
    headers: str

    @property
    def partition(self) -> int | None:
        """The partition that the sender has chosen."""
        found = _PARTITION.search(self.headers)
        return int(found[1]) if found else None

    def headers_and_timestamp(self, now_ms: int) -> tuple[list[tuple[str, bytes | None]], int]:
        """A record of 0.4 has only the time of the store, whose clock may be ahead. Raises `ValueError` for a row that was made by hand."""
        headers, timestamp = headers_of(self.headers), min(self.written // 1000, now_ms)
        while headers and headers[-1][0] in {PARTITION_HEADER, TIMESTAMP_HEADER}:
            name, value = headers.pop()
            if name == TIMESTAMP_HEADER:
                timestamp = int(value or b"")
        return headers, timestamp


class OutboxQueue(NamedTuple):
    """The queue of one topic.

    Attributes:
        topic: The topic.
        records: The number of its records.
        seconds: The age of the oldest one.
        refused: The number of records that Kafka has refused.
        reason: The reason for the first of these, or "".

    """

    topic: str
    records: int
    seconds: float
    refused: int
    reason: str

    def __str__(self) -> str:
        """One line for the operator.

        >>> print(OutboxQueue("mails", 3, 61.2, 1, "topic mails does not exist"))
        outbox: 3 for mails, the oldest for 61 s; 1 refused: topic mails does not exist
        """
        refusal = f"; {self.refused} refused: {self.reason}" if self.refused else ""
        return f"outbox: {self.records} for {self.topic}, the oldest for {self.seconds:.0f} s{refusal}"


class StoredOutbox(ABC):
    """The outbox of one group. `writable` is false if the user of the store may only read it.

    `added` is called when a handler of this process has committed records.
    """

    writable = True
    added: Callable[[], None] = staticmethod(lambda: None)

    @abstractmethod
    async def topics(self) -> list[str]:
        """Return the topics that have records. This is cheap, however many they have."""

    @abstractmethod
    async def page(self, topic: str, after: int = 0, most: int | None = None) -> list[Row]:
        """Return a page of the rows after a place, in the order of their places."""

    async def read(self, topic: str, keys: Collection[bytes] = (), places: Collection[int] = ()) -> list[Row]:
        """Return the first rows of a topic in the order of their places, except those with these keys or places."""
        after = 0
        while page := await self.page(topic, after):
            if rows := [row for row in page if row.key not in keys and row.place not in places]:
                return rows
            after = page[-1].place
        return []

    @abstractmethod
    async def ends(self, topic: str) -> tuple[int, int]:
        """Return two places. No row can become visible any more up to the first, and none that is visible now lies beyond the second.

        A transaction that begins its commit after this call gets places beyond both.
        """

    @abstractmethod
    async def remove(self, topic: str, rows: Sequence[Row]) -> None:
        """Delete the rows that Kafka has acknowledged. If a crash undoes this, they are sent again."""

    @abstractmethod
    async def refuse(self, topic: str, row: Row, reason: str) -> None:
        """Note why Kafka has refused this row."""

    @abstractmethod
    async def backlog(self) -> list[OutboxQueue]:
        """Count the records of each topic."""


class Journal:
    """What an attempt has asked for in case of a commit: its records, and functions to call afterwards.

    What an entry belongs to is fixed when it is added:

    | the entry is added | it belongs to |
    |---|---|
    | with `transaction=` | that transaction or savepoint, always |
    | after a commit, and before the handler's next statement or block | no transaction, because it reports what is committed |
    | after a failed statement, and before the next one | not the transaction that has failed, because it reports the failure |
    | at any other time | the open transaction or savepoint |

    A rollback undoes the entries that belong to what it ends. It does not ask whether the transaction has written.
    A close counts as a rollback only if an exception causes it, or if it discards changes, because a handler that
    only reads has no reason to commit.

    The entries stay in memory until the commit, but only the database knows its savepoints. So before a statement that may set or end
    one, the store writes the number of entries into the transaction. A rollback restores an earlier number, and the entries above it are dropped.

    Attributes:
        entries: In the order of the calls. Any thread may append one. None replaces a dropped one, so an index never changes.
        marked: The number of entries that the transaction has been told about.
        undone: The dropped entries, for the log.
        handling: By index, the exception in whose `except` block an entry was added.
        explicit: The indexes of the entries that have named their transaction.
        after_commit, after_failure: The indexes of the entries that no rollback undoes. The second also has those from before a block.
        ambiguous: The part of `after_commit` that a rollback has spared. "Insert, commit, send" and "send, insert, commit" make the same
            calls in the middle of a loop, and only the first wants these records, so the log names them.
        entered: The messages for which the handler has entered Django's `atomic(message)`.
        has_cleanup: A write after that block may release what the handler has claimed before it (`handling/undone_cleanups.py`).
        finalizers: Blocking functions to call when the transaction has ended, with or without a commit.

    """

    def __init__(self) -> None:
        self.entries: list[object] = []
        self.marked = 0
        self.undone: list[object] = []
        self.handling: dict[int, BaseException] = {}
        self.explicit: set[int] = set()
        self.after_failure: set[int] = set()
        self.after_commit: set[int] = set()
        self.ambiguous: set[int] = set()
        self.entered: set[object] = set()
        self.has_cleanup = False
        self.finalizers: list[Callable[[], None]] = []

    def finalize(self) -> None:
        """Call each of the `finalizers` once, even if two threads do this."""
        with contextlib.suppress(IndexError):
            while True:
                self.finalizers.pop()()

    @property
    def unmarked(self) -> int:
        """The number of entries since the last `mark`."""
        return len(self.entries) - self.marked

    def mark(self, found: int, written: int) -> None:
        """The transaction had the number `found`, and now has the number `written`.

        >>> journal = Journal()
        >>> journal.entries += "ab"
        >>> journal.mark(0, 2)
        >>> journal.entries += "c"
        >>> journal.mark(1, 3)  # a rollback has restored 1
        >>> journal.entries, journal.undone
        (['a', None, 'c'], ['b'])
        """
        self.undo(found, self.marked)
        self.marked = written

    def undo(self, start: int, stop: int | None = None, spared: Container[int] = ()) -> None:
        """Drop the entries from `start` up to `stop`."""
        for index in range(start, len(self.entries) if stop is None else stop):
            if self.entries[index] is None or index in spared:
                continue
            if index in self.after_commit:
                self.ambiguous.add(index)
            elif index not in self.after_failure:
                self.undone.append(self.entries[index])
                self.entries[index] = None

    def added_after(self, error: BaseException) -> set[int]:
        """The indexes of the entries that were added while this exception was handled."""
        return {index for index, handled in list(self.handling.items()) if follows(handled, error)}


def follows(handled: BaseException | None, error: BaseException | None) -> bool:
    """Whether `handled` is `error`, or was raised because of it, as the exceptions of an ORM are."""
    chain: list[BaseException] = []
    while handled is not None and not any(handled is one for one in chain):
        chain.append(handled)
        handled = handled.__cause__ or handled.__context__
    return any(error is one for one in chain)


def stored_headers(
    headers: Iterable[tuple[str, bytes | None]], partition: int | None = None, timestamp: int | None = None
) -> str:
    r"""The headers as JSON in ASCII. Each byte of a value is one character.

    >>> headers_of(stored_headers([("é", b"\xff\0"), ("empty", None)]))
    [('é', b'\xff\x00'), ('empty', None)]
    """
    own = {PARTITION_HEADER: partition, TIMESTAMP_HEADER: timestamp}
    pairs = [(name, None if value is None else value.decode("latin-1")) for name, value in headers if name not in own]
    return json.dumps([*pairs, *((name, str(number)) for name, number in own.items() if number is not None)])


def headers_of(text: str) -> list[tuple[str, bytes | None]]:
    """Read the result of `stored_headers`."""
    return [(name, None if value is None else value.encode("latin-1")) for name, value in json.loads(text)]
