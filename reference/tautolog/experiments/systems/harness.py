"""Compares servers under one load. Every comparison of brokers uses it: `tautolog experiment systems` and `python -m benchmarks`.

Each server is first warmed with the load itself, and a JVM until it `is_steady`, because it is several times slower before it has compiled
its code. Then the servers take turns, in an order that changes with each round, so that a machine whose speed changes favours none.
A turn begins when the data of the last turn is deleted, no page is dirty, and the servers are idle.
A server that fails gets no more turns, and the others continue.
"""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol, Self, TypeAlias

import attrs

from tautolog.experiments.systems import usage
from tautolog.local.process import until

CORES: Final = "server, cores"
"""The figure for the processor time that the server uses in a second."""
WARM_TURN_S: Final = 1.0
STEADY_GAIN: Final = 1.05
"""A server is still getting faster if its last two turns beat all earlier ones by more than this factor."""
STEADY_COMPILER_CORES: Final = 0.1
"""A server is also not warm while it needs more than this part of a core to compile its code."""
NARROW: Final = 1.15
"""Ranges that overlap show equal systems only if all of them together lie within this factor."""
MORE_ROUNDS: Final = 3
"""An unclear comparison gets up to so many times its rounds."""
IDLE_CORES: Final = 0.2
IDLE_WINDOW_S: Final = 0.05
IDLE_WAIT_S: Final = 1.0
DELETE_WAIT_S: Final = 5.0
LEFT_BYTES: Final = 32 << 20
"""The stored bytes that may remain of a turn, for example in a log of metadata."""
MAX_STORED_BYTES: Final = 8 << 30
"""A server that holds more between turns does not delete its data, and would fill the disk."""


class Server(Protocol):
    """The running processes of one system."""

    @property
    def folder(self) -> Path:
        """The folder with its data."""

    @property
    def compiles(self) -> bool:
        """Whether the server compiles its code under load, and so needs more than one turn to become warm."""

    def pids(self) -> list[int]:
        """The ids of its processes."""


@attrs.frozen
class Work:
    """What a turn has done and checked. `payload_bytes` counts values before compression. `figures` has what is not a rate of these."""

    records: int = 0
    payload_bytes: int = 0
    requests: int = 0
    figures: Mapping[str, float] = attrs.Factory(dict)


@attrs.frozen
class Sample:
    """One turn: its work, its length, and the processor time of the server, of its compiler, of the client and of all other programs."""

    work: Work
    seconds: float
    server_s: float
    compiler_s: float
    client_s: float
    other_s: float
    memory_mb: float

    def figure(self, name: str) -> float:
        """Return a figure by its name, which ends with its unit."""
        work = self.work
        counts = {"MB/s": work.payload_bytes / 1e6, "records/s": work.records, "requests/s": work.requests}
        counts[CORES] = self.server_s
        return counts[name] / self.seconds if name in counts else work.figures[name]


def more_is_better(figure: str) -> bool:
    """Whether a figure is a rate. The others are times, cores, or counts of failures."""
    return figure.endswith("/s")


class Spread(NamedTuple):
    """The median of some turns, and their range."""

    median: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Self:
        """Summarize at least one value."""
        return cls(statistics.median(values), min(values), max(values))


