"""`kafka.run` and `assert_survives`, with real processes."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from threading import Timer

import psutil
import pytest
from confluent_kafka import Producer

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.inner_pytest import AS_A_USER
from support.served import is_alive, wait_for
from tautolog.local.programs.process_tree import ProcessTree
from tautolog.testing import Kafka
from tautolog.testing.application.check import Duplicated, Lost, Unfinished

pytestmark = pytest.mark.kafka(partitions=2)
pytest_plugins = ["pytester"]

BILLING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "billing_program.py")]
CLASSIC = "heartbeat.interval.ms=200"
FOREVER = ("session.timeout.ms=600000", "max.poll.interval.ms=600000")
"""A test that waits for the session of a dead member fails."""


@pytest.fixture
def billing(kafka, tmp_path):
    def start(*arguments, instances=1):
        kafka.topic("orders", exact=True)
        kafka.topic("invoices", exact=True)
        return kafka.run([*BILLING, *arguments], cwd=tmp_path, instances=instances)

    return start


def test_commit_before_the_work_loses_a_record_and_the_story_says_how(billing, tmp_path):
    with pytest.raises(Lost) as failure:
        billing("commit-first", *FOREVER).assert_survives(
            "orders", tmp_path / "charged", moments="after_commit", seeds=[7]
        )
    text = str(failure.value)
    name, offset = re.match(
        r"record '(\d+)' is lost \(key 'key-\d+', offset (\d+) of partition \d of orders\)", text
    ).groups()
    assert name not in (tmp_path / "charged").read_text().split()
    story = ("#\\d +gets it, ", f"commits offset {int(offset) + 1}, which is past it", "just after a commit")
    assert re.search(".*".join(story), text, re.DOTALL)
    assert text.endswith("--fault-seed 7")
    assert "just after a commit" in Path(re.search(r"Picture: +(\S+)", text)[1]).read_text(encoding="utf-8")


def test_paused_instance_repeats_what_the_other_one_has_done(billing, tmp_path):
    program = billing("commit-last", CLASSIC, *FOREVER, instances=2)
    with pytest.raises(Duplicated, match=r"(?s)was processed twice.*is paused before its commit.*gets it again"):
        program.assert_survives("orders", tmp_path / "charged", faults="pause", moments="before_commit")


def test_group_that_begins_at_the_end_loses_what_comes_before_its_first_commit(billing, tmp_path):
    """Its first commit comes after 100 records, and not after a time, so the fault is always armed before it."""
    program = billing("late", "auto.offset.reset=latest")
    with pytest.raises(Lost, match=r"(?s)never got it.*auto\.offset\.reset=latest"):
        program.assert_survives(
            "orders", tmp_path / "charged", faults="kill", moments="before_commit", allow="duplicates"
        )


def test_commit_after_the_work_survives_each_fault(billing, tmp_path):
    (tmp_path / "charged").write_text("1\n1\nfrom an earlier run\n")
    program = billing("commit-last", CLASSIC, *FOREVER, instances=2)
    struck = program.assert_survives("orders", tmp_path / "charged", allow="duplicates", seeds=1, outage=3)
    kinds = {"kill", "stop", "pause", "cut_off", "fail_commit", "restart_broker", "stop_during_outage", "outage"}
    assert {fault for fault, _ in struck} == kinds
    assert {moment for _, moment in struck} == {"after_fetch", "before_commit", "after_commit", "in_rebalance"}
    assert "closed in order" in program.output


def test_dead_member_does_not_hold_a_group_of_the_new_protocol(billing, tmp_path):
    """Its session has 45 s, which is longer than the timeout of the check."""
    program = billing("commit-last", "group.protocol=consumer", "group.instance.id=one")
    arguments = {"faults": "kill", "moments": ["in_rebalance", "after_commit"], "allow": "duplicates", "seeds": 1}
    assert len(program.assert_survives("orders", tmp_path / "charged", **arguments)) == 2


def test_transactions_survive_without_duplicates_and_without_their_timeout(billing, kafka):
    struck = billing("transaction", *FOREVER).assert_survives(
        "orders",
        lambda: kafka.records("invoices", "read_committed"),
        value=lambda number: {"order": number},
        id="order",
        faults="kill",
        moments=["after_produce", "in_transaction", "before_commit", "after_commit"],
        seeds=1,
    )
    assert len(struck) == 4
    assert len(kafka.records("invoices")) > len(kafka.records("invoices", "read_committed"))


def test_old_client_that_dies_in_its_first_join_does_not_hold_the_group(kafka, tmp_path):
    """Before version 4 of JoinGroup, only the answer names the member."""
    code = """if True:
        import os, kafka
        for order in kafka.KafkaConsumer(
            "orders", bootstrap_servers=os.environ["KAFKA_BOOTSTRAP_SERVERS"], api_version=(2, 1), group_id="old",
            auto_offset_reset="earliest", enable_auto_commit=False, session_timeout_ms=200_000, max_poll_interval_ms=200_000,
        ):
            print(order.value.decode(), file=open("charged", "a"), flush=True)
    """
    kafka.topic("orders", exact=True)
    program = kafka.run([sys.executable, "-c", code], cwd=tmp_path)
    arguments = {"faults": "kill", "moments": "in_rebalance", "allow": "duplicates", "seeds": 1}
    assert program.assert_survives("orders", tmp_path / "charged", **arguments) == {("kill", "in_rebalance"): 1}


def test_own_faults_and_the_assertion_for_own_records(billing, kafka, tmp_path):
    program = billing("commit-last", CLASSIC, *FOREVER)
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    # The program may crash just after a pause, and a cut-off ends with the process that it was injected into.
    for fault in (program.kill, program.pause, program.stop, program.cut_off):
        fault()
        producer.produce("orders", fault.__name__, "alice")
        producer.flush()
        if fault in (program.pause, program.cut_off):
            with pytest.raises(Unfinished, match=f"'{fault.__name__}' has no result yet"):
                kafka.assert_processed("orders", tmp_path / "charged", allow="duplicates", timeout=0.3)
            program.resume()
        kafka.assert_processed("orders", tmp_path / "charged", allow="duplicates")


def test_result_behind_an_open_transaction_is_not_missing(kafka):
    """An instance that hangs keeps its transaction open, and that hides what the others have committed after it."""
    hanging = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "hanging"})
    hanging.init_transactions()
    hanging.begin_transaction()
    hanging.produce(kafka.topic("invoices", exact=True), "aborted", partition=0)
    hanging.flush()
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    for topic in (kafka.topic("orders", exact=True), "invoices"):
        producer.produce(topic, "apples", partition=0)
    producer.flush()
    expiry, reads = Timer(0.5, hanging.abort_transaction), []

    def invoices():
        reads.append([one.value for one in kafka.records("invoices", "read_committed")])
        if len(reads) == 2:
            expiry.start()
        return reads[-1]

    try:
        kafka.assert_processed("orders", invoices, timeout=0.05)
    finally:
        expiry.join()


def test_lazy_results_that_fail_are_read_again(kafka):
    """A query of Django runs only when its rows are read."""
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    producer.produce(kafka.topic("orders", exact=True), "apples")
    producer.flush()
    errors = [OSError("the table is locked")]

    def rows():
        if errors:
            raise errors.pop()
        yield "apples"

    kafka.assert_processed("orders", rows, allow="duplicates")


def test_instance_that_cannot_start_leaves_no_verdict(kafka, tmp_path):
    kafka.topic("orders", exact=True)
    second_waits = ["sh", "-c", 'test $TAUTOLOG_INSTANCE = 1 && exec "$@"; sleep 600', "sh"]
    program = kafka.run([*second_waits, *BILLING, "commit-last"], cwd=tmp_path, instances=2)
    arguments = {"faults": "kill", "moments": "after_commit", "allow": "duplicates", "seeds": 1}
    with pytest.raises(Unfinished, match=r"1 of the instances.*--allow idle-instances"):
        program.assert_survives("orders", tmp_path / "charged", **arguments)


def test_bad_arguments_and_a_program_that_never_fetches_are_named(kafka, tmp_path):
    with pytest.raises(RuntimeError, match="no-such-program cannot be started"):
        kafka.run(["no-such-program"])
    program = kafka.run("sleep 600")
    for wrong, message in (
        ({"faults": "crash"}, "no fault 'crash'"),
        ({"allow": "twice"}, "no 'twice'"),
        ({"seeds": 0}, "seeds"),
    ):
        with pytest.raises(ValueError, match=message):
            program.assert_survives("orders", list, **wrong)
    with pytest.raises(Unfinished, match="fetched nothing from orders"):
        program.assert_survives("orders", list, start_timeout=0.2)


def test_failed_test_shows_the_output_of_a_program_that_ends_at_each_start_without_its_password(pytester):
    pytester.makepyfile("""
        def test_it(kafka):
            print("s3cret")
            kafka.run("echo no database at $URL; exit 3", env={"URL": "db://shop:s3cret@db"}).assert_survives("orders", list, timeout=600)
    """)
    junit = ["--junitxml=report.xml", "-o", "junit_logging=all"]
    result = pytester.runpytest_subprocess(*AS_A_USER, "-p", "no:cacheprovider", *junit)
    report = (pytester.path / "report.xml").read_text(encoding="utf-8")
    assert "s3cret" not in result.stdout.str() + report
    assert '<failure message="tautolog.testing.application.check.Interrupted: the program has ended' in report
    result.stdout.fnmatch_lines(
        ["*ended 5 times in a row*", "*Output of echo*", "no database at db://[*][*][*]:[*][*][*]@db", "*(exit code 3)"]
    )


FAMILY = (
    "sleep 600 & echo $! >>pids; (setsid sleep 600 & echo $! >>pids); setsid env -i sleep 600 & echo $! >>pids; wait"
)
"""A child, a daemon without a parent, and a child without the session and the environment."""


def family(folder, count=3):
    path = folder / "pids"
    wait_for(lambda: path.exists() and len(path.read_text().split()) >= count)
    return [psutil.Process(int(pid)) for pid in path.read_text().split()[count - 3 :]]


def test_faults_and_the_end_reach_all_descendants(tmp_path):
    with Kafka() as kafka:
        program = kafka.run(FAMILY, cwd=tmp_path)
        first = family(tmp_path)
        program.pause()
        wait_for(lambda: all(one.status() == psutil.STATUS_STOPPED for one in first))
        program.kill()
        assert not any(one.is_running() for one in first)
        second = family(tmp_path, 6)
        program.pause()
    assert not any(one.is_running() for one in second)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_first_signal_reaches_a_child_that_is_known_only_by_its_parent(tmp_path, monkeypatch, number):
    with (tmp_path / "output").open("wb") as output:
        tree = ProcessTree(["sh", "-c", FAMILY], os.environ, str(tmp_path), output, str(tmp_path))
    children = family(tmp_path)
    wait_for(lambda: children[2].name() == "sleep")
    killpg = os.killpg

    def parent_ends_at_once(group, sent):
        killpg(group, sent)
        wait_for(lambda: sent != number or not is_alive(group))

    monkeypatch.setattr(os, "killpg", parent_ends_at_once)
    tree.send(number)
    wait_for(lambda: not any(is_alive(one.pid) for one in children))
    wait_for(lambda: not tree.members())


def test_no_signal_reaches_a_process_that_has_got_the_id_of_an_ended_one(tmp_path):
    with (tmp_path / "output").open("wb") as output:
        tree = ProcessTree(["true"], os.environ, str(tmp_path), output, "mark")
    wait_for(lambda: tree.code is not None)
    with subprocess.Popen(["sleep", "600"], start_new_session=True) as stranger:
        tree._first.pid = stranger.pid
        tree.send(signal.SIGKILL)
        stranger.terminate()
    assert stranger.returncode == -signal.SIGTERM


def test_no_process_outlives_a_test_that_is_killed(tmp_path):
    code = f"from tautolog.testing import Kafka; k = Kafka().__enter__(); k.run({FAMILY!r}); input()"
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", code], cwd=tmp_path, stdin=subprocess.PIPE, env=environment) as test:
        children = family(tmp_path)
        test.send_signal(signal.SIGKILL)
    wait_for(lambda: not any(is_alive(one.pid) for one in children))
