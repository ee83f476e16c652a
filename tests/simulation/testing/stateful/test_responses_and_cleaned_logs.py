"""Each request gets exactly one response, with a result for each entry. What the cleaner has passed is compacted."""

import pytest

from tautolog.core.groups.offset_limits import OffsetLimits
from tautolog.core.log.compaction import cleaner
from tautolog.core.partition.purgatory import Purgatory
from tautolog.core.runtime.runtime import Runtime
from tautolog.invariants.progress import deadlines
from tautolog.protocol.messages.api_keys import FETCH, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.offset_commit import OffsetCommitResponse
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.sim import requests
from tautolog.sim.clients.process import ClientProcess
from tautolog.testing import Cluster, SimulatedKafka

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def replace_replies(monkeypatch, kind, replacement):
    """`replacement(reply, response)` gets each response of this class."""
    reply = Runtime.reply

    def replaced(runtime, token, message, *others, **options):
        def send(response):
            reply(runtime, token, response, *others, **options)

        replacement(send, message) if isinstance(message, kind) else send(message)

    monkeypatch.setattr(Runtime, "reply", replaced)


def send_and_commit(**options):
    with Cluster(SimulatedKafka(1, **options)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        cluster.start_consumer("member", "billing", ["orders"])
        cluster.send("shop", "orders")
        cluster.poll("member")
        cluster.commit("member", timeout_ms=5000)


def test_second_response_is_found(monkeypatch):
    replace_replies(monkeypatch, OffsetCommitResponse, lambda send, response: (send(response), send(response)))
    with pytest.raises(AssertionError, match="a request gets a second response: OffsetCommitResponse"):
        send_and_commit(check_invariants=True)


def test_commit_without_a_response_is_found(monkeypatch):
    replace_replies(monkeypatch, OffsetCommitResponse, lambda *_: None)
    with pytest.raises(AssertionError, match=r"the OffsetCommit of member .* has no response"):
        send_and_commit(check_invariants=True, config={"offsets.commit.timeout.ms": 500})


@pytest.mark.parametrize(
    ("key", "path"),
    [(OFFSET_COMMIT, "topics.partitions"), (PRODUCE, "responses.partition_responses"), (FETCH, "responses.partitions")],
)
def test_entry_without_a_result_is_found_without_the_inner_checks(monkeypatch, key, path):
    """One such response must be enough. If all lacked their records, the consumer would spin until its deadline."""
    emptied = []

    def without_partitions(process, connection, request, response, answered=ClientProcess.answered):
        topics, partitions = path.split(".")
        for topic in getattr(response, topics) if request.key == key and not emptied else ():
            setattr(topic, partitions, [])
            emptied.append(topic)
        answered(process, connection, request, response)

    monkeypatch.setattr(ClientProcess, "answered", without_partitions)
    with pytest.raises(AssertionError, match=r"wrong-response: a response .* has no result for \w+\[.*\]\.\w+\[0\]"):
        send_and_commit()


def depose_a_leader_while_a_send_waits():
    with Cluster(SimulatedKafka(check_invariants=True)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        admin, leader = cluster._session.admin, cluster.leader("orders").value
        controller = cluster._session.transport.world.processes["broker-1"].node.quorum.controller_id
        paused = min({*cluster.brokers} - {leader, controller})
        (successor,) = {*cluster.brokers} - {leader, paused}
        cluster.fault("pause", paused, for_ms=2500)
        cluster.send("shop", "orders", timeout_ms=50)
        admin._ask(admin.brokers[controller], requests.reassign("orders", 0, [successor, leader, paused]))
        admin._ask(admin.brokers[controller], ElectLeadersRequest(0, [TopicPartitions("orders", [0])]))
        cluster.wait(1800)


def test_request_that_a_deposed_leader_keeps_waiting_is_found(monkeypatch):
    depose_a_leader_while_a_send_waits()
    monkeypatch.setattr(Purgatory, "abort_all", lambda purgatory: purgatory.awaiting_commit.clear())
    with pytest.raises(AssertionError, match=r"the Produce of shop .* has lost the leadership"):
        depose_a_leader_while_a_send_waits()


def commit_an_offset_of_another_broker(cluster):
    """Return the group's log on its coordinator, and the leader and the index of the partition that was read."""
    processes = cluster._session.transport.world.processes
    cluster.create_topic("orders", partitions=3, replicas=1)
    cluster.start_producer("shop")
    cluster.start_consumer("member", "billing", ["orders"])
    broker = processes["broker-1"].node
    coordinator = broker.groups.journal.partition("billing").leader
    leader = min({*cluster.brokers} - {coordinator, broker.quorum.controller_id})
    index = next(index for index in range(3) if cluster.leader("orders", index).value == leader)
    cluster.send("shop", "orders", partition=index)
    cluster.poll("member")
    assert cluster.commit("member").ok
    return processes[f"broker-{coordinator}"].node.groups.journal.partition("billing"), leader, index


def fetch_an_offset_while_its_leader_is_paused(*, deposes):
    target = SimulatedKafka(check_invariants=True, fsync="interval", config={"offsets.commit.timeout.ms": 800})
    with Cluster(target) as cluster:
        offsets, leader, index = commit_an_offset_of_another_broker(cluster)
        admin = cluster._session.admin
        (successor,) = {*cluster.brokers} - {offsets.node_id, leader}
        request = OffsetFetchRequest("billing", [OffsetFetchRequestTopic("orders", [index])])

        def fetch_without_waiting(now):
            admin._node.now = now
            admin._node.call(admin.brokers[offsets.node_id], OFFSET_FETCH, lambda _: request, lambda _: None, highest=7)

        cluster.fault("pause", leader, for_ms=2900)
        admin._host.act(fetch_without_waiting)
        cluster.wait(20)
        if deposes:
            replicas = [successor, offsets.node_id, leader]
            admin._ask(admin.brokers[successor], requests.reassign(offsets.topic, offsets.index, replicas))
            election = ElectLeadersRequest(0, [TopicPartitions(offsets.topic, [offsets.index])])
            admin._ask(admin.brokers[successor], election)
        else:
            cluster.wait(850)
            cluster.commit("member", timeout_ms=0)  # the paused broker is in the ISR, so this is not committed
        cluster.wait(2500)


@pytest.mark.parametrize(
    ("deposes", "finding"),
    [(False, "but the limit is 1800 ms"), (True, "has lost the leadership .* but the limit is 1000 ms")],
)
def test_offset_fetch_may_wait_for_the_leader_of_its_partition_but_not_for_ever(monkeypatch, deposes, finding):
    monkeypatch.setattr(deadlines, "_LOOK_INTERVAL_MS", 0)  # otherwise the excess may fall between two checks
    fetch_an_offset_while_its_leader_is_paused(deposes=deposes)
    monkeypatch.setattr(OffsetLimits, "ask", lambda *_: None)
    with pytest.raises(AssertionError, match=f"the OffsetFetch of .* {finding}"):
        fetch_an_offset_while_its_leader_is_paused(deposes=deposes)


def compact():
    with Cluster(SimulatedKafka(1, check_invariants=True)) as cluster:
        config = {"cleanup.policy": "compact", "segment.ms": 10, "min.cleanable.dirty.ratio": 0.01}
        cluster.create_topic("prices", config=config)
        cluster.start_producer("shop")
        for key, tombstone in [("a", False), ("a", False), ("b", True), ("c", False)]:
            cluster.send("shop", "prices", key=key, tombstone=tombstone)
            cluster.wait(20)
        cluster.wait(3000)


def without_horizon(buffer, batch, keeps, horizon_ms, clean=cleaner.cleaned_batch):
    cleaned = yield from clean(buffer, batch, keeps, horizon_ms)
    return bool(cleaned)  # each batch has one record


@pytest.mark.parametrize(
    ("owner", "name", "bug", "finding"),
    [
        (cleaner.Cleaner, "_groups", lambda _: (), "keeps offset 0, although offset 1 has the same key"),
        (cleaner, "cleaned_batch", without_horizon, "the tombstone at offset 2 has no delete horizon"),
    ],
)
def test_cleaner_that_leaves_its_work_undone_is_found(monkeypatch, owner, name, bug, finding):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError, match=finding):
        compact()
