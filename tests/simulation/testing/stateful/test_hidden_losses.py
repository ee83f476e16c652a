"""Bugs next to something that the model must excuse: a call without a result, retention, an accepted loss, or KAFKA-17754."""

import pytest

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.fetch import AbortedTransaction, FetchResponse
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim.clients.link import ClientNode, Failure
from tautolog.testing import Cluster, SimulatedKafka

pytestmark = pytest.mark.slow

AN_HOUR = {"retention.ms": 3_600_000}
"""No record expires, but only the model checks such a topic."""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(SimulatedKafka(brokers=1))
    cluster.create_topic("in", config=AN_HOUR)
    cluster.create_topic("out", config=AN_HOUR)
    cluster.start_producer("plain")
    start_shop(cluster)
    return cluster


@pytest.fixture
def tamper(monkeypatch):
    """`tamper(api, request=..., response=...)` changes these messages in place, until the next call for that API."""
    changes, call = {}, ClientNode.call

    def tampered(node, address, key, build, finish, **options):
        def change(part, message):
            wanted = changes.get(key, {})
            if part in wanted and wanted.get("client") in {None, node.client_id} and not isinstance(message, Failure):
                wanted[part](message)
            return message

        def request(version):
            return change("request", build(version))

        return call(node, address, key, request, lambda outcome: finish(change("response", outcome)), **options)

    monkeypatch.setattr(ClientNode, "call", tampered)
    return lambda key, **wanted: changes.update({key: wanted})


def start_shop(cluster):
    assert cluster.start_producer("shop", transactional_id="shop", library="librdkafka").ok


def process_a_record(cluster, protocol="classic"):
    cluster.send("plain", "in")
    cluster.start_consumer("member", "group", ["in"], protocol=protocol)
    assert cluster.poll("member").value


def fails(cluster, finding):
    with pytest.raises(AssertionError, match=finding):
        cluster.assert_holds()


def hide_first_batch(response):
    for topic in response.responses:
        for data in topic.partitions:
            records = bytearray(data.records or b"")
            for batch in batches(bytes(records)):
                if batch.base_offset == 0:
                    records[: batch.size] = as_transactional(records, batch)
                    aborted = AbortedTransaction(batch.producer_id, 0)
                    data.records, data.aborted_transactions = records, [*(data.aborted_transactions or ()), aborted]


def as_transactional(records, batch):
    ids = {"producer_id": batch.producer_id, "producer_epoch": batch.producer_epoch}
    return build(list(batch_records(bytes(records), batch)), transactional=True, **ids)


def forget_offsets(response):
    for topic in response.groups[0].topics:
        for partition in topic.partitions:
            partition.committed_offset = -1


def acknowledge_at(offset):
    def change(response):
        partition = response.responses[0].partition_responses[0]
        partition.error_code, partition.base_offset = 0, offset

    return change


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_skips_the_last_record(cluster, tamper, protocol):
    cluster.send("plain", "in")
    tamper(keys.FETCH, response=hide_first_batch, client="member")
    cluster.start_consumer("member", "group", ["in"], protocol=protocol)
    fails(cluster, "skipped-record: record 1 ")


@pytest.mark.parametrize("config", [AN_HOUR, {"cleanup.policy": "compact"}])
def test_dropped_record_is_acknowledged_without_an_offset(cluster, tamper, config):
    cluster.configure_topic("in", config)
    tamper(keys.PRODUCE, request=lambda request: setattr(request, "acks", 7), response=acknowledge_at(-1))
    assert cluster.send("plain", "in", key="a").ok
    tamper(keys.PRODUCE)
    cluster.start_producer("plain")
    fails(cluster, "lost-record: record 1 ")


def test_retention_removes_records_of_a_topic_that_is_only_compacted(cluster, tamper):
    def also_delete(request):
        next(entry for entry in request.topics[0].configs if entry.name == "cleanup.policy").value = "compact,delete"

    tamper(keys.CREATE_TOPICS, request=also_delete)
    cluster.create_topic("table", config={"cleanup.policy": "compact", "retention.ms": 500})
    cluster.send("plain", "table", key="a")
    cluster.wait(3000)
    fails(cluster, "lost-record: record 1 ")


def test_topic_lacks_a_partition(cluster, tamper):
    tamper(keys.CREATE_TOPICS, request=lambda request: setattr(request.topics[0], "num_partitions", 1))
    assert cluster.create_topic("wide", 2).ok
    fails(cluster, "wide-1 was created, but does not exist")


def test_deleted_topic_stays(cluster, tamper):
    tamper(
        keys.DELETE_TOPICS,
        request=lambda request: setattr(request.topics[0], "topic_id", b"x" * 16),
        response=lambda response: setattr(response.responses[0], "error_code", 0),
    )
    assert cluster.delete_topic("in").ok
    fails(cluster, "the topic in was deleted, but still exists")


def test_one_partition_takes_no_transaction(cluster, tamper):
    def refuse(response):
        for topic in response.results_by_topic_v3_and_below:
            if topic.name == "out":
                topic.results_by_partition[0].partition_error_code = ErrorCode.INVALID_TXN_STATE

    tamper(keys.ADD_PARTITIONS_TO_TXN, response=refuse)
    fails(cluster, "shop cannot commit a transaction")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_coordinator_ignores_a_pending_offset(cluster, tamper, protocol):
    process_a_record(cluster, protocol)
    assert cluster.send_offsets("shop", "member").ok
    tamper(keys.OFFSET_FETCH, request=lambda request: setattr(request, "require_stable", False))
    assert cluster.committed("group", "in").ok
    tamper(keys.OFFSET_FETCH)
    assert cluster.commit_transaction("shop").ok
    fails(cluster, "unstable-offset")


