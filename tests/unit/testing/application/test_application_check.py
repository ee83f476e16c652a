"""When the check of an application passes, waits and fails."""

from __future__ import annotations

import re
import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from support.application_histories import SETTLE, TIMEOUT, standing, stored
from tautolog.client.backlog import Backlog
from tautolog.history.consumption import Event
from tautolog.testing.application.check import Circling, Duplicated, Lost, Reordered, Unexpected, Unfinished
from tautolog.testing.application.comparison import Several
from tautolog.testing.application.history import CheckSettings, Earlier, PartBegan, Position
from tautolog.testing.application.ids.reading import Reading, check_of
from tautolog.testing.application.ids.rules import IdCheck
from tautolog.testing.application.progress import Progress
from tautolog.testing.fixtures.record import as_record


def topic(*keys, values="abcdef"):
    pairs = enumerate(zip(keys, values, strict=False))
    return [as_record("orders", 0, 0, offset, 0, 0, key, value.encode(), []) for offset, (key, value) in pairs]


SAME_KEY, OTHER_KEYS, NO_KEYS = topic(b"k", b"k", b"k"), topic(b"k", b"l", b"m"), topic(None, None, None)
GOT = Event(0, "run 1", "delivered", "", "orders", 0, 0, 3)
ENDED = Event(0, "run 1", "ended", "ends")
EARLIER = Earlier(0, in_results=list("1234567"))


def commit(offset, group="billing"):
    return Event(0, "run 1", "committed", group, "orders", 0, end=offset)


def follow(records, results, entries=(), allow=(), how=None, backlog=lambda _: [], copies=(), **settings):
    """Read once a second until there is a verdict. Return its failure and its second. `results` may be a function of the second."""
    allowed = [allow] if isinstance(allow, str) else allow
    check = IdCheck(CheckSettings(topics=["orders"], timeout_s=TIMEOUT, allow=allowed, **settings))
    reading = Reading(check, how)
    for entry in entries:
        check.add(entry)
    for second in range(3 * TIMEOUT):
        check.add(Position(second, backlog(second)))
        reading.topic_has(second, records(second) if callable(records) else records)
        reading.results_are(second, results(second) if callable(results) else results)
        reading.count_copies(second, lambda _: copies)
        if (failure := check.failure()) or check.is_done:
            assert repr(stored(check.history)) == repr(failure)
            return failure, second
    raise TimeoutError


def verdict(*arguments, **options):
    failure, second = follow(*arguments, **options)
    return type(failure) if failure else "passes", second


def fails(kind, words, *arguments, **options):
    failure, _ = follow(*arguments, **options)
    assert type(failure) is kind, failure
    assert re.search(words, str(failure), re.DOTALL), failure
    return str(failure)


@pytest.mark.parametrize(
    ("records", "results", "events", "allow", "expected"),
    [
        (SAME_KEY, "abc", [commit(3)], (), ("passes", 0)),
        (SAME_KEY, "abc", [], (), ("passes", SETTLE)),
        (SAME_KEY, "abc", [commit(2)], (), ("passes", TIMEOUT)),  # c can come again
        (SAME_KEY, "ac", [GOT, commit(3)], (), (Lost, SETTLE)),
        (SAME_KEY, "ac", [GOT], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "ac", [GOT, commit(3)], "reordering", (Lost, TIMEOUT + 1)),  # b may wait for a retry
        (OTHER_KEYS, "ac", [GOT, commit(3)], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "ab", [GOT, commit(3), ENDED], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "", [commit(3)], (), (Lost, TIMEOUT + 1)),  # the group has begun at the end
        (SAME_KEY, "ab", [GOT, commit(3)], (), (Unfinished, TIMEOUT)),  # run 1 may still work on c
        (SAME_KEY, "ab", [GOT, commit(2), ENDED], (), (Unfinished, TIMEOUT)),
        (SAME_KEY, "ab", [GOT, commit(2), commit(3, "other"), ENDED], (), (Unfinished, TIMEOUT)),
        (SAME_KEY, "ac", [commit(3)], "loss", ("passes", SETTLE)),
        (SAME_KEY, "", [commit(3)], "loss", (Unfinished, TIMEOUT)),
        (SAME_KEY, "abcbc", [commit(3)], (), (Duplicated, 1)),
        (SAME_KEY, "abcbc", [], "duplicates", ("passes", 0)),
        (SAME_KEY, "acb", [commit(3)], (), (Reordered, 1)),
        (SAME_KEY, "acb", [commit(3)], "reordering", ("passes", 0)),
        (OTHER_KEYS, "cba", [commit(3)], (), ("passes", 0)),
        (NO_KEYS, "cba", [commit(3)], (), ("passes", 0)),
        (SAME_KEY, "abcx", [commit(3)], (), (Unexpected, SETTLE)),
        (topic(b"k", b"k", b"k", values="aba"), "ab", [commit(3)], (), ("passes", 0)),
        (topic(b"k", b"k", b"k", values="aba"), "aba", [commit(3)], (), (Duplicated, 1)),
        ([], "", [], (), (Unfinished, TIMEOUT)),
    ],
)
def test_verdict(records, results, events, allow, expected):
    assert verdict(records, list(results), events, allow) == expected


