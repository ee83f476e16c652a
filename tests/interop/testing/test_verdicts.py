"""A verdict is true for services as people write them: "holds" could have failed, and "violated" names its evidence."""

from __future__ import annotations

import re
import shlex
import sys
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from tautolog.local.ports import free_port
from tautolog.testing.application.check import Different, Lost, Unfinished
from tautolog.testing.application.equality.rules import EqualityCheck

pytestmark = [pytest.mark.slow, pytest.mark.kafka(partitions=2)]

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
    for topic in ("orders", "sold", "changelog", "dead"):
        kafka.topic(topic, exact=True)

    def survive(*words, **options):
        return kafka.run([*SALES, *words], cwd=tmp_path).assert_survives("orders", **USUAL | options)

    return survive


# "holds" could have failed


def test_equal_results_do_not_hide_a_loss_if_duplicates_are_allowed(sales):
    with pytest.raises(Different, match=r"(?s)missing in sold.*Evidence: only the time.*waited 4 s"):
        sales("kinds!", ignore="event", moments="after_commit", records=6, **SHORT)


def test_last_value_of_a_key_does_not_hide_the_loss_of_an_earlier_one(sales):
    with pytest.raises(Different, match="missing in sold"):
        sales("copy!", last_value="sold", moments="after_commit", records=14, **SHORT)


@pytest.mark.parametrize("check", [{"allow": ["duplicates", "reordering"]}, {"compare": True, "records": 6}])
def test_restarts_of_a_program_that_exits_when_idle_do_not_hide_a_loss(sales, check):
    with pytest.raises((Lost, Different), match="Evidence: only the time"):
        sales("idle!", moments="after_commit", deadline=60, **SHORT, **check)


def test_delivery_report_that_nobody_reads_is_not_repaired_by_the_next_record(sales):
    with pytest.raises(Lost, match=r"(?s)rejected for good.*which is past it"):
        sales("unread", faults="reject_produce", dead_letters="none", **SHORT)


def test_result_in_one_place_does_not_hide_a_loss_in_another(sales, tmp_path):
    with pytest.raises(Unfinished, match=r"(?s)has a result, but none in sold \(.*use --compare"):
        sales("twice!", results=tmp_path / "sold.txt", moments="after_commit", **SHORT)


@pytest.mark.parametrize(
    ("options", "words"),
    [({"dead_letters": "dead"}, "are among the dead letters"), ({"results_topics": "orders"}, "are its own input")],
)
def test_service_that_has_no_result_of_its_own_does_not_hold(sales, options, words):
    with pytest.raises(Unfinished, match=f"the test cannot fail.*{words}"):
        sales("rejects", moments="after_commit", **options)


# a group that begins at the end


def test_start_at_the_end_is_named(sales):
    with pytest.raises(Different, match=r"(?s)begins at its end.*auto\.offset\.reset=latest.*--allow late-start"):
        sales("copy", LATEST, compare=True, moments="before_commit", records=4, **SHORT)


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


@pytest.mark.parametrize("mode", ["changelog", "recovers"])
def test_changelog_is_no_work_left(sales, mode):
    assert sales(mode, compare=True, moments="before_commit", records=6, timeout=8)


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


@pytest.fixture
def shop(kafka, tmp_path):
    """A relay, a consumer, and a process whose work no proxy sees."""
    for topic in ("orders", "sold"):
        kafka.topic(topic, exact=True)
    (tmp_path / "outbox").mkdir()
    idle = "import socket, time; server = socket.create_server(('127.0.0.1', 0)); time.sleep(600)"

    def place(number):
        (tmp_path / "outbox" / str(number)).touch()
        return True

    def survive(consumer, lease_s, **options):
        commands = {
            "api": [sys.executable, "-c", idle],
            "relay": shlex.join([*SALES, "relay"]),
            "sales": [*SALES, consumer],
        }
        program = kafka.run(commands, cwd=tmp_path, env={"LEASE": lease_s})
        program.assert_survives(load_command=place, reset="rm -f outbox/*", records=14, **USUAL | options)
        return program.output

    return survive


def test_each_command_is_struck_and_started_again_by_itself(shop):
    output = shop("copy", 0, moments=["before_produce", "under_load"])
    kills = re.findall(r"--- kill: (\w+) #", output)
    assert set(kills) == {"api", "relay", "sales"}
    assert re.findall(r"--- (\w+) #[2-9] starts", output) == kills


def test_relay_with_a_long_lease_is_told_what_to_raise(shop):
    words = r"(?s)relay #1 +is killed before its produced.*has waited 4 s.*lease.*raise --timeout"
    with pytest.raises(Different, match=words):
        shop("copy", 600, moments="before_produce", **SHORT)


def test_first_run_waits_for_a_relay_that_polls_seldom(kafka, tmp_path, monkeypatch):
    """The rows come at once and the consumer is idle, so the service looks done before it has sent any event."""

    def place(number):
        rows.append(number)
        (tmp_path / "outbox" / str(number)).touch()
        return True

    def end_after_the_first_run(*_):
        raise Unfinished(f"{len(kafka.records('sold'))} sold")

    rows = []
    monkeypatch.setattr(EqualityCheck, "_is_repeatable", end_after_the_first_run)
    (tmp_path / "outbox").mkdir()
    kafka.topic("orders", exact=True)
    program = kafka.run({"relay": [*SALES, "relay"], "sales": [*SALES, "copy"]}, cwd=tmp_path, env={"POLL": 5})
    with pytest.raises(Unfinished, match="6 sold"):
        program.assert_survives(results=rows.copy, load_command=place, records=6, timeout=21)


def test_requests_wait_for_a_consumer_that_begins_at_the_end(kafka, tmp_path):
    shaped, port = [*SALES[:2], str(Path(SALES[2]).with_name("shaped_program.py"))], free_port()
    for topic in ("events", "lines"):
        kafka.topic(topic, exact=True)
    program = kafka.run({"api": [*shaped, "web"], "copier": [*shaped, "late"]}, env={"PORT": port}, cwd=tmp_path)
    with pytest.raises(Unfinished, match="no fault has struck"):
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
    with pytest.raises(Unfinished, match="no fault has struck"):
        program.assert_survives("orders", moments="in_transaction", **options)
