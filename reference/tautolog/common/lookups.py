"""Looks up the hosts of nodes, brokers and stores, and keeps their addresses for an outage of DNS.

An election needs new connections, and the worker replaces idle ones. So without this, an outage of DNS would stop them
although all their servers work. Each connection still asks first. The last addresses serve only while the resolver
gives no result (as in RFC 8767). A name that no longer exists loses them, because another server may get its address.

Nothing can interrupt a lookup, and that of a dead node's name may take many seconds. If each attempt to connect began
one in the few threads of an event loop, the names of the living nodes would wait behind them. So a name has one lookup
at a time, in its own thread.
"""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
from collections.abc import Awaitable, Callable, Hashable
from copy import copy
from functools import partial
from typing import Any, Final, NamedTuple

from tautolog.common.threads import NewThreads

_NO_ADDRESS: Final = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))
"""With these errors, the resolver says that a name has no address. With any other one, it does not know."""


class Query(NamedTuple):
    """The work of a lookup's thread. The simulator recognizes it, and asks its own resolver."""

    host: Any
    port: Any
    options: dict[str, int]

    def run(self) -> list[Any]:
        """Block until the system's resolver has a result."""
        return socket.getaddrinfo(self.host, self.port, **self.options)


def look_up_in_own_thread(host: Any, port: Any, **options: int) -> asyncio.Future[list[Any]]:
    """As `getaddrinfo` of the running loop, but in a new thread."""
    return asyncio.get_running_loop().run_in_executor(NewThreads(), Query(host, port, options).run)


class _Running(NamedTuple):
    lookup: asyncio.Future[list[Any]]
    slow_at: float
    """From this time of the loop on, no caller with a known address waits for the lookup."""


class _Result(NamedTuple):
    entries: list[Any]
    received_at: float


class Lookups:
    """The lookups of one event loop. `look_up` has the arguments of `socket.getaddrinfo`, and must share no threads.

    The last addresses of a name serve when its lookup has run for `slow_seconds`.
    """

    def __init__(self, look_up: Callable[..., Awaitable[list[Any]]], slow_seconds: float) -> None:
        self._look_up = look_up
        self._slow_seconds = slow_seconds
        self._running: dict[Hashable, _Running] = {}
        self._last: dict[Hashable, _Result] = {}

    async def getaddrinfo(self, host: Any, port: Any, **options: int) -> list[Any]:
        """As the method of an event loop. If the caller is cancelled, the lookup continues for the next one."""
        key = host, port, *options.items()
        now = asyncio.get_running_loop().time()
        lookup, slow_at = self._begin(host, port, options)
        if not lookup.done() and now < slow_at:
            await asyncio.wait([lookup], timeout=slow_at - now)
        if key in self._last:
            return list(self._last[key].entries)
        return await _result_of(lookup)

    async def ask_resolver(self, host: Any, port: Any, **options: int) -> list[Any]:
        """As `getaddrinfo`, but the last addresses do not serve."""
        return await _result_of(self._begin(host, port, options).lookup)

    def received_at(self, host: Any, port: Any, **options: int) -> float:
        """The time of the loop at which the resolver gave the last addresses of a name."""
        last = self._last.get((host, port, *options.items()))
        return -math.inf if last is None else last.received_at

    async def create_connection(
        self, connect: Callable[..., Awaitable[Any]], factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        """Call `connect`, the `create_connection` of an event loop, with each address of the host until one works."""
        if not host or ":" in host:  # a connected socket, or an IPv6 address, whose zone a lookup would drop
            return await connect(factory, host, port, **options)
        if options.get("ssl") and options.get("server_hostname") is None:
            options["server_hostname"] = host
        entries = await self.getaddrinfo(host, port, family=options.get("family", 0), type=socket.SOCK_STREAM)
        *others, last = (entry[4][0] for entry in entries)
        for address in others:
            try:
                return await connect(factory, address, port, **options)
            except ssl.SSLError:  # the server was reached
                raise
            except OSError:
                continue
        return await connect(factory, last, port, **options)

    def close(self) -> None:
        """Drop the results of the running lookups, because their threads may outlive the event loop."""
        for running in self._running.values():
            running.lookup.cancel()

    def _begin(self, host: Any, port: Any, options: dict[str, int]) -> _Running:
        """Return the running lookup of a name, or a new one."""
        key = host, port, *options.items()
        if key not in self._running:
            begun = asyncio.ensure_future(self._look_up(host, port, **options))
            self._running[key] = _Running(begun, asyncio.get_running_loop().time() + self._slow_seconds)
            if not begun.done():
                begun.add_done_callback(partial(self._learn, key))
        running = self._running[key]
        if running.lookup.done():
            self._learn(key, running.lookup)
        return running

    def _learn(self, key: Hashable, lookup: asyncio.Future[list[Any]]) -> None:
        if key not in self._running or self._running[key].lookup is not lookup:
            return  # a caller has seen the result before this callback
        del self._running[key]
        if lookup.cancelled():
            return
        error = lookup.exception()
        if error is None:
            self._last[key] = _Result(lookup.result(), asyncio.get_running_loop().time())
        elif isinstance(error, socket.gaierror) and error.errno in _NO_ADDRESS:
            self._last.pop(key, None)


async def _result_of(lookup: asyncio.Future[list[Any]]) -> list[Any]:
    """Wait for a lookup without cancelling it, because other callers share it."""
    if not lookup.done():
        await asyncio.wait([lookup])
    if isinstance(error := lookup.exception(), (OSError, UnicodeError)):
        raise copy(error)  # the future's own error would keep the frames of all its callers in a reference cycle
    return list(lookup.result())
