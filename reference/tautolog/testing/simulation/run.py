"""One run of a simulated test. A seed or a plan decides all random choices in it."""

from __future__ import annotations

import asyncio
import gc
import inspect
import logging
import os
import sys
import traceback
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from hashlib import blake2b
from pathlib import Path
from typing import Any, Final, NamedTuple

import attrs

from tautolog.common.descriptors import raise_limit
from tautolog.core.broker import Broker
from tautolog.drawing.watching import Watch
from tautolog.protocol.codec import compiled
from tautolog.sim.blame import SimulatorError
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import NAMES, Fault
from tautolog.sim.process import NodeFailed
from tautolog.sim.scheduler import SECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World
from tautolog.testing.application.check import BLIND_SPOTS, chosen
from tautolog.testing.simulation.blocking import never_awaited
from tautolog.testing.simulation.programs import Launcher, Prepared
from tautolog.testing.simulation.runtime import anyio_threads, loading
from tautolog.testing.simulation.runtime.application import Application, Launch
from tautolog.testing.simulation.runtime.folder import Folder
from tautolog.testing.simulation.runtime.injector import DEFAULT, KILLED, Injector
from tautolog.testing.simulation.runtime.pinning import pinned, replace_everywhere, running_loop
from tautolog.testing.simulation.runtime.stdlib import (
    files,
    locks,
    logs,
    machine,
    selecting,
    signals,
    sockets,
    sqlite,
    state,
    threads,
)
from tautolog.testing.simulation.runtime.threads import leave_process
from tautolog.testing.simulation.runtime.unsupported import (
    CannotSimulate,
    missing_extra,
    place_of,
    refuse,
    refuse_library,
)
from tautolog.testing.simulation.world import TEST, SimulatedWorld

_pins: list[AbstractContextManager[None]] = []
"""Keeps clocks and random numbers pinned until this process ends."""

Test = Callable[..., object]
"""A plain function, or an `async def`. It gets the world, and the inputs by name."""

LOG_LINES: Final = 40


class TimeLimit(AssertionError):  # noqa: N818  # named after what happened
    """A test did not end within the simulated time."""


class MissingAwaitError(AssertionError):
    """An async test has called a method of the world, and has not awaited it."""


@attrs.frozen
class Settings:
    """The arguments of `@simulated`.

    Attributes:
        seeds: the number of seeds to run, starting at 0, or a range of seeds; 100 by default.
        faults: the kinds of faults that a seed may draw.
        fault_seconds: the length of the fault injection period, which starts when the first host runs a program; 30 by default.
        most_faults: the maximum number of faults in that period; 8 by default.
        limit_seconds: the simulated time after which a test fails; 1800 by default.
        shared: modules and libraries that the test and all hosts share. Killing a host does not reset them.
        processors: the number of processors per host. By default, each seed draws a number.
        separate: modules and packages that the test imports although each host has its own copy.
        allow: `blind-spots` accepts [the doubts](simulated-python.md#doubts) that no other argument settles.
        inputs: Hypothesis strategies for [further arguments of the test](simulated-python.md#inputs), by name.

    """

    seeds: int | range = 100
    faults: Sequence[str] = DEFAULT
    fault_seconds: float = 30.0
    most_faults: int = 8
    limit_seconds: float = 1800.0
    shared: Sequence[str] = ()
    processors: int | None = None
    separate: Sequence[str] = ()
    allow: str | Sequence[str] = ()
    inputs: Mapping[str, Any] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        for name in ("seeds", "most_faults", *(() if self.processors is None else ["processors"])):
            value = getattr(self, name)
            count = len(value) if name == "seeds" and isinstance(value, range) else value
            if not isinstance(count, int) or count < 1:
                raise ValueError(f"{name} must be a number of at least 1, as in @simulated({name}=10), not {value!r}")
        for option, names in ("shared", self.shared), ("separate", self.separate):
            if isinstance(names, str | bool) or not all(isinstance(name, str) for name in names):
                raise ValueError(f"{option}={names!r}: expected a list of module names")
        if both := [name for name in self.shared if name in self.separate]:
            raise ValueError(f"{both[0]} is in shared= and in separate=: a module has either one copy or several")
        if not all(map(NAMES.key, self.faults)):
            raise ValueError(f"faults={self.faults!r}: expected a list with some of {NAMES}")
        chosen(self.allow, [BLIND_SPOTS], "allow")
        if self.inputs != {} and not _are_strategies(self.inputs):
            raise ValueError(f"inputs={self.inputs!r}: expected a dict with a Hypothesis strategy for each argument")


def _are_strategies(inputs: object) -> bool:
    from hypothesis.strategies import SearchStrategy  # noqa: PLC0415  # other tests need no Hypothesis

    return isinstance(inputs, Mapping) and all(isinstance(value, SearchStrategy) for value in inputs.values())


class Conditions(NamedTuple):
    """What decides a run. Without `faults`, the seed draws them."""

    seed: int
    faults: Sequence[Fault] | None = None
    inputs: dict[str, Any] | None = None


