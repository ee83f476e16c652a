"""The probe of a disk that has each kind of problem and of harmless trouble, in any order.

* Harmless trouble is never a problem: slow syncs, single errors, errors of the process, and just enough room.
* Each problem begins in the round that the table of `net/disk/disk_probe.py` says, and lasts as long as any of its cause.
* It ends after exactly the good rounds that its relapses demand. Clients are sent away only in a stall, and only to a working broker.
"""

import errno
from functools import partial
from itertools import product

import attrs
import pytest

from support.broker.metadata import FEATURES
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.disk_state import DiskProblemKind
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import RegisterBrokerRecord
from tautolog.core.runtime.ports import StorageFull
from tautolog.net.disk.disk_probe import FORGOTTEN_ROUNDS, GOOD_ROUNDS, HUNG, ROUNDS, DiskProbe
from tautolog.net.disk.reserve import ReservingStorage
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.loop import as_running_loop

MIB = 1 << 20
SIZES = ((16 * MIB, MIB, 2 * MIB), (1000 * MIB, 2 * MIB, 20 * MIB), (1 << 40, 2 * MIB, 256 * MIB))
"""The size of a disk, the least room with which it works, and the room with which it works again."""


@attrs.define(eq=False)
class Sync:
    done: list[int] = attrs.field(factory=list)


@attrs.frozen
class Disk:
    """What the disk does in a round. If it is `busy`, a sync ends. If it `hangs`, the small write does not."""

    free: int = 1 << 40
    missing: int = 0
    error: int = 0
    busy: bool = False
    hangs: bool = False
    refuses: bool = False
    sync: Sync | None = None


class DiskState:
    problem, space = None, (0, 0)

    def change(self, problem):
        self.problem = problem


class Write:
    """The future of a write in a thread. The test decides when it ends."""

    def __init__(self, work, threads):
        self.result, self.threads = work, threads

    def add_done_callback(self, then):
        self.threads.append(partial(then, self))


class Machine:
    """All that the probe sees: the broker, its server, the storage, the system and the event loop. So a round costs nearly nothing."""

    node_id, stopping, missing_bytes, refusal, free_at_refusal, ended_syncs = 1, False, 0, None, 0, 0

    def __init__(self, draws):
        self.size, self.least, self.ample = draws.choose("size, least and ample room", SIZES)
        self.draws, self.now, self.image, self.config = draws, Disk(), Image(), BrokerConfig({})
        self.timers, self._threads, self.released = [], [], []
        self.good, self.needed = FORGOTTEN_ROUNDS, 0
        self.disk, self.driver = DiskState(), self
        self.replicas = self.watch = self
        self.has_room_to_spare = lambda: True
        with as_running_loop(self):
            DiskProbe(self, self, self, ROOT, self)

    def durable(self, _now, then):
        then()

    def step(self, step):
        step(None)

    def release_clients(self):
        self.released.append(True)

    def keep(self, _size):
        """The size of the reserve does not matter here."""

    def refill(self):
        self.missing_bytes = self.now.missing

    def space(self, _root):
        return self.size, self.now.free

    def try_write(self, _root):
        assert not self.size or self.now.free >= self.least, "the probe takes the last bytes of a disk"
        if self.now.error:
            raise OSError(self.now.error, "the test refuses this write")

    def call_later(self, _seconds, then):
        self.timers.append(then)

    def run_in_executor(self, _threads, work):
        return Write(work, self._threads)

    def rounds(self, count, disk, kind=None):
        """The disk has this problem after each of these rounds."""
        self.draws.detail(f"{count} rounds with {disk}")
        self.now = disk
        for number in range(count):
            self.ended_syncs += disk.busy
            self.running_syncs = [disk.sync, Sync()] if disk.sync else []
            self.missing_bytes = max(self.missing_bytes, disk.missing)
            self.refusal = "no room" if disk.refuses else self.refusal
            if self._threads and not disk.hangs:
                self._threads.pop()()
            self.timers.pop()()
            assert (self.disk.problem and self.disk.problem.kind) == kind, f"in round {number + 1}"
            assert len(self.timers) == len(self._threads) == 1
        self.good += count

    def harmless(self):
        self.draws.step("harmless trouble")
        sync = Sync()
        for _ in range(HUNG + 1):
            sync.done.append(0)
            self.rounds(ROUNDS, Disk(hangs=True, sync=sync))
        for count, disk in [
            (2 * ROUNDS, Disk(hangs=True, busy=True)),
            *[(ROUNDS - 1, Disk(hangs=True)), (1, Disk(error=errno.EIO))] * 2,
            (3, Disk(error=self.draws.pick([errno.EMFILE, errno.ENFILE, errno.ENOMEM]))),
            (2, Disk(self.least)),
        ]:
            self.rounds(1, Disk())
            self.rounds(count, disk)

    def episode(self, kind, rounds, cause, rest):
        alone, good = self.draws.choose("the other broker is fenced", [False, True]), Disk(self.ample, busy=True)
        for node_id in (1, 2):
            self.image.apply(
                RegisterBrokerRecord(node_id, bytes(16), 1, [], FEATURES, None, fenced=alone and node_id == 2)
            )
        self.rounds(rounds - 1, cause)
        self.needed = min(2 * self.needed, GOOD_ROUNDS[1]) if self.good < FORGOTTEN_ROUNDS else GOOD_ROUNDS[0]
        self.rounds(1, cause, kind)
        self.rounds(2, rest, kind)
        if kind is DiskProblemKind.FULL:
            self.rounds(1, Disk(error=errno.EIO), DiskProblemKind.FAILING)
            self.rounds(1, cause, kind)
        if kind is not DiskProblemKind.STALLED:  # one bad round begins the count again
            self.rounds(2, good, kind)
            self.rounds(1, rest, kind)
        self.rounds(1, good, kind)
        self.rounds(self.draws.below(ROUNDS), Disk(hangs=True), kind)
        self.rounds(self.needed - 2, good, kind)
        self.rounds(1, good)
        sent_away, self.released, self.good = any(self.released), [], self.needed
        assert sent_away == (kind is DiskProblemKind.STALLED and not alone), (
            f"whether clients are sent away from {cause}"
        )


