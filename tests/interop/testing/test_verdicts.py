"""The runner records what the verdict needs, for each kind of service. `tests/unit/testing/` has the verdicts on short histories."""

from __future__ import annotations

import re
import shlex
import sys
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from tautolog.local.ports import free_port
from tautolog.testing.application.check import Different, Lost, Unfinished

pytestmark = pytest.mark.kafka(partitions=2)

SALES = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "sales_program.py")]
USUAL = {"results_topics": "sold", "allow": "duplicates", "faults": "kill", "seeds": 1}
SHORT = {"timeout": 4}
"""For the tests that wait for a missing result."""
LATEST = "auto.offset.reset=latest"


@pytest.fixture(autouse=True)
def without_shrinking(monkeypatch):
    monkeypatch.setattr("tautolog.testing.application.equality.experiment.SHRINK_S", -1)


@pytest.fixture
def sales(kafka, tmp_path):
    for topic in ("orders", "sold"):
        kafka.topic(topic, exact=True)

    def survive(*words, **options):
        return kafka.run([*SALES, *words], cwd=tmp_path).assert_survives("orders", **USUAL | options)

    return survive


# "holds" could have failed


def test_last_value_of_a_key_does_not_hide_the_loss_of_an_earlier_one(sales):
    with pytest.raises(Different, match="missing in sold"):
        sales("copy!", last_value="sold", moments="after_commit", records=14, **SHORT)


def test_restarts_of_a_program_that_exits_when_idle_do_not_hide_a_loss(sales):
    with pytest.raises(Lost, match="The test has waited 4 s"):
        sales("idle!", moments="after_commit", deadline=60, allow=["duplicates", "reordering"], **SHORT)


def test_delivery_report_that_nobody_reads_is_not_repaired_by_the_next_record(sales):
    with pytest.raises(Lost, match=r"(?s)rejected for good.*which is past it"):
        sales("unread", faults="reject_produce", dead_letters="none", **SHORT)


def test_service_whose_results_are_its_input_does_not_hold(sales):
    with pytest.raises(Unfinished, match=r"the test cannot fail.*are its own input"):
        sales("copy", moments="after_commit", results_topics="orders")


# a group that begins at the end


def test_consumer_without_a_group_is_told_that_it_loses_records_at_each_start(sales):
    with pytest.raises(Lost, match="has no consumer group") as caught:
        sales("groupless", moments="after_fetch", allow=["duplicates", "late-start"], **SHORT)
    assert "late-start" not in str(caught.value)


def test_start_at_the_end_can_be_accepted(sales):
    assert sales("copy", LATEST, compare=True, moments="before_commit", records=8, allow=["duplicates", "late-start"])


def test_faults_wait_for_the_first_commit_of_a_timer(sales, kafka):
    timer = "enable.auto.commit=true", "auto.commit.interval.ms=1500"
    assert sales("unread", LATEST, *timer, moments="after_fetch", allow=["duplicates", "late-start"])
    assert kafka.programs[0]._state().starts_at_end


# ready and done


def test_reset_does_not_make_the_first_run_look_dead(sales, tmp_path):
    options = {"results": tmp_path / "sold.txt", "results_topics": (), "reset": "rm -f sold.txt", "timeout": 6}
    assert sales("batch", moments="before_commit", **options)


def test_time_for_a_start_is_not_the_wait_for_a_result(kafka, tmp_path):
    """The second command ends again and again until the first has prepared its work."""
    line = shlex.join([*SALES, "copy"])
    commands = {"sales": f"sleep 4; touch table; exec {line}", "audit": f"test -e table && exec {line} group.id=audit"}
    kafka.topic("orders", exact=True)
    program = kafka.run(commands, cwd=tmp_path)
    assert program.assert_survives("orders", **USUAL, moments="before_commit", timeout=3) == {
        ("kill", "before_commit"): 2
    }


# several commands


def test_each_command_is_struck_and_started_again_by_itself(kafka, tmp_path):
    """The service has a relay, a consumer, and a process whose work no proxy sees."""
    for topic in ("orders", "sold"):
        kafka.topic(topic, exact=True)
    (tmp_path / "outbox").mkdir()
    idle = "import socket, time; server = socket.create_server(('127.0.0.1', 0)); time.sleep(600)"

    def place(number):
        (tmp_path / "outbox" / str(number)).touch()
        return True

    commands = {"api": [sys.executable, "-c", idle], "relay": shlex.join([*SALES, "relay"]), "sales": [*SALES, "copy"]}
    program, moments = kafka.run(commands, cwd=tmp_path), ["before_produce", "under_load"]
    program.assert_survives(load_command=place, reset="rm -f outbox/*", records=14, moments=moments, **USUAL)
    kills = re.findall(r"--- kill: (\w+) #", program.output)
    assert set(kills) == {"api", "relay", "sales"}
    assert re.findall(r"--- (\w+) #[2-9] starts", program.output) == kills


def test_requests_wait_for_a_consumer_that_begins_at_the_end(kafka, tmp_path):
    shaped, port = [*SALES[:2], str(Path(SALES[2]).with_name("shaped_program.py"))], free_port()
    for topic in ("events", "lines"):
        kafka.topic(topic, exact=True)
    program = kafka.run({"api": [*shaped, "web"], "copier": [*shaped, "late"]}, env={"PORT": port}, cwd=tmp_path)
    with pytest.raises(Unfinished, match="no fault was injected"):
        program.assert_survives(
            load_command=f"curl -fsS http://127.0.0.1:{port}/{{n}}",
            reset="rm -f shop.db",
            records=4,
            moments="in_transaction",
            **USUAL | {"results_topics": "lines", "allow": ["late-start", "loss"]},
        )


def test_check_by_ids_waits_for_a_second_stage_that_begins_at_the_end(kafka, tmp_path):
    late = [*SALES[:2], str(Path(SALES[2]).with_name("shaped_program.py")), "late", "sold"]
    for topic in ("orders", "sold", "lines"):
        kafka.topic(topic, exact=True)
    program = kafka.run({"sales": [*SALES, "copy"], "copier": late}, cwd=tmp_path)
    options = USUAL | {"results_topics": "lines", "allow": ["late-start", "reordering"]}
    with pytest.raises(Unfinished, match="no fault was injected"):
        program.assert_survives("orders", moments="in_transaction", **options)
