"""What other steps see and do while a broker applies metadata, opens logs, or appends records in slices."""

import pytest

from support.clusters.cluster_world import WALL_MS, ClusterWorld
from tautolog.core.coordinator import journal
from tautolog.core.coordinator.journal import coordinator_of
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.groups.records import OffsetKey
from tautolog.core.log.reads import LogReader
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.records import RemoveTopicRecord
from tautolog.core.runtime import slices
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from tautolog.protocol.records.record import build

pytestmark = pytest.mark.slow

WIDE = 300


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(NodeLimits, "slice_cost", 300)
    return ClusterWorld(0).start()


def brokers(world):
    return [process.broker for process in world.processes.values() if process.up]


def send_create(world, node_id, name, partitions, factor=3):
    """Return the list that gets the result."""
    results = []
    body = CreateTopicsRequest([CreatableTopic(name, partitions, factor)], 5000)
    world.send(node_id, body, 7, lambda answer: results.extend(answer.topics))
    return results


def is_behind(broker):
    return broker.metadata.end_offset < broker.quorum.high_watermark


# metadata


@pytest.mark.parametrize("node_id", [1, 2, 3])
def test_no_step_sees_a_part_of_a_change_and_the_answer_comes_after_it(world, node_id):
    results, sizes, behind = send_create(world, node_id, "wide", 60), set(), set()

    def look():
        sizes.update(broker.image.partition_count for broker in brokers(world))
        behind.update(broker.node_id for broker in brokers(world) if is_behind(broker))
        return results

    assert world.run(2000, look)
    assert (sizes, behind) == ({0, 60}, {1, 2, 3})
    assert len(world.ask(node_id, MetadataRequest(None), 12).topics[0].partitions) == 60


def test_a_new_controller_leads_only_after_it_has_applied_all_committed_changes(world, monkeypatch):
    world.run(100)
    old = world.controller()
    send_create(world, old.node_id, "wide", 60)
    assert world.run(2000, lambda: is_behind(old.broker))
    monkeypatch.setattr(slices, "PAUSE_MS", 200)  # so the election ends before the last slice
    old.kill()
    assert world.run(5000, lambda: any(b.quorum.leader_id == b.node_id and is_behind(b) for b in brokers(world)))
    assert world.run(5000, world.controller)
    assert len(world.controller().broker.controller.image.topics["wide"].partitions) == 60


def test_the_old_image_serves_while_a_snapshot_is_loaded(world):
    world.create("old")
    active = world.controller()
    late = next(process for process in world.processes.values() if process is not active)
    late.kill()
    results = send_create(world, active.node_id, "wide", 60)
    assert world.run(5000, lambda: results)
    active.step(
        lambda _: active.broker.quorum.log.write_snapshot(active.broker.snapshot(), active.broker.metadata.end_offset)
    )
    assert world.run(5000, lambda: active.broker.quorum.log.start_offset > 60)
    late.start()
    assert world.run(5000, lambda: late.broker.quorum.log.snapshot.offset > 60)
    seen = []
    assert world.run(5000, lambda: seen.append(late.broker.image.partition_count) or late.ready)
    assert seen[0] <= 1
    assert set(seen) == {seen[0], 61}
    world.settled()


def test_a_coordinator_loads_a_partition_that_was_opened_in_a_later_slice(monkeypatch):
    monkeypatch.setattr(NodeLimits, "slice_cost", 300)
    world = ClusterWorld(0, offsets_topic_num_partitions=30).start()
    world.send(1, FindCoordinatorRequest(coordinator_keys=["g"]), 4, lambda _: None)
    assert world.run(2000, lambda: any(broker.replicas.opening for broker in brokers(world)))
    world.run(200)
    for broker in brokers(world):
        led = {partition.index for partition in broker.replicas.of_topic(OFFSETS_TOPIC) if partition.leads}
        assert (len(led), set(broker.groups.journal.epochs), broker.groups.journal.unread) == (10, led, {})


# CreateTopics


def drafting(world):
    """Send a large request to the controller, and return while it is prepared."""
    world.run(100)
    active = world.controller()
    results = send_create(world, active.node_id, "wide", 600, factor=2)
    assert world.run(100, lambda: active.broker.slices.busy)
    return active, results


def test_a_name_that_is_taken_during_the_preparation_is_refused(world):
    active, results = drafting(world)
    other = send_create(world, active.node_id, "wide", 1)
    assert world.run(2000, lambda: results)
    assert (other[0].error_code, results[0].error_code) == (0, ErrorCode.TOPIC_ALREADY_EXISTS)


def test_a_broker_that_is_fenced_during_the_preparation_leads_no_new_partition(world):
    active, results = drafting(world)
    gone = next(process for process in world.processes.values() if process is not active)
    gone.kill()
    assert world.run(2000, lambda: results)
    assert not any(gone.node_id in state.isr for state in active.broker.image.topics["wide"].partitions)


