"""What `tautolog test-broker` says about a failure is true, and only a cause that it has seen excuses a test."""

import json
import threading
import time
from pathlib import Path

import pytest

from support.command import command
from support.wire import defects
from support.wire.defects import FETCHED, PARTITIONS, PRODUCED
from support.wire.other_broker import OtherBroker
from tautolog.cli.testing.broker import running
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing import Cluster, ExternalKafka, Kafka
from tautolog.testing.conformance.fixed import changing, group, probe, topic
from tautolog.testing.conformance.report.trial import TrialCluster
from tautolog.testing.stateful.brokers import unusable
from tautolog.testing.stateful.brokers.real import health, pacing
from tautolog.testing.stateful.clients.entries import entries


@pytest.fixture(scope="module")
def broker():
    with Kafka() as kafka:
        yield kafka


@pytest.fixture
def other(broker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(health, "FAILING_MS", 0)
    with OtherBroker(broker.bootstrap) as proxy:
        yield proxy


@pytest.fixture
def impatient(monkeypatch):
    for module in (probe, topic):
        monkeypatch.setattr(module, "LIMIT_MS", 1500)


def run(proxy, defect, *tests, options=()):
    """The exit code, the verdict and the detail of each test, and the document."""
    vars(proxy).update(defect)
    chosen = [f"--test={name}" for name in tests]
    code, text = command("test-broker", proxy.bootstrap, "--json", "--out", "out", *chosen, *options)
    report = json.loads(text)
    return code, [(test["verdict"], test["detail"]) for test in report["tests"]], report


def closes_if(api, condition):
    def close(key, request):
        if key == api and condition(request):
            raise ConnectionError

    return {"on_request": close}


# versions


def test_one_failing_request_is_no_missing_version(other):
    defect = closes_if(keys.DESCRIBE_CONFIGS, lambda request: request.resources[0].configuration_keys)
    line = "wrong-response does not serve this DescribeConfigs v4 request: it closes the connection at each try"
    Path("known.txt").write_text(line, encoding="utf-8")
    code, [(verdict, detail)], _ = run(other, defect, "topic-configs", options=["--known", "known.txt"])
    assert (code, verdict) == (0, "violated")
    assert "it has served other requests in this version" in detail
    assert "lacks" not in detail
    assert "--max-version" not in detail


def test_broker_that_closes_at_a_newer_api_versions_is_named_and_tested_with_an_older_one(other):
    other.closed = [(keys.API_VERSIONS, 4)]
    with pytest.raises(unusable.HandshakeError, match="'ApiVersions': 3"):
        Cluster(ExternalKafka(other.bootstrap))
    code, [(verdict, detail), seek], _ = run(other, {}, "seek", "serves-api-versions")
    assert (code, verdict, seek) == (1, "violated", ("holds", ""))
    assert "serves ApiVersions v3, but ApiVersions v4" in detail
    assert "TLS" not in detail


def test_api_versions_is_not_blamed_if_no_version_works(other):
    code, _, report = run(other, defects.closes_at(keys.API_VERSIONS), "seek")
    assert (code, report["tests"], "TLS" in report["error"]) == (2, [], True)


def test_broker_that_falls_silent_between_two_tests_is_not_said_to_need_tls(other, monkeypatch):
    check_brokers = running.Run._check_brokers

    def check_and_fall_silent(*arguments):
        check_brokers(*arguments)
        vars(other).update(defects.closes_at(keys.API_VERSIONS))

    monkeypatch.setattr(running.Run, "_check_brokers", check_and_fall_silent)
    code, [(verdict, detail)], report = run(other, {}, "seek")
    assert (code, verdict, "no Kafka responds" in detail) == (2, "unknown", True)
    assert "TLS" not in report["error"]


# timeouts


def test_session_begins_after_a_slow_join_and_lasts_while_the_test_waits(other, monkeypatch):
    def hide_the_group(key, response):
        if key == keys.JOIN_GROUP and not response.error_code:
            time.sleep(2)
        elif key == keys.LIST_GROUPS:
            response.groups = [listed for listed in response.groups if not listed.group_id.endswith("billing")]

    monkeypatch.setattr(group, "SESSION_MS", 6000)
    monkeypatch.setitem(group.Member.__init__.__kwdefaults__, "session_ms", 6000)
    monkeypatch.setattr(probe, "SETTLING_MS", 6500)
    code, [(verdict, detail)], _ = run(other, {"on_response": hide_the_group}, "list-groups")
    assert (code, verdict, "the list of groups" in detail) == (1, "violated", True)


def test_member_that_is_forgotten_within_its_session_is_a_violation_at_once(other):
    defect = defects.response(keys.HEARTBEAT, error_code=ErrorCode.UNKNOWN_MEMBER_ID)
    _, [(verdict, detail)], _ = run(other, defect, "leave-group")
    assert (verdict, "gets UNKNOWN_MEMBER_ID" in detail) == ("violated", True)
    report = Path("out/test-leave-group.txt").read_text(encoding="utf-8")
    assert report.count("Heartbeat(") == 1


def test_session_that_has_really_run_out_excuses_a_wrong_response(other, monkeypatch):
    monkeypatch.setattr(group, "Timeout", lambda end_ms, _: probe.Timeout(end_ms - group.SESSION_MS))
    defect = defects.response(keys.HEARTBEAT, error_code=ErrorCode.UNKNOWN_MEMBER_ID)
    code, [(verdict, detail)], _ = run(other, defect, "leave-group")
    assert (code, verdict, "may have timed out" in detail) == (2, "unknown", True)


@pytest.mark.usefixtures("impatient")
def test_request_without_a_response_is_a_violation_if_the_broker_serves_others(other):
    ended = threading.Event()
    defect = {"on_request": lambda key, _: key == keys.DESCRIBE_QUORUM and ended.wait()}
    try:
        _, [(verdict, detail)], _ = run(other, defect, "serves-describe-quorum")
    finally:
        ended.set()
    assert (verdict, "DescribeQuorum gets no response" in detail) == ("violated", True)
    assert "request: DescribeQuorum" in Path("out/test-serves-describe-quorum.txt").read_text(encoding="utf-8")


def test_client_without_progress_is_a_violation_if_the_broker_responds_in_time(other, monkeypatch):
    def hide_the_marker(key, response):
        for partition in entries(response, PARTITIONS) if key == keys.LIST_OFFSETS and is_waiting.is_set() else ():
            partition.offset -= 1

    def reach(kafka, situation, is_reached, original=probe.BrokerProbe.reach):
        with monkeypatch.context() as patch:
            if situation == "the marker":
                patch.setattr(probe, "RECOVERY_MS", 1500)
                patch.setattr(probe.BrokerProbe, "require_live_brokers", lambda _: is_waiting.clear())
                is_waiting.set()
            original(kafka, situation, is_reached)

    is_waiting = threading.Event()
    monkeypatch.setattr(probe.BrokerProbe, "reach", reach)
    code, [(verdict, detail)], _ = run(other, {"on_response": hide_the_marker}, "compacted-transactions")
    assert (code, verdict) == (1, "violated")
    assert "does not reach the marker, although the broker responds in time" in detail


# errors


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    ("api", "path", "error", "verdict"),
    [
        (keys.PRODUCE, PRODUCED, ErrorCode.KAFKA_STORAGE_ERROR, "violated"),
        (keys.LIST_OFFSETS, PARTITIONS, ErrorCode.LEADER_NOT_AVAILABLE, "violated"),
        (keys.CREATE_TOPICS, "topics", ErrorCode.INVALID_REQUEST, "violated"),
        (keys.CREATE_TOPICS, "topics", ErrorCode.POLICY_VIOLATION, "not tested"),
    ],
)
def test_lasting_error_is_a_violation_unless_it_names_a_refusal(api, path, error, verdict, other):
    _, [result], _ = run(other, defects.response(api, path, error_code=error), "seek")
    assert (result[0], error.name in result[1]) == (verdict, True)


