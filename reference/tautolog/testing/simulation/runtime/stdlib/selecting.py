"""`selectors`, `select.select` and `select.poll` wait for simulated sockets. So asyncio's own loop runs in any thread."""

from __future__ import annotations

import errno
import os
import select
import selectors
from collections.abc import Iterable, Mapping
from functools import partial
from selectors import EVENT_READ, EVENT_WRITE
from typing import Any, Final

from tautolog.testing.simulation.runtime.stdlib.patching import identity, put
from tautolog.testing.simulation.runtime.stdlib.sockets import FIRST_DESCRIPTOR, endpoints
from tautolog.testing.simulation.runtime.threads import current_thread, switch_point, wait_until
from tautolog.testing.simulation.runtime.unsupported import may_use_real_system, stop

SHORTEST_SECONDS: Final = 0.001
"""The resolution of epoll and poll."""
LONGEST_STRETCH: Final = 20
"""A loop of shorter waits is a busy loop, as in kafka-python while a broker is down. Its waits grow up to so many milliseconds."""
_real_select: Final = partial(select.select)  # the name alone would be replaced, too


def _descriptor(file: Any) -> int:
    number: int = file if isinstance(file, int) else file.fileno()
    if number < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({number})")
    return number


def _wait(wanted: Mapping[int, int], seconds: float | None) -> dict[int, int]:
    """Wait for one of the wanted events, and return those that have happened, by descriptor. Closed sockets have none."""
    if wanted and min(wanted) < FIRST_DESCRIPTOR:
        return _wait_for_real_files(wanted, seconds)
    watched = [(endpoints[number], events) for number, events in wanted.items() if number in endpoints]
    found: dict[int, int] = {}

    def look() -> bool:
        for endpoint, events in watched:
            happened = events & (EVENT_READ * endpoint.is_readable() | EVENT_WRITE * endpoint.is_writable())
            if happened and endpoint.descriptor in endpoints:
                found[endpoint.descriptor] = happened
        return bool(found)

    switch_point()
    thread = current_thread()
    is_short = seconds is not None and 0 < seconds < 0.9 * SHORTEST_SECONDS
    if is_short:
        seconds = SHORTEST_SECONDS * min(1 + thread.short_waits, LONGEST_STRETCH)
    wait_until(look, [endpoint.changes for endpoint, _ in watched], seconds)
    if seconds != 0:
        thread.short_waits = thread.short_waits + 1 if is_short and not found else 0
    return found


def _wait_for_real_files(wanted: Mapping[int, int], seconds: float | None) -> dict[int, int]:
    if not may_use_real_system():
        stop("a wait for a pipe, or for the socket of a compiled library,")
    of_kind = [[number for number, events in wanted.items() if events & kind] for kind in (EVENT_READ, EVENT_WRITE)]
    read, write, _ = _real_select(of_kind[0], of_kind[1], [], seconds)
    return {number: EVENT_READ * (number in read) | EVENT_WRITE * (number in write) for number in (*read, *write)}


def _select_keys(self: Any, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
    keys = self._fd_to_key
    found = _wait({number: key.events for number, key in keys.items()}, timeout)
    return [(keys[number], events) for number, events in found.items() if number in keys]


def _select(read: Iterable[Any], write: Iterable[Any], errors: Iterable[Any], timeout: float | None = None) -> Any:  # noqa: ARG001  # there is no urgent data
    files = {EVENT_READ: list(read), EVENT_WRITE: list(write)}
    wanted: dict[int, int] = {}
    for event, of_event in files.items():
        for number in map(_descriptor, of_event):
            if number >= FIRST_DESCRIPTOR and number not in endpoints:
                raise OSError(errno.EBADF, os.strerror(errno.EBADF))
            wanted[number] = wanted.get(number, 0) | event
    numbers = {event: [(file, _descriptor(file)) for file in of_event] for event, of_event in files.items()}
    found = _wait(wanted, timeout)
    return *([file for file, number in pairs if found.get(number, 0) & event] for event, pairs in numbers.items()), []


class _Poll:
    """The result of `select.poll()`."""

    def __init__(self) -> None:
        self._wanted: dict[int, int] = {}

    def register(self, file: Any, mask: int = select.POLLIN | select.POLLOUT) -> None:
        events = EVENT_READ * bool(mask & select.POLLIN) | EVENT_WRITE * bool(mask & select.POLLOUT)
        self._wanted[_descriptor(file)] = events

    modify = register

    def unregister(self, file: Any) -> None:
        del self._wanted[_descriptor(file)]

    def poll(self, timeout_ms: float | None = None) -> list[tuple[int, int]]:
        found = _wait(self._wanted, None if timeout_ms is None or timeout_ms < 0 else timeout_ms / 1000)
        return [
            (number, select.POLLIN * bool(events & EVENT_READ) | select.POLLOUT * bool(events & EVENT_WRITE))
            for number, events in found.items()
        ]


def install() -> dict[int, Any]:
    """Change the classes of `selectors` in place, because libraries keep them in their settings. Return the substitutes for functions."""
    base = selectors.SelectSelector.__base__  # it only keeps the keys
    for name in ("SelectSelector", "PollSelector", "EpollSelector", "DevpollSelector", "KqueueSelector"):
        if kind := getattr(selectors, name, None):
            for method in ("__init__", "register", "unregister", "modify", "close"):
                put(kind, method, getattr(base, method))
            put(kind, "select", _select_keys)
    for name in ("epoll", "kqueue"):
        if hasattr(select, name):
            put(select, name, lambda *_, name=name, **__: stop(f"select.{name}"))
    return {identity(select.select): _select, identity(select.poll): _Poll}
