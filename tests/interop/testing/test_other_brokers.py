"""A `Cluster` takes a broker as it is, says plainly why it cannot test one, and needs only an address for network faults."""

import copy
import re
import threading
import time
from contextlib import nullcontext

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.stateful import run_state_machine_as_test

from support.wire.other_broker import OtherBroker
from support.wire.secured import Secured
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing import Cluster, ExternalKafka, Kafka, KafkaMachine
from tautolog.testing.stateful.brokers import features, unusable
from tautolog.testing.stateful.brokers.real import health, responses, transport

pytestmark = pytest.mark.filterwarnings("ignore:.*were not deleted", "ignore:this Kafka lacks")
LONG = {"timeout_ms": 60_000}
OLDEST = {key: lowest for key, (lowest, _) in keys.VERSIONS.items()} | features.ESSENTIAL | {keys.FIND_COORDINATOR: 1}


class Quick(KafkaMachine):
    wait = cut_off = lose_responses = deliver_late = disturb_application = None


@pytest.fixture(scope="module")
def broker():
    with Kafka() as kafka:
        yield kafka


@pytest.fixture
def other(broker):
    with OtherBroker(broker.bootstrap) as proxy:
        yield proxy


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(health, "FAILING_MS", 0)
    monkeypatch.setattr(health, "LEAST_FAILURES", 2)
    monkeypatch.setattr(transport, "LINGER_MS", 3000)


def do_each_kind_of_work(target):
    with Cluster(target) as cluster:
        assert cluster.create_topic("orders").ok
        cluster.start_producer("shop", transactional_id="shop", **LONG)
        sent = cluster.send("shop", "orders", padding=100_000, **LONG)
        assert cluster.commit_transaction("shop", **LONG).ok
        cluster.start_consumer("member", "billing", ["orders"], **LONG)
        assert cluster.poll("member", **LONG).value == [sent.value]
        committed = cluster.commit("member", **LONG).value
        assert cluster.committed("billing", "orders", **LONG).value == committed["orders", 0]


def with_a_record(target):
    cluster = Cluster(target)
    cluster.create_topic("orders")
    cluster.start_producer("plain", idempotent=False)
    assert cluster.send("plain", "orders", **LONG).ok
    return cluster


def stored(cluster):
    return [record.number for record in cluster.read("orders", **LONG).value]


# versions and routing


@pytest.mark.filterwarnings("error:.*were not deleted")
def test_oldest_version_of_each_api_is_enough(other):
    other.highest = OLDEST
    do_each_kind_of_work(ExternalKafka(other.bootstrap, max_versions={"ApiVersions": 0}))


def test_broker_without_create_topics_creates_them_by_itself(other):
    other.highest = {keys.CREATE_TOPICS: None}
    do_each_kind_of_work(ExternalKafka(other.bootstrap))


@pytest.mark.parametrize("times", [1, 3])
def test_stale_high_watermark_is_a_violation_only_if_it_persists(other, times):
    def lower(key, response):
        for partition in responses.entries(response, "responses.partitions") if key == keys.FETCH else ():
            partition.high_watermark = 0

    cluster = with_a_record(ExternalKafka(other.bootstrap))
    other.on_response = lower
    cluster.start_consumer("member", "billing", ["orders"], **LONG)
    cluster.poll("member", **LONG)
    for _ in range(times - 1):
        cluster.send("plain", "orders", **LONG)
        cluster.poll("member", **LONG)
    other.on_response = lambda *_: None
    with pytest.raises(AssertionError, match="with the high watermark 0") if times > 1 else nullcontext():
        cluster.assert_holds()


def test_offsets_of_a_hanging_transaction_are_reported_and_not_the_unprocessed_records(other, monkeypatch):
    def hang(key, response):
        for partition in responses.entries(response, "groups.topics.partitions") if key == keys.OFFSET_FETCH else ():
            partition.error_code = ErrorCode.UNSTABLE_OFFSET_COMMIT

    cluster = with_a_record(ExternalKafka(other.bootstrap))
    cluster.start_consumer("member", "billing", ["orders"], **LONG)
    assert cluster.poll("member", **LONG).value
    cluster.leave_group("member")
    cluster.send("plain", "orders", **LONG)
    other.on_response = hang
    cluster.start_consumer("member", "billing", ["orders"], **LONG)
    committed = cluster._session.committed
    monkeypatch.setattr(cluster._session, "committed", lambda group, place, _: committed(group, place, 0))
    with pytest.raises(AssertionError, match=r"unconverged: .* UNSTABLE_OFFSET_COMMIT"):
        cluster.assert_holds()