@pytest.mark.parametrize(("timeouts", "expected"), [(1, (0, "holds")), (2, (2, "unknown"))])
def test_write_that_times_out_ends_its_try_and_is_no_false_duplicate(timeouts, expected, other):
    def time_out_once_in_a_try(key, response):
        for written in response.responses if key == keys.PRODUCE else ():
            if (written.name, written.topic_id) not in topics and len(topics) < timeouts:
                topics.add((written.name, written.topic_id))
                written.partition_responses[0].error_code = ErrorCode.REQUEST_TIMED_OUT

    topics = set()
    code, [(verdict, detail)], report = run(other, {"on_response": time_out_once_in_a_try}, "seek")
    assert (code, verdict, report["failures"], "--time-scale" in detail) == (*expected, [], False)


@pytest.mark.usefixtures("impatient")
def test_lasting_error_of_a_producer_is_a_violation_although_the_last_checks_pass(other):
    def never_ready(key, response):
        if key == keys.FIND_COORDINATOR and not has_ended.is_set():
            response.coordinators[0].error_code = ErrorCode.COORDINATOR_NOT_AVAILABLE
        elif key == keys.METADATA and any(entry.name.startswith("__") for entry in response.topics):
            has_ended.set()  # the last checks begin with the internal topics

    has_ended = threading.Event()
    _, [(verdict, detail)], _ = run(other, {"on_response": never_ready}, "open-transaction")
    assert (verdict, "FindCoordinator gets COORDINATOR_NOT_AVAILABLE" in detail) == ("violated", True)


def test_broker_without_create_topics_fails_nothing(other):
    other.highest = {keys.CREATE_TOPICS: None}
    code, results, _ = run(other, {}, "batch-offsets", "seek")
    assert (code, [verdict for verdict, _ in results]) == (0, ["not tested", "holds"])


