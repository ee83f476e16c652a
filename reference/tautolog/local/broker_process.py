"""One broker in a process of its own, which a test can kill, pause and restart."""

from __future__ import annotations

import asyncio
import ctypes
import gc
import logging
import os
import resource
import signal
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tautolog.net.directory import Refused
from tautolog.net.run import Options, run
from tautolog.text import escape_record

READY: Final = b"ready\n"
"""The line that a broker prints when it is ready."""
START_S: Final = 60.0
STOP_S: Final = 15.0
"""How long a broker may take to start, and to stop."""
PR_SET_PDEATHSIG: Final = 1
"""Linux's option for the signal that a process gets when its parent ends."""


class BrokerError(Exception):
    """A command cannot be carried out. The text says why in one sentence."""


async def lines_of(descriptor: int) -> asyncio.StreamReader:
    """Return a reader for a pipe."""
    reader = asyncio.StreamReader(limit=1 << 24)
    pipe = os.fdopen(descriptor, "rb", buffering=0)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
    return reader


class BrokerProcess:
    """The process of one broker. `log` gets each line of its output. `ended` is called when it has ended for any reason."""

    def __init__(self, number: int, options: Options, log: Callable[[str], None], ended: Callable[[int], None]) -> None:
        self.number = number
        self.pid = 0
        """0 while no process runs."""
        self.paused = False
        self._options = options
        self._log = log
        self._call_when_ended = ended
        self._ready = asyncio.Event()
        self._ended: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start the process, and wait until it is ready. Nothing happens if it runs."""
        if self.pid:
            return
        reading, writing = os.pipe()
        self.pid = os.fork()
        if self.pid == 0:
            _be_the_broker(self._options, writing)
        os.close(writing)
        self._ready.clear()
        self._ended = asyncio.create_task(self._watch(await lines_of(reading)))
        ready = asyncio.create_task(self._ready.wait())
        await asyncio.wait([ready, self._ended], timeout=START_S, return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            ready.cancel()
            raise BrokerError(f"broker {self.number} did not start")

    async def _watch(self, output: asyncio.StreamReader) -> None:
        """Copy the output into the log until the process ends."""
        async for line in output:
            if line == READY:
                self._ready.set()
            else:
                self._log(f"broker {self.number}: {line.decode(errors='replace').rstrip()}")
        os.waitpid(self.pid, 0)  # noqa: ASYNC222  # it has closed its output, so it has ended
        self.pid, self.paused = 0, False
        self._call_when_ended(self.number)

    async def end(self, number: signal.Signals) -> None:
        """Send a signal that ends the process, and wait for the end."""
        if self.pid and self._ended is not None:
            os.kill(self.pid, number)
            self.pause(paused=False)
            await asyncio.wait([self._ended], timeout=STOP_S)
            if self.pid:
                os.kill(self.pid, signal.SIGKILL)
                await self._ended

    def pause(self, *, paused: bool) -> None:
        """Stop the process without ending it, or let it continue."""
        if self.pid:
            os.kill(self.pid, signal.SIGSTOP if paused else signal.SIGCONT)
            self.paused = paused

    def fill_disk(self) -> None:
        """Let every write to a file fail from now on. A limit for the size of files does this without a file system of its own."""
        if not hasattr(resource, "prlimit"):
            raise BrokerError("fill_disk() needs Linux")
        if self.pid:
            _, hard = resource.prlimit(self.pid, resource.RLIMIT_FSIZE)
            resource.prlimit(self.pid, resource.RLIMIT_FSIZE, (0, hard))


def _be_the_broker(options: Options, output: int) -> None:
    """Run the broker in this new process. It closes all files of the process that forked it."""
    gc.disable()  # garbage of the old process may own numbers of files that are used again; `run` freezes it
    try:
        with suppress(AttributeError):  # other systems do not have it
            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        os.dup2(output, 1)
        os.dup2(output, 2)
        for descriptor in [int(entry.name) for entry in Path("/dev/fd").iterdir()]:
            if descriptor > 2:
                with suppress(OSError):  # the list has the descriptor of the directory itself
                    os.close(descriptor)
        logging.basicConfig(level="INFO", format="%(asctime)s %(levelname)s %(message)s")
        logging.getLogger().handlers[0].addFilter(escape_record)
        run(options, lambda _: print(READY.decode(), end="", flush=True))  # noqa: T201  # the supervisor reads it
    except Refused as refusal:
        print(refusal, flush=True)  # noqa: T201  # same
    except BaseException:  # noqa: BLE001  # the process ends here in any case
        traceback.print_exc()
    finally:
        os._exit(0)  # what the forked process had open is not closed again
