"""One broker of a `Cluster`: a fork that the event loop watches, and that a test can kill, pause and restart."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import resource
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Final

from tautolog.common.text import escape_record
from tautolog.local.process import READY, Fork, ready_on
from tautolog.net.disk.directory import Refused
from tautolog.net.run import Options, run

START_S: Final = 60.0
STOP_S: Final = 15.0
"""How long a broker may take to start, and to stop."""


class BrokerError(Exception):
    """A command cannot be carried out. The text says why in one sentence."""


async def lines_of(pipe: IO[str]) -> asyncio.StreamReader:
    """Return a reader for a pipe."""
    reader = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
    return reader


class BrokerProcess:
    """The process of one broker. `log` gets each line of its output. `ended` is called when it has ended for any reason."""

    def __init__(self, number: int, options: Options, log: Callable[[str], None], ended: Callable[[int], None]) -> None:
        self.number = number
        self.process: Fork | None = None
        self.paused = False
        self._options = options
        self._log = log
        self._call_when_ended = ended
        self._ready = asyncio.Event()
        self._ended: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start the process, and wait until it is ready. Nothing happens if it runs."""
        if self.process is not None:
            return
        self.process = Fork(partial(_be_the_broker, self._options), signal.SIGKILL)
        self._ready.clear()
        self._ended = asyncio.create_task(self._watch(self.process))
        ready = asyncio.create_task(self._ready.wait())
        await asyncio.wait([ready, self._ended], timeout=START_S, return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            ready.cancel()
            why = "it exited during startup" if self._ended.done() else f"it was not ready after {START_S:g} s"
            raise BrokerError(f"broker {self.number} did not start: {why}")

    async def _watch(self, process: Fork) -> None:
        """Copy the output into the log until the process ends."""
        async for data in await lines_of(process.output):
            line = data.decode(errors="replace").rstrip()
            if ready_on(line):
                self._ready.set()
            else:
                self._log(f"broker {self.number}: {line}")
        process.wait()  # it has closed its output, so this does not hold up the loop
        self.process, self.paused = None, False
        self._call_when_ended(self.number)

    async def end(self, number: signal.Signals) -> None:
        """Send a signal that ends the process, and wait for the end."""
        process = self.process
        if process is not None and self._ended is not None:
            process.ask_to_end(number)
            await asyncio.wait([self._ended], timeout=STOP_S)
            process.send(signal.SIGKILL)
            await self._ended

    def pause(self, *, paused: bool) -> None:
        """Stop the process without ending it, or let it continue."""
        if self.process is not None:
            self.process.send(signal.SIGSTOP if paused else signal.SIGCONT)
            self.paused = paused

    def fill_disk(self) -> None:
        """Let every write to a file fail from now on. A limit for the size of files does this without a file system of its own."""
        if not hasattr(resource, "prlimit"):
            raise BrokerError("fill_disk() needs Linux")
        if self.process is not None:
            _, hard = resource.prlimit(self.process.pid, resource.RLIMIT_FSIZE)
            resource.prlimit(self.process.pid, resource.RLIMIT_FSIZE, (0, hard))


def _be_the_broker(options: Options) -> None:
    """Run the broker in a new fork. It closes the files of the supervisor, because it would keep the proxy's connections open."""
    gc.disable()  # garbage of the old process may own numbers of files that are used again; `run` freezes it
    os.dup2(1, 2)  # the log goes through the pipe, so that `fill_disk` does not silence it
    for descriptor in [int(entry.name) for entry in Path("/dev/fd").iterdir()]:
        if descriptor > 2:
            with suppress(OSError):  # the list has the descriptor of the directory itself
                os.close(descriptor)
    logging.basicConfig(level="INFO", format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger().handlers[0].addFilter(escape_record)
    try:
        run(options, lambda address: print(f"{READY}{address}", flush=True))  # noqa: T201  # the supervisor reads it
    except Refused as refusal:
        print(refusal)  # noqa: T201  # same
