"""A command that changes several things tries all, reports each, and calls no change refused that may have happened."""

import json

import pytest
from click.testing import CliRunner

from support.asking import ask_until
from support.forking import Served
from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.client import cluster as clusters
from tautolog.client.connection import Connection
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.sim import requests

UNKNOWN = "the outcome is unknown for"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "allow.anonymous.listeners": "PLAINTEXT",
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 3,
}


@pytest.fixture(autouse=True)
def short_retries(monkeypatch):
    monkeypatch.setattr(clusters, "TIMEOUT_SECONDS", 1.0)


def run(served, line, code=0, stdin=b""):
    result = CliRunner().invoke(tautolog, [*line.split(), "--bootstrap", served.bootstrap], input=stdin)
    assert result.exit_code == code, (result.output, result.exception)
    return result


def partitions(served, topic):
    return json.loads(run(served, f"topic describe {topic} --json").stdout)[0]["partitions"]


def fill(served, topic, replicas, configs=None):
    with RawClient(served.address) as client:
        body = requests.place_topic(topic, replicas, configs or {}, timeout_ms=30_000)
        assert not client.ask(api_keys.CREATE_TOPICS, 7, body).topics[0].error_code
    wait_for(lambda: topic in run(served, "topic list").stdout)
    for index in range(len(replicas)):
        run(served, f"produce {topic} --partition {index}", stdin=b"a\n")


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with Served(tmp_path_factory.mktemp("cluster"), SETTINGS, brokers=3) as cluster:
        yield cluster


@pytest.fixture
def alter(monkeypatch):
    """`alter(key, change)` lets `change` see each response of an API before the command does."""
    ask = Connection.ask

    def install(wanted, change):
        def altered(connection, key, version, body):
            response = ask(connection, key, version, body)
            if key == wanted:
                change(response)
            return response

        monkeypatch.setattr(Connection, "ask", altered)

    return install


def fail(results, codes, name="partition_index"):
    for result in results:
        result.error_code = codes.get(getattr(result, name), result.error_code)


def lose_first():
    errors = [ConnectionResetError("closed")]

    def lose(_response):
        if errors:
            raise errors.pop()

    return lose


