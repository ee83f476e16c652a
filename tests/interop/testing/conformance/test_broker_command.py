"""`tautolog test-broker` on real sockets: it goes on after a finding, repeats and shrinks it, and leaves nothing behind."""

import itertools
import json
import re
from pathlib import Path

import pytest

from support.command import command
from support.served import wait_for
from support.wire.other_broker import OtherBroker
from tautolog.cli.testing.broker import running
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.plan import Plan
from tautolog.testing import Cluster, ExternalKafka, Kafka
from tautolog.testing.conformance.report import examples
from tautolog.testing.conformance.report.trial import Stopped, TrialCluster
from tautolog.testing.stateful.contents import content_of

LONG = {"timeout_ms": 60_000}
SET_UP = [("create_topic", {"topic": "orders"}), ("start_producer", {"producer": "shop", "idempotent": False})]
SEND = ("send", {"producer": "shop", "topic": "orders", **LONG})


@pytest.fixture(scope="module")
def broker():
    with Kafka() as kafka:
        yield kafka


@pytest.fixture
def other(broker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with OtherBroker(broker.bootstrap) as proxy:
        yield proxy


def saved(*steps):
    workload = {"brokers": 1, "steps": [{"call": call, "arguments": arguments} for call, arguments in steps]}
    Path("steps.json").write_text(Plan(0, settings={"real": True}, workload=workload).text(), encoding="utf-8")
    return "steps.json"


def names(broker, prefix):
    listed = [command(kind, "list", "--bootstrap", broker.bootstrap)[1] for kind in ("topic", "group")]
    return re.findall(rf"(?m)^{prefix}\S+", "".join(listed))


def test_bug_in_transactions_hides_no_other_row_and_only_our_names_are_touched(broker, other, monkeypatch):
    def two_examples(task, **options):
        if next(numbers) == 2:
            raise Stopped
        return examples.run_example(task, **options)

    def note_change(key, request):
        if key in {keys.CREATE_TOPICS, keys.INCREMENTAL_ALTER_CONFIGS, keys.DELETE_GROUPS}:
            changed.append(repr(request))

    numbers, changed = itertools.count(), []
    monkeypatch.setattr(running, "run_example", two_examples)
    monkeypatch.setattr(examples, "STEPS", 1)
    other.on_request = note_change
    other.on_frame = lambda key, frame: frame[:4] + bytes(4) + frame[8:] if key == keys.END_TXN else frame
    Path("known.txt").write_text("lost-record\n", encoding="utf-8")
    options = ["--prefix", "mine-", "--known", "known.txt", "--out", "out", "--seed", 0, "--json", "--no-tests"]
    code, text = command("test-broker", other.bootstrap, *options)
    report = json.loads(text)
    rows = {row["name"]: row for row in report["guarantees"]}
    assert (code, rows["wrong-response"]["verdict"], rows["unconverged"]["verdict"]) == (1, "violated", "holds")
    assert rows["lost-record"]["work"]["records read again"]
    assert rows["not-exactly-once"]["detail"] == "offsets in transactions: left out after wrong-response"
    assert report["known_but_not_shown"] == ["lost-record"]
    (failure,) = report["failures"]
    assert (
        failure["repeat"] == f"tautolog test-broker {other.bootstrap} --prefix mine- --replay out/wrong-response.json"
    )
    told = Path(failure["report"]).read_text(encoding="utf-8")
    assert re.search(r"(?s)EndTxn.* UTC.*topic mine-\w+-orders, topic id .*producer id \d+.*member id", told)
    assert changed
    assert all("'mine-" in request for request in changed)
    wait_for(lambda: not names(broker, "mine-"))
    code, text = command("replay", failure["steps"])
    assert (code, "holds" in text) == (2, False)


def test_failure_is_repeated_and_shrunk_on_the_broker_which_keeps_its_topics(broker, other):
    def reuse_offset(key, response):
        if key == keys.PRODUCE:
            response.responses[0].partition_responses[0].base_offset = 0

    steps = saved(*SET_UP, ("wait", {"ms": 1}), SEND, ("wait", {"ms": 1}), SEND, SEND)
    arguments = ["test-broker", other.bootstrap, "--replay", steps, "--tries", 2, "--prefix", "kept-", "--keep-topics"]
    code, text = command(*arguments)
    assert (code, "the failure returned in 0 of 2 tries" in text) == (2, True)
    wait_for(lambda: not names(broker, "kept-"))
    other.on_response = reuse_offset
    code, text = command(*arguments)
    assert (code, "shrunk run (2 steps): the failure returned in 2 of 2 tries" in text) == (1, True), text
    wait_for(lambda: len(names(broker, "kept-")) == 4)  # those of the tries, and none of the shrinking
    assert re.search(r"topic (kept-\S+),", text)[1] in names(broker, "kept-")


def test_sigterm_starts_the_stopped_broker_and_deletes_the_topics(broker, other):
    steps = saved(*SET_UP, ("fault", {"fault": "stop", "broker": 1}), ("wait", {"ms": 600_000}))
    lines = ["--stop", "kill -TERM $PPID", "--start", "touch started-{id}"]
    assert command("test-broker", other.bootstrap, "--replay", steps, "--prefix", "gone-", *lines)[0] == 130
    assert Path("started-1").exists()
    wait_for(lambda: not names(broker, "gone-"))


def test_static_members_leave_for_good_so_that_their_groups_can_be_deleted_at_once(other):
    def note_epoch(key, request):
        if key == keys.CONSUMER_GROUP_HEARTBEAT:
            epochs.add(request.member_epoch)

    epochs, other.on_request = set(), note_epoch
    cluster = TrialCluster(ExternalKafka(other.bootstrap), 0, None)
    cluster.leave_out(["transactions"])
    cluster.start_workload(group_protocol="consumer", features=["static members"])
    while not any(member.instance_id and member.node.positions for member in cluster._session.consumers.values()):
        cluster.wait(100)
    cluster.abandon()
    assert {epoch for epoch in epochs if epoch < 0} == {-1}


def test_shell_line_that_fails_is_quoted_and_is_no_verdict(other):
    steps = saved(*SET_UP, ("fault", {"fault": "stop", "broker": 1}))
    lines = ["--stop", "TOKEN=s3cr3t; echo $TOKEN has no container {id}; exit 3", "--start", "true"]
    code, text = command("test-broker", other.bootstrap, "--replay", steps, "--json", *lines)
    assert (code, json.loads(text)["error"].endswith("exit code 3: *** has no container 1")) == (2, True)
    assert "s3cr3t" not in text


def test_requests_that_the_workload_has_held_are_saved_as_steps(other):
    cluster = Cluster(ExternalKafka(other.bootstrap))
    cluster.leave_out(["groups", "transactions"])
    cluster.start_workload(late_percent=100, every_ms=20)
    while not cluster._session.around.held_requests:
        cluster.wait(100)
    with pytest.raises(KeyError) as caught, cluster:
        raise KeyError
    (path,) = re.findall(r"(?m)^steps: (.+)$", caught.value.__notes__[0])
    steps = json.loads(Path(path).read_text(encoding="utf-8"))["workload"]["steps"]
    assert steps[1]["arguments"]["late_percent"] == 0
    hold = next(step["arguments"] for step in steps if step["call"] == "hold")
    assert (hold["request"], hold["client"]) == ("Produce", "background-writer")


def test_late_commit_of_the_workload_returns_with_the_calls_around_it(other):
    def run():
        with Cluster(ExternalKafka(other.bootstrap), fail_on_known_flaws=True) as cluster:
            cluster.leave_out(["groups"])
            cluster.start_workload(transaction_version=1, every_ms=2**30)  # only this test makes its calls
            session = cluster._session
            producer = session.producers["background-transactor-1"]
            session.outcome(producer.started, 60_000)
            cluster.hold("EndTxn", producer.name, for_ms=600_000)
            session.outcome(producer.send(("background-input", 0), content_of(session.next_number(), "a")), 60_000)
            session.outcome(producer.end(commit=True), 60_000)
            session.outcome(producer.send(("background-input", 1), content_of(session.next_number(), "a")), 60_000)
            cluster.release()
            assert session.repeat(lambda: len(cluster.read("background-input", timeout_ms=200).value) == 2)

    with pytest.raises(AssertionError, match=r"(?s)KAFKA-17754.*held EndTxn .* correlation id \d+, is deliv") as caught:
        run()
    (path,) = re.findall(r"(?m)^steps: (.+)$", str(caught.value))
    code, text = command("test-broker", other.bootstrap, "--replay", path, "--minutes", 0, "--tries", 3, "--json")
    report = json.loads(text)
    assert (code, report["saved"], "KAFKA-17754" in report["finding"]) == (1, None, True)
