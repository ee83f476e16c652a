"""A broker deletes the folder of a former replica only with a proof.

The folder goes if the leader has all its records, or if an in-sync replica had more that were never committed. Otherwise it is set aside
from the first offset that the leader lacks, also after a restart and after errors of the leader.
"""

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs import effective
from tautolog.core.log.corruption import aside
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.watch import Watch
from tautolog.core.metadata import records
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.partition.losses.former_replicas import AGAIN_MS, AT_ONCE, FormerReplicas
from tautolog.core.partition.losses.set_aside_store import SetAsideStore
from tautolog.core.partition.storage.folders import Folders, folder_of
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as asking
from tautolog.protocol.records.record import build

TOPIC_ID = bytes(range(16))
EPOCH = 9
DOUBTS = Doubts(elections=[DoubtfulElection(EPOCH, 0, 1, seemed_complete=True)])


def batch(offset, epoch):
    return build([(None, b"value")], timestamp=1, base_offset=offset, leader_epoch=epoch)


class Broker:
    """Broker 1, whose replicas have moved away. Broker 2 leads."""

    def __init__(self, draws):
        self.draws, self.runtime = draws, FakeRuntime(draws, {})
        runtime = self.runtime
        runtime.register(2)
        runtime.metadata.image.apply(records.TopicRecord("events", TOPIC_ID))
        config, folders = effective.log_config(runtime.config, {}), Folders(runtime)
        self.set_aside = SetAsideStore(runtime, runtime.metadata, folders, {})
        self.leftovers = FormerReplicas(
            runtime, runtime.metadata, folders, self.set_aside, Watch(), lambda _: config, 1
        )
        self.leader, self.leader_end, self.errors, runtime.callee = EpochCache(), 0, 0, self.answer

    def open(self, epochs, replicas, doubts):
        runtime, image = self.runtime, self.runtime.metadata.image
        index = image.partition_count
        image.apply(records.PartitionRecord(index, TOPIC_ID, replicas, replicas, 2, EPOCH, 0))
        image.apply(records.PartitionDoubtsRecord(TOPIC_ID, index, doubts))
        partition = runtime.open_partition("events", TOPIC_ID, index)
        partition.update(image.topics["events"].partitions[index], runtime.now, frozenset())
        partition.append_fetched(b"".join(batch(*one) for one in enumerate(epochs)), runtime.now)
        return partition

    def lead(self, epochs):
        self.leader, self.leader_end, self.errors = (
            EpochCache(),
            len(epochs),
            self.draws.choose("errors of the leader", range(3)),
        )
        for offset, epoch in enumerate([*epochs, EPOCH]):
            self.leader.assign(epoch, offset)

    def answer(self, call):
        assert isinstance(call.body, asking.OffsetForLeaderEpochRequest)
        wanted, self.errors = call.body.topics[0].partitions[0], self.errors - 1
        if self.errors > 0:
            return Failure(FailureKind.RESET)
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER if self.errors == 0 else ErrorCode.NONE
        end = (-1, -1) if error else self.leader.end_offset_for(wanted.leader_epoch, self.leader_end)
        result = asking.OffsetForLeaderTopicResult("events", [asking.EpochEndOffset(error, wanted.partition, *end)])
        return Answer(4, asking.OffsetForLeaderEpochResponse(0, [result]))


@drawn(size(80, 4000))
def test_folder_goes_only_if_no_record_of_it_can_be_missed(draws):
    broker = Broker(draws)
    own = sorted(draws.pick([1, 3, 5]) for _ in range(5))
    theirs = own[: draws.pick([1, 2, 3, 4, 5, 5])]
    theirs += sorted(theirs[-1] + draws.pick([1, 3]) for _ in range(draws.below(4)))
    draws.step(f"the records of the replica have the epochs {own}, and those of the leader {theirs}")
    broker.lead(theirs)
    replicas = draws.choose("replicas", [[2, 3], [2, 3], [2]])
    in_doubt = draws.choose("the election was doubtful", [False, False, True])
    state = draws.choose("the replica", ["was in sync", "was in sync", "was out of sync", "is found by a start"])
    log = broker.open(own, replicas, DOUBTS if in_doubt else NO_DOUBTS).log
    shared, restarts = max(end for end in range(6) if own[:end] == theirs[:end]), state == "is found by a start"
    log.local.high_watermark = 0 if restarts else draws.choose("high watermark", [shared, min(shared + 1, 5)])
    log.abandon()
    if restarts:
        broker.runtime.storage.fail("read", f"{log.folder}/*")
    broker.leftovers.add(log.folder, None if restarts else log, in_sync=state != "was out of sync")
    broker.runtime.run(3000)

    files, entry = broker.runtime.storage.list(log.folder), broker.set_aside.entries.get(log.folder)
    lacks_committed = log.high_watermark > shared
    if shared < 5 and (lacks_committed or in_doubt or state != "was in sync"):
        assert files
        assert entry.first_offset == shared
        assert entry.acknowledged or not (lacks_committed or in_doubt), "a possible loss is only a warning"
        broker.leftovers.remove(log.folder)
        assert log.folder not in broker.set_aside.entries, "a folder that is in use again is still set aside"
    else:
        assert (files, entry) == ([], None)


@drawn(size(3, 10))
def test_folder_of_a_compacted_log_goes(draws):
    """The leader has copied a compacted log, so it does not know the last epoch."""
    broker = Broker(draws)
    log = broker.open([1, 3], [2, 3], NO_DOUBTS).log
    log.local.config = effective.log_config(broker.runtime.config, {"cleanup.policy": "compact"})
    broker.lead([1, 1])
    broker.leftovers.add(log.folder, log)
    broker.runtime.run(1000)
    assert broker.runtime.storage.list(log.folder) == [], "the files of a compacted log that its leader has"


@drawn(size(2, 10))
def test_replica_that_returns_while_its_folder_is_read_keeps_it(draws):
    broker = Broker(draws)
    runtime, folder, limits = broker.runtime, broker.open([1, 1], [2, 3], NO_DOUBTS).log.folder, broker.runtime.limits
    runtime.timers.limits, runtime.answer_ms = NodeLimits(slice_cost=1), 100
    for slices in range(1, 4):
        broker.leftovers.add(folder)
        runtime.run(slices)
        broker.leftovers.remove(folder)
        runtime.run(1000)
        assert len(aside.files(runtime.storage, folder)) == 1, "the segments of a replica that returns while it is read"
    runtime.timers.limits, runtime.answer_ms = limits, 1


@drawn(size(1, 5))
def test_many_folders_without_a_leader_hold_up_no_other(draws):
    broker = Broker(draws)
    broker.lead([1])
    image, log = broker.runtime.metadata.image, broker.open([1], [2, 3], NO_DOUBTS).log
    for index in range(image.partition_count, image.partition_count + AT_ONCE):
        image.apply(records.PartitionRecord(index, TOPIC_ID, [3], [], -1, EPOCH, 0))
        broker.leftovers.add(folder_of("events", TOPIC_ID, index), log)
    broker.leftovers.add(log.folder, log)
    broker.runtime.run(5 * AGAIN_MS)  # a round for the others, and one for each error of the leader
    assert broker.runtime.storage.list(log.folder) == [], "the files of a folder behind many without a leader"