def test_fetch_may_end_within_a_batch(other):
    def add_partial_batch(key, response):
        for partition in responses.entries(response, "responses.partitions") if key == keys.FETCH else ():
            partition.records = bytes(partition.records or b"") + bytes(partition.records or b"")[:30]

    other.on_response = add_partial_batch
    do_each_kind_of_work(ExternalKafka(other.bootstrap))


@pytest.mark.parametrize(
    ("hidden", "lacks", "idle"),
    [
        ([keys.INIT_PRODUCER_ID, keys.DELETE_TOPICS], "delete topics, idempotence, .*transactions", "transactions"),
        (
            [keys.OFFSET_COMMIT, keys.INCREMENTAL_ALTER_CONFIGS],
            "alter configs, .*, groups, .*static members",
            "commits",
        ),
    ],
)
def test_machine_names_and_leaves_out_what_a_broker_lacks(other, hidden, lacks, idle):
    other.highest = dict.fromkeys(hidden)
    with pytest.warns(UserWarning, match=f"lacks these features.*: {lacks}"):
        counts = Quick.search(ExternalKafka(other.bootstrap), examples=1, steps=40, seed=0)
    assert (counts["examples"], counts[idle]) == (1, 0)


def test_changes_of_topics_go_to_the_controller(broker, other):
    changes = (keys.CREATE_TOPICS, keys.INCREMENTAL_ALTER_CONFIGS, keys.DELETE_TOPICS)
    received = []

    def name_controller(key, response):
        if key == keys.METADATA:
            response.brokers.append(copy.copy(response.brokers[0]))
            response.brokers[0].port, response.brokers[1].port = other.port, controller.port
            response.controller_id = response.brokers[1].node_id = 2

    with OtherBroker(broker.bootstrap) as controller:
        other.on_response = controller.on_response = name_controller
        controller.on_request = lambda key, _: received.append(key)
        with Cluster(ExternalKafka(other.bootstrap)) as cluster:
            assert cluster.create_topic("orders", replicas=1).ok
            assert cluster.configure_topic("orders", {"segment.ms": 100_000}).ok
            assert cluster.delete_topic("orders").ok
    assert set(changes) <= set(received)


# refusals; `tests/simulation/testing/stateful/test_refusing_brokers.py` has those that need no socket


def test_names_have_the_chosen_prefix_and_a_random_part(other):
    names = set()
    other.on_response = lambda key, response: key == keys.CREATE_TOPICS and names.add(response.topics[0].name)
    for _ in range(2):
        with Cluster(ExternalKafka(other.bootstrap, prefix="team.ci_")) as cluster:
            cluster.create_topic("orders")
    assert [bool(re.fullmatch(r"team\.ci_[0-9a-f]{12}-orders", name)) for name in names] == [True, True]


def test_machine_learns_what_is_refused_before_its_first_rule(other):
    class Refused(Quick):
        background_workload = None

    def refuse(key, response):
        if key in {keys.INIT_PRODUCER_ID, keys.JOIN_GROUP}:
            response.error_code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        elif key == keys.DELETE_TOPICS:
            deletions.append(response)
            response.responses[0].error_code = ErrorCode.TOPIC_DELETION_DISABLED

    Refused.delete_topic, other.on_response, deletions = None, refuse, []
    with pytest.warns(UserWarning, match=r"(?s)idempotence: .*transactions: .*groups: .*TOPIC_DELETION_DISABLED"):
        assert Refused.search(ExternalKafka(other.bootstrap), seconds=0.001, steps=15, seed=0)["examples"]
    assert len(deletions) == 2, "a refused deletion is not repeated"


# brokers that cannot be tested


@pytest.mark.parametrize(
    ("api", "change", "problem"),
    [
        ("SyncGroup", lambda response: setattr(response, "protocol_name", "other"), "its protocol_name is 'other'"),
        ("Fetch", lambda response: response.responses.clear(), "it has 0 partitions"),
    ],
)
def test_response_that_the_java_consumer_discards_is_malformed(other, api, change, problem):
    other.on_response = lambda key, response: key == features.API_KEYS[api] and change(response)
    with pytest.raises(unusable.MalformedResponseError, match=problem):
        do_each_kind_of_work(ExternalKafka(other.bootstrap))


