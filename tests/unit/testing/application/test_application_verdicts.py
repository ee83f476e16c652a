"""Verdicts of `tautolog test` on short histories, and what they advise."""

from __future__ import annotations

import itertools
import re

import pytest

from support.application_histories import SETTLE, TIMEOUT, ById, Compared, standing
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import Skip
from tautolog.testing.application.check import Circling, Different, Duplicated, Lost, Unfinished
from tautolog.testing.application.equality.effects import Effects
from tautolog.testing.application.equality.items import Item
from tautolog.testing.application.equality.lines import Field, View, lines_of
from tautolog.testing.application.equality.task import QUIET_S, Baseline, Task
from tautolog.testing.application.equality.waiting import Waiting, first_run_needs_s
from tautolog.testing.application.history import (
    Copies,
    FaultArmed,
    LoadEnded,
    PartBegan,
    Requested,
    Searched,
    SeedEnded,
    Skipped,
    Started,
    Supervised,
)

KILL, REJECT = "kill@after_commit", "reject_produce@before_produce"


def fails(script, kind, words):
    failure = script.failure()
    assert type(failure) is kind, failure
    assert re.search(words, str(failure), re.DOTALL), failure
    return str(failure)


def losing(script, fault):
    """Record 3 is committed without its result while a fault is armed. The five after it get theirs."""
    return script.fault(fault, lambda: script.process(1, skip=[3])).process(5).wait(TIMEOUT + SETTLE)


@pytest.mark.parametrize(
    ("fault", "fix"),
    [
        (KILL, "commit an offset only after the results"),
        ("kill@before_produce", "wait until Kafka has acknowledged"),
        ("kill@before_request:db#1", "wait for the response of db"),
        ("stop@after_fetch", "after SIGTERM"),
        (REJECT, "check the result of each produce"),
        ("abort_transaction@in_transaction", "seek back"),
        ("reset@before_request:db#1", "after an error of db, retry"),
        ("fail_request@before_request:db#1 for 1 s", "never drop a record after a few tries"),
        ("reset@before_request:db#1 rejecting dead", "Kafka has acknowledged the record in dead"),
    ],
)
def test_loss_names_the_usual_fix_for_its_fault(fault, fix):
    fails(losing(ById(), fault), Lost, f"'3' is lost.*which is past it.*Usual fix: [^\n]*{fix}")
    fails(losing(Compared(fault), fault).confirm(), Different, f"missing in out: 3.*Usual fix: [^\n]*{fix}")


@pytest.mark.parametrize(
    ("skip", "kind", "fix"),
    [([3], Lost, "mark a record as done only in the transaction"), ([], Duplicated, "store the id")],
)
def test_redelivery_that_is_skipped_or_repeated_has_its_own_fix(skip, kind, fix):
    def redelivered(script):
        script.fault("kill@before_commit", lambda: script.send().fetch().results.extend([3] * (not skip)))
        return script.process(5, skip=skip).wait(TIMEOUT + SETTLE)

    fails(redelivered(ById()), kind, f"Usual fix: {fix}")
    fails(redelivered(Compared("kill@before_commit")).confirm(), Different, f"Usual fix: {fix}")


@pytest.mark.parametrize(
    ("cause", "has_gone_on", "fix"),
    [
        ("kill@before_response:db#1", True, "mark a record as done only"),
        ("fail_request@before_request:db#1", True, "check each response of db"),
        ("kill@before_response:db#1", False, None),
        ("fail_request@before_request:db#1", False, None),
    ],
)
def test_advice_is_not_that_of_the_fault_during_which_a_timer_commits(cause, has_gone_on, fix):
    """Unless the service has gone on to later records before the second fault, either fault may be the cause."""
    script = ById()
    script.fault(cause, lambda: script.send(2).fetch())
    if cause.startswith("kill"):
        script.fetch()
    script.results.append(4)
    if has_gone_on:
        script.look()
    script.fault("kill@before_produce", script.commit).process(2).wait(SETTLE + 1)
    advice = fails(script, Lost, "'3' is lost").partition("Usual fix: ")[2]
    assert advice.startswith(fix) if fix else not advice


@pytest.mark.parametrize("check", [ById, lambda **settings: Compared(KILL, **settings)])
@pytest.mark.parametrize(
    ("settings", "steps", "words"),
    [
        ({"seeds": [0]}, lambda script: script.add(SeedEnded, 0), None),
        ({"seeds": [0, 1]}, lambda script: script.add(SeedEnded, 0), "ends before seed 1 is over"),
        ({}, lambda script: script.add(SeedEnded, 0).add(SeedEnded, 1), "no fault was injected in seed 1"),
        ({}, lambda script: script.add(FaultArmed, Fault.parse(KILL)), "before its last fault is over"),
        ({}, lambda script: script.add(Supervised, unused=["my-db"]), "nothing to the proxy of my-db.*MY_DB_ADDRESS"),
        ({"results_topics": ["orders"]}, lambda script: script, "the test cannot fail.*are its own input"),
    ],
)
def test_history_holds_only_with_its_evidence(check, settings, steps, words):
    script = steps(check(**settings).fault(KILL).process(6).wait(3))
    assert fails(script, Unfinished, words) if words else script.failure() is None


