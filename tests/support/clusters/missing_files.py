"""Small logs whose files an operator removes and puts back, and the undamaged twin that says what clients must see.

Each log has three closed segments and an active one. While files are missing, a partition may be offline or return
errors, if health says so. It may never serve a wrong record, skip one, or give an acknowledged offset to a new one.
"""

import re
from functools import cache
from typing import NamedTuple

from support.clusters.modelled_cluster import FIRST_MS, WITH_STORE, ModelledCluster
from support.storage.logs import compact_some
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.runtime.problems import SEVERITIES
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.control import ControlType
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests

DERIVED = {"checkpoint": "log-checkpoint", "epochs": "epoch-checkpoint", "snapshots": ".snapshot", "indexes": "index"}
"""The kinds of derived files, by the ends of their names."""
DELETED_PRODUCER = 9
"""All its batches are below the start of the local log, so only a snapshot knows it."""
_EARLIEST = -2


# the logs


def _four_segments(world, write, after_second=lambda: None):
    """Leader epochs begin inside the first two segments. The last checkpoint before a kill is inside the third."""
    for number in range(4):
        write(number, 0)
        if number < 2 and len(world.processes) == 1:
            world.restart(world.first)
        elif number < 2:
            world.elect(world.second)
            world.elect(world.first)
        elif number == 2:
            for node_id in world.processes:
                world.act(node_id, lambda _, node_id=node_id: world.log(node_id).checkpoints.begin())
            world.run(100)
        write(number, 1)
        if number < 3:
            world.roll(*world.processes)
        if number == 1:
            after_second()
    world.run(1500)  # the manifest notes the last records
    return world


def _after_deleted_segment(world, after_second, extra=0):
    def write(number, _half):
        world.append(b"k", 10 + number)
        world.append(b"k")

    world.append(b"k", DELETED_PRODUCER)
    world.append(b"k")
    world.roll(*world.processes)
    for _ in range(extra):
        world.append(b"k")
    return _four_segments(world, write, after_second)


def plain(brokers):
    """Retention has deleted a first segment, as in any log that is older than a week."""
    world = ModelledCluster(1, brokers)
    return _after_deleted_segment(world, lambda: world.delete_before(2))


def trimmed(brokers):
    """DeleteRecords has moved the start into the first segment."""
    world = ModelledCluster(1, brokers)
    return _after_deleted_segment(world, lambda: world.delete_before(4), extra=2)


def tiered(brokers):
    """One segment is only in the store, the next two are in both places, and the last two only on the disk."""
    world = ModelledCluster(1, brokers, **WITH_STORE)
    world.upload()

    def upload():
        assert world.run(60_000, lambda: world.partition.remote.end_offset == len(world.written))
        world.upload(enabled=False)
        for node_id in world.processes:
            world.act(node_id, lambda _, node_id=node_id: world.log(node_id).retention.delete_before(2))

    return _after_deleted_segment(world, upload)


def transactional(brokers):
    """Transactions of both outcomes cross each border, and the last one is open. Producers from 3 on have none."""
    world = ModelledCluster(1, brokers)
    script = ["1 1c 2", "1 3", "1a 2c 2", "1 4", "2a 1c 1", "2 5", "1a 2c 1", "6"]
    outcomes = {"a": ControlType.ABORT, "c": ControlType.COMMIT}

    def write(number, half):
        for producer_id, *outcome in script[2 * number + half].split():
            if outcome:
                world.end(int(producer_id), outcomes[outcome[0]])
            else:
                world.append(b"k", int(producer_id), transactional=int(producer_id) < 3)

    return _four_segments(world, write)


def compacted(brokers):
    """The cleaner has removed the first and the last records of the first two segments."""
    settings = {"log_cleanup_policy": "compact", "log_cleaner_enable": "false", "log_cleaner_min_cleanable_ratio": 0}
    world = ModelledCluster(1, brokers, **settings)

    def write(number, half):
        world.append(b"same")
        world.append(b"%d-%d" % (number, half), 10 + number)
        world.append(b"same")

    def clean():
        world.run(1000)  # the followers learn the high watermark
        for node_id in world.processes:
            log = world.log(node_id)
            config = log.config
            log.local.config = config._replace(segment_bytes=log.segments[0].size + 1)  # or they would be merged
            for _ in range(40):
                world.act(node_id, lambda broker, log=log: compact_some(log, broker.now))
                world.run(5)
            log.local.config = config
            assert log.local.cleaned_to

    return _four_segments(world, write, clean)