def test_essential_api_is_named(other):
    other.highest = {keys.LIST_OFFSETS: None}
    with pytest.raises(unusable.MissingApiError, match="lacks ListOffsets"):
        Cluster(ExternalKafka(other.bootstrap))


@pytest.mark.usefixtures("impatient")
def test_api_that_is_only_advertised_is_named(other):
    def close(key, _):
        if key == keys.END_TXN:
            raise OSError

    other.on_request = close
    with pytest.raises(
        unusable.MissingApiError, match=r"does not serve this EndTxn v.*closes the connection.*max_versions"
    ):
        do_each_kind_of_work(ExternalKafka(other.bootstrap))


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    ("api", "change", "problem"),
    [
        ("Produce", lambda frame: (8).to_bytes(4) + frame[4:12], ""),
        ("Produce", lambda frame: frame[:4] + bytes(4) + frame[8:], "its correlation id is 0"),
        ("EndTxn", lambda frame: frame[:-1], "it is shorter than its size"),
        ("Fetch", lambda frame: frame[:5000] + frame[5000:5100].translate(bytes(256)) + frame[5100:], "the checksum"),
        ("ApiVersions", lambda _: b"HTTP/1.1 400 Bad Request\r\n\r\n", "it begins with b'HTTP"),
    ],
)
def test_malformed_response_is_named(other, api, change, problem):
    other.on_frame = lambda key, frame: change(frame) if key == features.API_KEYS[api] else frame
    with pytest.raises(unusable.MalformedResponseError, match=rf"malformed response to {api} v\d+: {problem}"):
        do_each_kind_of_work(ExternalKafka(other.bootstrap))


def test_response_without_its_result_is_malformed(other):
    other.on_response = lambda key, response: key == keys.CREATE_TOPICS and response.topics.clear()
    with pytest.raises(unusable.MalformedResponseError, match=r"CreateTopics v7: it has 0 entries in topics"):
        do_each_kind_of_work(ExternalKafka(other.bootstrap))


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(("api", "seconds"), [("ApiVersions", 1.1), ("Produce", 2.5)])
def test_slow_broker_is_named(other, api, seconds):
    other.on_request = lambda key, _: key == features.API_KEYS[api] and time.sleep(seconds)
    with pytest.raises(unusable.SlowBrokerError, match=rf"broker 1 at .* is too slow .* {api} .*time_scale=\d"):
        do_each_kind_of_work(ExternalKafka(other.bootstrap))


def test_slow_broker_passes_with_a_time_scale(other):
    other.on_request = lambda key, _: key == keys.PRODUCE and time.sleep(2.2)
    with_a_record(ExternalKafka(other.bootstrap, time_scale=5)).assert_holds()


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.usefixtures("impatient")
def test_broker_that_does_not_come_back_is_named(monkeypatch, fault):
    monkeypatch.setattr(health, "DEAD_MS", 1000)
    monkeypatch.setattr(health, "START_MS", 2000)
    with Kafka() as kafka:
        cluster = with_a_record(ExternalKafka(kafka.bootstrap, stop=lambda _: getattr(kafka, fault)(), start=str))
        cluster.fault("stop", 1)
        cluster.send("plain", "orders")  # while the fault lasts, the silence is expected
        with pytest.raises(unusable.DeadBrokerError, match=f"broker 1 at {kafka.bootstrap} is dead"):
            cluster.assert_holds()
        kafka.kill()


def test_broker_may_be_silent_for_longer_while_it_starts(monkeypatch):
    monkeypatch.setattr(health, "DEAD_MS", 0)
    with Kafka() as kafka:
        starting = threading.Timer(1, kafka.restart)
        target = ExternalKafka(kafka.bootstrap, stop=lambda _: kafka.kill(), start=lambda _: starting.start())
        cluster = with_a_record(target)
        cluster.fault("stop", 1)
        try:
            cluster.assert_holds()
        finally:
            starting.join()