@drawn(size(12, 1000))
def test_problem_lasts_from_its_cause_to_the_last_good_round(draws):
    machine = Machine(draws)

    sync, least, ample = Sync(), machine.least, machine.ample
    full, stalled, failing = DiskProblemKind
    problems = [
        (stalled, ROUNDS, Disk(hangs=True), Disk(hangs=True, missing=1 << 41)),
        (stalled, ROUNDS, Disk(hangs=True, sync=sync), Disk(sync=sync, busy=True)),
        (stalled, ROUNDS * HUNG + 1, Disk(sync=sync, busy=True), Disk(sync=sync)),
        (failing, 2, Disk(error=errno.EROFS, busy=True), Disk(error=errno.EIO, busy=True)),
        (full, 1, Disk(least - 1), Disk(ample - 1)),
        (full, 1, Disk(least, missing=1), Disk(ample, missing=1)),
        (full, 1, Disk(refuses=True), Disk(error=errno.EDQUOT, busy=True)),
        (full, 1, Disk(error=errno.ENOSPC), Disk(refuses=True)),
    ]
    for _ in range(8):
        machine.rounds(FORGOTTEN_ROUNDS if draws.happens(125_000) else 1, Disk())
        problem = draws.pick(problems)
        draws.step(f"the disk is {problem[0]}")
        machine.episode(*problem)
    machine.harmless()


@drawn(size(3, 10))
def test_harmless_trouble_is_no_problem(draws):
    machine = Machine(draws)
    machine.harmless()
    machine.size = 0  # the file system does not tell its size
    machine.rounds(2, Disk(0, missing=1))


@drawn(size(3, 10))
def test_inodes_are_blamed_only_if_bytes_were_free_at_the_refusal(draws):
    def refuse_the_probe(machine, free):
        def try_write(_root):
            machine.now = Disk(free)
            raise OSError(errno.ENOSPC, "no room")

        machine.try_write = try_write

    def refuse_the_broker(machine, free):
        """The probes before and after this write see an empty disk."""
        disk = SimDisk(capacity=free)
        storage = ReservingStorage(ROOT, system=disk.system)
        disk.fail("append", full=True)
        with pytest.raises(StorageFull):
            storage.append("orders.log", b"record")
        machine.refusal, machine.free_at_refusal = storage.refusal, storage.free_at_refusal

    for refuse, free in product((refuse_the_broker, refuse_the_probe), (0, 300 * MIB)):
        machine = Machine(draws)
        machine.rounds(2, Disk())
        refuse(machine, free)
        machine.rounds(1, Disk(), DiskProblemKind.FULL)
        assert ("check its inodes" in machine.disk.problem.text) == bool(free)
