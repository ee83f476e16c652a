"""The base of the tests that run one part of the worker alone, beside the model of Kafka.

Such a test has no group, no heartbeats and no idle fetches. So waiting costs almost nothing, and the part keeps its default intervals.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, ClassVar

from support.worker_world.scenario import Scenario
from tautolog.worker import settings
from tautolog.worker.worker import options_of


class PartScenario(Scenario):
    """A subclass has `main`, which calls the part in the event loop of one program."""

    longest_ms: ClassVar[int] = 300_000
    has_faults = False

    def __init__(self, draws, variant, kafka):
        super().__init__(draws, variant, kafka)
        self.cluster = self.model.cluster

    @abstractmethod
    async def main(self) -> None:
        """Take the steps, and close the part."""

    def script(self) -> None:

        async def checked() -> None:
            await self.main()
            self.expect_closed_clients()

        self.run_program(checked, self.longest_ms)

    def client_settings(self) -> dict[str, Any]:
        """The settings that the worker of this test would give to its connections."""
        return settings.of(options_of(self.worker()), "test")

    async def until(self, unfinished: Callable[[], Sequence[str]], within_ms: int) -> None:
        """Wait until nothing is `unfinished`, and look from time to time."""
        end_ms, step_ms = self.world.now_ms + within_ms, 20
        while True:
            if self.kafka.follow():
                self.look()
            if not (left := unfinished()):
                return
            if self.world.now_ms >= end_ms:
                self.broken(f"{left[0]}, after {within_ms} ms ({self.variant})")
            await asyncio.sleep(max(1, min(step_ms, end_ms - self.world.now_ms)) / 1000)
            step_ms = min(2 * step_ms, 200)

    async def becomes(self, what: str, find: Callable[[], object], expected: object, within_ms: int) -> None:
        """Wait until a value is the expected one."""
        await self.until(
            lambda: [] if (found := find()) == expected else [f"{what} is {found}, and not {expected}"], within_ms
        )

    @contextmanager
    def raising(self, what: str, expected: type[Exception] | None) -> Iterator[None]:
        """The block must end with this kind of error, or with none."""
        try:
            yield
        except Exception as error:
            if expected is None or not isinstance(error, expected):
                raise
        else:
            self.expect(f"the error of {what}", None, expected)


async def cancel(*tasks: asyncio.Task[None]) -> None:
    """Cancel the tasks, and wait for their end."""
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
