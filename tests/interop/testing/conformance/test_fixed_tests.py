"""Each fixed test of `tautolog test-broker` finds its defect, and its rows and its report are true.

The guide's test runs them all on a correct broker.
"""

import json
import re
import time
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from support.command import command
from support.served import wait_for
from support.sizes import size
from support.wire import defects
from support.wire.defects import DEFECTS, FETCHED, PRODUCED
from support.wire.other_broker import OtherBroker
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records.record import records
from tautolog.testing import ExternalKafka, Kafka
from tautolog.testing.conformance.fixed import TESTS, probe, topic
from tautolog.testing.conformance.report import examples
from tautolog.testing.conformance.report.fixed_tests import run_test
from tautolog.testing.stateful import session
from tautolog.testing.stateful.brokers.real import health
from tautolog.testing.stateful.checks import inspection
from tautolog.testing.stateful.clients.base import TRANSACTION_MS
from tautolog.testing.stateful.clients.entries import entries

ON_ONE_BROKER = [name for name in DEFECTS if name != "move-partition"]
IN_EACH_RUN = ["idempotent-retry", "join-group", "compaction", "serves-list-offsets"]


@pytest.fixture(scope="module")
def broker():
    with Kafka(config={"log.cleaner.backoff.ms": 200}) as kafka:
        yield kafka


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def other(broker):
    with OtherBroker(broker.bootstrap) as proxy:
        yield proxy


def grade(proxy, defect, *options):
    """The exit code, the document, and the verdict of each row."""
    vars(proxy).update(defect)
    code, text = command("test-broker", proxy.bootstrap, "--json", "--out", "out", *options)
    report = json.loads(text)
    return code, report, {row["name"]: row["verdict"] for row in report["guarantees"]}


def is_clean(broker, prefix):
    return not any(prefix in command(kind, "list", "--bootstrap", broker.bootstrap)[1] for kind in ("topic", "group"))


def test_each_listed_test_has_a_defect():
    listed = json.loads(command("test-broker", "--list-tests", "--json")[1])["tests"]
    assert sorted(test["name"] for test in listed if test["expected"]) == sorted(DEFECTS)


@pytest.mark.parametrize("name", [*ON_ONE_BROKER[:5], *size(IN_EACH_RUN, ON_ONE_BROKER[5:])])
def test_defect_is_found_and_a_known_line_excuses_it(name, other, monkeypatch):
    line, defect = DEFECTS[name]
    monkeypatch.setattr(probe, "SETTLING_MS", 10_000)
    if name == "list-groups":
        monkeypatch.setattr(health, "FAILING_MS", 1000)
    Path("known.txt").write_text(f"{line}  # a comment\n", encoding="utf-8")
    code, report, rows = grade(other, defect, "--test", name, "--known", "known.txt")
    assert [failure["known"] for failure in report["failures"]] == [True], (report["failures"], report["tests"])
    assert (code, rows[line.split()[0]], report["tests"][0]["verdict"]) == (0, "violated", "violated")
    told = Path(report["failures"][0]["report"]).read_text(encoding="utf-8")
    assert re.match(rf"(?s)test: {name}\nexpected: .*\nfound: .*\nrequest: .*\nresponse:\n.*\nrepeat: ", told), told


def test_move_holds_on_three_brokers_unless_the_election_does_nothing(monkeypatch):
    def disguise(key, response):
        for entry in response.brokers if key == keys.METADATA else ():
            entry.port = {proxy.upstream: proxy.port for proxy in proxies}.get(entry.port, entry.port)

    with Kafka(brokers=3) as kafka, ExitStack() as stack:
        example = run_test(TESTS["move-partition"], ExternalKafka(kafka.bootstrap))
        assert (example.failure, example.work["wrong-leader", "checks of fixed tests"]) == (None, 1)
        monkeypatch.setattr(probe, "SETTLING_MS", 8000)
        proxies = [stack.enter_context(OtherBroker(address)) for address in kafka.bootstrap.split(",")]
        for proxy in proxies:
            vars(proxy).update(DEFECTS["move-partition"][1], on_response=disguise)
        assert run_test(TESTS["move-partition"], ExternalKafka(proxies[0].bootstrap)).failure.kind == "wrong-leader"


def test_report_begins_with_the_wrong_response_and_the_command(other):
    code, report, rows = grade(other, DEFECTS["offset-out-of-range"][1], "--test", "offset-out-of-range")
    (failure,) = report["failures"]
    head = Path(failure["report"]).read_text(encoding="utf-8").partition("\n\n")[0]
    assert re.search(
        r"(?s)request: Fetch v.*fetch_offset=1000000.*response:.*partition_index=0,\s+error_code=NONE", head
    )
    assert head.endswith(f"\nrepeat: tautolog test-broker {other.bootstrap} --test offset-out-of-range")
    assert (code, rows["lost-record"]) == (1, "not tested")  # it has ended before it has read its records
    code, text = command("test-broker", other.bootstrap, "--replay", failure["steps"], "--json")
    assert (code, "--test offset-out-of-range repeats it" in text) == (2, True)


