"""The drill of long work: jobs in slices, the line of long requests, and the backlog of a coordinator.

* A step does no more work than its budget, and no job waits for all the others.
* The requests of a connection end in their order, each once. One that waits for the disk, or fails, holds up no other connection.
* A backlog repeats each attempt until it succeeds, also after an exception.
* Timers run in their order, a limited number in each step.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.core.coordinator.backlog import RETRY_MS, Attempt, Backlog
from tautolog.core.partition.turns import Turns
from tautolog.core.runtime.disk_reads import Pause
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Disconnect, DiskRead, Peer
from tautolog.core.runtime.ports import Extent
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Timer, Timers
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_PIECE: Final = 4000
_READ_MS: Final = 200
"""All other work of the drill needs less time."""


class _RequestFailed(Exception):  # noqa: N818  # the drill plays a bug with it
    pass


class WorkDrill(FakeRuntime):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {})
        self._stream = stream
        self._spent: Counter[int] = Counter()
        self._disconnected: list[int] = []
        self._read_ends_ms: dict[Extent, int] = {}

    def contain(self, what: str, error: Exception) -> None:
        """Only the failures that the drill plays are contained."""
        if not isinstance(error, _RequestFailed):
            super().contain(what, error)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self._jobs()
        self._requests()
        self._fair_line()
        self._backlog()
        self._timers()

    def _pass(self, duration_ms: int) -> None:
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.run(5)
            effects, self.outbox[:] = list(self.outbox), []
            for effect in effects:
                if type(effect) is DiskRead:
                    self._read_ends_ms[effect.extent] = self.now_ms + _READ_MS
                elif type(effect) is Disconnect:
                    self._disconnected.append(effect.peer.connection)
            for extent in [one for one, at_ms in self._read_ends_ms.items() if at_ms <= self.now_ms]:
                del self._read_ends_ms[extent]
                self.disk_answered(self.now, extent, timed_out=False)

    def _working(self, pieces: int, path: str = "", *, fails: bool = False) -> Work:
        """With a `path`, it needs the disk after its first piece."""
        for number in range(pieces):
            self._spent[self.now_ms] += _PIECE
            yield _PIECE
            if path and not number:
                pause = Pause(1)
                pause.extent, pause.again = Extent(path, 0, 1), False
                yield pause
                if pause.read is None or not pause.read.ended:
                    fail("work continues before its read has ended, so it waits for the disk", Guarantee.LIMITS)
        if fails:
            raise _RequestFailed

    def _jobs(self) -> None:
        stream, began_ms, ended_ms = self._stream, self.now_ms, dict[int, int]()

        def job(number: int, pieces: int, path: str) -> Work:
            yield from self._working(pieces, path)
            ended_ms[number] = self.now_ms - began_ms

        plans = [(200, ""), *((stream.between(1, 6), stream.pick(["", "", "a", "b"])) for _ in range(8))]
        jobs = [self.slices.start("a job", job(number, *plan)) for number, plan in enumerate(plans)]
        self._pass(5)
        cancelled = stream.pick([number for number, one in enumerate(jobs) if one.running and number] or [-1])
        if cancelled > 0:
            jobs[cancelled].cancel()
        self._pass(2 * _READ_MS)
        expect("the jobs that have ended", set(ended_ms), set(range(len(jobs))) - {cancelled}, Guarantee.PROGRESS)
        for number, took_ms in ended_ms.items():
            if number and not plans[number][1] and took_ms >= ended_ms[0]:
                fail("a short job waits for the end of a long one", Guarantee.PROGRESS)
        if (most := max(self._spent.values())) > self.limits.slice_cost + _PIECE:
            fail(f"one step does work with a cost of {most}", Guarantee.LIMITS)
        expect("whether work is left", self.slices.busy, False, Guarantee.PROGRESS)  # the expected value

    def _requests(self) -> None:
        stream, turns = self._stream, Turns(self)
        sent: dict[int, list[int]] = {connection: [] for connection in range(4)}
        ended: dict[int, list[int]] = {connection: [] for connection in sent}
        failing: list[int] = []
        for number in range(16):
            connection, pieces = stream.below(4), stream.pick([1, 1, 6])
            fails = connection == 1 and pieces > 1 and stream.below(2) == 0
            (failing if fails else sent[connection]).append(connection if fails else number)
            path = f"file-{number}" if connection == 0 and len(sent[0]) in {1, 3} else ""
            then = partial(ended[connection].append, number)
            if turns.now_or_later(Peer(connection, "/client"), partial(self._working, pieces, path, fails=fails), then):
                then()
            self._pass(stream.pick([0, 0, 5]))
        self._pass(_READ_MS // 2)
        for connection in (1, 2, 3):
            expect(
                f"the ended requests of connection {connection}", ended[connection], sent[connection], Guarantee.RUNS
            )
        self._pass(3 * _READ_MS)
        expect("the ended requests of a connection that needs the disk", ended[0], sent[0], Guarantee.RUNS)
        expect("the connections that were ended", self._disconnected, failing, Guarantee.ANSWERED)
        expect("the connections that still wait", list(turns.waiting), [], Guarantee.PROGRESS)

    def _fair_line(self) -> None:
        turns, ended = Turns(self), list[int]()
        for connection in (0, 0, 0, 1, 1, 2):
            turns.now_or_later(
                Peer(connection, "/client"), partial(self._working, 9), partial(ended.append, connection)
            )
        self.run(_READ_MS)
        expect("the order in which connections have their turns", ended, [0, 1, 2, 0, 1, 0], Guarantee.LIMITS)

    def _timers(self) -> None:
        stream, timers = self._stream, Timers(NodeLimits(timers_at_once=3))
        waiting, ran = list[tuple[int, int, Timer]](), list[int]()
        for now_ms in range(30):
            for _ in range(stream.below(6)):
                at_ms, number = now_ms + stream.between(-1, 2), timers.count
                insort(waiting, (at_ms, number, timers.at(at_ms, partial(ran.append, number))))
            if waiting and stream.below(2):
                waiting.pop(stream.below(len(waiting)))[2].cancel()
            due = [number for at_ms, number, _ in waiting[:3] if at_ms <= now_ms]
            del waiting[: len(due)], ran[:]
            for action in timers.due(now_ms):
                action()
                if stream.below(6) == 0:  # a timer that a timer sets waits for the next millisecond
                    insort(waiting, (now_ms + 1, timers.count, timers.at(now_ms, partial(ran.append, timers.count))))
            expect("the list of the timers of a step", ran, due, Guarantee.PROGRESS)
            expect("the next deadline", timers.next_deadline(), waiting[0][0] if waiting else None, Guarantee.PROGRESS)

    def _backlog(self) -> None:
        stream, tries = self._stream, Counter[int]()
        errors = [ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_ENOUGH_REPLICAS]
        plans = [
            [*stream.some(errors, 500_000), stream.pick([ErrorCode.NONE, ErrorCode.NOT_COORDINATOR])] for _ in range(9)
        ]

        def attempt(key: int) -> Attempt:
            yield from self._working(stream.between(1, 3), fails=key < 0)
            tries[key] += 1
            return plans[key][min(tries[key], len(plans[key])) - 1]

        backlog = Backlog(self, "a backlog", attempt, partial(tries.update, [-1]))
        backlog.add([-1])
        self.run(5)
        expect("how often the owner of a backlog learns of an exception", tries[-1], 1, Guarantee.PROGRESS)
        for first in range(0, len(plans), 3):
            backlog.add(range(first, first + 3))
            self.run(stream.pick([0, 1, RETRY_MS // 2, 4 * RETRY_MS]))
        self.run(4 * RETRY_MS)
        found = [tries[key] for key in range(len(plans))]
        expect("the number of attempts for each write", found, list(map(len, plans)), Guarantee.PROGRESS)