def test_defect_in_the_set_up_is_reported_once(other):
    defect = defects.response(keys.LIST_OFFSETS, PARTITIONS, error_code=ErrorCode.UNKNOWN_SERVER_ERROR)
    code, [first, *others], report = run(other, defect, "acks-0", "seek", "join-group")
    assert (code, first[0], len(report["failures"])) == (1, "violated", 1)
    assert others == [("not tested", "it needs a step that fails in the test acks-0")] * 2


def test_defect_of_the_last_read_is_reported_once_if_the_plainest_test_has_it(other):
    defect = defects.response(keys.LIST_OFFSETS, PARTITIONS, offset=lambda part: max(0, part.offset - 1))
    _, results, _ = run(other, defect, "record-contents", "compression", "seek")
    assert [verdict for verdict, _ in results] == ["violated", "not tested", "not tested"]


@pytest.mark.parametrize(
    "defect",
    [
        defects.request(keys.FETCH, max_wait_ms=0),
        defects.request(keys.FETCH, PARTITIONS, fetch_offset=0),
        defects.response(keys.FETCH, FETCHED, error_code=ErrorCode.OFFSET_OUT_OF_RANGE),
    ],
    ids=["no wait", "same records", "out of range"],
)
def test_consumer_that_gets_no_further_does_not_spin(defect, other):
    def latencies_ms():
        fetches = [entry for entry in transcript.entries if entry.api == "Fetch"]
        return [entry.at_ms - entry.exchange.sent_ms for entry in fetches]

    cluster = TrialCluster(ExternalKafka(other.bootstrap), 0, None)
    transcript = cluster.session.transport.transcript
    cluster.create_topic("orders")
    cluster.start_producer("shop")
    cluster.send("shop", "orders", timeout_ms=60_000)
    vars(other).update(defect)
    cluster.start_consumer("member", "billing", ["orders"], timeout_ms=60_000)
    while len(latencies_ms()) < 12:
        cluster.poll("member", timeout_ms=10)
    cluster.abandon()
    assert min(latencies_ms()[6:12]) >= pacing.PAUSE_MS  # a loaded machine can only raise it


# requests that only read


def test_request_for_the_configs_of_a_broker_is_named(other):
    defect = closes_if(keys.DESCRIBE_CONFIGS, lambda request: request.resources[0].resource_type != 2)
    _, [configs, (verdict, detail)], _ = run(other, defect, "topic-configs", "serves-describe-configs")
    assert (configs[0], verdict) == ("holds", "violated")
    assert detail.endswith("the request is DescribeConfigs for a broker")


def test_denied_request_is_not_tested_and_the_others_are_still_sent(other):
    def deny_brokers(result):
        kinds.add(result.resource_type)
        return ErrorCode.CLUSTER_AUTHORIZATION_FAILED if result.resource_type == 4 else result.error_code

    kinds = set()
    defect = defects.response(keys.DESCRIBE_CONFIGS, "results", error_code=deny_brokers)
    _, results, _ = run(other, defect, "serves-describe-configs")
    assert results == [("not tested", "DescribeConfigs v4 for a broker gets CLUSTER_AUTHORIZATION_FAILED")]
    assert kinds == {2, 4, 8, 16, 32}


@pytest.mark.parametrize(
    "defect",
    [
        defects.response(keys.LIST_CONFIG_RESOURCES, error_code=ErrorCode.UNKNOWN_SERVER_ERROR),
        {
            "on_frame": lambda key, frame: (
                (len(frame) - 5).to_bytes(4) + frame[4:-1] if key == keys.LIST_CONFIG_RESOURCES else frame
            )
        },
    ],
    ids=["error", "malformed"],
)
def test_report_quotes_no_foreign_name(defect, broker, other):
    command("topic", "create", "payroll", "--bootstrap", broker.bootstrap)
    _, [(verdict, _)], _ = run(other, defect, "serves-list-config-resources")
    told = "".join(path.read_text(encoding="utf-8") for path in Path("out").iterdir())
    assert (verdict, "payroll" in told, b"payroll".hex() in "".join(told.split())) == ("violated", False, False)


def test_late_compaction_is_not_tested_and_not_worse(other, monkeypatch):
    monkeypatch.setattr(changing, "COMPACTION_MS", 0)
    monkeypatch.setitem(changing._COMPACTED, "min.compaction.lag.ms", 3_600_000)
    known = Path("known.txt")
    known.write_text("test compaction: holds\n", encoding="utf-8")
    code, [(verdict, detail)], _ = run(other, {}, "compaction", options=["--known", known, "--update-known"])
    assert (code, verdict, "has not compacted" in detail) == (0, "not tested", True)
    assert known.read_text(encoding="utf-8") == "test compaction: holds\n"
