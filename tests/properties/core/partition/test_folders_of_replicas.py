"""The replicas of one broker move away and back, are deleted and reloaded, and the broker restarts.

* A folder stays until its topic is deleted or its leader has its records. Then it goes, also after a restart, and leaves nothing behind.
* If the metadata does not know a folder, or the leader lacks its records, the problems name it. It is used again when its replica returns.
* A log that cannot be opened is tried again, each time. A leader does not go on in its epoch with a log that has become shorter,
  but reports the loss.
"""

from operator import call

import attrs
import pytest

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.log.corruption import aside
from tautolog.core.metadata import records
from tautolog.core.metadata.image import Image
from tautolog.core.partition.replicas import Replicas
from tautolog.core.partition.storage.folders import folder_of
from tautolog.core.partition.storage.log_manager import OPEN_AGAIN_MS
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Answer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as asking
from tautolog.protocol.messages.report_logs import ReportLogsRequest
from tautolog.sim.disk import SimDisk

REST_MS = 500


@attrs.define
class Topic:
    """It has one partition. `leader` is empty while it is on broker 1, or says what the next leader knows of its records."""

    name: str
    topic_id: bytes
    end_offset: int = 0
    leader: str = ""

    @property
    def folder(self):
        return folder_of(self.name, self.topic_id, 0)


class Broker:
    """The replicas of broker 1. The test plays the metadata and broker 2."""

    def __init__(self, draws):
        self.limits = NodeLimits(slice_cost=draws.choose("cost of a slice", [10_000, 60]))
        self.draws, self.disk, self.image = draws, SimDisk(), Image()
        self.topics = {}
        self.start(self.image)
        self.runtime.register(2)
        self.runtime.register(1, broker_epoch=2)
        for name in "abc":
            self.create(name)

    # the broker

    def start(self, image):
        self.runtime = runtime = FakeRuntime(self.draws.noise, {}, self.limits, storage=self.disk)
        runtime.metadata.image, runtime.callee, runtime.answer_ms = image, self.answer, 20
        self.is_up, self.reported = True, []
        self.replicas = Replicas(
            runtime,
            runtime.metadata,
            runtime.config,
            runtime.controller,
            runtime.controller,
            node_id=1,
            when_confirmed=call,
        )
        runtime.metadata.subscribe(self.replicas.changed)
        runtime.metadata.publish()

    def end(self):
        if self.is_up and self.draws.choose("the broker stops cleanly", [False, True]):
            self.replicas.close()
        self.disk.close()
        self.is_up = False

    def apply(self, record):
        if self.is_up:
            self.runtime.metadata.apply([record], 0)
            self.runtime.run(self.draws.pick([0, 0, 3]))
        else:
            self.image.apply(record)

    def answer(self, call):
        if isinstance(call.body, ReportLogsRequest):
            self.reported += call.body.logs
        if not isinstance(call.body, asking.OffsetForLeaderEpochRequest):
            return None
        results = []
        for asked in call.body.topics:
            topic = self.topics[asked.topic]
            error, end_offset = (
                ErrorCode.NOT_LEADER_OR_FOLLOWER * (topic.leader == "nothing"),
                topic.end_offset - (topic.leader == "less"),
            )
            results.append(
                asking.OffsetForLeaderTopicResult(
                    topic.name, [asking.EpochEndOffset(error, 0, asked.partitions[0].leader_epoch, end_offset)]
                )
            )
        return Answer(4, asking.OffsetForLeaderEpochResponse(0, results))

    # events

    def create(self, name):
        topic = self.topics[name] = Topic(
            name, (len(self.image.by_id) + len(self.image.deleted_topics) + 1).to_bytes(16)
        )
        self.apply(records.TopicRecord(name, topic.topic_id))
        self.apply(records.PartitionRecord(0, topic.topic_id, [1], [1], 1, 0, 0))

    def replace(self, topic):
        self.draws.step(f"topic {topic.name} is deleted and created again")
        self.apply(records.RemoveTopicRecord(topic.topic_id))
        self.create(topic.name)

    def place(self, topic, *replicas):
        self.apply(records.PartitionChangeRecord(0, topic.topic_id, replicas[0], [*replicas], [*replicas]))

    def move(self, topic):
        """It may return at once, before the answer of the leader."""
        leader = self.draws.pick(["", "all"] if topic.leader else ["", "nothing", "less", "all"])
        self.draws.step(f"{topic.name} moves to broker 2, " + (f"which has {leader}" if leader else "and back"))
        topic.leader = leader or "nothing"  # an answer to an earlier question may come meanwhile
        self.place(topic, 2)
        topic.leader = leader
        if not leader:
            self.place(topic, 1)

    # checks

    def check(self, named):
        self.runtime.run(REST_MS)
        folders = [name[:-1] for name in self.disk.list("") if name.endswith("/") and self.disk.list(name[:-1])]
        empty = {one.folder for one in self.topics.values() if not one.end_offset and one.leader != "all"}
        expected = [one.folder for one in self.topics.values() if one.end_offset]
        assert [one for one in folders if one not in empty] == expected, f"the folders of {[*self.topics.values()]}"
        found = sorted(
            key[0] for one in self.runtime.problems.now() if one.kind == "records-set-aside" for key in one.partitions
        )
        assert found == named, f"the topics with records that are set aside, of {[*self.topics.values()]}"

    def rest(self):
        self.draws.step("time passes, and each open replica gets a record")
        self.runtime.run(REST_MS)
        for topic in self.topics.values():
            topic.end_offset *= topic.leader != "all"
            partition = self.replicas.get(topic.name, 0)
            assert (partition and partition.log_end_offset) == (None if topic.leader else topic.end_offset), (
                f"the end of the open log of {topic}"
            )
            if partition is not None:
                partition.append_internal([(None, b"value")], self.runtime.now)
                topic.end_offset += 1
        self.check([one.name for one in self.topics.values() if one.leader == "less"])

    def forget(self):
        """One start has metadata from before all topics."""
        self.draws.step("the broker starts with empty metadata, and then with the right one")
        self.end()
        self.start(Image())
        self.check([one.name for one in self.topics.values() if one.end_offset])
        self.end()
        self.start(self.image)
        self.replace(self.topics["a"])
        self.rest()