@pytest.mark.parametrize(
    ("results", "events", "backlog", "expected"),
    [
        ("ab", [GOT, commit(3)], [standing()], Lost),  # the run that got it lives, but it has finished
        ("ab", [GOT, commit(3), ENDED], [standing(reached="dead")], Unfinished),  # a slow start
        ("ab", [GOT, commit(3), ENDED], [standing(), standing("inner", reached="read")], Unfinished),
        ("ac", [GOT, commit(3)], [standing(), standing("retry", reached="fetched")], Unfinished),
        ("ab", [GOT], [standing(committed=3)], Lost),  # a share group has acknowledged it
        ("ab", [GOT, ENDED], [standing()], Lost),  # the next run has begun at the end
        ("ac", [GOT], [standing(reached="fetched")], Lost),  # the offsets are in a database
        ("ab", [GOT], [standing()], Unfinished),  # without a group, nothing shows that it is done
    ],
)
def test_loss_needs_evidence(results, events, backlog, expected):
    assert verdict(SAME_KEY, list(results), events, "reordering", backlog=lambda _: backlog)[0] is expected


@pytest.mark.parametrize(("results", "evidence"), [("ac", "A later record of its key"), ("ab", "has waited 30 s")])
def test_loss_names_its_evidence(results, evidence):
    fails(Lost, evidence, SAME_KEY, list(results), [GOT, commit(3), ENDED])


@pytest.mark.parametrize(
    ("retry_s", "errors", "expected"),
    [(20, "kafka", ("passes", 21)), (20, "dependencies", (Reordered, 22)), (600, "kafka", (Lost, TIMEOUT + 1))],
)
def test_record_that_met_an_error_gets_the_whole_timeout_for_its_retry(retry_s, errors, expected):
    entries = [PartBegan(0, errors), GOT, commit(3)]
    assert verdict(SAME_KEY, lambda second: list("acb"[: 2 + (second > retry_s)]), entries) == expected


def test_record_that_has_vanished_from_its_topic_needs_no_result():
    assert verdict(lambda second: SAME_KEY[: 2 + (second < 5)], list("ab"), [commit(2)]) == ("passes", 5)


@pytest.mark.parametrize(
    ("how", "results", "fault_s", "failure", "words"),
    [
        (None, ["7"], 1, Unfinished, "use --id order"),
        ("user", ["7"], 1, Unfinished, "use --id order"),
        ("order", ["7", "(1 row)"], 1, Unfinished, "each result must be that id"),
        ("order", ["7", "78"], -1, Unexpected, "not among the 2 ids"),
    ],
)
def test_results_that_match_no_record_before_any_fault_are_no_violation(how, results, fault_s, failure, words):
    records = topic(None, None, values=[f'{{"size": 7, "user": "u{n}", "order": {n}}}' for n in (7, 8)])
    fault = Event(fault_s, "run 1", "fault", "is killed")
    fails(failure, words, records, results, [fault], how=how, injects_faults=True)


@pytest.mark.parametrize("group", ["billing", "billing-7f3a"])
def test_new_group_after_a_restart_is_named(group):
    events = [event._replace(actor="billing #1") for event in (GOT, commit(3), ENDED)]
    events += [event._replace(actor="billing #2") for event in (GOT, commit(1, group))]
    assert ("another group.id" in fails(Duplicated, "twice", SAME_KEY, list("abca"), events)) == (group != "billing")


def test_duplicate_of_a_consumer_without_a_group_is_not_blamed_on_a_commit():
    events = [GOT, GOT._replace(actor="run 2")]
    fails(Duplicated, "has no consumer group", SAME_KEY, list("abca"), events, backlog=lambda _: [standing()])