# calls without a result


def test_offset_is_lost_after_a_client_has_got_it_back(cluster, tamper):
    process_a_record(cluster)
    cluster.hold("OffsetCommit", response=True)
    assert cluster.commit("member", timeout_ms=100).status == "unknown"
    cluster.start_consumer("member", "group", ["in"], timeout_ms=0)
    assert cluster.committed("group", "in").value == 1
    tamper(keys.OFFSET_FETCH, response=forget_offsets)
    cluster.committed("group", "in")
    tamper(keys.OFFSET_FETCH)
    fails(cluster, "lost-commit")


def die_in_a_commit(cluster):
    process_a_record(cluster)
    cluster.send("shop", "out")
    assert cluster.send_offsets("shop", "member").ok
    cluster.hold("EndTxn", response=True)
    assert cluster.commit_transaction("shop", timeout_ms=100).status == "unknown"
    start_shop(cluster)


def test_transaction_commits_its_records_without_its_offsets(cluster, tamper):
    tamper(keys.TXN_OFFSET_COMMIT, request=lambda request: setattr(request, "topics", []))
    die_in_a_commit(cluster)
    fails(cluster, "lost-commit")


def test_transaction_commits_its_offsets_without_its_records(cluster, tamper):
    def hide_transactions(response):
        for topic in response.responses:
            if any(batch.is_control for batch in batches(topic.partitions[0].records or b"")):
                hide_first_batch(FetchResponse(responses=[topic]))

    die_in_a_commit(cluster)
    tamper(keys.FETCH, response=hide_transactions)
    fails(cluster, "lost-record: record 2 ")


# accepted losses


def test_producer_that_accepts_a_loss_gets_a_wrong_offset(cluster, tamper):
    cluster.start_producer("hasty", acks=1, idempotent=False, accept_loss=True)
    tamper(keys.PRODUCE, response=acknowledge_at(7))
    cluster.send("hasty", "in")
    tamper(keys.PRODUCE)
    fails(cluster, "moved-record: record 1 ")


def lose_power(cluster):
    cluster.accept_loss(faults=["power-off"])
    cluster.fault("power-off", 1)
    cluster.heal()


def test_survivor_of_an_accepted_loss_is_lost_later(cluster, tamper):
    cluster.send("plain", "in")
    lose_power(cluster)
    assert cluster.read("in").value
    tamper(keys.FETCH, response=hide_first_batch)
    cluster.read("in")
    tamper(keys.FETCH)
    fails(cluster, "lost-record: record 1 ")


def test_commit_after_an_accepted_loss_is_lost(cluster, tamper):
    lose_power(cluster)
    process_a_record(cluster)
    assert cluster.commit("member").ok
    tamper(keys.OFFSET_FETCH, response=forget_offsets)
    fails(cluster, "lost-commit")


# KAFKA-17754


def end_without_a_response(cluster, end, topic):
    """The first attempt arrives in time, so it can touch no later transaction."""
    cluster.send("shop", topic)
    cluster.hold("EndTxn", response=True)
    assert end("shop", timeout_ms=5000).ok


@pytest.mark.parametrize("ending", ["kill", "lost response"])
def test_aborted_record_is_read_although_no_request_was_late(cluster, tamper, ending):
    def forget_aborts(response):
        for topic in response.responses:
            topic.partitions[0].aborted_transactions = []

    end_without_a_response(cluster, cluster.commit_transaction, "in")
    if ending == "kill":
        cluster.send("shop", "out")
        start_shop(cluster)
    else:
        end_without_a_response(cluster, cluster.abort_transaction, "out")
    tamper(keys.FETCH, response=forget_aborts)
    cluster.read("out")
    tamper(keys.FETCH)
    fails(cluster, "forbidden-record: record 2 ")


def test_late_abort_cannot_remove_a_record_that_was_read(cluster, tamper):
    cluster.send("shop", "in")
    cluster.hold("EndTxn")
    assert cluster.abort_transaction("shop", timeout_ms=5000).ok
    cluster.send("shop", "in")
    cluster.release()
    cluster.wait(100)
    cluster.send("shop", "out")
    assert cluster.commit_transaction("shop").ok
    assert cluster.read("out").value
    tamper(keys.FETCH, response=hide_first_batch)
    cluster.read("out")
    tamper(keys.FETCH)
    fails(cluster, "lost-record: record 3 ")


# a correct broker


def test_members_of_a_classic_group_read_different_topics(cluster):
    for topic in ("in", "out"):
        cluster.send("plain", topic)
        cluster.start_consumer(f"of-{topic}", "group", [topic])
    cluster.assert_holds()


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_full_group_refuses_a_member(protocol):
    with Cluster(SimulatedKafka(brokers=1, config={"group.max.size": 1, "group.consumer.max.size": 1})) as cluster:
        cluster.create_topic("in")
        assert cluster.start_consumer("first", "group", ["in"], protocol=protocol).ok
        assert not cluster.start_consumer("second", "group", ["in"], protocol=protocol).ok


def test_producer_dies_in_a_commit(cluster):
    die_in_a_commit(cluster)
    cluster.assert_holds()


def test_too_many_replicas_are_not_the_fault_of_the_broker(cluster):
    with pytest.raises(ValueError, match="replicas=3"):
        cluster.start_workload(replicas=3)
    cluster.assert_holds()
