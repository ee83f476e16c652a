"""Runs the syncs of a simulated server, in place of its threads (`tautolog.net.server.syncs.InThreads`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from tautolog.net.server.durability import RunningSync, Series


class SimulatedSyncing:
    """A `Syncing` on the running simulated loop, which gives each sync the time that its machine's disk needs."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    def soon(self, action: Callable[[], None]) -> None:
        self._loop.call_soon(action)

    def run(self, _series: Series, sync: RunningSync, ended: Callable[[BaseException | None], None]) -> None:
        self._loop.run_in_executor(None, sync.run).add_done_callback(lambda done: ended(done.exception()))

    def close(self) -> None:
        """Do nothing, because there is no thread to end."""
