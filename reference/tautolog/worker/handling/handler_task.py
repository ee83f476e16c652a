"""Tells a cancellation by the worker from one by a handler."""

from __future__ import annotations

import asyncio
import contextlib


class HandlerTask:
    """One task that runs handlers. A handler can cancel it, too, but only the worker may end it.

    `private_task` is one that no handler knows. If it is cancelled, all tasks are: the worker or the event loop ends.
    `in_handler` and `seen_at` are for `hangs.py`.
    """

    def __init__(self, task: asyncio.Task[None], private_task: asyncio.Task[object]) -> None:
        self.task = task
        self.replaced = False
        self.in_handler = False
        self.seen_at: float | None = None
        self._private_task = private_task

    def writing(self, *, pause: bool) -> contextlib.AbstractContextManager[None]:  # noqa: ARG002  # for `Runner`
        """A block in which the task waits for Kafka to take the records of a run."""
        return contextlib.nullcontext()

    @property
    def dismissed(self) -> bool:
        """Whether the task must end."""
        return self.replaced or self._private_task.cancelling() > 0

    async def end_if_dismissed(self) -> None:
        """Call this after the task was cancelled. If a handler did that, the task continues."""
        if not self.dismissed:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0)  # the cancellation may not have arrived yet
        if self.dismissed:
            raise asyncio.CancelledError
        while self.task.uncancel():
            pass
