"""Runs collected tests in a fork, with one mutant or with none, and ends the fork if a test hangs."""

from __future__ import annotations

import json
import os
import resource
import select
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple, NoReturn

import psutil
import pytest

from benchmarks.bugs.switching import STATE

HANGS = "it does not end"
_MAX_BYTES = 8 << 30


class Outcome(NamedTuple):
    """The result of one test. `reached` says for each mutant that it has reached whether that would have differed."""

    failure: str
    seconds: float
    reached: dict[str, bool]


class ForkedTests:
    """The tests of a session, which are known by their indexes. It is a plugin of pytest."""

    def __init__(self, items: Sequence[pytest.Item], mutants: Sequence[str]) -> None:
        self._items = items
        self._mutants = mutants
        self._failure = ""

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and not self._failure:
            self._failure = report.longreprtext or "it fails"

    def run(self, limits: dict[int, float], mutant: str | None = None) -> list[Outcome]:
        """Run these tests in order, each for at most its seconds. The last outcome is the first failure, if any."""
        reading, writing = os.pipe()
        with TemporaryDirectory() as folder:
            if not (child := os.fork()):
                self._be_child(list(limits), mutant, Path(folder), writing)
            os.close(writing)
            try:
                return list(_outcomes(reading, list(limits.values())))
            finally:
                os.close(reading)
                _kill_family(child)

    def _be_child(self, tests: Sequence[int], mutant: str | None, folder: Path, pipe: int) -> NoReturn:
        try:
            os.setsid()
            if mutant is not None:  # an endless loop may fill the memory
                resource.setrlimit(resource.RLIMIT_DATA, (_MAX_BYTES, _MAX_BYTES))
            STATE.begin(folder / "mutants", self._mutants, mutant)
            items = [self._items[test] for test in tests]
            with os.fdopen(pipe, "w", encoding="ascii") as results:
                for item, following in zip(items, [*items[1:], None], strict=True):
                    start = time.monotonic()
                    item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
                    outcome = Outcome(self._failure, time.monotonic() - start, STATE.take())
                    print(json.dumps(outcome), file=results, flush=True)
                    if outcome.failure:
                        break
            signal.pause()  # the parent finds the processes of the tests only while this one lives
        finally:
            os._exit(0)


def _outcomes(pipe: int, limits: Sequence[float]) -> Iterator[Outcome]:
    unread = b""
    for limit in limits:
        while b"\n" not in unread:
            if not select.select([pipe], [], [], limit)[0]:
                yield Outcome(HANGS, limit, {})
                return
            if not (data := os.read(pipe, 1 << 16)):
                yield Outcome("it ends its process", 0, {})
                return
            unread += data
        line, _, unread = unread.partition(b"\n")
        outcome = Outcome(*json.loads(line))
        yield outcome
        if outcome.failure:
            return


def _kill_family(child: int) -> None:
    """Its process group has the orphans, and its descendants include those in other groups."""
    for process in [*psutil.Process(child).children(recursive=True), psutil.Process(child)]:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group that has only zombies
        os.killpg(child, signal.SIGKILL)
    os.waitpid(child, 0)
