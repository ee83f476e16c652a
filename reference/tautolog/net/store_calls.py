"""Carries out the calls of a node to the object store: a few at a time, each with its timeout and exactly one outcome.

Reads have their own queue, so that a consumer never waits behind uploads. The simulator runs this code, too, with its own `Backend`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from tautolog.core.node import StoreCall
from tautolog.core.store_calls import Get, StoreFailure, StoreOutcome, StoreRequest

MOST_READS: Final = 16
MOST_OTHERS: Final = 8


class Backend(Protocol):
    """An object store."""

    def begin(self, request: StoreRequest, done: Callable[[StoreOutcome], None]) -> Callable[[], object]:
        """Begin a request, and call `done` at most once, later, on the running loop. Return a function that gives up."""


class _Queue:
    """The calls of one kind, by their numbers: those that wait, in order, and for each running one the function that gives up."""

    def __init__(self, most: int) -> None:
        self.most = most
        self.waiting: dict[int, StoreRequest] = {}
        self.running: dict[int, Callable[[], object]] = {}


class StoreCalls:
    """The open calls of one node. `answered(number, outcome)` is never called inside of `send`."""

    def __init__(self, backend: Backend, answered: Callable[[int, StoreOutcome], None]) -> None:
        self._backend = backend
        self._answered = answered
        self._loop = asyncio.get_running_loop()
        self._reads, self._others = _Queue(MOST_READS), _Queue(MOST_OTHERS)
        self._timers: dict[int, asyncio.TimerHandle] = {}

    def send(self, call: StoreCall) -> None:
        """Begin a call, or let it wait for its turn."""
        queue = self._reads if type(call.request) is Get else self._others
        queue.waiting[call.number] = call.request
        seconds = call.timeout_ms / 1000
        self._timers[call.number] = self._loop.call_later(seconds, self._time_out, queue, call.number, seconds)
        self._begin_next(queue)

    def close(self) -> None:
        """Give up all calls, without outcomes."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        for queue in (self._reads, self._others):
            queue.waiting.clear()
            while queue.running:
                queue.running.popitem()[1]()

    def _begin_next(self, queue: _Queue) -> None:
        while queue.waiting and len(queue.running) < queue.most:
            number = next(iter(queue.waiting))
            queue.running[number] = self._backend.begin(queue.waiting.pop(number), partial(self._end, queue, number))

    def _time_out(self, queue: _Queue, number: int, seconds: float) -> None:
        if give_up := queue.running.get(number):
            give_up()
        self._end(queue, number, StoreFailure(f"no answer in {seconds:.0f} s"))

    def _end(self, queue: _Queue, number: int, outcome: StoreOutcome) -> None:
        timer = self._timers.pop(number, None)
        if timer is not None:
            timer.cancel()
            queue.waiting.pop(number, None)
            queue.running.pop(number, None)
            self._begin_next(queue)
            self._answered(number, outcome)
