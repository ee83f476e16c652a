"""The log of a coordinator that only keeps keys and values.

* Whenever the journal serves a partition, the memory has exactly its records: after elections, exceptions and failed reads and writes.
* Each partition that this node leads is served in the end, and the others leave the memory.
* An answer waits for the records of all its partitions. A final refusal is never sent while no follower confirms the leader.
"""

from contextlib import suppress

import pytest

from support.broker.placed_partitions import Placed, place
from support.draws import drawn
from support.sizes import size
from tautolog.core.coordinator.journal import Journal, partition_of
from tautolog.core.log.config import LogConfig
from tautolog.core.metadata.publisher import Changes
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnResponse

TOPIC = "journal"
NAMES = sorted("ab", key=lambda name: partition_of(name, 2))
BATCH_BYTES = 400
TIMEOUT_MS = 300


class LoadFailed(Exception):  # noqa: N818  # the test plays a bug with it
    pass


class Coordinator(Placed):
    def __init__(self, draws):
        limits = NodeLimits(slice_cost=draws.choose("cost of a slice", [150, 150, 15_000]), journal_read_bytes=900)
        super().__init__(draws, {"offsets.commit.timeout.ms": TIMEOUT_MS}, limits)
        self.all = self.create(TOPIC, 2, LogConfig(max_message_bytes=BATCH_BYTES), {})
        self.played_errors = LoadFailed
        self.journal = Journal(self, self.metadata, self.config, self, topic=TOPIC, load=self.load, unload=self.unload)
        self.memory = [{}, {}]
        self.stored = [{}, {}]
        self.open = {}
        """For each request: its time, and the leader epoch and the end of each of its partitions."""
        self.failures = self._count = 0

    def compare(self, partition):
        if not (error := self.journal.check(NAMES[partition.index])):
            found, right = (
                {key: value for key, value in one[partition.index].items() if value is not None}
                for one in (self.memory, self.stored)
            )
            assert found == right, "the memory of a coordinator"
        return error

    # the coordinator

    def load(self, index, replay):
        assert self.memory[index] == {}, "the memory before a load"
        for key, value in replay.latest.items():
            self.memory[index][key] = value
            yield 100
            if self.failures:
                self.failures -= 1
                raise LoadFailed

    def unload(self, index):
        assert index is not None
        while self.memory[index]:
            self.memory[index].popitem()
            yield 100

    def _write(self, partition):
        draws, end, right = self.draws, partition.log_end_offset, self.compare(partition)
        self._count += 1
        values = [None, b"", b"%d" % self._count, b"%150d" % self._count, b"%250d" % self._count]
        records = [(b"%d" % draws.below(5), draws.pick(values)) for _ in range(draws.between(1, 4))]
        self.disk.heal()
        draws.detail(f"keys and sizes: {[(key, value and len(value)) for key, value in records]}")
        if may_fail := draws.below(4) == 3:
            draws.detail("an append fails")
            self.disk.fail("append", "*.log", after=draws.below(2))
        error = self.journal.write_split(NAMES[partition.index], records)
        if right or not may_fail:
            assert error == right, "the error of a write"
        if not error:
            self.memory[partition.index].update(records)
        self.stored[partition.index].update(records[: partition.log_end_offset - end])

    def reload(self, partition):
        if not self.compare(partition):
            self.memory[partition.index][b"half changed"] = b""
        self.journal.reload()

    def fail_a_load(self, partition):
        if self.draws.choose("by", ["a failed read", "an exception"]) == "an exception":
            self.failures += 1
        else:
            self.disk.fail("read", "*.log", after=self.draws.below(2))
        self._elect(partition)

    # the cluster

    def _elect(self, partition):
        """Another leader may have written in between."""
        place(partition, self.now, [1, 2], self.draws.choose("leader", [1, 1, 1, 2]))
        record = b"%d" % self.draws.below(5), b"epoch %d" % partition.leader_epoch
        with suppress(StorageError):
            partition.append_internal([record], self.now)
            self.stored[partition.index].update([record])
        self.journal.changed(Changes(partitions={(partition.topic_id, partition.index): None}))

    def commit(self, partition):
        partition.acknowledged(2, 1, partition.log_end_offset, self.now_ms)

    def _ask(self, first):
        partitions = [one for one in (first, self.draws.pick(self.all)) if one.leads]
        if partitions:
            self._count += 1
            self.open[self._count] = self.now_ms, {one: (one.leader_epoch, one.log_end_offset) for one in partitions}
            answer = EndTxnResponse(0, self.draws.pick([0, 0, 0, ErrorCode.PRODUCER_FENCED]))
            self.journal.reply([NAMES[one.index] for one in partitions], self._count, answer)

    def reply(self, token, message, after=Durable.DATA):  # nothing syncs
        """Check an answer in the state in which the journal sends it."""
        assert token in self.open, "a coordinator answers a request twice"
        asked_ms, needed = self.open.pop(token)
        if message.error_code == ErrorCode.NOT_COORDINATOR:
            has_moved = any(one.leader_epoch != epoch for one, (epoch, _) in needed.items())
            assert has_moved or self.now_ms >= asked_ms + TIMEOUT_MS, (
                "a coordinator gives up a request before its timeout"
            )
        # These followers confirm their leader only by acknowledging a record that is newer than the request.
        elif any(one.high_watermark < end + bool(message.error_code) for one, (_, end) in needed.items()):
            pytest.fail("a coordinator answers before its followers have confirmed it")


@drawn(size(12, 1000))
def test_memory_has_exactly_the_records_of_a_partition_that_is_served(draws):
    coordinator = Coordinator(draws)

    acts = [coordinator._write, coordinator._ask, coordinator.commit, coordinator._elect] * 3 + [
        coordinator.reload,
        coordinator.fail_a_load,
    ]
    for partition in coordinator.all:
        coordinator._elect(partition)
    for _ in range(4):
        for act in draws.steps(13, acts):
            act(coordinator.all[draws.choose("partition", range(2))])
            coordinator.run(draws.pick([0, 1, 2, 20]))
            coordinator.compare(draws.pick(coordinator.all))
        draws.step("the faults end")
        coordinator.disk.heal()
        coordinator.failures = 0
        coordinator.run(15_000)
        assert len(coordinator.open) == 0, "the number of requests without an answer"
        for one in coordinator.all:
            right = ErrorCode.NONE if one.leads else ErrorCode.NOT_COORDINATOR
            assert coordinator.compare(one) == right, "the state of a coordinator at rest"
            if not one.leads:
                assert coordinator.memory[one.index] == {}, "the memory of a former coordinator"
