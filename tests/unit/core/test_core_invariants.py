"""Each invariant of the core refuses its change before anything is stored, and then the node stops or loads its state again."""

import ast
import re
from pathlib import Path

import attrs
import pytest

import tautolog.core
from tautolog.core.controller.invariants import check_records
from tautolog.core.controller.partition_changes import change_record
from tautolog.core.errors import IllegalChange, InvariantBroken
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.metadata.records import ProducerIdsRecord, RemoteLogRecord
from tautolog.core.quorum.state import ElectionState
from tautolog.core.remote.segments import EpochStart, RemoteSegment
from tautolog.core.replication.elections import Roles
from tautolog.core.share.batches import RecordState, Stored
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType, AcquireLimits, InFlight, Limits, LogBatch
from tautolog.core.share.records import Key
from tautolog.core.transactions.transaction import State, Transaction, check_change
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Seeded
from tautolog.sim.guarantees import guarantee_of
from tautolog.sim.stepped.cluster import SteppedCluster
from tautolog.sim.stepped.networks import OrderedCalls


def started(*ids):
    """A cluster whose topic `orders` has one committed record."""
    cluster = SteppedCluster(Seeded(1).stream("test"), ids, {}, network=OrderedCalls).start()
    cluster.ask(1, requests.place_topic("orders", [list(ids)]))
    cluster.run(100)
    append(cluster)
    return cluster


def append(cluster):
    answer = cluster.ask(1, requests.produce("orders", build([(None, b"one")])), 9)
    assert answer.responses[0].partition_responses[0].error_code == 0


@pytest.fixture
def cluster():
    return started(1)


@pytest.fixture
def broker(cluster):
    return cluster.processes[1].broker


@pytest.mark.parametrize(("offset", "text"), [(0, "goes back from 1 to 0"), (2, "goes beyond the end")])
def test_high_watermark_neither_falls_nor_leaves_the_log(broker, offset, text):
    partition = broker.replicas.get("orders", 0)
    with pytest.raises(IllegalChange, match=text) as raised:
        partition.log.local.set_high_watermark(offset)
    assert partition.high_watermark == 1
    assert guarantee_of(raised.value).startswith("the high watermark stays")


def test_no_assignment_bypasses_the_check_of_the_high_watermark():
    core = Path(tautolog.core.__file__).parent
    found = [
        f"{path.name}: {ast.unparse(node)}"
        for path in sorted(core.rglob("*.py"))
        if re.search(r"\.high_watermark\b.* [-+]?= ", source := path.read_text("utf-8"))
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and node.attr == "high_watermark"
        if path.is_relative_to(core / "log") or ast.unparse(node.value).endswith(("log", "local"))
    ]
    assert found == ["local.py: self.high_watermark"] * 2, "the constructor, and `set_high_watermark`"


def test_partition_is_opened_again_after_an_illegal_change(cluster, broker, contained):
    old = broker.replicas.get("orders", 0).log
    broker.after(0, lambda: old.local.set_high_watermark(0))
    cluster.run(2000)
    assert type(contained.pop()) is IllegalChange
    assert broker.replicas.get("orders", 0).log is not old
    append(cluster)


def test_leader_has_one_proposal_at_a_time():
    replicas = started(1, 2).processes[1].broker.replicas
    propose, partition = replicas.replication._isr_changes._propose, replicas.get("orders", 0)
    propose(partition, [1])
    with pytest.raises(IllegalChange, match=r"\[1\] may still be accepted"):
        propose(partition, [1, 2])


def test_node_stops_before_it_takes_back_an_epoch_or_a_vote(broker):
    quorum, before = broker.quorum, broker.quorum.election
    with pytest.raises(InvariantBroken, match="goes back from epoch 1 to 0"):
        quorum.save(ElectionState(0))
    with pytest.raises(InvariantBroken, match="takes back its vote for 1"):
        quorum.save(before._replace(voted_id=2))
    for become in (quorum.become_candidate, lambda: quorum.become_leader([1])):
        with pytest.raises(InvariantBroken, match="wins an election that is over"):
            become()
    assert quorum.election == before


def test_committed_metadata_is_in_the_log(broker):
    with pytest.raises(IllegalChange, match="but the log ends at"):
        broker.quorum.advance_high_watermark(broker.quorum.log.end_offset + 1)


