"""Carries out the calls of a node to the object store: a few at a time, each with its time limit and exactly one outcome.

Reads and swaps have their own queue, so that neither a consumer nor the claim waits behind uploads. The time of a call begins with its turn, and `stores.link`
says how long it is. The simulator runs this code, too, with its own `Backend`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import Get, StoreFailure, StoreOutcome, StoreRequest, Swap
from tautolog.net.stores.link import Link, Transfer, size_of

MOST_READS: Final = 16
MOST_OTHERS: Final = 16
TURN_S: Final = 1
"""A call that has run for this long may be stuck, so it no longer keeps the next one waiting."""
MOST_OPEN: Final = 96
"""The most running calls in each queue, including the calls that may be stuck. Each call takes a file descriptor or a thread."""
_LOOK_AGAIN_S: Final = 30
_CLOCK_S: Final = 0.002
"""A timer may run this much too early."""


class Backend(Protocol):
    """An object store."""

    def begin(self, request: StoreRequest, done: Callable[[StoreOutcome], None]) -> Callable[[], object]:
        """Begin a request, and call `done` at most once, later, on the running loop. Return a function that gives up."""


class _Running(NamedTuple):
    transfer: Transfer
    give_up: Callable[[], object]
    timer: asyncio.TimerHandle


class _Queue:
    """The calls of one kind, by their numbers, in order."""

    def __init__(self, most: int) -> None:
        self.most = most
        self.link = Link()
        self.waiting: dict[int, StoreCall] = {}
        self.running: dict[int, _Running] = {}
        self.next_turn: asyncio.TimerHandle | None = None


class StoreCalls:
    """The open calls of one node. `answered(number, outcome)` is never called inside of `send`."""

    def __init__(self, backend: Backend, answered: Callable[[int, StoreOutcome], None]) -> None:
        self._backend = backend
        self._answered = answered
        self._loop = asyncio.get_running_loop()
        self._reads, self._others = _Queue(MOST_READS), _Queue(MOST_OTHERS)

    def send(self, call: StoreCall) -> None:
        """Begin a call, or let it wait for its turn."""
        queue = self._reads if type(call.request) in {Get, Swap} else self._others
        queue.waiting[call.number] = call
        self._begin_next(queue)

    def close(self) -> None:
        """Give up all calls, without outcomes."""
        for queue in (self._reads, self._others):
            queue.waiting.clear()
            self._begin_next(queue)
            while queue.running:
                _, running = queue.running.popitem()
                running.timer.cancel()
                running.give_up()

    def _begin_next(self, queue: _Queue) -> None:
        if queue.next_turn is not None:
            queue.next_turn.cancel()
            queue.next_turn = None
        now_s = self._loop.time()
        while queue.waiting and len(queue.running) < MOST_OPEN:
            if len(queue.running) >= queue.most:
                turn_s = list(queue.running.values())[-queue.most].transfer.began_s + TURN_S
                if turn_s > now_s + _CLOCK_S:
                    queue.next_turn = self._loop.call_at(turn_s, self._begin_next, queue)
                    return
            call = queue.waiting.pop(next(iter(queue.waiting)))
            transfer = queue.link.begin(size_of(call.request), call.timeout_ms / 1000, now_s)
            give_up = self._backend.begin(call.request, partial(self._end, queue, call.number))
            timer = self._loop.call_later(transfer.base_s, self._look, queue, call.number)
            queue.running[call.number] = _Running(transfer, give_up, timer)

    def _look(self, queue: _Queue, number: int) -> None:
        running, now_s = queue.running[number], self._loop.time()
        left_s = queue.link.deadline_s(running.transfer) - now_s
        if left_s > 0:
            timer = self._loop.call_later(min(left_s + _CLOCK_S, _LOOK_AGAIN_S), self._look, queue, number)
            queue.running[number] = running._replace(timer=timer)
        else:
            running.give_up()
            self._end(queue, number, StoreFailure(f"no response within {now_s - running.transfer.began_s:.0f} s"))

    def _end(self, queue: _Queue, number: int, outcome: StoreOutcome) -> None:
        running = queue.running.pop(number, None)
        if running is not None:
            running.timer.cancel()
            queue.link.end(running.transfer, self._loop.time(), succeeded=not isinstance(outcome, StoreFailure))
            self._begin_next(queue)
            self._answered(number, outcome)