def test_the_next_controller_creates_a_topic_if_this_one_resigns_during_the_preparation(world):
    active, results = drafting(world)
    active.step(lambda _: active.broker.quorum.end_epoch())
    assert world.run(5000, lambda: results)
    assert (results[0].error_code, results[0].num_partitions) == (0, 600)


# the answer to the fetch of a follower


def appending(world, monkeypatch):
    """Return a follower that has appended a part of one answer with 40 batches, its partition, and the leader."""
    monkeypatch.setattr(NodeLimits, "fetched_batches_at_once", 2)
    world.create("orders")
    world.run(100)
    leader = world.processes[world.leader("orders", 0)]
    follower = next(process for process in world.processes.values() if process not in {leader, world.controller()})
    follower.paused = True
    for number in range(41):
        world.produce(leader.node_id, "orders", 0, b"%d" % number, acks=1)
    world.run(20)
    follower.resume()
    partition = follower.broker.replicas.get("orders", 0)
    assert world.run(100, lambda: partition.log_end_offset > 1)
    assert partition.log_end_offset < 20
    return follower, partition, leader


def test_a_follower_acknowledges_an_answer_after_its_last_slice(world, monkeypatch):
    follower, partition, leader = appending(world, monkeypatch)
    progress, known = leader.broker.replicas.get("orders", 0).in_sync.progress[follower.node_id], set()
    assert world.run(200, lambda: known.add(progress.end_offset) or progress.end_offset == 41)
    assert (known - {0, 1}, partition.log_end_offset) == ({41}, 41)
    world.settled()


def test_a_follower_keeps_the_rest_of_an_answer_when_the_server_uses_its_buffer_again(world, monkeypatch):
    def reading(self, *arguments, **options):
        buffers.append(bytearray(read(self, *arguments, **options)))
        return memoryview(buffers[-1])

    buffers, read = [], LogReader.read
    with monkeypatch.context() as patch:
        patch.setattr(LogReader, "read", reading)
        _, partition, _ = appending(world, monkeypatch)
    buffers[-1][:] = bytes(len(buffers[-1]))
    assert world.run(100, lambda: partition.log_end_offset == 41)
    assert not [line for line in world.reports if "cannot be appended" in line]


def test_a_follower_drops_the_rest_of_an_answer_from_a_former_leader(world, monkeypatch):
    follower, partition, leader = appending(world, monkeypatch)
    monkeypatch.setattr(NodeLimits, "slice_cost", 60)
    monkeypatch.setattr(slices, "PAUSE_MS", 100)
    leader.kill()
    assert world.run(5000, lambda: partition.leader != leader.node_id)
    end_offset = partition.log_end_offset
    assert end_offset < 41
    world.cut |= {(follower.node_id, node_id) for node_id in world.processes}
    world.run(1500)
    assert partition.log_end_offset == end_offset


def test_a_follower_drops_the_rest_of_an_answer_for_a_deleted_topic(world, monkeypatch):
    follower, partition, _ = appending(world, monkeypatch)
    metadata, end_offset = follower.broker.metadata, partition.log_end_offset
    world.cut |= {(follower.node_id, node_id) for node_id in world.processes}
    follower.step(lambda _: metadata.apply([RemoveTopicRecord(partition.topic_id)], metadata.end_offset))
    world.run(100)
    assert partition.log_end_offset == end_offset
    assert not [name for name in follower.disk.list("") if name.startswith("orders")]


# OffsetFetch


def fetching_offsets(world, version):
    """Commit many offsets and ask for all. Return the coordinator while it reads them, and the list that gets the answer."""
    world.create("wide", WIDE, factor=1)
    world.create_groups()
    process = world.processes[coordinator_of(world.controller().broker.image, OFFSETS_TOPIC, "g")]
    topic = OffsetCommitRequestTopic("wide", partitions=[OffsetCommitRequestPartition(n, 7) for n in range(WIDE)])
    world.ask(process.node_id, OffsetCommitRequest("g", topics=[topic]), 9)
    world.run(100)
    answers = []
    body = OffsetFetchRequest("g", None, [OffsetFetchRequestGroup("g", topics=None)])
    world.send(process.node_id, body, version, answers.append)
    assert world.run(10, lambda: process.broker.slices.busy)
    return process, answers


@pytest.mark.parametrize("version", [7, 9])
@pytest.mark.parametrize("reloads", [False, True])
def test_offsets_do_not_look_uncommitted_if_their_group_is_loaded_again_meanwhile(world, version, reloads):
    process, answers = fetching_offsets(world, version)
    if reloads:
        process.step(lambda _: process.broker.groups.reload())
    assert world.run(1000, lambda: answers)
    answer = answers[0] if version < 8 else answers[0].groups[0]
    offsets = [part.committed_offset for topic in answer.topics for part in topic.partitions]
    assert (answer.error_code, offsets) == (
        (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, []) if reloads else (0, [7] * WIDE)
    )