LOGS = {make.__name__: make for make in (plain, trimmed, tiered, transactional, compacted)}


# the oracle


class Twin(NamedTuple):
    """What a partition serves that has lost no file. `offsets` are those of each isolation level."""

    start_offset: int
    bases: list
    offsets: dict
    epoch_ends: dict


@cache
def twin_of(name, brokers):
    world = LOGS[name](brokers)
    start_offset = world.list_offset(_EARLIEST)
    offsets = {committed: world.consume(start_offset, committed=committed)[0] for committed in (False, True)}
    epochs = sorted({batch.epoch for batch in world.written[start_offset:]})[:-1]
    bases = list(world.log(world.first).local.base_offsets)
    assert len(bases) == 4
    return Twin(start_offset, bases, offsets, {epoch: world.end_of_epoch(epoch) for epoch in epochs})


def errors(world):
    """The reasons for which `cluster health` would fail."""
    problems = [problem for process in world.up.values() for problem in process.broker.problems.now()]
    texts = [problem.text for problem in problems if SEVERITIES[problem.kind] != "warning"]
    if world.partition is None or len(world.partition.isr) < len(world.processes):
        texts.append("the partition is offline, or lacks a replica")
    return texts


def values_from(world, offset):
    """The values of one fetch, by their offsets."""
    response = world.ask(world.leader("t", 0), requests.fetch("t", offset, max_bytes=1 << 20), 12)
    return {record.offset: bytes(record.value) for record in records(response.responses[0].partitions[0].records)}


def give_up(world):
    world.ask(world.first, ElectLeadersRequest(UNCLEAN, None), 2)
    assert world.run(5000, lambda: world.partition is not None)


# the operator


class Files:
    """The files of the first replica of `t-0`."""

    def __init__(self, world):
        self.world = world
        self.disk = world.processes[world.first].disk
        self.folder = world.log(world.first).folder

    def segment(self, base):
        return f"{self.folder}/{base:020}.log"

    def ending_with(self, *endings):
        return [f"{self.folder}/{name}" for name in self.disk.list(self.folder) if name.endswith(endings)]

    def copy(self, paths):
        return {path: bytes(self.disk.read(path, 0, self.disk.size(path))) for path in paths if self.disk.size(path)}

    def take(self, paths):
        """Remove files, and return their contents."""
        contents = self.copy(paths)
        for path in paths:
            self.disk.remove(path)
        return contents

    def put(self, contents, *, overwrites=False):
        """As the guide says, a file replaces only an empty one."""
        for path, content in contents.items():
            if overwrites or not self.disk.size(path):
                self.disk.remove(path)
                self.disk.append(path, content)

    def restart(self, meanwhile=lambda: None, *, cleanly=True):
        def change():
            meanwhile()
            self.disk.sync_all()
            self.disk.close()

        self.world.restart(self.world.first, cleanly=cleanly, meanwhile=change)
        self.world.run(400)