@pytest.mark.parametrize(("start_s", "end"), [(50, ("overdue", 55)), (600, ("stuck", 65))])
def test_timeout_begins_when_the_start_is_over(start_s, end):
    progress = Progress(CheckSettings(topics=["orders"], timeout_s=5, start_timeout_s=60))
    for second in range(100):
        progress.add(Position(second, [standing(reached="dead" if second < start_s else "done")]))
        if progress.is_overdue(second) or progress.is_stuck(second):
            break
    assert ("overdue" if progress.is_overdue(second) else "stuck", second) == end


def test_program_that_is_back_just_in_time_gets_the_whole_timeout():
    def backlog(second):
        return [standing(reached="dead" if second < TIMEOUT - 1 else "done")]

    assert verdict(SAME_KEY, list("ab"), [GOT, commit(3), ENDED], backlog=backlog) == (Lost, 2 * TIMEOUT)


@pytest.mark.parametrize(("results", "expected"), [("ac", Circling), ("a", Unfinished)])
def test_commits_of_copies_do_not_hold_the_check(results, expected):
    """Without a later result, the whole application may be waiting for a server."""

    def backlog(second):
        return [standing(end=4 + second, reached="fetched", committed=3 + second)]

    copies, words = SAME_KEY + 9 * [SAME_KEY[1]], "'b' circles.*orders has it 10 times"
    fails(expected, words, SAME_KEY, list(results), [commit(3)], "reordering", backlog=backlog, copies=copies)


@pytest.mark.parametrize(
    ("events", "expected"), [([], Unfinished), ([ENDED._replace(seconds=9)], Unfinished), ([ENDED], Lost)]
)
def test_results_of_earlier_runs_are_named_and_excuse_a_loss_before_any_fault(events, expected):
    fails(expected, "7 results of earlier runs", SAME_KEY, ["c"], [EARLIER, GOT, commit(3), *events])


@pytest.mark.parametrize("events", [[], [ENDED]])
def test_results_of_earlier_runs_are_not_blamed_if_the_partition_has_begun_with_a_result(events):
    failure, _ = follow(SAME_KEY, ["a", "c"], [EARLIER, GOT, commit(3), *events])
    assert "'b'" in str(failure)
    assert "earlier runs" not in str(failure)


@pytest.mark.parametrize("letter", ['{"id":2}', '{"error": "x", "record": {"id": 2}}', '{"was": "eyJpZCI6IDJ9"}'])
def test_places_have_no_common_order_and_a_dead_letter_is_a_result(letter):
    records = topic(b"k", b"k", b"k", values=['{"id": 1}', '{"id": 2}', '{"id": 3}'])
    letters = topic(None, values=[letter])
    for places in ([["3"], ["1"]], [["1", "2", "3"]]):
        assert verdict(records, Several(places, letters), [commit(3)], how="id") == ("passes", 0)
    assert verdict(records, Several([["1", "3"], ["1"]], letters), [commit(3)], how="id")[0] is Duplicated


def test_backlog_counts_what_living_runs_have_fetched_of_the_partitions_of_their_group():
    backlog, orders, changelog = Backlog(), ("orders", 0), ("changelog", 0)

    def stands(committed):
        assert backlog.places([], bool) == [orders]
        return backlog.standings({orders: 4}, {("billing", orders): committed}, bool)[0][3:6]

    backlog.assigned("run 1", [orders])
    backlog.fetches("run 1", {orders: 0, changelog: 0})
    assert stands(0) == (True, False, False)
    backlog.delivered("run 1", orders, 0, 3, shared=False)  # offset 3 is the marker of a transaction
    backlog.fetches("run 1", {orders: 4})
    assert (stands(2), stands(3)) == ((True, True, False), (True, True, True))
    backlog.ended("run 1")
    backlog.fetches("run 1", {orders: 4})  # it was under way
    assert stands(4) == (False, False, False)


def test_repeated_question_for_the_end_counts_as_a_fetch_while_no_record_waits():
    backlog = Backlog()
    orders = ("orders", 0)

    def is_read(end, committed=-1):
        polled = backlog.polled_places(["orders"], bool)
        assert polled <= {orders}
        return backlog.standings({orders: end}, {("billing", orders): committed}, bool, polled)[0].is_read

    backlog.polled("run 1", [orders, ("changelog", 0)])
    assert not is_read(0)
    backlog.polled("run 1", [orders, ("changelog", 0)])
    assert (is_read(0), is_read(4), is_read(4, committed=4)) == (True, False, True)
    backlog.ended("run 1")
    assert not is_read(0)


