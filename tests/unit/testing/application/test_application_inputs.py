"""The arguments of `assert_survives`, its files of results, its deadline, and the records that fill a batch."""

from __future__ import annotations

import gzip
import inspect

import pytest

from support.application_histories import standing
from tautolog.local.programs.faults import Fault
from tautolog.testing.application import real
from tautolog.testing.application.arguments import Arguments
from tautolog.testing.application.check import Unfinished
from tautolog.testing.application.history import Position
from tautolog.testing.application.ids.feeder import Filler
from tautolog.testing.application.ids.reading import Reading, check_of
from tautolog.testing.application.load import Load
from tautolog.testing.application.places import reader


def arguments(**given):
    empty = dict.fromkeys(inspect.signature(Arguments).parameters)
    usual = {"topics": "orders", "places": {"done": list}, "value": "{n}", "timeout_s": 30, "deadline_s": 900}
    return Arguments(**empty | usual | given)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"places": {}}, "where the program has its results"),
        ({"results_topics": "done"}, "a name of its own"),
        ({"topics": None}, "name the topic"),
        ({"load_command": "curl {n}"}, "the only input"),
        ({"load": "orders.jsonl", "key": "k"}, "are for generated records"),
        ({"ignore": "at", "how": "id"}, "needs no id"),
        ({"records": 5}, "is for the comparison"),
        ({"require": "recovery", "allow": "no-recovery"}, "leave out one of them"),
        ({"deadline_s": 0}, "deadline=0"),
        ({"outage_s": 0}, "outage=0"),
    ],
)
def test_no_argument_is_dropped(given, message):
    with pytest.raises(ValueError, match=message):
        arguments(**given)


def test_recovery_is_required_unless_the_test_allows_its_lack():
    assert arguments().required == arguments(require="recovery").required == ["recovery"]
    assert arguments(allow="no-recovery").required == []


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, True),
        ({"faults": "outage"}, True),
        ({"faults": "kill"}, False),
        ({"moments": "after_commit"}, False),
        ({"exclude_faults": ["reset", "fail-request", "outage"]}, False),
    ],
)
def test_errors_of_dependencies_are_wanted_unless_they_are_left_out(given, expected):
    assert arguments(**given).wants_dependency_errors == expected


def test_what_was_not_tried_comes_with_the_way_to_try_it():
    struck = [Fault("kill", "after_commit")]
    narrow = "\n".join(arguments(faults="kill", allow="duplicates").not_tried(struck, 1, []))
    wide = "\n".join(arguments(compare=True).not_tried(struck, 2, ["db"]))
    for words in ("--instances 2", "--dependency", "broker: leave out --faults", "duplicates: leave out", "--compare"):
        assert (words in narrow, words in wide) == (True, False)


@pytest.mark.parametrize(
    ("allow", "starts_at_end", "is_named"), [((), True, True), ("late-start", True, False), ((), False, False)]
)
def test_consumer_that_starts_at_the_end_does_not_hold_in_silence(allow, starts_at_end, is_named):
    texts = arguments(allow=allow).not_tried([], 1, [], starts_at_end=starts_at_end)
    assert any("before the first commit" in text for text in texts) == is_named


def test_dependency_without_an_error_response_and_an_excluded_fault_are_named():
    struck = [Fault("fail_request", "before_request", "db"), Fault("reset", "before_request", "search")]
    texts = arguments(exclude_faults="outage").not_tried(struck, 1, ["db", "search"])
    assert "outage: leave out --exclude-faults" in texts
    assert [text.partition(":")[0] for text in texts if "TLS" in text] == ["error responses of search"]


