"""What all parts of a membership share: the decision to leave, and the tasks that end with it."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from tautolog.worker.errors import CutOff, WorkerError


class Leaving:
    """Any part may decide that the worker leaves its group.

    Attributes:
        begun: Set by the first such decision.
        failure: The first reason that is an error.

    """

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.failure: WorkerError | None = None

    def begin(self, failure: WorkerError | None = None) -> None:
        """End the membership when its running handlers have ended. It raises `failure` unless that is a `CutOff`."""
        self.failure = self.failure or failure
        self.begun.set()

    @property
    def cut_off(self) -> CutOff | None:
        """The reason, if the worker should join again."""
        return self.failure if isinstance(self.failure, CutOff) else None


class Routines:
    """The tasks in the group `tasks` that the end of the membership cancels. It is true while one of them runs."""

    def __init__(self) -> None:
        self.tasks: asyncio.TaskGroup
        self._running: dict[asyncio.Task[None], None] = {}

    def __bool__(self) -> bool:
        return bool(self._running)

    def begin(self, routine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task."""
        task = self.tasks.create_task(routine)
        self._running[task] = None
        task.add_done_callback(self._running.pop)
        return task

    def cancel(self) -> None:
        """Cancel all of them."""
        for task in self._running:
            task.cancel()