def test_backlog_of_a_share_group_ends_with_the_last_acknowledgement():
    backlog, orders = Backlog(), ("orders", 0)
    backlog.fetches_shared("run 1", [orders])
    backlog.delivered("run 1", orders, 0, 3, shared=True)
    backlog.acknowledged(orders, [0, 2])
    assert backlog.standings({orders: 3}, {}, bool) == [standing(reached="fetched", committed=1)]
    backlog.acknowledged(orders, [1])
    assert backlog.standings({orders: 3}, {}, bool) == [standing(committed=3)]


def test_record_that_a_producer_has_sent_again_is_named_as_such():
    words = "offset 0 of partition 0 and offset 1 .*a producer has sent it again"
    fails(Duplicated, words, topic(None, None, values="aa"), ["a", "a"])


def test_line_that_is_half_written_is_no_duplicate():
    records = topic(None, None, values=["1", "12"])
    assert verdict(records, lambda second: "1\n12\n" if second else "1\n1", [commit(2)]) == ("passes", 1)


def test_ids_come_from_a_field_or_a_function():
    records = topic(None, None, values=['{"id": 7}', '{"id": null}'])
    assert verdict(records, [(7,)], how="id")[0] == "passes"
    assert verdict(records, records, how="id")[0] == "passes"
    assert verdict(records, [b"0", "1"], how=lambda record: record.offset)[0] == "passes"
    nested = topic(None, values=['{"order": {"id": 7}}'])
    assert verdict(nested, [7], how="order.id")[0] == "passes"
    fails(Unfinished, "use --id order.id", nested, [7], injects_faults=True)
    with pytest.raises(ValueError, match="is no JSON object with this field"):
        verdict(nested, [], how="order.id.part")
    with pytest.raises(ValueError, match="is no JSON object with this field"):
        verdict(records, [], how="order")


def test_results_without_an_order_are_refused_unless_it_does_not_matter():
    with pytest.raises(TypeError, match="a set, which has no order"):
        verdict(SAME_KEY, set("abc"))
    assert verdict(SAME_KEY, set("abc"), allow="reordering")[0] == "passes"
    with pytest.raises(TypeError, match="returned None"):
        verdict(SAME_KEY, None)


def test_counts_by_id_are_refused_because_their_keys_hide_a_duplicate():
    with pytest.raises(TypeError, match="a Counter, which cannot show a duplicate"):
        verdict(SAME_KEY, Counter("abcc"))


def test_row_that_is_no_tuple_is_an_id():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        assert verdict(SAME_KEY, database.execute("VALUES ('a'), ('b'), ('c')").fetchall())[0] == "passes"


def test_results_in_two_partitions_are_not_said_to_be_processed_in_the_wrong_order():
    first, second, third = SAME_KEY
    results = [second, third, first._replace(partition=1)]
    fails(Reordered, "'a' has its result in another partition than 'c'", SAME_KEY, results)


def test_reordering_names_unsorted_results_as_a_cause():
    fails(Reordered, "lists the results in the order of processing", SAME_KEY, list("acb"))


def test_error_of_the_results_is_raised_when_waiting_does_not_help():
    reading = Reading(check_of("orders", (), TIMEOUT, SETTLE), None)
    reading.check.add(Position(0, []))
    reading.failed(0, OSError("locked"))
    with pytest.raises(NameError):
        reading.failed(1, NameError())
    with pytest.raises(OSError, match="locked"):
        reading.failed(TIMEOUT, OSError("locked"))


def test_program_that_hangs_after_a_fault_is_told_the_fault_and_its_refused_commits():
    refused = Event(2, "run 1", "refused", "UNKNOWN_MEMBER_ID", "orders", 0, end=2)
    faults = [Event(0, "run 1", "fault", "is paused"), Event(1, "run 1", "fault", "is cut off")]
    entries = [EARLIER, GOT._replace(end=2), faults[0], commit(1), faults[1], refused, refused]
    words = "Since the last commit:\n  run 1 is cut off\n  Kafka refuses a commit of run 1: UNKNOWN_MEMBER_ID\nA"
    assert "earlier runs" not in fails(Unfinished, words, SAME_KEY, ["a", "b"], entries)


def test_result_may_be_a_json_line_with_the_field_of_the_id():
    records = topic(None, None, values=['{"order": 7}', '{"order": 8}'])
    lines = ['{"order": 7, "at": 1}', '{"order": 8, "at": 2}']
    assert verdict(records, lines, how="order")[0] == "passes"
    fails(Duplicated, "'8' was processed twice", records, [*lines, '{"order": 8, "at": 3}'], how="order")