@attrs.frozen
class Result:
    """The result of one run. It consists of JSON values only, because it comes from another process."""

    seed: int
    digest: str
    seconds: float
    """The simulated time of the run."""
    faults: list[dict[str, Any]]
    error: str = ""
    """The name of the exception that ended the test, and its place in the test. Empty if the test passed."""
    text: str = ""
    """The traceback of that exception."""
    log: list[str] = attrs.field(factory=list)
    codecs: list[list[list[int]]] = attrs.field(factory=lambda: [[], []])
    """The codecs that the run compiled. Later runs need not compile them again."""
    picture: str = ""
    """The HTML page of a failed run, if it was drawn."""
    skipped: str | None = None
    """The reason, if the test called `pytest.skip`."""
    doubts: list[str] = attrs.field(factory=list)
    """What may make the test pass although it should fail."""
    files: list[str] = attrs.field(factory=list)
    """The modules that the run has read. Later runs need not read them again."""
    inputs: dict[str, Any] = attrs.field(factory=dict)
    """The inputs as they were before the run, which may have changed them."""


class _Log(logging.Handler):
    """Keeps the last lines that the programs logged, with the simulated time and the host. `captures` get all records."""

    def __init__(self, world: World, captures: Sequence[logging.Handler]) -> None:
        super().__init__(logging.NOTSET if captures else logging.WARNING)
        self._captures = captures
        self.lines: deque[str] = deque(maxlen=LOG_LINES)
        self._kills: list[str] = []
        self._world = world

    def last_lines(self) -> list[str]:
        """The last lines, and each earlier one that says where a program was killed."""
        return [*(line for line in self._kills if line not in self.lines), *self.lines]

    def emit(self, record: logging.LogRecord) -> None:
        """Keep one line of a program."""
        try:
            text = f"{record.name}: {record.getMessage()}"
        except Exception:  # noqa: BLE001  # as in Python's own handlers, a wrong format does not end the program
            self.handleError(record)
            return
        for handler in self._captures:
            if record.levelno >= handler.level:
                handler.emit(record)
        if record.levelno >= logging.WARNING:
            loop = running_loop()
            self.add(TEST if loop is None else loop.process.name, record.levelname.lower(), text)

    def add(self, process: str, level: str, text: str) -> None:
        self.lines.append(f"{self._world.now_ns / SECOND:9.3f} s  {process} {level}: {text}")
        if text.startswith(KILLED):
            self._kills.append(self.lines[-1])


def _captures(test: Prepared) -> list[logging.Handler]:
    """The handlers of pytest, if the test or one of its fixtures has the fixture `caplog`."""
    if "caplog" not in {*inspect.signature(test.function).parameters, *test.imports.fixtures}:
        return []
    return [one for one in logging.root.handlers if type(one).__name__ == "LogCaptureHandler"]


def processors_of(settings: Settings, seed: int) -> int:
    """The number of processors in a run. A test can also choose it with a patch of `os.cpu_count`."""
    patched = None if inspect.isbuiltin(os.cpu_count) else os.cpu_count()
    return settings.processors or patched or Seeded(seed).stream("processors").pick(machine.PROCESSORS)


def _simulate_python(world: World, launcher: Launcher, folder: Folder, log: _Log, processors: int) -> None:
    """Connect Python and its libraries to this world, for the rest of this process."""
    sys.path[:] = map(os.path.abspath, sys.path)
    folder.enter()
    _pins.append(pinned(world))
    _pins[0].__enter__()
    gc.disable()
    raise_limit()  # all hosts have their files in this process, and those of a killed one keep their numbers
    locks.install()
    logs.install(log)
    signals.install()
    machine.install(folder.path.parent, processors)
    files.install(folder)
    sqlite.install(folder)
    replace_everywhere(
        ExitStack(), threads.install() | sockets.install() | selecting.install() | refuse(folder.project)
    )
    state.install()
    anyio_threads.install()
    launcher.modules.on_library = _on_library
    launcher.install()


def _on_library(name: str) -> None:
    refuse_library(name)
    if name == anyio_threads.BACKEND:
        anyio_threads.install()