def test_deletion_of_records_reports_each_partition(served, alter):
    fill(served, "purged", [[1], [2], [2]])
    codes = {0: ErrorCode.REQUEST_TIMED_OUT, 1: ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    alter(api_keys.DELETE_RECORDS, lambda response: fail(response.topics[0].partitions, codes))
    result = run(served, "topic delete-records purged --before latest", 1)
    assert result.stdout == "purged:2 begins at offset 1 now\n"
    assert f"{UNKNOWN} the deletion of records in purged:0" in result.stderr
    assert "refused the deletion of records in purged:1" in result.stderr
    assert result.stderr.count("refused") == 1


def test_partitions_that_fail_for_one_reason_share_a_message(served):
    fill(served, "keyed", [[1], [2], [3]])
    run(served, "topic alter keyed --config cleanup.policy=compact")
    wait_for(lambda: "compact" in run(served, "topic describe keyed --json").stdout)
    text = run(served, "topic delete-records keyed --before latest", 1).stderr
    assert "refused the deletion of records in keyed:0, keyed:1, keyed:2: " in text
    assert text.count("tombstone") == 1


def test_topic_that_is_named_twice_is_deleted(served):
    run(served, "topic create twice")
    assert run(served, "topic delete twice twice").stdout == "deleted topic twice\n"


def test_deletion_stays_unknown_if_its_retry_is_refused(served, alter):
    run(served, "topic create read")
    run(served, "group reset gone --topic read --to earliest")
    alter(api_keys.DELETE_GROUPS, lose_first())
    assert f"{UNKNOWN} group gone" in run(served, "group delete gone", 1).stderr


def test_deletion_of_topics_tells_a_timeout_from_a_refusal(served, alter):
    for name in ("late", "deleted"):
        run(served, f"topic create {name}")
    codes = {"late": ErrorCode.REQUEST_TIMED_OUT}
    alter(api_keys.DELETE_TOPICS, lambda response: fail(response.responses, codes, "name"))
    result = run(served, "topic delete late missing deleted", 1)
    assert result.stdout == "deleted topic deleted\n"
    assert f"{UNKNOWN} topic late" in result.stderr
    assert "; topic missing does not exist" in result.stderr


def test_mistyped_config_adds_no_partitions_so_that_the_command_can_be_corrected(served):
    run(served, "topic create grown")
    result = run(served, "topic alter grown --config cleanup.policy=never --partitions 2", 1)
    assert (result.stdout, "refused" in result.stderr, "no partitions were added" in result.stderr) == ("", True, True)
    assert "2 partitions" in run(served, "topic alter grown --config cleanup.policy=compact --partitions 2").stdout


def test_timeout_of_a_controller_is_no_refusal(served, alter):
    codes = {"slow": ErrorCode.REQUEST_TIMED_OUT}
    alter(api_keys.CREATE_TOPICS, lambda response: fail(response.topics, codes, "name"))
    assert "did not confirm topic slow" in run(served, "topic create slow", 1).stderr
    wait_for(lambda: "slow" in run(served, "topic list").stdout)
    alter(api_keys.CREATE_PARTITIONS, lambda response: fail(response.results, codes, "name"))
    assert f"{UNKNOWN} the change to 2 partitions" in run(served, "topic alter slow --partitions 2", 1).stderr


def test_reset_reports_each_partition(served, alter):
    fill(served, "reset", [[1], [2], [3]])
    codes = {0: ErrorCode.COORDINATOR_NOT_AVAILABLE, 1: ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    alter(api_keys.OFFSET_COMMIT, lambda response: fail(response.topics[0].partitions, codes))
    result = run(served, "group reset readers --topic reset --to latest --json", 1)
    assert [row["partition"] for row in json.loads(result.stdout)["offsets"]] == [2]
    assert f"{UNKNOWN} the offset of reset:0" in result.stderr
    assert "refused the offset of reset:1" in result.stderr


@pytest.mark.parametrize(
    ("verb", "key", "part"),
    [("add", api_keys.CREATE_ACLS, "results"), ("delete", api_keys.DELETE_ACLS, "filter_results")],
)
def test_acls_are_reported_one_by_one(served, alter, verb, key, part):
    options = "shop --operation write --topic first --topic second"
    run(served, f"acl add {options}")
    alter(key, lambda response: setattr(getattr(response, part)[0], "error_code", ErrorCode.REQUEST_TIMED_OUT))
    result = run(served, f"acl {verb} {options}", 1)
    assert "second" in result.stdout
    assert (UNKNOWN in result.stderr, "first" in result.stderr, "second" in result.stderr) == (True, True, False)


def test_user_loses_its_second_password_although_the_first_removal_is_unknown(served, alter):
    for user in ("staying", "leaving"):  # the deletion of the last user begins with another request
        run(served, f"user add {user}", stdin=b"secret\n")
    wait_for(lambda: run(served, "user list").stdout.count("SCRAM") == 4)
    alter(api_keys.ALTER_USER_SCRAM_CREDENTIALS, lose_first())
    text = run(served, "user delete leaving", 1).stderr
    assert (UNKNOWN in text, "was removed" in text) == (True, True)
    wait_for(lambda: "leaving" not in run(served, "user list").stdout)


def test_move_that_fails_does_not_hold_back_the_next_batch(served, alter):
    run(served, "topic create moved --partitions 2 --replication-factor 1")
    codes = {0: ErrorCode.INVALID_REPLICA_ASSIGNMENT}
    alter(api_keys.ALTER_PARTITION_REASSIGNMENTS, lambda response: fail(response.responses[0].partitions, codes))
    text = run(served, "topic alter moved --replication-factor 2 --at-once 1", 1).stderr
    assert ("refused the move of moved:0" in text, "changed 1 partition" in text) == (True, True)
    assert len(partitions(served, "moved")[1]["replicas"]) == 2


def test_broker_that_is_down_holds_back_only_the_partitions_without_a_leader(tmp_path, alter):
    with Served(tmp_path, SETTINGS, brokers=3) as served:
        fill(served, "jobs", [[1, 3], [2, 3], [1, 2]], {"min.insync.replicas": "2"})
        fill(served, "single", [[3], [3], [1], [2]])
        served.end(3)
        ask_until(lambda: all(3 not in row["isr"] for topic in ("jobs", "single") for row in partitions(served, topic)))
        result = run(served, "topic delete-records jobs --before latest")
        assert [row["start"] for row in partitions(served, "jobs")] == [1, 1, 1]
        assert "the deleted records of jobs:0, jobs:1 can return" in result.stderr
        assert "jobs:2" not in result.stderr

        result = run(served, "topic delete-records single --before latest", 1)
        assert result.stdout.count("begins at offset 1 now") == 2
        assert "in single:0, single:1: the partition has no leader" in result.stderr
        assert UNKNOWN not in result.stderr

        def time_out(response):
            results = response.replica_election_results[0].partition_result
            fail(results, {0: ErrorCode.REQUEST_TIMED_OUT}, "partition_id")

        alter(api_keys.ELECT_LEADERS, time_out)
        result = run(served, "cluster give-up --broker 3", 1)
        assert result.stdout.startswith("single:1 continues")
        assert f"{UNKNOWN} giving up single:0" in result.stderr
