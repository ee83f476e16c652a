"""A broker that says no, or asks a client to wait, breaks no guarantee. The test adapts, or says what it has left out."""

import pytest

from support.lies import parts, sets
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.create_topics import CreatableTopicResult, CreateTopicsResponse
from tautolog.protocol.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from tautolog.sim.clients.link import ClientNode
from tautolog.sim.clients.process import ClientProcess
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka, Workload
from tautolog.testing.stateful.brokers.unusable import RefusedError

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:this Kafka refuses")]
ONE = SimulatedKafka(1)
LONG = {"timeout_ms": 30_000}


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def intercept(monkeypatch):
    """If `respond(request)` of `intercept(key, respond)` returns a response, the broker does not get that request."""

    def install(key, respond):
        def transmit(node, line, number, earlier=ClientNode._transmit):
            earlier(node, line, number)
            if (request := node.outbox[-1].message).key == key and (response := respond(request.body)) is not None:
                node.outbox.pop()
                node.after(1, lambda: node._answered(number, response))

        monkeypatch.setattr(ClientNode, "_transmit", transmit)

    return install


def with_a_topic(target=ONE):
    cluster = Cluster(target)
    assert cluster.create_topic("orders").ok
    return cluster


def set_up_machine(workload=None):
    machine = KafkaMachine(ONE)
    machine.start(seed=0, workload=workload)
    return machine.cluster


def busy(**choices):
    plain = {"replicas": 1, "min_insync_replicas": 1, "compacted": False, "retention_ms": -1, "every_ms": 400}
    plain |= {"group_protocol": "consumer", "library": "java", "late_percent": 0, "churn_percent": 0}
    return Workload(**plain | choices)


# errors after which ordinary clients try again


def produce_error(request, error):
    return ProduceResponse(
        [
            TopicProduceResponse(
                topic.name,
                topic.topic_id,
                [PartitionProduceResponse(part.index, error, -1) for part in topic.partition_data],
            )
            for topic in request.topic_data
        ]
    )


@pytest.mark.parametrize("error", ["CONCURRENT_TRANSACTIONS", "COORDINATOR_LOAD_IN_PROGRESS", "REPLICA_NOT_AVAILABLE"])
def test_transaction_commits_after_a_retriable_error_of_its_first_batch(intercept, error):
    errors = []
    intercept(keys.PRODUCE, lambda request: produce_error(request, errors.pop()) if errors else None)
    with with_a_topic() as cluster:
        cluster.start_producer("shop", transactional_id="shop", transaction_version=2)
        for _ in range(2):
            errors += [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode[error]]  # the second batch is in flight, too
            sent = [cluster.send("shop", "orders", timeout_ms=0) for _ in range(2)]
            assert cluster.commit_transaction("shop").ok
            assert all(result.ok for result in sent)
            assert not errors


def test_partition_that_was_not_attempted_does_not_hide_a_retriable_error(lie):
    errors = [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.OPERATION_NOT_ATTEMPTED]

    def refuse_once(response, _):
        results = [part for topic in response.results_by_topic_v3_and_below for part in topic.results_by_partition]
        for result in results if len(results) == len(errors) else ():
            result.partition_error_code = errors.pop()

    lie(keys.ADD_PARTITIONS_TO_TXN, refuse_once)
    with Cluster(ONE) as cluster:
        cluster.create_topic("orders", 3)
        cluster.start_producer("shop", transactional_id="shop", transaction_version=1)
        for partition in range(3):
            cluster.send("shop", "orders", partition, timeout_ms=0)
        assert cluster.commit_transaction("shop").ok
        assert not errors


@pytest.mark.parametrize("key", [keys.END_TXN, keys.OFFSET_COMMIT])
def test_unknown_server_error_may_hide_a_commit(lie, key):
    errors = [ErrorCode.UNKNOWN_SERVER_ERROR]
    lie(key, sets(lambda *_: errors, error_code=lambda _: errors.pop()))
    with with_a_topic() as cluster:
        cluster.start_producer("shop", transactional_id="shop")
        cluster.start_consumer("member", "billing", ["orders"])
        cluster.send("shop", "orders")
        results = [cluster.commit_transaction("shop"), cluster.poll("member"), cluster.commit("member")]
        assert [result.status for result in results if not result.ok] == ["unknown"]
        assert cluster.committed("billing", "orders").value


def test_error_of_api_versions_is_no_lack_of_apis(lie):
    errors = [ErrorCode.UNKNOWN_SERVER_ERROR]
    with with_a_topic() as cluster:
        lie(keys.API_VERSIONS, sets(lambda *_: errors, api_keys=[], error_code=lambda _: errors.pop()))
        cluster.start_producer("shop")
        assert cluster.send("shop", "orders").ok