@attrs.define
class Series:
    """The turns of one server under one load. `steady` says whether the warm-up reached its goal; None if it has none."""

    warm_up: list[Sample] = attrs.Factory(list)
    steady: bool | None = None
    turns: list[Sample] = attrs.Factory(list)
    error: str | None = None

    def spread(self, figure: str) -> Spread:
        """Summarize a figure of the measured turns.

        From six turns on, the range leaves out the extremes, or more rounds could only widen it. It is about as likely to contain the
        true median as the range of three turns, which does so in three of four runs.
        """
        values = sorted(turn.figure(figure) for turn in self.turns)
        extremes = max(len(values) // 3 - 1, 0)
        return Spread.of(values[extremes : len(values) - extremes])


def leaders(spreads: Mapping[str, Spread], figure: str) -> list[str] | None:
    """Return the best system and the systems that equal it.

    None means that the ranges of the systems overlap, but are too wide to call the systems equal.
    """
    best = spreads[(max if more_is_better(figure) else min)(spreads, key=lambda name: spreads[name].median)]
    near = {name: one for name, one in spreads.items() if one.low <= best.high and one.high >= best.low}
    is_narrow = max(one.high for one in near.values()) <= NARROW * min(one.low for one in near.values())
    return list(near) if len(near) == 1 or is_narrow else None


class Meter:
    """A load puts its measured part into `with meter:`. Connecting, checking and deleting stay outside."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def __enter__(self) -> None:
        pids = self._server.pids()
        self._compiler = usage.compiler_s(pids)
        self._processes = usage.processor_s(pids)
        self._machine = usage.machine_s()
        self._client = time.process_time()
        self._began = time.perf_counter()

    def __exit__(self, *error: object) -> None:
        seconds = time.perf_counter() - self._began
        client_s = time.process_time() - self._client
        machine_s = usage.growth(self._machine, usage.machine_s())
        pids = self._server.pids()
        server_s = usage.growth(self._processes, usage.processor_s(pids))
        compiler_s = usage.growth(self._compiler, usage.compiler_s(pids))
        other_s = max(0.0, machine_s - server_s - client_s)
        self._used = seconds, server_s, compiler_s, client_s, other_s, usage.memory_mb(pids)

    def sample(self, work: Work) -> Sample:
        """Join the work of a turn with what it has used."""
        return Sample(work, *self._used)


Turn: TypeAlias = Callable[[float, Meter], Work]
"""Sends load for about so many seconds, checks that all counted work was done, and deletes its data."""
Load: TypeAlias = Callable[[Any], AbstractContextManager[Turn]]
"""Prepares a server for the turns of a comparison, and cleans up after them."""


def without_preparation(turn: Callable[[Any, float, Meter], Work]) -> Load:
    """Make a load of a function that needs nothing but the server."""
    return lambda server: nullcontext(partial(turn, server))


class Plan(NamedTuple):
    """The length of a turn, the turns of each server, and the longest warm-up. With `warm_s=None` there is no warm-up."""

    seconds: float
    rounds: int
    warm_s: float | None


def is_steady(warm_up: Sequence[Sample], figure: str) -> bool:
    """Whether the last two turns were not clearly better than the best one before, and the compiler had little to do in them."""
    if len(warm_up) < 3:
        return False
    *earlier, before_last, last = (turn.figure(figure) for turn in warm_up)
    if more_is_better(figure):
        improves = max(before_last, last) > STEADY_GAIN * max(earlier)
    else:
        improves = STEADY_GAIN * min(before_last, last) < min(earlier)
    compiler_cores = sum(turn.compiler_s for turn in warm_up[-2:]) / sum(turn.seconds for turn in warm_up[-2:])
    return not improves and compiler_cores <= STEADY_COMPILER_CORES


def compare(
    load: Load,
    figure: str,
    servers: Mapping[str, Server],
    plan: Plan,
    report: Callable[[str, str, Sample], None] = lambda _name, _phase, _sample: None,
) -> dict[str, Series]:
    """Warm the servers until `figure` is steady, and measure them in turns. `report` gets each turn when it ends.

    While the result is unclear, the time that the warm-up has left goes to more rounds.
    """
    found = {name: Series() for name in servers}
    turns: dict[str, Turn] = {}

    def take_turn(name: str, phase: str, seconds: float) -> Sample:
        sample = _take_turn(turns[name], seconds, servers[name], list(servers.values()))
        report(name, phase, sample)
        return sample

    def is_unclear() -> bool:
        spreads = {name: one.spread(figure) for name, one in found.items() if one.error is None and one.turns}
        return bool(spreads) and leaders(spreads, figure) is None

    with ExitStack() as stack:
        began = time.monotonic()
        for name, server in servers.items():
            series = found[name]
            stack.enter_context(_noting_failure(series))  # of the cleanup
            with _noting_failure(series):
                turns[name] = stack.enter_context(load(server))
                if plan.warm_s is not None:
                    turn = partial(take_turn, name, "warm-up", min(WARM_TURN_S, plan.seconds))
                    _warm(series, turn, figure, plan.warm_s if server.compiles else None)
        names = list(servers)
        spare_s = (plan.warm_s or 0) - (time.monotonic() - began)
        for number in range(MORE_ROUNDS * plan.rounds):
            if number <= plan.rounds:
                began = time.monotonic()
            if number >= plan.rounds and not (time.monotonic() - began < spare_s and is_unclear()):
                break
            first = number % max(1, len(names))
            for name in names[first:] + names[:first]:
                if found[name].error is None:
                    with _noting_failure(found[name]):
                        found[name].turns.append(take_turn(name, f"round {number + 1}", plan.seconds))
    return found


def _warm(series: Series, take_turn: Callable[[], Sample], figure: str, longest_s: float | None) -> None:
    """Take one turn. With `longest_s`, continue until the server is steady or this time is over."""
    began = time.monotonic()
    series.warm_up.append(take_turn())
    if longest_s is not None:
        while not is_steady(series.warm_up, figure) and time.monotonic() - began < longest_s:
            series.warm_up.append(take_turn())
        series.steady = is_steady(series.warm_up, figure)


def _take_turn(turn: Turn, seconds: float, server: Server, everyone: Sequence[Server]) -> Sample:
    stored = usage.stored_bytes(server.folder)
    if stored > MAX_STORED_BYTES:
        raise OSError(
            f"{server.folder} still holds {stored / 1e9:.1f} GB from earlier measurements, "
            "so this one stops before the disk fills up: check why the server does not delete its data"
        )
    os.sync()
    _await_idle([pid for one in everyone for pid in one.pids()])
    meter = Meter(server)
    try:
        return meter.sample(turn(seconds, meter))
    finally:  # the next sync then finds nothing to write, because the pages of deleted files are dropped
        until(lambda: usage.stored_bytes(server.folder) < stored + LEFT_BYTES, DELETE_WAIT_S)


def _await_idle(pids: Sequence[int]) -> None:
    def idle() -> bool:
        before = usage.processor_s(pids)
        time.sleep(IDLE_WINDOW_S)
        return usage.growth(before, usage.processor_s(pids)) <= IDLE_CORES * IDLE_WINDOW_S

    until(idle, IDLE_WAIT_S)


@contextmanager
def _noting_failure(series: Series) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # noqa: BLE001  # each client library has its own errors, and none may end the other series
        series.error = series.error or (str(error) if isinstance(error, OSError) else repr(error))