@pytest.mark.quick
def test_a_marker_during_an_interrupted_load_does_not_end_a_later_transaction(world, monkeypatch):
    def coordinator():
        return coordinator_of(second.broker.image, OFFSETS_TOPIC, "g")

    monkeypatch.setattr(journal, "RELOAD_AGAIN_MS", 600_000)
    world.create_groups()
    first = world.processes[coordinator_of(world.controller().broker.image, OFFSETS_TOPIC, "g")]
    groups, partition = first.broker.groups, first.broker.groups.journal.partition("g")
    second = world.processes[partition.replicas[1]]
    for _ in range(2):  # the second load waits
        first.step(lambda _: groups.reload())
        world.run(100)
    first.step(lambda _: groups.offsets.end_transaction(partition.index, 7, committed=False))
    first.paused = True
    assert world.run(30_000, lambda: coordinator() == second.node_id and not second.broker.groups.journal.check("g"))
    offsets = {("orders", 0): CommittedOffset(5, -1, "", WALL_MS)}
    second.step(lambda _: second.broker.groups.offsets.commit("g", offsets, (7, 0)))
    first.resume()
    assert world.run(30_000, lambda: not partition.leads and first.node_id in partition.isr)
    second.kill()
    assert world.run(30_000, lambda: partition.leads and not groups.journal.check("g"))
    assert OffsetKey("g", "orders", 0) in groups.offsets.open


# a transactional Produce


class Transaction:
    """A producer that writes to many partitions of a single broker."""

    def __init__(self):
        self.world = world = ClusterWorld(
            0,
            brokers=1,
            default_replication_factor=1,
            transaction_state_log_num_partitions=1,
            transaction_state_log_replication_factor=1,
            transaction_state_log_min_isr=1,
            min_insync_replicas=1,
        ).start()
        self.process = world.processes[1]
        world.create("wide", WIDE)
        world.ask(1, FindCoordinatorRequest(key_type=1, coordinator_keys=["t"]), 4)
        world.run(100)
        self.id = world.ask(1, InitProducerIdRequest("t", 60_000), 5).producer_id
        self.partitions = self.process.broker.replicas.of_topic("wide")

    def send(self, indexes, sequence, peer):
        """Return the list that gets the errors."""
        header = {"timestamp": WALL_MS, "producer_id": self.id, "producer_epoch": 0, "transactional": True}
        data = [PartitionProduceData(n, build([(None, b"v")], base_sequence=sequence, **header)) for n in indexes]
        errors = []
        body = ProduceRequest("t", -1, 5000, [TopicProduceData("wide", partition_data=data)])

        def answered(answer):
            errors.extend(part.error_code for part in answer.responses[0].partition_responses)

        self.process.request(body, 12, answered, peer=peer)
        return errors

    def begin(self):
        errors = self.send(range(WIDE), 0, Peer(7, "/client"))
        assert self.world.run(1000, lambda: self.partitions[0].log_end_offset)
        assert not self.partitions[-1].log_end_offset
        return errors


def test_a_later_request_of_a_producer_waits_for_the_last_slice_of_a_wide_one():
    transaction = Transaction()
    first = transaction.begin()
    second = transaction.send([WIDE - 1], 1, Peer(7, "/client"))
    assert transaction.world.run(1000, lambda: first and second)
    assert (first, second, transaction.partitions[-1].log_end_offset) == ([0] * WIDE, [0], 2)


def test_no_batch_is_appended_after_the_marker_of_its_transaction():
    transaction = Transaction()
    errors, process = transaction.begin(), transaction.process
    marker = WritableTxnMarker(transaction.id, 0, False, [WritableTxnMarkerTopic("wide", list(range(WIDE)))], 0)
    process.request(WriteTxnMarkersRequest([marker]), 1, peer=Peer(8, "/host", CONTROLLERS))
    assert transaction.world.run(1000, lambda: errors)
    assert (errors[0], errors[-1]) == (0, ErrorCode.NOT_ENOUGH_REPLICAS)
    assert all(one.last_stable_offset == one.log_end_offset for one in transaction.partitions)


def test_no_batch_is_appended_in_a_leader_epoch_after_its_verification():
    transaction = Transaction()
    errors = transaction.begin()
    transaction.partitions[-1].leader_epoch += 2  # another broker has led, and may have got the marker
    assert transaction.world.run(1000, lambda: errors)
    assert errors == [0] * (WIDE - 1) + [ErrorCode.NOT_ENOUGH_REPLICAS]


@pytest.mark.quick
def test_changes_during_a_snapshot_get_the_next_one_although_no_change_follows(world, monkeypatch):
    world.create("wide", 60)
    quorum = world.controller().broker.quorum
    monkeypatch.setattr("tautolog.core.quorum.quorum.SNAPSHOT_AFTER_BYTES", 1)
    monkeypatch.setattr(quorum.log, "snapshot_bytes", 0)
    with monkeypatch.context() as writing:
        writing.setattr(type(quorum.log), "writes_snapshot", True)
        world.create("last")
        world.run(1000)
    assert world.run(1000, lambda: quorum.log.snapshot.offset == quorum.log.end_offset)