class Trial:
    """A log whose first replica loses files. Each step ends with a comparison with the twin, and with a new record."""

    def __init__(self, name, brokers=1):
        self.twin = twin_of(name, brokers)
        self.world = LOGS[name](brokers)
        self.files = Files(self.world)
        self.away = {}
        self.end_offset = len(self.world.written)
        self.new_offsets = []
        self.has_lost_snapshots = False

    def remove(self, kinds, numbers, *, cleanly=True):
        def removing():
            derived = self.files.ending_with(*(DERIVED[kind] for kind in kinds))
            self.away = self.files.take([*derived, *self._segments(numbers)]) | self.away

        self.has_lost_snapshots |= "snapshots" in kinds
        self.files.restart(removing, cleanly=cleanly)
        remote_end = self.world.image.partition("t", 0).remote.end_offset
        is_elsewhere = all(path < self.files.segment(remote_end) for path in self.away if path.endswith(".log"))
        self.check(must_heal=is_elsewhere or len(self.world.processes) > 1)

    def put_back(self, numbers):
        returning = {path: self.away.pop(path) for path in self._segments(numbers) if path in self.away}
        self.files.restart(lambda: self.files.put(returning))
        self.check(must_heal=not any(path.endswith(".log") for path in self.away))

    def put_everything_back(self):
        """`mv` and `tar` also overwrite the files that the broker has written since."""
        self.files.restart(lambda: self.files.put(self.away, overwrites=True))
        self.check(must_heal=True)

    def _segments(self, numbers):
        return [self.files.segment(self.twin.bases[number]) for number in numbers]

    def check(self, *, must_heal):
        world = self.world
        if must_heal:
            assert world.run(30_000, lambda: not errors(world)), errors(world)
            if len(world.processes) > 1:
                world.elect(world.first)  # or no client would see its log
        if world.partition is None:
            return
        is_healthy = not errors(world)
        assert world.list_offset(_EARLIEST) == self.twin.start_offset
        for committed, old_offsets in self.twin.offsets.items():
            expected = [*old_offsets, *([] if committed and world.open else self.new_offsets)]
            for first in sorted({max(base, self.twin.start_offset) for base in [0, *self.twin.bases]}):
                served, stopped_at = world.consume(first, committed=committed)
                assert stopped_at is None or not is_healthy, f"health is green, but offset {stopped_at} is unreadable"
                until = self.end_offset if stopped_at is None else stopped_at
                assert [offset for offset in served if offset >= first] == [
                    offset for offset in expected if first <= offset < until
                ]
        if is_healthy:
            assert {epoch: world.end_of_epoch(epoch) for epoch in self.twin.epoch_ends} == self.twin.epoch_ends
        assert self._write() == self.end_offset, "a new record gets the offset of an acknowledged one"
        self.new_offsets.append(self.end_offset)
        self.end_offset += 1

    def _write(self):
        offset = self.world.send_batch(build([(b"new %d" % self.end_offset, b"new")], timestamp=FIRST_MS))
        self.world.run(700)  # the manifest notes it
        return offset

    def check_retries(self):
        """Without its snapshots, a replica knows only the producers of the batches on its disk."""
        world = self.world
        known_from = world.log(world.first).start_offset if self.has_lost_snapshots else 0
        last_batches = {batch.producer_id: batch for batch in world.written if batch.key and batch.producer_id > 2}
        for batch in last_batches.values():
            if batch.offset >= known_from:
                assert world.send_batch(batch.data) == batch.offset, f"a retry of {batch} is appended"

    def follow_advice(self):
        """Nothing returns. Discards and `give-up` must end with a partition that works, and has no wrong record."""
        world = self.world
        present = [base for base in self.twin.bases if self.files.segment(base) not in self.away]

        def advice():
            return " ".join(problem.advice for problem in world.processes[world.first].broker.problems.now())

        for _ in range(6):
            given = advice()
            if entries := re.findall(r"log\.damage\.discard\+=([\w:,-]+)", given):
                discard = {"log.damage.discard": ",".join(entries)}
                world.ask(world.first, requests.alter_configs("", discard, Resource.BROKER), 1)
                world.run(12_000, lambda given=given: advice() != given)
            elif "give-up" in given:
                give_up(world)
            world.run(1000)
        assert not errors(world)
        served, stopped_at = world.consume(self.twin.start_offset, committed=False)
        assert stopped_at is None
        assert set(served) <= {*self.twin.offsets[False], *self.new_offsets}
        ends = dict(zip(self.twin.bases, [*self.twin.bases[1:], len(world.written)], strict=True))
        untouched = {offset for base in present for offset in self.twin.offsets[False] if base <= offset < ends[base]}
        assert untouched <= set(served), "the records of a file that was never removed are given up"
        self._write()
