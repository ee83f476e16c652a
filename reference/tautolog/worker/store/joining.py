"""Joins the small store calls of concurrent messages, because one round trip costs more CPU time than all the other work for a message.

There is no timer and no cache. Each caller waits for a call that began after its own request, so it learns what a call of its own would have
told it, and a crash repeats no more messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Final, Generic, TypeVar

Request = TypeVar("Request")
Result = TypeVar("Result")

TURNS: Final = 8
"""For at most this many turns of the event loop, a call waits for the callers of other calls, so that they can join it. A busy worker has long
turns, and saves most calls. An idle one has turns of microseconds, so it never waits for another round trip to a distant store."""


class Connections:
    """What the joined calls to one store share. `limit` is the number of calls that the store can run at the same time, or None."""

    def __init__(self, limit: int | None) -> None:
        self._free: AbstractAsyncContextManager[None] = asyncio.Semaphore(limit) if limit else nullcontext()
        self._in_flight = 0

    async def run(self, call: Callable[[], Awaitable[Result]]) -> Result:
        """Make the call as late as is free of cost: when it would no longer queue in the store."""
        async with self._free:
            for _ in range(TURNS):
                if not self._in_flight:
                    break
                await asyncio.sleep(0)
            self._in_flight += 1
            try:
                await asyncio.sleep(0)  # the other callers of the previous call continue in this turn
                return await call()
            finally:
                self._in_flight -= 1


class JoinedCall(Generic[Request, Result]):
    """One kind of call. The first caller makes it, for all requests that arrive before it begins. `call` must be idempotent."""

    def __init__(self, connections: Connections, call: Callable[[list[Request]], Awaitable[Result]]) -> None:
        self._connections = connections
        self._call = call
        self._joined: dict[asyncio.Future[tuple[Result] | None], Request] | None = None

    async def __call__(self, request: Request) -> Result:
        """Return the result of a call that included `request`.

        If the first caller fails or is cancelled, each other caller makes a call of its own, because the reason may not concern it.
        """
        if self._joined is None:
            return await self._lead(request)
        response = asyncio.get_running_loop().create_future()
        self._joined[response] = request
        outcome: tuple[Result] | None = await response
        return outcome[0] if outcome else await self._call([request])

    async def _lead(self, request: Request) -> Result:
        def begin() -> Awaitable[Result]:
            self._joined = None
            return self._call([request, *(other for response, other in joined.items() if not response.cancelled())])

        self._joined = {}
        joined, outcome = self._joined, None
        try:
            outcome = (await self._connections.run(begin),)
            return outcome[0]
        finally:
            if self._joined is joined:
                self._joined = None
            for response in joined:
                if not response.cancelled():
                    response.set_result(outcome)
