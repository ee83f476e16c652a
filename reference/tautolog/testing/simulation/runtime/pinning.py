"""Makes users' programs deterministic: clocks and random numbers come from the simulated world.

`with pinned(world):` changes them for programs that run on a simulated loop (`World.add_application`). Other code still gets the
real ones. The programs end with the block.

| what a library reads | what it gets |
|---|---|
| `time.time`, `time.monotonic`, `time.perf_counter`, and the same in nanoseconds | the clocks of the process's machine |
| `datetime.now`, `datetime.utcnow`, `time.localtime`, `time.gmtime`, `time.ctime`, `time.strftime` | the same |
| the timestamps that aiokafka's compiled code adds to records | the same |
| `os.urandom`, modules that use it (`uuid`, `secrets`), unseeded `random.Random` | numbers that follow from the seed |
| the functions of `random` | a generator seeded by the world |
| `socket.gethostname` | the name of the machine |
| `os.getpid` | a number that no other run of any process has, and no real process |
| `threading.Thread.start` | an error, because a seed cannot repeat the order of real threads; `stdlib` has simulated ones |

The garbage collector runs before and after the block, not in it. Otherwise a library's `__del__` could run at any time. Set
`PYTHONHASHSEED` before Python starts. Import aiokafka before the block.

The project's own broker and clients do not need this module: they get their clock and their random source as arguments.
"""

from __future__ import annotations

import asyncio
import ctypes
import datetime as dt
import gc
import os
import random
import socket
import sys
import threading
import time
import uuid
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final

from tautolog.sim.loop import SimLoop
from tautolog.sim.world import World
from tautolog.testing.simulation.runtime.stdlib.patching import identity, redirect
from tautolog.testing.simulation.runtime.threads import running, switch_point

_SECOND_NS: Final = 1_000_000_000
_MAC_ADDRESS: Final = 0x02_00_00_00_00_01
PARENT_PID: Final = 5_000_000
"""The ids of programs follow this one. Linux gives out none above 4,194,304, so no call with such an id can reach a real process."""


def running_loop() -> SimLoop | None:
    """A loop of the simulated process that is running, if one is."""
    loop = asyncio._get_running_loop()  # noqa: SLF001  # unlike the public function it does not raise
    if isinstance(loop, SimLoop):
        return loop
    return None if running.thread is None else running.thread.threads.background


def _monotonic_ns(loop: SimLoop) -> int:
    return int(loop.time() * _SECOND_NS)


def _wall_ns(loop: SimLoop) -> int:
    return loop.process.instant().wall_ms * 1_000_000


_SUBSTITUTES: Final[tuple[tuple[Any, str, Callable[[SimLoop], Any]], ...]] = (
    (time, "time", lambda loop: _wall_ns(loop) / _SECOND_NS),
    (time, "time_ns", _wall_ns),
    (time, "monotonic", SimLoop.time),
    (time, "monotonic_ns", _monotonic_ns),
    (time, "perf_counter", SimLoop.time),
    (time, "perf_counter_ns", _monotonic_ns),
    (socket, "gethostname", lambda loop: loop.machine.host),
)


@contextmanager
def pinned(world: World) -> Iterator[None]:
    """Pin clocks, chance, threads and the garbage collector while this world runs."""
    chance = world.choices.stream("programs")
    pids: dict[tuple[str, int], int] = {}

    def urandom(real: Callable[[int], bytes], size: int) -> bytes:
        return bytes(chance.below(256) for _ in range(size)) if running_loop() else real(size)

    def pid(loop: SimLoop) -> int:
        """Libraries that all hosts share keep threads and connections by this number, as they do for forks."""
        return pids.setdefault((loop.process.name, loop.process.runs), PARENT_PID + len(pids) + 1)

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        real_seed(self, chance.below(1 << 62) if a is None and running_loop() else a, version)

    def start(self: threading.Thread) -> None:
        if running_loop():
            raise RuntimeError(
                f"thread {self.name!r}: there are no threads in the simulated world; use asyncio.to_thread"
            )
        real_start(self)

    real_seed, real_start = random.Random.seed, threading.Thread.start
    state = random.getstate()
    with ExitStack() as undo:
        undo.callback(random.setstate, state)
        random.seed(chance.below(1 << 62))
        for module, name, read in (*_SUBSTITUTES, (os, "getpid", pid)):
            undo.callback(redirect(getattr(module, name), partial(_in_programs, read)))
        _pin_calendar(undo)
        _pin_datetime(undo)
        _pin_aiokafka(undo)
        undo.callback(redirect(os.urandom, urandom))
        for name, value in ("_generate_time_safe", None), ("_last_timestamp", None), ("_node", _MAC_ADDRESS):
            _replace(undo, uuid, name, value)  # the compiled `uuid1` reads the real clock and the real machine
        _replace(undo, random.Random, "seed", seed)
        _replace(undo, threading.Thread, "start", start)
        gc.collect()
        if gc.isenabled():
            gc.disable()
            undo.callback(gc.enable)
        undo.callback(_end, world)
        yield