@pytest.mark.parametrize(
    ("given", "of_kafka", "of_mail"),
    [
        ({}, "no moment has come", "no input has caused a request to it"),
        ({"exclude_faults": "stop-during-outage"}, "leave out --exclude-faults", "leave out --exclude-faults"),
        ({"exclude_faults": "outage"}, "no moment has come", "leave out --exclude-faults"),
        ({"faults": "kill"}, "stop and refuse-produce", "stop and outage"),
    ],
)
def test_each_pair_that_was_left_out_is_named(given, of_kafka, of_mail):
    texts = arguments(**given).not_tried([Fault("stop_during_outage", "from_request", "db")], 1, ["db", "mail"])
    advice = dict(text.split(": ") for text in texts if "stop-during-outage" in text)
    assert list(advice) == ["stop-during-outage of Kafka", "stop-during-outage of mail"]
    assert of_kafka in advice["stop-during-outage of Kafka"]
    assert of_mail in advice["stop-during-outage of mail"]


@pytest.mark.parametrize(("places", "is_named"), [("dead", False), ("none", False), (["dead", list], True)])
def test_dead_letters_outside_of_kafka_are_named_as_not_tried(places, is_named):
    texts = arguments(dead_letters=places).not_tried([], 1, [])
    assert any("in a file or a database" in text for text in texts) == is_named


def test_what_was_not_tried_knows_lasting_errors_and_rejected_dead_letters():
    struck = [Fault("fail_request", "before_request", "db"), Fault("fail_request", "before_request", "mail", lasts_s=3)]
    text = "\n".join(arguments(outage_s=3).not_tried(struck, 1, ["db", "mail"], rejected={"dead": True, "rare": False}))
    for words in ("lasting error responses of db:", "for more than 3 s: --outage 10", "a rejected produce to rare:"):
        assert words in text
    assert "reject-produce" not in text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_file_of_results_may_have_utf_16_and_a_mark_for_each_start(tmp_path, encoding, pack):
    read = reader(tmp_path / "done")
    assert read() == []
    (tmp_path / "done").write_bytes(pack("10\r\n\r\n20\r".encode(encoding) + "30ä\n".encode(encoding)))
    assert read() == [b"10", b"20", "30ä".encode()]


def test_run_that_moves_for_ever_ends_at_its_deadline(monkeypatch):
    now, shown = [0], []
    monkeypatch.setattr(real, "time", type("Clock", (), {"monotonic": lambda: now[0]}))
    deadline = real.Deadline(10, shown.append)
    now[0] = 8
    deadline.begin("seed 1")
    now[0] = 18
    deadline.note("some")
    assert shown == ["seed 1: 10 s, some"]
    now[0] = 19
    with pytest.raises(Unfinished, match="seed 1 has not ended within the deadline of 10 s"):
        deadline.note("more")


def fed(results):
    """How many records a program gets until the first six are done. `results` says how many it has done at a time."""
    log = []

    def produce(_command, _topic, _partition, rows):
        log.extend(rows)
        return len(log) - len(rows)

    load, check = Load(produce, "orders", 1, "{n}", None, {}), check_of("orders", "duplicates", 30, 2)
    reading, filler = Reading(check, None), Filler(load.round)
    reading.sent(0, load.send(6, None, ()))
    for second in range(100):
        check.add(Position(second, [standing(end=len(log), reached="fetched")]))
        reading.results_are(second, range(1, results(second, len(log)) + 1))
        if check.is_done:
            return len(log)
        reading.sent(second, load.send(filler.due(second, check.facts), None, ()), are_fillers=True)
    return None


def test_load_grows_for_a_full_batch_but_not_for_a_slow_program():
    assert 1000 < fed(lambda _, sent: sent // 1000 * 1000) < 2000
    assert 6 < fed(lambda _, sent: sent // 4 * 4) <= 12  # the rest of the last batch needs no result
    assert fed(lambda second, _: second // 8) == 6


@pytest.mark.parametrize(("dependency", "is_named"), [("", True), ("db", False)])
def test_outage_of_kafka_without_a_restart_is_named_as_not_tried(dependency, is_named):
    """A consumer that exits if Kafka is away at its start, but hangs if Kafka goes away later, holds under the pair."""
    texts = arguments().not_tried([Fault("stop_during_outage", "after_fetch", dependency)], 1, ["db"])
    assert any("outage of Kafka without a restart" in text for text in texts) == is_named
