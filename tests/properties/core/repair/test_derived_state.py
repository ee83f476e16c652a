"""An operator removes any files of one replica. They return or are repaired, and a client cannot tell afterwards."""

import pytest

from support.clusters.modelled_cluster import WITH_STORE, ModelledCluster
from support.draws import drawn
from support.sizes import size, sweep
from support.storage.logs import compact_some
from tautolog.core.log.segments.segment import LOG, SNAPSHOT, offsets_of
from tautolog.protocol.records.control import ControlType

pytestmark = pytest.mark.slow

COMPACTED = {
    "log_cleanup_policy": "compact,delete",
    "log_cleaner_enable": "false",  # a step says who cleans
    "log_cleaner_delete_retention_ms": 0,
    "log_cleaner_min_cleanable_ratio": 0,
}
TRANSACTIONAL, IDEMPOTENT = (1, 2), (3, 4, -1)
KEYS = b"a", b"b", b"c", b"d", b"e"


class Operator:
    """Writes to a cluster, and meddles with the files of its `victim`."""

    def __init__(self, draws, brokers, *, tiered):
        self.draws = draws
        settings = WITH_STORE
        if not tiered:
            settings = COMPACTED if draws.choose("compacted", [False, True]) else {}
        self.world = ModelledCluster(draws.below(100), brokers, **settings)
        self.victim = self.world.first
        self.process = self.world.processes[self.victim]
        self.folder = self.world.log(self.victim).folder
        self.away = {}

    @property
    def is_online(self):
        return self.world.partition is not None

    # the clients

    def write(self):
        world, draws = self.world, self.draws
        first_offset = len(world.written)
        for _ in range(3 if self.is_online else 0):
            producer_id = draws.pick([*TRANSACTIONAL, *TRANSACTIONAL, *IDEMPOTENT])
            if producer_id in world.open and draws.below(3):
                world.end(producer_id, draws.pick([ControlType.ABORT, ControlType.COMMIT]))
            elif producer_id not in TRANSACTIONAL or not world.may_be_forgotten(producer_id):
                transactional = producer_id in TRANSACTIONAL
                world.append(draws.pick(KEYS), producer_id, transactional=transactional, age_ms=draws.noise.below(100))
        for batch in world.written[first_offset:]:
            draws.detail(str(batch[:-1]))

    def roll_and_write(self):
        for node_id in self.world.processes if self.is_online else ():
            active = self.world.log(node_id).local.active
            if active is not None and active.size and (node_id == self.victim or self.draws.below(2)):
                self.world.roll(node_id)
        self.write()

    def delete_records(self):
        world = self.world
        if self.is_online:
            world.delete_before(min(world.start_offset + 1 + self.draws.below(4), len(world.written)))
            self.draws.detail(f"below {world.start_offset}")

    # the brokers

    def compact(self):
        world = self.world
        node_id = self.draws.choose("broker", list(world.processes))
        for _ in range(40 if self.is_online else 0):
            world.act(node_id, lambda broker: compact_some(world.log(node_id), broker.now))
            world.run(5)

    def upload(self):
        """An open transaction would hold the upload back."""
        if self.is_online:
            for producer_id in list(self.world.open):
                self.world.end(producer_id, self.draws.pick([ControlType.ABORT, ControlType.COMMIT]))
            self.world.upload()

    def pause_uploads(self):
        """So the next closed segments lie above the end of the remote ones."""
        if self.is_online:
            self.world.upload(enabled=False)

    def checkpoint(self):
        if self.is_online:
            self.world.act(self.victim, lambda _: self.world.log(self.victim).checkpoints.begin())
            self.world.run(100)

    def elect(self):
        node_id = self.draws.choose("leader", list(self.world.processes))
        if self.is_online and len(self.world.processes) > 1:
            self.world.elect(node_id)

    def restart(self, meanwhile=lambda: None):
        self.world.run(1000)  # the manifest does not know the records of the last moments
        getattr(self.process, self.draws.choose("end", ["stop", "kill"]))()
        meanwhile()
        self.draws.detail(f"files: {[name.lstrip('0') for name in self.process.disk.list(self.folder)]}")
        self.process.start()
        assert self.world.run(20_000, lambda: self.process.ready)
        self.interrupt()

    def interrupt(self):
        """Perhaps end the victim in the middle of a repair."""
        if how := self.draws.choose("interruption", [None, "kill", "power_off"]):
            self.world.run(self.draws.below(40))
            getattr(self.process, how)()
            self.process.start()
            assert self.world.run(20_000, lambda: self.process.ready)
        self.world.run(4000)

    def allow_repairs(self):
        self.world.holds_repairs = False
        log = self.world.log(self.victim) if self.is_online else None
        if log is not None and log.integrity.unrepaired:
            written = log.repair.overwritten_bytes, log.version
            self.world.run(30_000, lambda: (log.repair.overwritten_bytes, log.version) != written)
            self.interrupt()

    # the files

    def remove_files(self):
        disk, draws = self.process.disk, self.draws

        def size_of(name):
            return disk.size(f"{self.folder}/{name}")

        def remove():
            names = disk.list(self.folder)
            segments = [name for name in names if name.endswith(".log")]
            chosen = [name for name in segments[:-1] if draws.below(2)]
            for suffix in (".snapshot", "leader-epoch-checkpoint", "index"):
                chosen += [name for name in names if name.endswith(suffix)] if draws.below(3) else []
            if not draws.below(4):
                chosen = [name for name in names if draws.below(2)]
            for path in (f"{self.folder}/{name}" for name in chosen):
                self.away.setdefault(path, bytes(disk.read(path, 0, disk.size(path))))
                disk.remove(path)
            disk.sync_all()
            ends = zip(segments, [*offsets_of(segments[1:], LOG), len(self.world.written)], strict=False)
            starts = [self.world.start_offset, *offsets_of(segments[:1], LOG)]  # a tiered log may begin later
            gone_to = max([*starts, *(end for name, end in ends if name in chosen or not size_of(name))])
            snapshots = [0, *offsets_of(disk.list(self.folder), SNAPSHOT)]
            self.world.has_lost_snapshots |= max(snapshots) < gone_to
            # A follower that has lost its end cannot use its last snapshot to bridge a gap, or for its deleted records.
            if len(self.world.processes) > 1 and not any(map(size_of, segments[-1:])):
                self.world.has_lost_snapshots |= not all(map(size_of, segments[:-1])) or max(starts) not in snapshots

        self.world.holds_repairs = draws.choose("repairs wait", [False, True])
        self.restart(remove)

    def return_some_files(self):
        self.restart(lambda: self.put_back([path for path in self.away if self.draws.below(2)]))

    def put_back(self, paths):
        """As the guide says, only segments return, and they replace only empty files."""
        disk = self.process.disk
        for path in paths:
            content = self.away.pop(path)
            if path.endswith(".log") and not disk.size(path):
                disk.append(path, content)
        disk.sync_all()

    def check(self):
        world = self.world
        assert not world.said("in the object store, which lacks them"), "a replica takes its history for another one"
        if self.is_online and world.is_healthy:
            world.elect(self.victim)
            world.check_leader()
        elif self.is_online and world.partition.knows_committed:
            world.check_what_is_served()


