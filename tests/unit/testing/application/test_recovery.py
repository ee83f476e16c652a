"""After a fault, a service must work again. Both checks decide that from their histories."""

from __future__ import annotations

import re

import pytest

from support.application_histories import SETTLE, TIMEOUT, ById, Compared, standing
from tautolog.testing.application.blocked import is_in_crash_loop
from tautolog.testing.application.check import Blocked, Lost, NotRecovered, Unfinished
from tautolog.testing.application.evidence import untested_recovery
from tautolog.testing.application.history import Position, Sent
from tautolog.testing.application.recovery import sentences

RESET, KILL, OUTAGE = "reset@before_request:db#1", "kill@before_commit", "outage@from_request:db#1 for 40 s"
HUNG = "has committed nothing for 30 s after an error"


@pytest.fixture(params=["ids", "comparison"])
def after(request):
    """Return a history in which two records are done, and a fault is over."""

    def begin(fault, **settings):
        return (ById(**settings) if request.param == "ids" else Compared(fault, **settings)).fault(fault)

    return begin


def hang(script):
    return script.send(6).fetch().wait(TIMEOUT).event("hung", HUNG).restart().process().wait(3)


def give_up(script):
    return script.process(6, into=script.dead_letters).wait(3)


@pytest.mark.parametrize(
    ("steps", "words"),
    [
        (hang, f"hung after reset at before_request of db: the test had to kill billing #1, which {HUNG}"),
        (
            give_up,
            "has not recovered from reset at before_request of db: .*6 healthy inputs in a row became dead letters",
        ),
    ],
)
def test_service_that_does_not_recover_is_named_and_fails_if_recovery_is_required(after, steps, words):
    script = steps(after(RESET))
    assert script.failure() is None
    [sentence] = sentences(script.check.setbacks)
    assert re.search(words, sentence)
    failure = steps(after(RESET, require=["recovery"])).failure()
    assert isinstance(failure, NotRecovered)
    assert re.search(f"(?s){words}.*has its connection reset.*gets offsets 2 to 7.*Usual fix", str(failure))


def test_advice_for_a_hang_begins_with_the_output_and_ends_with_the_options(after):
    *_, first, fix, slow, last = str(hang(after(RESET, require=["recovery"])).failure()).splitlines()
    assert ("program's output" in first, fix.startswith("Usual fix"), "--timeout" in slow) == (True, True, True)
    assert "--allow no-recovery" in last


@pytest.mark.parametrize(
    ("fault", "require", "words"),
    [
        (KILL, ["recovery"], "recovery was not tested"),
        ("stop_during_outage@after_fetch", ["recovery"], "recovery was not tested"),
        (RESET, ["recovery"], "recovery from an outage of Kafka was not tested"),
        ("outage@after_fetch for 30 s", ["recovery"], ""),
        (KILL, [], ""),
    ],
)
def test_required_recovery_that_no_fault_has_tested_is_named(after, fault, require, words):
    history = after(fault, require=require).check.history
    assert re.split("[,:]", untested_recovery(history))[0] == words


def test_kill_of_a_process_without_work_is_no_hang(after):
    """The last records come just before the kill."""
    script = after(RESET, require=["recovery"]).process(3).wait(14).send(3).fetch().wait(1)
    assert script.event("hung", HUNG).restart().process().wait(3).failure() is None


@pytest.mark.parametrize("require", [[], ["recovery"]])
def test_kill_of_a_service_that_hangs_waits_for_the_whole_timeout(after, require):
    """Otherwise a service that retries after 20 s would be blamed, and one that then drops its record would be saved by the kill."""
    script = after(RESET, require=require)
    assert "the history ends" in str(script.send(6).fetch().wait(TIMEOUT + 1).failure())


def test_service_with_a_result_in_the_last_half_of_the_timeout_does_not_hang():
    script = ById(require=["recovery"], allow=["duplicates"]).fault(RESET).send(6).fetch().wait(18)
    script.results.append(3)
    assert script.wait(12).event("hung", HUNG).restart().process().failure() is None