def _end(world: World) -> None:
    """End the programs without warnings. Libraries warn about connections that a killed program did not close."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        world.close()
        gc.collect()


def _in_programs(read: Callable[[SimLoop], Any], real: Callable[[], Any]) -> Any:
    """Call `read` in simulated programs, and `real` elsewhere."""
    switch_point()  # a loop may do nothing but read the clock
    loop = running_loop()
    return real() if loop is None else read(loop)


def _replace(undo: ExitStack, where: Any, name: str, value: Any) -> None:
    undo.callback(setattr, where, name, getattr(where, name))
    setattr(where, name, value)


def replace_everywhere(undo: ExitStack, substitutes: dict[int, Any]) -> None:
    """Replace values in all modules that have imported them. The keys are their `identity`."""
    for module in list(sys.modules.values()):
        names = getattr(module, "__dict__", {})
        if substitutes.keys().isdisjoint(map(identity, names.values())):
            continue  # true for nearly all modules, and several times as fast as the loop
        for name, value in list(names.items()):
            if identity(value) in substitutes:
                _replace(undo, module, name, substitutes[identity(value)])


def _pin_calendar(undo: ExitStack) -> None:
    """Pass the time to the functions that read the real clock without it."""

    def of_seconds(real: Callable[..., Any], seconds: float | None = None) -> Any:
        return real(time.time() if seconds is None else seconds)

    for function in (time.localtime, time.gmtime, time.ctime):
        undo.callback(redirect(function, of_seconds))
    undo.callback(redirect(time.strftime, lambda real, form, *moment: real(form, *(moment or [time.localtime()]))))


def _pin_datetime(undo: ExitStack) -> None:
    """Let `datetime` read the simulated clock. Its methods are compiled, so Python allows a change only in the type's own dict."""
    kind = dt.datetime
    [methods] = gc.get_referents(kind.__dict__)
    real = {name: methods[name] for name in ("now", "utcnow")}

    def now(cls: type[dt.datetime], tz: dt.tzinfo | None = None) -> dt.datetime:
        moment: dt.datetime = (
            cls.fromtimestamp(time.time(), tz) if running_loop() else real["now"].__get__(None, cls)(tz)
        )
        return moment

    def utcnow(cls: type[dt.datetime]) -> dt.datetime:
        return cls.now(dt.UTC).replace(tzinfo=None)

    def put(chosen: dict[str, Any]) -> None:
        methods.update(chosen)
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))

    put({"now": classmethod(now), "utcnow": classmethod(utcnow)})
    undo.callback(put, real)


def _pin_aiokafka(undo: ExitStack) -> None:
    """Pass the time to aiokafka's compiled record builder. Without it, the builder reads the real clock."""
    module = sys.modules.get("aiokafka.producer.message_accumulator")
    if module is None:
        return
    append = module.BatchBuilder.append

    def stamped(self: Any, *, timestamp: int | None, **record: Any) -> Any:
        if timestamp is None and running_loop():
            timestamp = int(time.time() * 1000)
        return append(self, timestamp=timestamp, **record)

    _replace(undo, module.BatchBuilder, "append", stamped)
