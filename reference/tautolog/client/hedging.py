"""Hedged requests: no client waits for a silent broker while another one could respond.

A broker that is frozen, or whose machine has lost its power, refuses no connection, so only a timeout would end the wait. A short
timeout would break slow links. Instead, a request that any broker can serve also goes to the next broker after `HEDGE_SECONDS`, or as
soon as one has failed. The earlier requests stay open, and the first response counts. So the request must be safe to repeat.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Final, TypeVar

HEDGE_SECONDS: Final = 0.5

Broker = TypeVar("Broker")
Response = TypeVar("Response")
Errors = tuple[type[Exception], ...]


class AllFailed(Exception):  # noqa: N818  # the result of the requests
    """No broker has responded. `errors` has their errors, in the order in which they failed."""

    def __init__(self, errors: list[Exception]) -> None:
        self.errors = errors


async def first_response(
    brokers: Iterable[Broker], ask: Callable[[Broker], Awaitable[Response]], failures: Errors
) -> tuple[Broker, Response]:
    """Return the first response with its broker, and cancel the other calls. Raises `AllFailed` if each raises one of `failures`."""
    import asyncio  # the import is slow, and the commands do not need it

    unasked, errors = deque(brokers), []
    asked: dict[asyncio.Future[Response], Broker] = {}
    try:
        while unasked or asked:
            if unasked:
                broker = unasked.popleft()
                asked[asyncio.ensure_future(ask(broker))] = broker
            await asyncio.wait(asked, timeout=HEDGE_SECONDS if unasked else None, return_when=FIRST_COMPLETED)
            for call in [call for call in asked if call.done()]:
                try:
                    return asked.pop(call), call.result()
                except failures as error:
                    errors.append(error)
        raise AllFailed(errors)
    finally:
        for call in asked:
            call.cancel()
            call.add_done_callback(lambda late: late.cancelled() or late.exception())  # or else asyncio logs it


def first_response_in_threads(
    brokers: Iterable[Broker],
    ask: Callable[[Broker], Response],
    failures: Errors,
    discard: Callable[[Response], object] = lambda _: None,
) -> tuple[Broker, Response]:
    """`first_response` for calls that block. They cannot be cancelled, so `discard` gets each late response."""
    unasked, errors = deque(brokers), []
    asked: dict[Future[Response], Broker] = {}

    def run(broker: Broker, call: Future[Response]) -> None:
        try:
            call.set_result(ask(broker))
        except Exception as error:  # noqa: BLE001  # the caller's thread raises it
            call.set_exception(error)

    try:
        while unasked or asked:
            if unasked:
                broker, call = unasked.popleft(), Future[Response]()
                if unasked or asked:  # the thread of an executor would delay the exit of the command
                    threading.Thread(target=run, args=(broker, call), name="hedged request", daemon=True).start()
                else:
                    run(broker, call)
                asked[call] = broker
            wait(asked, HEDGE_SECONDS if unasked else None, FIRST_COMPLETED)
            for call in [call for call in asked if call.done()]:
                try:
                    return asked.pop(call), call.result()
                except failures as error:
                    errors.append(error)
        raise AllFailed(errors)
    finally:
        for call in asked:
            call.add_done_callback(lambda late: late.exception() or discard(late.result()))