# the way of an error to the report


@pytest.mark.parametrize("key", [keys.FIND_COORDINATOR, keys.JOIN_GROUP, keys.FETCH, keys.LIST_OFFSETS])
def test_report_has_the_error_that_a_client_retries_for_ever(lie, monkeypatch, key):
    monkeypatch.setattr("tautolog.testing.stateful.checks.inspection.RECOVERY_MS", 3000)
    cluster = with_a_topic()
    cluster.start_producer("shop")
    cluster.send("shop", "orders")
    lie(key, lambda part, _: setattr([*getattr(part, "coordinators", ()), part][0], "error_code", 999))
    cluster.start_consumer("member", "billing", ["orders"])
    with pytest.raises(AssertionError, match=r"(?s)unconverged: [^\n]*gets error 999.*errors in all responses: .*999"):
        cluster.assert_holds()


def test_send_that_times_out_names_the_error_of_its_attempts(intercept):
    errors = [ErrorCode.NOT_ENOUGH_REPLICAS]
    intercept(keys.PRODUCE, lambda request: produce_error(request, errors[0]) if errors else None)
    with with_a_topic() as cluster:
        cluster.start_producer("shop")
        assert "NOT_ENOUGH_REPLICAS" in cluster.send("shop", "orders", **LONG).error
        errors.clear()


# limits and permissions


def test_clients_adapt_their_timeouts():
    limits = {"group.min.session.timeout.ms": 15_000, "transaction.max.timeout.ms": 8000}
    cluster = with_a_topic(SimulatedKafka(1, config=limits))
    assert cluster.start_producer("shop", transactional_id="shop").ok
    assert cluster.start_consumer("member", "billing", ["orders"]).ok
    with pytest.warns(UserWarning, match="short sessions: JoinGroup gets INVALID_SESSION_TIMEOUT"):
        cluster.assert_holds()
    assert "INVALID_TRANSACTION_TIMEOUT" in cluster.skipped["long transactions"]


