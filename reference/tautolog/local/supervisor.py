"""Runs brokers that fail on demand: `python -m tautolog.local.supervisor FOLDER`.

`Supervised` starts this program and sends commands. A command is a JSON list on a line: a number, a method of `Cluster`, and its arguments. The
answer is {"number": …, "result": …} or {"number": …, "error": "one sentence"}. `start` replaces the cluster by a new one, and a
command such as `programs.start` goes to its programs.

The program ends all its brokers and programs when its standard input ends, or when the process that started it has ended for any reason. A
broker is a fork of this program, so it starts fast.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import sys
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

from tautolog.common.importing import without_collections

with without_collections():
    from tautolog.local.broker_process import BrokerError, lines_of
    from tautolog.local.cluster import Cluster
    from tautolog.local.warming import prepare_forks

PARENT_CHECK_S: Final = 1.0
"""How often the program looks whether its parent still runs. A forked child of pytest can keep the standard input open."""


class Supervisor:
    """Carries out commands for one cluster at a time."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._cluster: Cluster | None = None

    async def answer(self, number: int, command: str, *arguments: Any) -> dict[str, Any]:
        """Carry out one command."""
        method = self._start if command == "start" else attrgetter(command)(self._cluster)
        try:
            return {"number": number, "result": await method(*arguments)}
        except BrokerError as error:
            return {"number": number, "error": str(error)}

    async def _start(self, brokers: int, settings: dict[str, str], port: int | None = None) -> str:
        """Return the addresses for clients."""
        await self.stop()
        self._cluster = Cluster(self._folder, brokers, settings, port)
        await self._cluster.start()
        return ",".join(self._cluster.proxy.addresses)

    async def stop(self) -> None:
        if self._cluster is not None:
            cluster, self._cluster = self._cluster, None
            await cluster.stop()


async def serve(supervisor: Supervisor) -> None:
    """Carry out commands until the standard input ends, or the parent process has ended."""
    parent = os.getppid()
    commands = await lines_of(sys.stdin)
    command = asyncio.ensure_future(commands.readline())
    try:
        while os.getppid() == parent:
            await asyncio.wait([command], timeout=PARENT_CHECK_S)
            if command.done():
                if not command.result():
                    break
                answer = await supervisor.answer(*json.loads(command.result()))
                command = asyncio.ensure_future(commands.readline())
                with suppress(BrokenPipeError):
                    print(json.dumps(answer), flush=True)  # noqa: T201  # `Supervised` reads it
    finally:
        await supervisor.stop()


if __name__ == "__main__":
    prepare_forks()
    gc.freeze()  # the modules are no garbage, and Python would search them several times as it exits
    asyncio.run(serve(Supervisor(Path(sys.argv[1]))))