def test_controller_resigns_instead_of_appending_a_wrong_record(cluster, broker, contained):
    epoch, end_offset = broker.quorum.epoch, broker.quorum.log.end_offset
    ends = []

    def write():
        try:
            broker.controller.write([ProducerIdsRecord(1, 0, broker.controller.image.next_producer_id)])
        finally:
            ends.append(broker.quorum.log.end_offset)

    broker.after(0, write)
    assert cluster.run(5000, lambda: broker.quorum.epoch > epoch and broker.quorum.leader)
    assert "are given out again" in str(contained.pop())
    assert ends == [end_offset]


def test_new_process_of_a_broker_needs_a_higher_epoch(broker):
    record = broker.image.brokers[1].record()
    check_records(broker.image, [record])
    with pytest.raises(IllegalChange, match="broker 1 gets epoch"):
        check_records(broker.image, [record._replace(incarnation_id=b"n" * 16)])


def test_remote_segments_continue_and_their_start_rises(broker):
    def record(start, *bases):
        segments = [RemoteSegment(at, at + 10, 0, bytes(16), 1, 1, 1, 1, 0, 0, [EpochStart(0, at)]) for at in bases]
        return RemoteLogRecord(image.topics["orders"].topic_id, 0, start, segments)

    image = broker.image
    image.apply(record(5, 0))
    check_records(image, [record(5, 10), record(5, 20)])
    check_records(image, [record(-1)])  # tiered storage is switched off
    with pytest.raises(IllegalChange, match="begins at 11, and not at 10"):
        check_records(image, [record(5, 11)])
    with pytest.raises(IllegalChange, match="goes back from 5 to 4"):
        check_records(image, [record(4)])


@pytest.mark.parametrize(("leader", "elr", "text"), [(2, [], "gets the leader 2"), (1, [1], "and the eligible ones")])
def test_leader_of_a_partition_is_in_sync_and_no_eligible_replica_is(broker, leader, elr, text):
    with pytest.raises(IllegalChange, match=text):
        change_record(bytes(16), 0, broker.image.partition("orders", 0), Roles(leader, [1], elr, recovering=False))


def test_classic_group_cannot_skip_a_state():
    with pytest.raises(IllegalChange, match="from Empty to Stable"):
        ClassicGroup("readers").become(GroupState.STABLE, 0)


def test_target_assignment_is_not_ahead_of_its_group(broker):
    group = ConsumerGroup("readers")
    group.set_assignment_epoch(group.epoch + 1, 0)
    with pytest.raises(IllegalChange, match="a target of epoch 2 in epoch 1"):
        broker.groups.heartbeats._write(group)


ONGOING = Transaction("pay", 7, 3, 1000, 0, State.ONGOING, (("orders", 0),))


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"state": State.COMPLETE_COMMIT}, "from Ongoing to CompleteCommit"),
        ({"epoch": 2}, "with epoch 2, after epoch 3"),
        ({"partitions": (("orders", 1),)}, "loses some of its partitions"),
    ],
)
def test_wrong_state_of_a_transaction_is_not_written(broker, change, text):
    broker.transactions.transactions = {"pay": ONGOING}
    with pytest.raises(IllegalChange, match=text):
        broker.transactions._write(attrs.evolve(ONGOING, **change))


def test_forged_transaction_that_names_its_own_id_as_the_next_one_can_complete():
    decided = attrs.evolve(ONGOING, state=State.PREPARE_COMMIT, next_producer_id=ONGOING.producer_id)
    complete = decided.completed(now_ms=0)
    check_change(decided, complete)
    assert complete.identity == (7, 0)


@pytest.mark.parametrize("state", [Stored(1, 2), Stored(2, 1)])
def test_epochs_of_a_share_state_do_not_fall(broker, state):
    key = Key("readers", bytes(16), 0)
    broker.share_coordinator._states = {key: Stored(2, 2)}
    with pytest.raises(IllegalChange, match="of share group 'readers' becomes"):
        broker.share_coordinator._write(key, state)


def test_share_record_is_acquired_and_answered_only_in_the_right_state():
    def spoiled(answers):
        records = InFlight(Stored(0, 0, 0), Limits(5, 1000, 10))
        records.acquire(AcquireLimits("a", 1, 1), [LogBatch(0, 0)], 0)
        if not answers:
            records.expire(1000)
        records.stretches[0].state = RecordState.ACKNOWLEDGED
        return records

    with pytest.raises(IllegalChange, match="are ACKNOWLEDGED"):
        spoiled(answers=False).acquire(AcquireLimits("b", 1, 1), [LogBatch(0, 0)], 0)
    with pytest.raises(IllegalChange, match="are ACKNOWLEDGED"):
        spoiled(answers=True).acknowledge("a", [Acknowledged(0, 0, [AcknowledgeType.ACCEPT])], 0)