def run(test: Prepared, settings: Settings, conditions: Conditions, place: Path, *, drawn: bool = False) -> Result:
    """Run a test once, in the empty folder `place`. This process cannot be used for anything else afterwards."""
    seed, plan, inputs = conditions
    world = World(Seeded(seed))
    world.observers.add(TEST)
    log = _Log(world, _captures(test))
    logging.root.handlers[:] = [log]
    world.on_report = lambda process, level, text: log.add(process, level, text) if level != "info" else None
    kinds = [NAMES.require(name, "faults") for name in settings.faults]
    injector = Injector(world, kinds, settings.fault_seconds, settings.most_faults, plan)
    watch = Watch()
    if drawn:
        watch.attach(world)
    folder = Folder(place, Path.cwd())
    launcher = Launcher(test, settings.shared, settings.separate, folder, injector.at_effect)
    simulated = SimulatedWorld(world, injector, watch.make_broker if drawn else Broker, launcher)
    main = Application(world.machine(TEST), TEST, Launch(lambda: test.function(simulated, **(inputs or {}))))
    world.add(main)
    error: BaseException | None = None
    _simulate_python(world, launcher, folder, log, processors_of(settings, seed))
    main.start()
    assert main.main is not None
    try:
        if not world.run_for(int(settings.limit_seconds * 1000), main.main.done):
            error = TimeLimit(
                f"the test did not finish within {settings.limit_seconds:g} simulated seconds; {_waits(main)}{_threads(world)}"
            )
        else:
            world.run_for(0)  # raises `CannotSimulate`, even if a library has caught it
            error = main.exited or main.main.exception() or _missing_await()
    except (NodeFailed, SimulatorError, CannotSimulate, asyncio.CancelledError) as failure:
        error = failure
    leave_process()
    launcher.modules.end_all()
    os.chdir(folder.project)
    error = missing_extra(error) or error
    restarted = any(isinstance(one, Application) and one.runs > 1 for one in world.processes.values())
    if error is not None and _is_skip(error):
        return Result(seed, _digest(world), world.now_ns / SECOND, [], skipped=str(error))
    picture = ""
    if drawn and error is not None:
        from tautolog.testing.simulation.picture import draw  # noqa: PLC0415  # it loads the checkers and the models

        picture = draw(watch, injector.struck, world.now_ns, error)
    return Result(
        seed=seed,
        digest=_digest(world),
        seconds=world.now_ns / SECOND,
        faults=[fault.as_json() for fault in injector.struck],
        error="" if error is None else _name(error),
        text="" if error is None else _describe(error, launcher.notes(restarted=restarted)),
        log=log.last_lines() if error is not None else [],
        codecs=compiled(),
        picture=picture,
        doubts=launcher.doubts(with_blind_spots=BLIND_SPOTS not in settings.allow),
        files=loading.read,
    )


def _missing_await() -> MissingAwaitError | None:
    if calls := never_awaited():
        return MissingAwaitError(f"the test never awaits {calls[0].__name__}(), so that call has done nothing")
    return None


def _is_skip(error: BaseException) -> bool:
    import pytest  # noqa: PLC0415  # a test can also be called without pytest's session

    return isinstance(error, pytest.skip.Exception)


def _digest(world: World) -> str:
    """A hash of all bytes that travelled between the hosts, of their times, and of the brokers' disks."""
    disks = [one.disk.digest() for one in world.processes.values() if isinstance(one, ServerProcess)]
    seen = (world.network.checksum, world.now_ns, world.scheduler.executed, disks)
    return blake2b(repr(seen).encode(), digest_size=16).hexdigest()


def _waits(process: Application) -> str:
    """The line of the test that waits."""
    if process.loop.threads.main.job is not None:
        return f"it is waiting in {place_of(process.loop.threads.main.frame)[0]}"
    frames = [] if process.main is None else process.main.get_stack()
    if not frames:
        return "it waits"
    return f"it is waiting in line {frames[-1].f_lineno} of {frames[-1].f_code.co_name}"


def _threads(world: World) -> str:
    """The lines at which the threads of the hosts wait, because they may show a deadlock."""
    hosts = [one for one in world.processes.values() if isinstance(one, Application) and one.is_alive]
    return "".join(
        f"\n  {host.name}, {thread.handle.name if thread.handle else 'MainThread'}: {line}"
        for host in hosts
        for thread in host.loop.threads.alive
        if thread.job is not None
        and (host.name != TEST or thread is not host.loop.threads.main)
        and (line := place_of(thread.frame)[0])
    )


def _name(error: BaseException) -> str:
    """The exception and its first line in the test. Two runs with the same name probably have the same cause."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if "/tautolog/" not in frame.filename]
    return f"{type(error).__name__}:{frames[0].lineno if frames else 0}"


def _describe(error: BaseException, notes: list[str]) -> str:
    """The traceback as pytest shows it with `--tb=short`."""
    lines = [f"Note: {note}" for note in notes]
    calls = traceback.extract_tb(error.__traceback__)
    if any(call.name in {"assume", "reject"} and "/hypothesis/" in call.filename for call in calls):
        lines.append("Note: a seed has only one example. Write the condition as .filter() of its strategy in inputs=.")
    if isinstance(error, (CannotSimulate, TimeLimit, MissingAwaitError)):
        return "\n".join([str(error), *(lines if isinstance(error, TimeLimit) else ())])
    import pytest  # noqa: PLC0415  # a test can also be called without pytest's session

    trace = error.__traceback__
    while trace and trace.tb_next and trace.tb_frame.f_globals.get("__name__", "").startswith("tautolog."):
        trace = error.__traceback__ = trace.tb_next  # these frames only start the test
    text = str(pytest.ExceptionInfo.from_exception(error).getrepr(style="short", abspath=False))
    return "\n".join([text, *lines])