@pytest.mark.slow
@drawn(size(12, 800))
def test_folder_stays_until_its_topic_is_deleted_or_its_leader_has_its_records(draws):
    broker = Broker(draws)
    for _ in range(draws.below(9)):
        broker.rest()
        if is_down := draws.happens(250_000):
            draws.step("the broker ends")
            broker.end()
        for topic in draws.some(list(broker.topics.values()), 600_000):
            draws.pick([broker.move, broker.move, broker.move, broker.replace])(topic)
        if is_down or draws.happens(200_000):
            draws.step("the broker starts again")
            broker.end()
            broker.start(broker.image)
    broker.rest()
    broker.forget()


@drawn(size(4, 30))
def test_replica_that_returns_before_the_deletion_of_its_folder_keeps_new_records(draws):
    """An empty replica returns and gets a record, while the deletion of its folder still waits for a slice."""
    broker = Broker(draws)
    topic = broker.topics["a"]
    runtime = broker.runtime
    runtime.run(REST_MS)
    runtime.slices.start("other work", (broker.limits.slice_cost for _ in range(2)))
    for node_id in (2, 1):
        runtime.metadata.apply([records.PartitionChangeRecord(0, topic.topic_id, node_id, [node_id], [node_id])], 0)
    if (partition := broker.replicas.open_now(topic.name, 0)) is not None:
        partition.append_internal([(None, b"value")], runtime.now)
        topic.end_offset += 1
    broker.check([])


@drawn(size(3, 30))
def test_log_is_opened_again_after_each_error_and_a_shorter_one_does_not_lead(draws):
    broker = Broker(draws)
    broker.rest()

    def expect_log(when, duration_ms, expected):
        broker.runtime.run(duration_ms)
        one = broker.replicas.get("a", 0)
        found = one and (one.high_watermark, one.log_end_offset), bool(broker.replicas.failures)
        assert found == (expected, not expected), f"the offsets of a log {when}, and whether it is set aside"

    topic, key = broker.topics["a"], ("a", 0)
    for _ in range(2):
        broker.disk.fail("read", f"{topic.folder}/*", times=99)
        broker.replicas.reload(broker.replicas.partitions[key])
        expect_log("that cannot be read", REST_MS, None)
        broker.disk.heal()
        expect_log("that can be read again", OPEN_AGAIN_MS, (1, 1))
    broker.place(topic, 1, 2)
    partition = broker.replicas.partitions[key]
    path, size = partition.log.segments[-1].log_path, partition.log.size_bytes
    partition.append_internal([(None, b"value")], broker.runtime.now)
    broker.replicas.reload(partition)
    expect_log("after a reload", REST_MS, (1, 2))
    broker.disk.truncate(path, size)
    broker.replicas.reload(partition)
    expect_log("that has lost records of its leader's epoch", REST_MS, (1, 1))
    partition = broker.replicas.partitions[key]
    assert not partition.leads, "whether its broker goes on leading in that epoch"
    assert {log.lost_end for log in broker.reported if log.lost_end} == {2}


@drawn(size(3, 30))
def test_start_without_metadata_names_each_folder_that_may_have_had_records(draws):
    """A follower loses one of two uncommitted records, and is moved away out of sync. Another log loses all its files."""
    broker = Broker(draws)
    broker.rest()
    moved, emptied, cut = broker.topics.values()
    broker.place(moved, 1, 2)
    partition = broker.replicas.partitions["a", 0]
    for _ in range(2):
        size = partition.log.size_bytes
        partition.append_internal([(None, b"value")], broker.runtime.now)
    broker.apply(records.PartitionChangeRecord(0, moved.topic_id, 2, [2]))
    broker.disk.truncate(partition.log.segments[-1].log_path, size)
    broker.replicas.reload(partition)
    assert not partition.was_in_sync, "whether a follower that has lost records vouches for its log"
    moved.leader, moved.end_offset = "less", 2
    broker.place(moved, 2, 3)
    broker.check([])
    broker.replicas.close()
    broker.disk.sync_all()
    broker.disk.remove(*aside.files(broker.disk, emptied.folder))
    broker.disk.rename(cut.folder, entry := aside.new_folder(broker.disk, cut.folder, 1))
    broker.disk.close()
    broker.start(Image())
    broker.runtime.run(REST_MS)
    assert sorted(broker.replicas.aside.entries) == [moved.folder, emptied.folder, entry], (
        "the folders that a start without metadata names"
    )