def test_unusable_broker_is_not_shrunk(other):
    machines = []
    other.on_response = lambda key, response: key == keys.CREATE_TOPICS and response.topics.clear()
    options = settings(deadline=None, suppress_health_check=list(HealthCheck))
    with pytest.raises(unusable.MalformedResponseError) as caught:
        run_state_machine_as_test(lambda: machines.append(1) or Quick(ExternalKafka(other.bootstrap)), settings=options)
    assert len(machines) == 1
    assert "create_topic(topic='orders'" in caught.value.__notes__[0]


def test_unusable_broker_does_not_hide_an_earlier_violation(other):
    def reuse_offset(key, response):
        if key == keys.PRODUCE:
            response.responses[0].partition_responses[0].base_offset = 0
        elif key == keys.LIST_OFFSETS:
            response.topics.clear()

    cluster = with_a_record(ExternalKafka(other.bootstrap))
    other.on_response = reuse_offset
    cluster.send("plain", "orders", **LONG)
    with pytest.raises(AssertionError, match=r"(?s)broken guarantee.*malformed response to ListOffsets"):
        cluster.assert_holds()


# TLS and SASL


def test_client_config_has_tls_and_sasl(tmp_path):
    with Secured(tmp_path) as secured:
        config = secured.client_config("SASL_SSL")
        file = tmp_path / "client.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in config.items()))
        bootstrap = config.pop("bootstrap.servers")
        do_each_kind_of_work(ExternalKafka(bootstrap, client_config=file))
        assert config["sasl.password"] not in repr(ExternalKafka(bootstrap, client_config=config))
        for wrong, problem in (
            (config | {"sasl.password": "wrong"}, "cannot log in"),
            (config | {"ssl.ca.location": secured.issuer["stranger"]}, "certificate"),
            (None, "TLS"),
        ):
            with pytest.raises(unusable.UnusableKafkaError, match=problem):
                Cluster(ExternalKafka(bootstrap, client_config=wrong))


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"pause": print}, "give both pause and resume"),
        ({"prefix": "a b"}, "expected up to 100 letters"),
        ({"time_scale": 0}, "expected a whole number from 1"),
        ({"max_versions": {"Join": 1}}, "there is no API 'Join'"),
        ({"max_versions": {"Fetch": "4"}}, "not a version of Fetch"),
        ({"client_config": {"acks": 1}}, "only configs for TLS and SASL, and not acks"),
        ({"client_config": {"sasl.username": "ann"}}, "needs security.protocol"),
        ({"client_config": "absent.properties"}, "absent.properties"),
    ],
)
def test_wrong_option_is_refused(options, problem):
    with pytest.raises(ValueError, match=problem):
        ExternalKafka("127.0.0.1:1", **options)


# faults


@pytest.mark.parametrize(("fault", "expected"), [("cut-off", [1]), ("lose-responses", [1, 2])])
def test_address_is_enough_for_a_network_fault(broker, fault, expected):
    with with_a_record(ExternalKafka(broker.bootstrap)) as cluster:
        cluster.fault(fault, 1)
        assert cluster.send("plain", "orders", **LONG).status == "unknown"
        assert cluster.heal().ok
        assert stored(cluster) == expected


@pytest.mark.parametrize(("part", "while_held"), [("request", [1]), ("response", [1, 2])])
def test_held_message_outlives_its_client(other, part, while_held):
    held, written = [], threading.Event()
    with with_a_record(ExternalKafka(other.bootstrap)) as cluster:
        other.on_response = lambda key, _: key == keys.PRODUCE and written.set()
        deliver = cluster._session.transport.hold(keys.PRODUCE, part, None, lambda client, _: held.append(client))
        assert cluster.send("plain", "orders", **LONG).status == "unknown"
        cluster.start_producer("plain", idempotent=False)
        assert (stored(cluster), held) == (while_held, ["plain"])
        deliver()
        assert written.wait(60)
        assert stored(cluster) == [1, 2]


def test_functions_of_the_user_never_pause_a_stopped_broker_or_stop_a_paused_one(broker):
    calls = []
    functions = {name: lambda _, name=name: calls.append(name) for name in ("stop", "start", "pause", "resume")}
    with Cluster(ExternalKafka(broker.bootstrap, **functions)) as cluster:
        for faults in (["pause"], ["cut-off"], ["pause", "stop"], ["stop", "pause"]):
            for fault in faults:
                cluster.fault(fault, 1)
            cluster.heal()
    assert " ".join(calls) == "pause resume pause resume stop start stop start"