def test_lost_transactions_violate_lost_record_although_another_test_loses_nothing(other):
    defect = defects.request(keys.END_TXN, committed=False)
    code, report, rows = grade(other, defect, "--test", "seek", "--test", "commit-and-abort")
    assert (code, rows["lost-record"], report["tests"][0]["verdict"]) == (1, "violated", "holds")
    assert "\nrequest: Fetch" in Path(report["failures"][0]["report"]).read_text(encoding="utf-8")


def test_marker_without_a_value_is_reported_and_hides_no_other_bug(other):
    defect = defects.response(keys.FETCH, FETCHED, records=defects.BARE_MARKERS, aborted_transactions=[])
    _, report, rows = grade(other, defect, "--test", "commit-and-abort")
    assert (rows["wrong-response"], rows["forbidden-record"]) == ("violated", "violated")
    assert report["failures"][1]["finding"].partition("; ")[0].endswith("has no coordinator epoch")
    assert "bytes begin" in " ".join(Path(report["failures"][1]["report"]).read_text(encoding="utf-8").split())


@pytest.mark.parametrize("api", [keys.FETCH, keys.CREATE_TOPICS])
def test_search_cleans_up_after_a_malformed_response_and_claims_no_loss(api, broker, other, monkeypatch):
    monkeypatch.setattr(examples, "STEPS", 1)
    defect = {"on_frame": lambda key, frame: frame[:4] + bytes(4) + frame[8:] if key == api else frame}
    code, report, rows = grade(other, defect, "--no-tests", "--minutes", "1ms", "--prefix", "torn-", "--seed", 0)
    assert (code, report["tests"], [name for name in rows if rows[name] == "violated"]) == (1, [], ["wrong-response"])
    wait_for(lambda: is_clean(broker, "torn-"))


def test_refusal_and_missing_api_are_not_tested_and_change_no_exit_code(broker, other):
    defect = defects.response(keys.FIND_COORDINATOR, "coordinators", error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED)
    skipped = [f"--skip-test={name}" for name in TESTS.keys() - {"seek", "join-group", "producer-fencing"}]
    code, report, _ = grade(other, defect, *skipped, "--minutes", 0, "--max-version", "EndTxn=none", "--prefix", "no-")
    assert (code, [(test["verdict"], test["detail"]) for test in report["tests"]]) == (0, [
        ("holds", ""),
        ("not tested", "FindCoordinator gets GROUP_AUTHORIZATION_FAILED"),
        ("not tested", "it does not offer EndTxn"),
    ])  # fmt: skip
    wait_for(lambda: is_clean(broker, "no-"))


def test_broker_that_refuses_each_write_gets_no_verdict(other):
    error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    code, report, _ = grade(other, defects.response(keys.PRODUCE, PRODUCED, error_code=error), "--test", "seek")
    assert (code, report["failures"], report["tests"][0]["verdict"]) == (2, [], "unknown")
    assert error.name in report["error"]


@pytest.mark.parametrize(("option", "step"), [("--test=seek", "Fetch("), ("--no-tests", "start_consumer(")])
def test_steps_that_kill_the_broker_are_saved(option, step, other, monkeypatch):
    def die_at_a_fetch(key, _):
        seen.add(key)
        if keys.FETCH in seen:
            raise ConnectionError

    seen = set()
    monkeypatch.setattr(health, "DEAD_MS", 1000)
    monkeypatch.setattr(session, "LAST_ATTEMPT_MS", 100)
    update = [] if option == "--no-tests" else ["--known", "known.txt", "--update-known"]
    code, report, _ = grade(other, {"on_request": die_at_a_fetch}, option, "--minutes", 1, "--seed", 0, *update)
    assert not Path("known.txt").exists()
    (path,) = map(Path, report["last_steps"])
    assert (code, report["failures"], "is dead" in report["error"]) == (2, [], True)
    assert step in path.read_text(encoding="utf-8")
    assert "create_topic" in path.with_suffix(".json").read_text(encoding="utf-8")


def test_broker_that_becomes_slow_at_the_last_write_gets_no_verdict(other, monkeypatch):
    monkeypatch.setattr(inspection, "ONCE_MORE_MS", 3500)
    defect = {"on_request": lambda key, _: key == keys.PRODUCE and time.sleep(2.2)}
    code, report, _ = grade(other, defect, "--test", "describe-cluster")
    assert (code, report["failures"]) == (2, [])
    assert "--time-scale" in report["error"]


