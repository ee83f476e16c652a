"""Fetches that wait for records. Each is a timer and an entry in the partitions that it watches. It holds no records."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Generic, Protocol, TypeVar

from tautolog.core.errors import require
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.purgatory import WaitingConsumer
from tautolog.core.runtime.node import Token
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer, is_set


class Limited(Protocol):
    """A request with a limit for each partition."""

    def room(self, partition: Partition, /) -> int:
        """How many new bytes of a partition the response can take."""


F = TypeVar("F", bound=Limited)


class Watched(Protocol):
    """An object that can end the wait of a fetch, such as a partition."""

    waiting: dict[WaitingConsumer, None]


class WaitingFetch(Generic[F]):
    """A fetch that waits: how many bytes are missing, and how many each partition has added.

    `committed` means the isolation level `read_committed`.
    """

    __slots__ = ("_arrived", "_completed", "_lacking", "_watched", "committed", "connection", "fetch", "timer", "token")

    def __init__(
        self,
        completed: Callable[[WaitingFetch[F]], None],
        fetch: F,
        connection: int,
        token: Token,
        lacking: int,
        *,
        committed: bool,
    ) -> None:
        self.fetch = fetch
        self.connection = connection
        self.token = token
        self.committed = committed
        self.timer: Timer | None = None
        self._completed = completed
        self._lacking = lacking
        self._arrived: dict[Partition, int] = {}
        self._watched: list[Watched] = []

    def watch(self, all_watched: Collection[Watched]) -> None:
        """Let each of them complete this fetch."""
        self._watched += all_watched
        for watched in all_watched:
            watched.waiting[self] = None
            if self.committed and isinstance(watched, Partition):
                watched.purgatory.begin_wait(watched.last_stable_offset, watched.high_watermark)

    def arrived(self, partition: Partition, size: int) -> None:
        """`size` more bytes of a partition can be read. If the response cannot take them all, a longer wait would only build a backlog."""
        arrived = self._arrived[partition] = self._arrived.get(partition, 0) + size
        self._lacking -= size
        if self._lacking <= 0 or arrived > self.fetch.room(partition):
            self.complete()

    def complete(self) -> None:
        """Stop waiting and send the response."""
        self.drop()
        self._completed(self)

    def drop(self) -> None:
        """Stop waiting."""
        if self.timer is not None:
            self.timer.cancel()
        for watched in self._watched:
            watched.waiting.pop(self, None)


class WaitingFetches(Generic[F]):
    """All waiting fetches of one kind. `finish` reads again and responds."""

    def __init__(self, runtime: Runtime, finish: Callable[[F, int, Token], None]) -> None:
        self._runtime = runtime
        self._finish = finish
        self._waiting: dict[int, dict[WaitingFetch[F], None]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._waiting.values()))

    def add(
        self, fetch: F, connection: int, token: Token, *, lacking: int, committed: bool, deadline_ms: int
    ) -> WaitingFetch[F]:
        """Let a fetch wait for `lacking` bytes, until `deadline_ms`. The caller says which partitions can add them."""
        waiting = WaitingFetch(self._complete, fetch, connection, token, lacking, committed=committed)
        waiting.timer = self._runtime.timers.at(deadline_ms, waiting.complete)
        self._waiting.setdefault(connection, {})[waiting] = None
        return waiting

    def _complete(self, waiting: WaitingFetch[F]) -> None:
        """Respond to a fetch that has stopped waiting."""
        of_connection = self._waiting.get(waiting.connection, {})
        of_connection.pop(waiting, None)
        if not of_connection:
            self._waiting.pop(waiting.connection, None)
        self._finish(waiting.fetch, waiting.connection, waiting.token)

    def forget(self, connection: int) -> None:
        """A connection has ended: remove its waiting fetches."""
        for waiting in self._waiting.pop(connection, {}):
            waiting.drop()

    def check_invariants(self) -> None:
        """No fetch waits for ever."""
        for connection, fetches in self._waiting.items():
            require(all(is_set(fetch.timer) for fetch in fetches), "a waiting fetch has a timeout", connection)
