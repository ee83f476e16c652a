"""The drill of the disk probe: a played disk has each kind of problem and of harmless trouble, in any order.

* Harmless trouble is never a problem: slow syncs, single errors, errors of the process, and just enough room.
* Each problem begins in the round that the table of `net/disk/disk_probe.py` says, and lasts as long as any of its cause.
* It ends after exactly the good rounds that its relapses demand. Clients are sent away only in a stall, and only to a working broker.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, cast

import attrs

from support.drills.expecting import expect, fail
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.disk_state import DiskProblem, DiskProblemKind
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import RegisterBrokerRecord
from tautolog.net.disk.disk_probe import FORGOTTEN_ROUNDS, GOOD_ROUNDS, HUNG, ROUNDS, DiskProbe
from tautolog.sim.choices import Stream
from tautolog.sim.disk import ROOT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.loop import as_running_loop

_MIB: Final = 1 << 20
_SIZES: Final = ((16 * _MIB, _MIB, 2 * _MIB), (1000 * _MIB, 2 * _MIB, 20 * _MIB), (1 << 40, 2 * _MIB, 256 * _MIB))
"""The size of a disk, the least room with which it works, and the room with which it works again."""


@attrs.define(eq=False)
class _Sync:
    done: list[int] = attrs.field(factory=list)


@attrs.frozen
class _Disk:
    """What the disk does in a round. If it is `busy`, a sync ends. If it `hangs`, the small write does not."""

    free: int = 1 << 40
    missing: int = 0
    error: int = 0
    busy: bool = False
    hangs: bool = False
    refuses: bool = False
    sync: _Sync | None = None


class ProbeDrill:
    """One drill. It plays the broker, the server, the storage, the system and the event loop."""

    def __init__(self, stream: Stream) -> None:
        self._size, self._least, self._ample = stream.pick(_SIZES)
        self._stream, self._disk, self._image = stream, _Disk(), Image()
        self._timers: list[Callable[[], None]] = []
        self._threads: list[Callable[[], None]] = []
        self._released: list[bool] = []
        self._good, self._needed = FORGOTTEN_ROUNDS, 0
        self._state = SimpleNamespace(problem=None, space=(0, 0), change=self._change)
        self._storage: Any = SimpleNamespace(
            keep=bool, refill=self._refill, missing_bytes=0, refusal=None, ended_syncs=0
        )
        broker: Any = SimpleNamespace(
            node_id=1, config=BrokerConfig({}), image=self._image, disk=self._state, durable=lambda _, then: then()
        )
        server: Any = SimpleNamespace(stopping=False, release_clients=lambda: self._released.append(True))
        server.driver = SimpleNamespace(step=lambda step: step(None))
        system: Any = SimpleNamespace(space=lambda _: (self._size, self._disk.free), try_write=self._write)
        loop: Any = SimpleNamespace(call_later=lambda _, then: self._timers.append(then), run_in_executor=self._submit)
        with as_running_loop(loop):
            DiskProbe(broker, server, cast("Any", self._storage), ROOT, system)

    def _change(self, problem: DiskProblem | None) -> None:
        self._state.problem = problem

    def _refill(self) -> None:
        self._storage.missing_bytes = self._disk.missing

    def _write(self, _root: str) -> None:
        if self._size and self._disk.free < self._least:
            fail("the probe takes the last bytes of a disk", Guarantee.LIMITS)
        if self._disk.error:
            raise OSError(self._disk.error, "the drill refuses this write")

    def _submit(self, _threads: object, work: Callable[[], object]) -> object:
        future = SimpleNamespace(result=work)
        future.add_done_callback = lambda then: self._threads.append(partial(then, future))
        return future

    def _rounds(self, count: int, disk: _Disk, kind: DiskProblemKind | None = None) -> None:
        """The disk has this problem after each of these rounds."""
        storage, self._disk = self._storage, disk
        for number in range(count):
            storage.ended_syncs += disk.busy
            storage.running_syncs = [disk.sync, _Sync()] if disk.sync else []
            storage.missing_bytes = max(storage.missing_bytes, disk.missing)
            storage.refusal = "no room" if disk.refuses else storage.refusal
            if self._threads and not disk.hangs:
                self._threads.pop()()
            self._timers.pop()()
            found = self._state.problem and self._state.problem.kind, len(self._timers), len(self._threads)
            if found != (kind, 1, 1):
                what = f"the problem, the timers and the threads in round {number + 1} of {count} with {disk}"
                expect(what, found, (kind, 1, 1), Guarantee.DESCRIPTIONS)
        self._good += count

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream, sync, least, ample = self._stream, _Sync(), self._least, self._ample
        full, stalled, failing = DiskProblemKind
        problems = [
            (stalled, ROUNDS, _Disk(hangs=True), _Disk(hangs=True, missing=1 << 41)),
            (stalled, ROUNDS, _Disk(hangs=True, sync=sync), _Disk(sync=sync, busy=True)),
            (stalled, ROUNDS * HUNG + 1, _Disk(sync=sync, busy=True), _Disk(sync=sync)),
            (failing, 2, _Disk(error=errno.EROFS, busy=True), _Disk(error=errno.EIO, busy=True)),
            (full, 1, _Disk(least - 1), _Disk(ample - 1)),
            (full, 1, _Disk(least, missing=1), _Disk(ample, missing=1)),
            (full, 1, _Disk(refuses=True), _Disk(error=errno.EDQUOT, busy=True)),
            (full, 1, _Disk(error=errno.ENOSPC), _Disk(refuses=True)),
        ]
        self._harmless()
        for problem in sorted(problems, key=lambda _: stream.below(100)):
            self._rounds(FORGOTTEN_ROUNDS if stream.below(8) == 0 else 1, _Disk())
            self._episode(*problem)
        self._harmless()
        self._size = 0
        self._rounds(2, _Disk(0, missing=1))

    def _harmless(self) -> None:
        sync = _Sync()
        for _ in range(HUNG + 1):
            sync.done.append(0)
            self._rounds(ROUNDS, _Disk(hangs=True, sync=sync))
        for count, disk in [
            (2 * ROUNDS, _Disk(hangs=True, busy=True)),
            *[(ROUNDS - 1, _Disk(hangs=True)), (1, _Disk(error=errno.EIO))] * 2,
            (3, _Disk(error=self._stream.pick([errno.EMFILE, errno.ENFILE, errno.ENOMEM]))),
            (2, _Disk(self._least)),
        ]:
            self._rounds(1, _Disk())
            self._rounds(count, disk)

    def _episode(self, kind: DiskProblemKind, rounds: int, cause: _Disk, rest: _Disk) -> None:
        alone, good = self._stream.below(2) == 0, _Disk(self._ample, busy=True)
        for node_id in (1, 2):
            self._image.apply(RegisterBrokerRecord(node_id, bytes(16), 1, [], [], None, fenced=alone and node_id == 2))
        self._rounds(rounds - 1, cause)
        self._needed = min(2 * self._needed, GOOD_ROUNDS[1]) if self._good < FORGOTTEN_ROUNDS else GOOD_ROUNDS[0]
        self._rounds(1, cause, kind)
        self._rounds(2, rest, kind)
        if kind is DiskProblemKind.FULL:
            self._rounds(1, _Disk(error=errno.EIO), DiskProblemKind.FAILING)
            self._rounds(1, cause, kind)
        if kind is not DiskProblemKind.STALLED:  # one bad round begins the count again
            self._rounds(2, good, kind)
            self._rounds(1, rest, kind)
        self._rounds(1, good, kind)
        self._rounds(self._stream.below(ROUNDS), _Disk(hangs=True), kind)
        self._rounds(self._needed - 2, good, kind)
        self._rounds(1, good)
        sent_away, self._released, self._good = any(self._released), [], self._needed
        expect(
            f"whether clients are sent away from {cause}",
            sent_away,
            kind is DiskProblemKind.STALLED and not alone,
            Guarantee.ANSWERED,
        )
