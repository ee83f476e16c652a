"""`timeout=`: the innermost step of an attempt.

At the timeout the transaction is revoked, and the handler is cancelled. The attempt has failed then, whatever the handler or a
middleware does afterwards. A thread cannot be cancelled, so it keeps its place until it returns: otherwise its late effects could
follow those of the next message with its key, and the threads would have no limit.
"""

from __future__ import annotations

import asyncio

from tautolog.worker.handling.steps import Proceed
from tautolog.worker.message import Message
from tautolog.worker.store import Revocable


class Limit:
    """The timeout of one attempt. `expired` says whether the time is over."""

    def __init__(self, seconds: float, transaction: Revocable | None) -> None:
        self.expired = False
        self._seconds = seconds
        self._transaction = transaction

    def error(self) -> TimeoutError:
        """The error of an attempt whose time is over."""
        return TimeoutError(f"the handler did not end within {self._seconds:g} s")

    async def __call__(self, _messages: list[Message], proceed: Proceed) -> None:
        """Run the handler until the time is over."""
        cause = None
        try:
            if not self.expired:  # a middleware may try again, but the transaction is gone
                await self._run(proceed)
        except Exception as error:
            if not self.expired:
                raise
            cause = error.__cause__ if isinstance(error, TimeoutError) else error  # it shows where the handler waited
        if self.expired:
            raise self.error() from cause

    async def _run(self, proceed: Proceed) -> None:
        async with asyncio.timeout(None) as cancelling:
            timer = asyncio.get_running_loop().call_later(self._seconds, self._expire, cancelling)
            try:
                await proceed()
            finally:
                timer.cancel()

    def _expire(self, cancelling: asyncio.Timeout) -> None:
        self.expired = True
        if self._transaction is not None:
            self._transaction.revoke()
        cancelling.reschedule(0)