@pytest.mark.parametrize(
    ("require", "commits", "kind"),
    [(["recovery"], 6, NotRecovered), (["recovery"], 1, Unfinished), ([], 6, Unfinished)],
)
def test_service_that_only_repeats_a_refused_commit_has_not_recovered(after, require, commits, kind):
    script = after("pause@after_commit", require=require).send(6).fetch()
    for _ in range(commits):
        script.event("refused", "UNKNOWN_MEMBER_ID", "orders", 0, -1, 3).wait((TIMEOUT + 2) // commits)
    failure = script.wait(2).failure()
    assert type(failure) is kind
    words = r"(?s)not recovered from pause at after_commit: .*6 times with UNKNOWN_MEMBER_ID.*Usual fix: .*poll"
    assert bool(re.search(words, str(failure))) == (kind is NotRecovered)


def test_record_whose_commit_has_failed_is_no_sign_of_a_hang():
    script = ById(require=["recovery"], allow=["duplicates"])
    script.fault("fail_commit@before_commit", lambda: script.send().fetch().results.append(3))
    assert script.wait(15).event("hung", HUNG).restart().process().failure() is None


def test_service_that_has_results_without_commits_does_not_hang():
    script = ById(require=["recovery"], allow=["duplicates"]).fault(RESET)
    script.wait(15, lambda: script.send().fetch().results.append(script.sent))
    assert script.event("hung", HUNG).restart().process().failure() is None


def with_waiting_partition(script):
    """Send a record to partition 1, which the service fetches but never finishes."""
    script.others = [standing("orders", 1, "fetched")._replace(partition=1)]
    return script.add(Sent, "orders", 1, 0, id="waits")


def test_partition_hangs_although_the_others_go_on():
    script = with_waiting_partition(ById(require=["recovery"]).fault(RESET)).look()
    hangs = script.check.hangs
    script.wait(TIMEOUT - 4, lambda: script.send().look().process())
    assert hangs.to_kill(script.now) == []
    script.wait(4, lambda: script.send().look().process())
    assert hangs.to_kill(script.now) == [("orders", 1)]
    assert isinstance(script.event("hung", "has stopped").look().failure(), NotRecovered)
    assert hangs.to_kill(script.now) == []


def test_partition_does_not_hang_while_a_slow_service_works_through_an_older_backlog():
    script = with_waiting_partition(ById().fault(RESET).send(60).fetch()).look()
    script.wait(TIMEOUT + 9, lambda: script.results.append(len(script.results) + 1))
    assert script.check.hangs.to_kill(script.now) == []
    assert sorted(script.check.hangs.to_kill(script.wait(TIMEOUT).now)) == [("orders", 0), ("orders", 1)]


def test_new_records_do_not_cost_an_older_backlog_its_turn():
    script = with_waiting_partition(ById().send(60).fetch().fault(RESET).look()).look().send().look()
    script.wait(TIMEOUT + 9, lambda: script.results.append(len(script.results) + 1))
    assert script.check.hangs.to_kill(script.now) == []


def test_partition_hangs_if_its_records_from_before_the_error_are_never_fetched(after):
    script = after(KILL).send(2).fault(RESET).look().wait(TIMEOUT + 1)
    assert script.check.hangs.to_kill(script.now) == [("orders", 0)]


def test_commit_after_the_error_does_not_hide_a_later_hang(after):
    script = after(RESET).process(2).send(4).fetch().wait(TIMEOUT + 1)
    assert script.check.hangs.to_kill(script.now) == [("orders", 0)]


def test_dead_letter_is_a_sign_of_life(after):
    script = after(RESET).send(6).fetch().wait(18)
    script.dead_letters.append(3)
    assert script.wait(12).event("hung", HUNG).look().check.setbacks == []


def test_partition_whose_records_all_have_results_does_not_hang():
    script = ById().fault(RESET).send(2).fetch()
    script.results += [3, 4]
    assert script.wait(TIMEOUT + 1).event("hung", HUNG).check.setbacks == []


def test_no_kill_repairs_a_partition_that_is_blocked(after):
    script = after(RESET).send(6)
    assert script.check.hangs.to_kill(script.wait(TIMEOUT + 2, script.fetch).now) == []


def test_dead_letters_before_a_result_are_a_recovery(after):
    script = after(RESET, require=["recovery"])
    assert script.process(5, into=script.dead_letters).process(1).wait(3).failure() is None


def test_records_that_are_rejected_without_faults_are_not_healthy():
    compared = Compared(RESET, rejected=[7, 8], require=["recovery"]).process(4).fault(RESET)
    assert compared.process(2, into=compared.dead_letters).wait(3).failure() is None
    by_id = ById(require=["recovery"])
    assert give_up(by_id.process(1, into=by_id.dead_letters).fault(RESET)).failure() is None


def test_dead_letters_count_only_when_the_backoff_after_an_outage_is_over():
    script = give_up(ById(require=["recovery"]).fault(OUTAGE))
    assert (script.failure(), script.check.awaits_recovery) == (None, True)
    assert isinstance(give_up(script.wait(40)).failure(), NotRecovered)


@pytest.mark.parametrize(
    ("fault", "outage_s", "open_s"),
    [
        ("fail_request@before_request:db#1 for 10 s", 10, 10 + TIMEOUT),
        ("fail_request@before_request:db#1 for 10 s", 60, 120),
        (f"{OUTAGE} rejecting orders.dlq", 40, 80),
    ],
)
def test_circuit_breaker_that_an_outage_excuses_may_stay_open_after_shorter_errors(after, fault, outage_s, open_s):
    early, late = (
        give_up(after(fault, require=["recovery"], outage_s=outage_s).wait(seconds)) for seconds in (open_s - 5, open_s)
    )
    assert early.failure() is None
    assert isinstance(late.failure(), NotRecovered)


@pytest.mark.parametrize(
    ("fault", "outage_s"),
    [(OUTAGE, 0), (OUTAGE, 40), ("fail_request@before_request:db#1 for 10 s", 25)],
    ids=["history without the setting", "outage", "shorter errors"],
)
def test_timeout_begins_twice_the_length_of_an_outage_after_the_fault_has_begun(after, fault, outage_s):
    script = after(fault, require=["recovery"], outage_s=outage_s).send(6).fetch().wait(40 + TIMEOUT - 3)
    assert "the history ends" in str(script.failure())
    assert "nothing for 30 s" in str(script.wait(4 + SETTLE).failure())


def test_record_that_is_dropped_in_an_outage_may_be_retried_until_then():
    script = ById(allow=["reordering"])
    script.fault(OUTAGE, lambda: script.process(1, skip=[3])).process(6)
    assert not isinstance(script.wait(40 + TIMEOUT - 3).failure(), Lost)
    assert re.search(r"(?s)'3' is lost.*retry until db is back", str(script.wait(4).failure()))


def test_offset_that_is_fetched_for_the_whole_timeout_blocks_its_partition(after):
    script = after(KILL).send(6)
    failure = script.wait(TIMEOUT + 2, script.fetch).failure()
    assert isinstance(failure, Blocked)
    words = r"partition 0 of orders is blocked at offset 2 .*gets it again, .*\(31 times\).*32 times in .*value is '3'.*Usual fix"
    assert re.match(words, str(failure), re.DOTALL), failure


def test_repetitions_that_begin_late_get_their_own_timeout(after):
    script = after(KILL).send(6).wait(20)
    assert "the history ends" in str(script.wait(15, script.fetch).failure())
    assert isinstance(script.wait(16, script.fetch).failure(), Blocked)


def test_repetitions_count_only_after_the_backoff_of_an_outage(after):
    script = after(OUTAGE).send(6)
    assert "the history ends" in str(script.wait(40 + TIMEOUT - 5, script.fetch).failure())
    assert isinstance(script.wait(7, script.fetch).failure(), Blocked)


@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("round_s", [1, 20])
def test_loop_is_a_violation_although_each_record_has_results(after, round_s, commits):
    """A client that is never told which offsets are processed fetches them again, even if it commits them."""
    script = after(KILL, allow=["duplicates"]).send(6)
    for _ in range(max(6, (TIMEOUT + 4) // round_s)):
        script.repeat(2).look()
        if commits:
            script.fetched = script.sent
            script.commit()
        script.wait(round_s)
    failure = script.repeat(2).look().failure()
    assert isinstance(failure, Blocked), failure
    assert re.search(r"(?s)blocked at offset 2 .*Usual fix: move the consumer past", str(failure))


@pytest.mark.parametrize("goes_on", [True, False])
def test_slow_service_may_repeat_its_batch_a_few_times(goes_on):
    script = ById(allow=["duplicates"]).fault(KILL).send(6)
    for _ in range(4):
        script.repeat(2).wait(TIMEOUT - 5)
    assert (script.check.is_in_loop, script.check.is_done, script.check.failure()) == (True, False, None)
    assert (script.process() if goes_on else script.wait(6)).failure() is None


def test_service_may_fetch_an_incomplete_batch_again_and_again():
    script = ById(allow=["duplicates"]).fault(KILL).process(2)
    script.sent += 1
    script.add(Sent, "orders", 0, 4, id="5", is_filler=True)
    assert script.wait(TIMEOUT + 2, lambda: script.event("delivered", "", "orders", 0, 4, 5)).failure() is None


def test_silence_blocks_nothing(after):
    script = after(KILL).send(6)
    failure = script.wait(6, script.fetch).wait(TIMEOUT).failure()
    assert (type(failure), "nothing for 30 s" in str(failure)) == (Unfinished, True)


def crash(script, times, words="ends with exit code 1", work=lambda: None):
    """Let one process after another fetch and end. Each lives for two seconds, and its start resets the timeout."""
    for _ in range(times):
        script.fetch()
        work()
        script.wait(2).event("ended", words)
        script.run, script.fetched = script.run + 1, script.committed
        script.add(Position, [standing("orders", script.sent, "dead", script.committed)], is_starting=True).look()
    return script


def test_crash_loop_on_one_offset_blocks_its_partition(after):
    script = crash(after(KILL, start_timeout_s=60).send(6), TIMEOUT // 2)
    assert "the history ends" in str(script.failure())
    assert is_in_crash_loop(script.check.progress, script.now)
    assert not is_in_crash_loop(script.check.progress, script.now + TIMEOUT)
    failure = crash(script, 1).failure()
    assert isinstance(failure, Blocked)
    assert re.match(r"(?s)partition 0 of orders is blocked at offset 2 .*exit code 1.*16 processes", str(failure))
    assert not is_in_crash_loop(crash(script, 2).check.progress, script.now)


@pytest.mark.parametrize(("fault", "times"), [(KILL, TIMEOUT // 2), (OUTAGE, (40 + TIMEOUT) // 2 - 2)])
def test_service_may_crash_for_less_than_the_timeout_and_then_work_slowly(after, fault, times):
    script = crash(after(fault, start_timeout_s=60).send(6), times).fetch().wait(10)
    assert "the history ends" in str(script.failure())
    assert script.process().wait(3).failure() is None


@pytest.mark.parametrize("words", ["ends with exit code 0", ""])
def test_exits_when_idle_and_kills_by_the_test_are_no_crash_loop(after, words):
    assert not isinstance(crash(after(KILL, start_timeout_s=60).send(6), 20, words).failure(), Blocked)


def test_crashes_of_a_service_that_gets_on_without_commits_block_nothing():
    script = ById(start_timeout_s=60).fault(KILL).send(30)
    crash(script, 20, work=lambda: script.results.append(len(script.results) + 1))
    assert "the history ends" in str(script.failure())


def test_crashes_before_any_fault_may_come_from_the_setup():
    script = crash(ById(start_timeout_s=60).send(6), 20)
    assert not isinstance(script.failure(), Blocked)
    assert not is_in_crash_loop(script.check.progress, script.now)