@pytest.mark.parametrize(
    ("name", "api", "path", "error", "verdict"),
    [
        ("compression", keys.PRODUCE, PRODUCED, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "not tested"),
        ("compression", keys.PRODUCE, PRODUCED, ErrorCode.MESSAGE_TOO_LARGE, "not tested"),
        ("record-size", keys.PRODUCE, PRODUCED, ErrorCode.MESSAGE_TOO_LARGE, "violated"),
        ("record-contents", keys.PRODUCE, PRODUCED, ErrorCode.INVALID_TIMESTAMP, "not tested"),
        ("commit-metadata", keys.OFFSET_COMMIT, defects.PARTITIONS, ErrorCode.OFFSET_METADATA_TOO_LARGE, "not tested"),
        ("topic-configs", keys.INCREMENTAL_ALTER_CONFIGS, "responses", ErrorCode.INVALID_CONFIG, "not tested"),
    ],
)
def test_limit_of_a_broker_is_no_violation_unless_the_test_has_set_it(name, api, path, error, verdict, other):
    (test,) = grade(other, defects.response(api, path, error_code=error), "--test", name)[1]["tests"]
    assert (test["verdict"], error.name in test["detail"]) == (verdict, True)


def test_duplicate_with_acks_0_is_no_loss(other):
    def write_twice(upstream, key, *request):
        if key == keys.PRODUCE and not request[-1].acks:
            OtherBroker.respond(other, upstream, key, *request)
        return OtherBroker.respond(other, upstream, key, *request)

    _, report, _ = grade(other, {"respond": write_twice}, "--test", "acks-0")
    assert [failure["name"] for failure in report["failures"]] == ["moved-record"]


@pytest.mark.parametrize("name", defects.FURTHER_DEFECTS)
def test_further_defect_is_found(name, other, monkeypatch):
    monkeypatch.setattr(probe, "SETTLING_MS", 2000)
    finding, defect = defects.FURTHER_DEFECTS[name]
    (test,) = grade(other, defect, "--test", name)[1]["tests"]
    assert (test["verdict"], finding in test["detail"]) == ("violated", True), test


def test_broker_that_hides_open_records_from_read_uncommitted_is_violated(other, monkeypatch):
    monkeypatch.setattr(probe, "SETTLING_MS", TRANSACTION_MS + 2000)  # as shipped, it outlasts a usual transaction
    code, report, _ = grade(other, defects.request(keys.FETCH, isolation_level=1), "--test", "open-transaction")
    (test,) = report["tests"]
    assert (code, test["verdict"], "no fetch at offset 1 gets" in test["detail"]) == (1, "violated", True), test


@pytest.mark.parametrize("step_ms", [0, 1, 100], ids=["no tick", "a tick", "a busy machine"])
def test_timestamps_of_a_batch_do_not_depend_on_the_ticks_of_the_clock(step_ms, other, monkeypatch):
    def note(key, request):
        if key == keys.PRODUCE:
            batches.append([record.timestamp for record in records(request.topic_data[0].partition_data[0].records)])

    batches = []
    monkeypatch.setattr(topic, "wall_ms", partial(next, count(topic.wall_ms(), step_ms)))
    assert grade(other, {"on_request": note}, "--test", "batch-offsets")[0] == 0
    first, second, third = batches[:3]
    assert first[0] < second[0]
    assert second == [*range(second[0], second[0] + 70)]
    assert second[-1] < third[0]


@pytest.mark.parametrize(("doubts", "code", "verdict"), [(1, 0, "holds"), (2, 2, "unknown")])
def test_test_without_a_verdict_is_repeated_once(doubts, code, verdict, other):
    def time_out(key, response):
        if key == keys.OFFSET_COMMIT and (group := other.last_group) not in groups and len(groups) < doubts:
            groups.add(group)
            entries(response, defects.PARTITIONS)[0].error_code = ErrorCode.REQUEST_TIMED_OUT

    def note_group(key, request):
        if key == keys.OFFSET_COMMIT:
            other.last_group = request.group_id

    groups = set()
    defect = {"on_request": note_group, "on_response": time_out}
    ended, report, _ = grade(other, defect, "--test", "commit-without-member")
    assert (ended, [test["verdict"] for test in report["tests"]], len(groups)) == (code, [verdict], doubts)


def test_foreign_topic_survives_a_broker_that_describes_all_topics(broker, other):
    assert command("topic", "create", "orders", "--bootstrap", broker.bootstrap)[0] == 0
    defect = defects.request(keys.METADATA, topics=None)
    defect |= defects.response(keys.METADATA, topics=lambda body: sorted(body.topics, key=lambda topic: topic.name))
    grade(other, defect, "--test", "seek", "--prefix", "all-")
    assert "orders" in command("topic", "list", "--bootstrap", broker.bootstrap)[1].split()
    wait_for(lambda: is_clean(broker, "all-"))


def test_handover_is_not_tested_if_a_group_may_have_only_one_member():
    with Kafka(config={"group.max.size": 1}) as kafka:
        example = run_test(TESTS["classic-handover"], ExternalKafka(kafka.bootstrap))
    assert (example.problem, example.not_tested) == ("", "JoinGroup gets GROUP_MAX_SIZE_REACHED")