def test_history_without_a_fault_does_not_hold():
    for script in (ById(), Compared(KILL)):
        fails(script.process(6).wait(3), Unfinished, "no fault was injected")


def test_history_of_0_8_names_no_seeds_but_needs_the_end_of_its_last_one():
    script = ById().add(Started).fault(KILL).process(6)
    fails(script, Unfinished, "before its last seed is over")
    assert script.add(SeedEnded, 0).failure() is None


def test_difference_names_its_fault_in_words_and_as_the_options_do():
    fault = "reject_produce@before_produce~0.76>invoices alone"
    words = r"^the results differ when the service has its produces rejected for good \(reject-produce at before_produce to invoices\): 1 missing"
    fails(losing(Compared(fault), fault).confirm(), Different, words)


def test_difference_needs_the_whole_timeout_and_a_run_that_confirms_it():
    script = Compared(KILL)
    script.fault(KILL, lambda: script.process(1, skip=[3])).process(5)
    fails(script.wait(TIMEOUT - 2), Unfinished, "the history ends before")
    fails(script.wait(3), Unfinished, "the history lacks a run with harmless delays")
    fails(script.confirm(), Different, "has waited 30 s")


def test_equal_results_do_not_hide_a_loss_if_duplicates_are_allowed():
    script = Compared(KILL, line=lambda number: f"sold {number}", view=View((Field("", "2"),)), allow=["duplicates"])
    fails(losing(script, KILL).confirm(), Different, "missing in out: sold")


@pytest.mark.parametrize(("is_done", "kind"), [(False, Unfinished), (True, Lost)])
def test_record_is_not_lost_while_the_service_has_work_in_a_topic_of_its_own(is_done, kind):
    script = ById(allow=["reordering"])
    script.others = [standing("retries", 1, "done" if is_done else "fetched", committed=int(is_done))]
    fails(losing(script.look(), KILL), kind, "'3' ")


