"""The lookups of names in the simulated world. Without a fault, a lookup takes no time.

As on a real machine, nothing can interrupt a lookup, and `getaddrinfo` of an event loop has only a few threads. So a
name whose lookups are slow can keep other names waiting. Names are also addresses, so a connection needs no lookup
unless its program asks for one, as the brokers do.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.common.lookups import Query

SHARED_THREADS: Final = 2
"""The number of lookups that uvloop runs at the same time."""


class NameTrouble(NamedTuple):
    """Each lookup of `host` takes `delay_ms` longer. If it `fails`, it then ends as after a timeout of the resolver."""

    host: str
    delay_ms: int
    fails: bool


class Resolver:
    """The resolver of one process. `find` gives the address of a name, and `after` calls back after milliseconds."""

    def __init__(
        self,
        troubles: Sequence[NameTrouble],
        find: Callable[[Any], str],
        after: Callable[[int, Callable[[None], None]], None],
    ) -> None:
        self._troubles = troubles
        self._find = find
        self._after = after
        self._free_threads = SHARED_THREADS
        self._waiting: deque[tuple[Query, asyncio.Future[list[Any]]]] = deque()

    def in_own_thread(self, query: Query, result: asyncio.Future[list[Any]]) -> None:
        """Begin a lookup now. `result` may be done when this returns."""
        self._begin(query, result, lambda: None)

    def in_shared_thread(self, query: Query, result: asyncio.Future[list[Any]]) -> None:
        """Begin a lookup when one of the loop's threads is free, even if nobody waits for the result by then."""
        self._waiting.append((query, result))
        self._use_free_threads()

    def _use_free_threads(self) -> None:
        while self._free_threads and self._waiting:
            if self._begin(*self._waiting.popleft(), self._free_thread):
                self._free_threads -= 1

    def _free_thread(self) -> None:
        self._free_threads += 1
        self._use_free_threads()

    def _begin(self, query: Query, result: asyncio.Future[list[Any]], then: Callable[[], None]) -> bool:
        """Return whether the lookup takes time. Only such a lookup calls `then` at its end."""
        troubles = [trouble for trouble in self._troubles if trouble.host == query.host]
        fails = any(trouble.fails for trouble in troubles)
        delay_ms = sum(trouble.delay_ms for trouble in troubles)

        def end(_: None) -> None:
            self._finish(query, result, fails=fails)
            then()

        if delay_ms:
            self._after(delay_ms, end)
        else:
            self._finish(query, result, fails=fails)
        return delay_ms > 0

    def _finish(self, query: Query, result: asyncio.Future[list[Any]], *, fails: bool) -> None:
        if result.cancelled():
            return
        if fails:
            result.set_exception(socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution"))
            return
        try:
            address = self._find(query.host), int(query.port or 0)
        except socket.gaierror as error:
            result.set_exception(socket.gaierror(*error.args))
        else:
            result.set_result([(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address)])