@pytest.mark.parametrize(
    ("key", "error"),
    [
        (keys.INIT_PRODUCER_ID, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"),
        (keys.JOIN_GROUP, "INVALID_SESSION_TIMEOUT"),
        (keys.PRODUCE, "TOPIC_AUTHORIZATION_FAILED"),
        (keys.FETCH, "TOPIC_AUTHORIZATION_FAILED"),
        (keys.LIST_OFFSETS, "TOPIC_AUTHORIZATION_FAILED"),
    ],
)
def test_refused_client_ends_the_test_within_seconds(lie, key, error):
    def work():
        with cluster:
            cluster.start_producer("shop", transactional_id="shop", timeout_ms=0)
            cluster.start_consumer("member", "billing", ["orders"], timeout_ms=0)
            cluster.send("shop", "orders")

    cluster = with_a_topic()
    lie(key, sets(error_code=ErrorCode[error]))
    with pytest.raises(RefusedError, match=f"refuses the client .* gets {error}"):
        work()
    assert cluster._session.now_ms() < 10_000


@pytest.mark.parametrize(
    ("key", "error", "feature", "work"),
    [
        (keys.INIT_PRODUCER_ID, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "transactions", "commits"),
        (keys.JOIN_GROUP, "GROUP_AUTHORIZATION_FAILED", "groups", "transactions"),
    ],
)
def test_machine_leaves_out_a_refused_feature(lie, key, error, feature, work):
    lie(key, sets(lambda _, request: getattr(request.body, "transactional_id", True), error_code=ErrorCode[error]))
    with set_up_machine(busy()) as cluster:
        cluster.wait(2000)
    assert {feature, "offsets in transactions"} <= cluster.lacks
    assert error in cluster.skipped[feature]
    assert cluster.counts[work]


def test_machine_does_not_take_a_refused_read_for_a_refused_group(lie):
    lie(keys.OFFSET_FETCH, sets(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    with pytest.raises(RefusedError, match="TOPIC_AUTHORIZATION_FAILED"):
        set_up_machine()


def test_machine_leaves_out_groups_that_are_too_small():
    machine = KafkaMachine(SimulatedKafka(1, config={"group.max.size": 1}))
    machine.start(seed=0)
    with machine.cluster as cluster:
        assert "GROUP_MAX_SIZE_REACHED" in cluster.skipped["groups"]


def test_refused_change_is_reported_as_skipped(lie):
    lie(keys.INCREMENTAL_ALTER_CONFIGS, sets(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, error_message="no"))
    with with_a_topic() as cluster:
        assert cluster.configure_topic("orders", {"segment.ms": 100}).error == "TOPIC_AUTHORIZATION_FAILED"
    assert cluster.skipped == {"alter configs": "IncrementalAlterConfigs gets TOPIC_AUTHORIZATION_FAILED (no)"}


# topic policies


def policy(*refused):
    def respond(request):
        topic = request.topics[0]
        names = {entry.name for entry in topic.configs} | {"replication.factor" * (topic.replication_factor > 0)}
        for name in refused:
            if name in names or name == "all":
                result = CreatableTopicResult(topic.name, error_code=ErrorCode.POLICY_VIOLATION)
                result.error_message = f"{name} is not allowed"
                return CreateTopicsResponse(topics=[result])
        return None

    return respond


def test_workload_leaves_out_only_the_configs_that_a_policy_refuses(intercept):
    refused = ("segment.ms", "retention.bytes", "min.cleanable.dirty.ratio")
    intercept(keys.CREATE_TOPICS, policy(*refused))
    with set_up_machine(busy(compacted=True)) as cluster:
        cluster.wait(500)
    assert cluster.counts["sends"] > 2
    reason = "CreateTopics gets POLICY_VIOLATION ({} is not allowed)"
    assert cluster.skipped == {f"topic config {name}": reason.format(name) for name in refused}


def test_config_of_the_test_itself_is_not_left_out(intercept):
    intercept(keys.CREATE_TOPICS, policy("segment.ms"))
    with Cluster(ONE) as cluster:
        assert cluster.create_topic("orders", config={"segment.ms": 100}).error == "POLICY_VIOLATION"


@pytest.mark.parametrize("is_reported", [True, False])
def test_default_retention_of_the_broker_is_no_loss(intercept, lie, is_reported):
    intercept(keys.CREATE_TOPICS, policy("retention.ms"))
    lie(keys.CREATE_TOPICS, sets(lambda *_: not is_reported, configs=None))
    with with_a_topic(SimulatedKafka(1, config={"log.retention.ms": 1000})) as cluster:
        cluster.start_producer("shop")
        cluster.send("shop", "orders")
        cluster.wait(5000)
        assert cluster.read("orders").value == []
    assert ("lost records" in cluster.skipped) != is_reported


def test_machine_does_not_pass_without_topics(intercept):
    intercept(keys.CREATE_TOPICS, policy("all"))
    with pytest.raises(RefusedError, match=r"refuses to create the topic orders: .*POLICY_VIOLATION \(all is not"):
        set_up_machine()


# quotas


@pytest.fixture
def throttle(monkeypatch):
    """`throttle(key, ms)` gives each such response a throttle time. It returns the times at which the responses have arrived."""

    def install(key, throttle_ms):
        times = []

        def throttled(process, connection, request, response, answered=ClientProcess.answered):
            if request.key == key and parts(response):
                response.throttle_time_ms = throttle_ms
                times.append(process.instant().monotonic_ms)
            answered(process, connection, request, response)

        monkeypatch.setattr(ClientProcess, "answered", throttled)
        return times

    return install


def test_throttled_producer_waits_and_does_not_time_out(throttle):
    with with_a_topic() as cluster:
        cluster.start_producer("plain", idempotent=False)
        times = throttle(keys.PRODUCE, 5000)
        assert all(cluster.send("plain", "orders", **LONG).ok for _ in range(2))
        assert times[1] - times[0] >= 5000
    assert cluster.skipped == {"full speed": "Produce of plain gets throttle_time_ms=5000"}


def test_throttle_time_does_not_count_as_a_lack_of_progress(throttle, monkeypatch):
    monkeypatch.setattr("tautolog.testing.stateful.checks.inspection.RECOVERY_MS", 40_000)
    with with_a_topic() as cluster:
        cluster.start_producer("shop")
        cluster.send("shop", "orders")
        throttle(keys.LIST_OFFSETS, 45_000)


@pytest.mark.parametrize("throttle_ms", [20_000, 100_000])
def test_quota_that_stops_all_progress_is_neither_a_pass_nor_a_violation(throttle, lie, throttle_ms):
    cluster = with_a_topic()
    cluster.start_producer("shop")
    cluster.send("shop", "orders")
    lie(keys.FETCH, sets(records=b""))
    throttle(keys.FETCH, throttle_ms)
    with pytest.raises(RefusedError, match=f"quota .* Fetch of reader gets throttle_time_ms={throttle_ms}"):
        cluster.assert_holds()


def test_change_beyond_a_quota_is_repeated(intercept):
    refusal = CreatableTopicResult("orders", error_code=ErrorCode.THROTTLING_QUOTA_EXCEEDED)
    responses = [CreateTopicsResponse(200, [refusal])] * 15  # other clients take the quota first
    intercept(keys.CREATE_TOPICS, lambda _: responses.pop() if responses else None)
    with with_a_topic() as cluster:
        assert cluster._session.now_ms() > 3000