@sweep(each=["brokers", "tiered"])
@pytest.mark.parametrize("tiered", [False, True])
@pytest.mark.parametrize("brokers", [1, 3])
@drawn(size(8, 150))
def test_healthy_replica_looks_as_if_it_had_never_lost_a_file(brokers, tiered, draws):
    operator = Operator(draws, brokers, tiered=tiered)
    world = operator.world
    history = {operator.elect: 2, operator.restart: 1, operator.delete_records: 1}
    if tiered:
        history |= {operator.upload: 2, operator.pause_uploads: 1, operator.restart: 4}
        operator.upload()
    else:
        history |= {operator.compact: 2}
    for _ in range(4):
        operator.roll_and_write()
        for step in draws.steps(2 if tiered else 1, history):
            step()
    draws.step("remove files")
    operator.remove_files()
    steps = history | {
        operator.write: 2,
        operator.roll_and_write: 2,
        operator.checkpoint: 2,
        operator.allow_repairs: 1,
        operator.remove_files: 1,
        operator.return_some_files: 1,
    }
    operator.check()
    for step in draws.steps(6, steps):
        step()
        operator.check()
    draws.step("heal")
    operator.allow_repairs()
    if brokers == 1:
        operator.restart(lambda: operator.put_back(list(operator.away)))
    operator.check()
    assert world.run(40_000, lambda: world.is_healthy), world.problems(operator.victim)
    operator.check()