@pytest.mark.parametrize(("reached", "has_records"), [("dead", False), ("read", False), ("read", True)])
def test_changelog_is_no_work_left(reached, has_records):
    """A service fetches its changelog never, or once without getting records, or only to restore its state."""
    script = ById(allow=["reordering"])
    script.others = [standing("changelog", 9, reached)]
    if has_records:
        script.event("delivered", "", "changelog", 0, 0, 2)
    script.wait(TIMEOUT // 2 + 1 if has_records else 4)
    assert [place.topic for place in script.check.progress.backlog] == ["orders"]
    fails(losing(script, KILL), Lost, "'3' is lost")


def test_result_in_one_place_does_not_hide_a_loss_in_another():
    script = ById(places=["file", "sold"], allow=["duplicates"], more_places=[sold := []])
    sold += [1, 2, 4, 5]
    assert script.fault(KILL).process(3).failure() is None
    fails(script.add(LoadEnded).wait(TIMEOUT + 1), Unfinished, r"'3' has a result, but none in sold \(.*use --compare")


def test_service_that_gives_up_nearly_all_records_does_not_hold():
    script = ById()
    script.process(18, into=script.dead_letters).add(PartBegan).add(SeedEnded, 0)
    fails(script, Unfinished, "the test cannot fail: 18 of the 20 records are among the dead letters")


@pytest.mark.parametrize(
    ("has_group", "allow", "kind", "words"),
    [
        (True, [], Lost, r"auto\.offset\.reset=latest.*accept it with --allow late-start"),
        (True, ["late-start"], Unfinished, "got its first record only after the faults had begun"),
        (False, ["late-start"], Lost, "has no consumer group"),
    ],
)
def test_start_at_the_end_is_named(has_group, allow, kind, words):
    script = ById(allow=allow).send().fault("kill@before_commit")
    script.committed = 3
    script.add(Skipped, Skip("billing #2", "orders", 0, 2, 3, has_group)).process(5).wait(SETTLE + 1)
    assert ("late-start" in fails(script, kind, words)) == has_group


def after_an_error(found, **settings):
    script = ById(**{"knows_dead_letters": False} | settings).add(PartBegan, "kafka")
    script.fault(REJECT, lambda: script.process(1, skip=[3])).process(5)
    if found:
        script.add(Searched, "3", **found)
    return script.wait(TIMEOUT + SETTLE)


def test_record_that_a_file_may_have_is_unknown_until_the_test_decides():
    fails(after_an_error({"possible": ["/dead"]}), Unfinished, "no result after an error.*/dead.*--dead-letters none")
    fails(after_an_error({}), Lost, "The test names no dead letters")
    assert "names no dead" not in fails(after_an_error({}, knows_dead_letters=True), Lost, "is lost")


def test_record_in_an_unnamed_topic_is_unknown_unless_its_result_comes():
    script = after_an_error({"topics": ["errors"]})
    fails(script, Unfinished, "may be only a log of errors.*--dead-letters errors.*--dead-letters none")
    script = after_an_error({"topics": ["errors"]})
    script.results.append(3)
    assert script.look().failure() is None


def test_record_that_circles_is_a_finding_of_the_comparison():
    script = Compared(KILL)
    script.others = [standing("retries", 9, "fetched", committed=8)]
    script.look().fault(KILL).process(6, skip=[3])
    fails(script.wait(TIMEOUT + 1).add(Copies, "retries", 9, number=3), Circling, "'3' circles.*retries has it 9 times")


@pytest.mark.parametrize(("produce_s", "needed_s"), [(0, QUIET_S), (5, TIMEOUT / 3)])
def test_first_run_waits_for_a_relay_that_polls_seldom(produce_s, needed_s):
    """The rows come at once and the consumer is idle, so the service looks done before it has sent all events."""
    script = Compared().start().add(Requested, 1001, is_accepted=True)
    began = script.now
    script.results.append(1001)
    script.look().wait(produce_s).event("produced", "sold", "", 0, 0, 1)
    assert first_run_needs_s(script.check.runs[-1], began) == needed_s


def repeating(numbers):
    """The service is killed before it commits 40 records. Its next run repeats one result in each second."""
    script = ById(allow=["duplicates"]).send(41).fetch()
    script.results += range(3, 43)
    script.look().fault("kill@before_commit").fetch()
    return script.wait(40, lambda: script.results.append(next(numbers)))


@pytest.mark.slow
def test_slow_service_that_repeats_its_batch_after_a_fault_makes_progress():
    script = repeating(iter(range(3, 43)))
    fails(script, Unfinished, "the history ends before")
    script.results.append(43)
    assert script.commit().look().failure() is None


def test_result_is_progress_only_once_for_each_fault():
    fails(repeating(itertools.cycle([3, 4])), Unfinished, "and then nothing for 30 s")


def test_record_is_postponed_while_it_is_committed_without_a_result_after_an_error():
    script = ById(allow=["reordering"]).add(PartBegan, "dependencies")
    script.fault("reset@before_request:db#1", lambda: script.process(1, skip=[3])).process(5)
    assert script.check.has_postponed_record
    script.dead_letters.append(3)
    assert not script.look().check.has_postponed_record
    assert not losing(ById(allow=["reordering"]), KILL).check.has_postponed_record


@pytest.mark.parametrize("end", ["commit", "result", "dead letter"])
def test_record_of_an_error_is_settled_by_its_commit_its_result_or_its_dead_letter(end):
    error = "fail_request@before_request:db#1"
    by_id, compared = ById(), Compared(error)
    items, expected = list(map(Item, range(1, 9))), View().of(lines_of("out", range(1, 9)))
    task = Task("", items, expected=expected, effects=Effects(fields=[Field("out", "1")]))
    waiting = Waiting(compared.check.runs[-1], task, Baseline())
    for script in (by_id, compared):
        script.fault(error, script.send).fetch().look()
    assert (by_id.check.unsettled_ids, waiting.is_settled()) == ({"3"}, False)
    for script in (by_id, compared):
        if end == "commit":
            script.commit()
        else:
            (script.results if end == "result" else script.dead_letters).append(3)
        script.look()
    assert (by_id.check.unsettled_ids, waiting.is_settled()) == (set(), True)


@pytest.mark.parametrize(("require", "is_settled"), [([], True), (["recovery"], False)])
def test_result_before_a_failed_commit_does_not_show_that_its_partition_has_recovered(require, is_settled):
    error = "fail_commit@before_commit"
    script = Compared(error, require=require)
    items, expected = list(map(Item, range(1, 9))), View().of(lines_of("out", range(1, 9)))
    task = Task("", items, expected=expected, effects=Effects(fields=[Field("out", "1")]))
    waiting = Waiting(script.check.runs[-1], task, Baseline())
    script.fault(error, lambda: script.send().fetch().results.append(3)).look()
    assert waiting.is_settled() == is_settled
    script.commit().look()
    assert waiting.is_settled()
