"""Which consumers the test kills after an error, when it does, and what it says about each kill."""

from __future__ import annotations

from pathlib import Path

import pytest

from support.application_histories import TIMEOUT, ById, Compared, standing
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import Consumer
from tautolog.testing.application import history_file
from tautolog.testing.application.check import NotRecovered, Unfinished
from tautolog.testing.application.history import FaultArmed, FaultBegan, FaultEnded, SeedEnded, Supervised
from tautolog.testing.application.recovery import sentences
from tautolog.testing.application.story import named
from tautolog.testing.application.verdicts import verdict

STORED = Path(__file__).parents[3] / "fixtures" / "application-histories"
PAIR, RESET = "stop_during_outage@after_fetch", "reset@before_request:db#1"
PAUSE = "pause@before_commit"
START, PAIR_S = 90, 33
FIRST, SECOND = "billing #1", "billing #2"


@pytest.fixture(params=["ids", "comparison"])
def begin(request):
    """Return a history in which two records are done."""

    def script(fault, require=("recovery",)):
        settings = {"require": list(require), "start_timeout_s": START}
        return ById(**settings) if request.param == "ids" else Compared(fault, **settings)

    return script


def supervise(script, **facts):
    """Record what the supervisor knows of the present process, which has outlived one error."""
    consumer = Consumer(f"billing #{script.run}", **{"errors": 1, "is_silent": True, "has_fetched": True} | facts)
    return script.add(Supervised, consumers=[consumer])


def after_reset(script, **facts):
    return script.fault(RESET, lambda: supervise(script, **facts))


def after_pair(script):
    """Six records wait for the second process, which has started during the outage, and has not fetched."""
    script.add(FaultArmed, Fault.parse(PAIR)).add(FaultBegan).restart().send(6).now += PAIR_S
    script.is_read = False
    return supervise(script, has_fetched=False).add(FaultEnded, Fault.parse(PAIR))


def run(script, seconds):
    """Look once a second, and kill as the runner does. Return the time until the first kill, and its process."""
    began = script.now
    while script.now < began + seconds:
        for name, sign in script.wait(1).check.hangs.given_up(script.now).items():
            waited_s = pytest.approx(script.now - began, abs=1.1)
            supervise(script.event("hung", sign).restart(), errors=0, is_silent=False, has_fetched=False)
            return waited_s, name
        assert not script.check.progress.is_stuck(script.now) or script.check.progress.is_done
    return None


def work(script):
    script.is_read = True
    return supervise(script, is_silent=False).process().wait(3)


@pytest.mark.parametrize("require", [[], ["recovery"]])
def test_consumer_that_dies_at_its_start_hangs(begin, require):
    script = after_pair(begin(PAIR, require))
    assert run(script, 200) == (START + TIMEOUT, SECOND)
    if not require:
        assert run(script, START) is None  # the third process gets a start timeout of its own
    failure = work(script).failure()
    [sentence] = sentences(script.check.setbacks)
    assert sentence.endswith(f"had to kill {SECOND}, which has started, but has not fetched for 120 s after an error")
    assert isinstance(failure, NotRecovered) if require else failure is None
    assert ("raise --start-timeout" in str(failure), script.check.idle_kills) == (bool(require), [])


def test_slow_start_after_a_pair_is_not_killed(begin):
    script = after_pair(begin(PAIR))
    assert run(script, START - 2) is None
    script.is_read = True
    assert run(supervise(script).fetch(), TIMEOUT - 2) is None
    assert run(work(script), START + TIMEOUT) is None
    assert (script.failure(), script.check.idle_kills) == (None, [])


def test_timeout_begins_with_the_first_fetch_of_a_slow_start(begin):
    script = after_pair(begin(PAIR))
    assert run(script, 50) is None
    script.is_read = True
    assert run(supervise(script).look(), 200) == (TIMEOUT, SECOND)
    assert isinstance(work(script).failure(), NotRecovered)


@pytest.mark.parametrize(
    ("facts", "second", "sign"),
    [
        ({}, TIMEOUT, "has committed nothing for 30 s"),
        ({"commit_s": 40}, 40, "has committed nothing for 40 s"),
        ({"is_silent": False, "has_left": True}, TIMEOUT, "has left its group"),
    ],
)
def test_kill_of_a_consumer_without_work_is_only_listed_as_not_tried(begin, facts, second, sign):
    script = after_reset(begin(RESET).process(6), **facts)
    assert run(script, 200) == (second, FIRST)
    assert work(script).failure() is None
    [sentence] = script.check.idle_kills
    assert f"whether {FIRST} recovers: the test has killed it, because it {sign} after an error." in sentence


@pytest.mark.parametrize(("read_s", "counts"), [(0, True), (START, False)])
def test_unread_input_does_not_count_while_its_reader_may_be_starting(read_s, counts):
    """The killed process is a spare instance, which has never had a partition."""
    script = after_reset(ById(start_timeout_s=START), has_fetched=False).wait(read_s)
    script.others = [standing("orders", 5, "dead")._replace(partition=1)]
    assert run(script, 200)
    assert (len(script.check.setbacks), len(script.check.idle_kills)) == (counts, not counts)


def test_consumer_that_has_not_met_the_error_is_left_alone(begin):
    assert run(after_reset(begin(RESET), errors=0, has_left=True), 200) is None


def test_consumer_may_leave_its_group_once_it_has_shown_that_it_works(begin):
    script = after_reset(begin(RESET), is_silent=False)
    assert run(script, TIMEOUT + 1) is None
    assert run(supervise(script, is_silent=False, has_left=True), 200) is None


def test_error_of_one_seed_causes_no_kill_in_the_next():
    assert run(after_reset(ById()).add(SeedEnded, 0), 200) is None


@pytest.mark.parametrize(
    ("facts", "sign"),
    [
        ({}, "has committed nothing"),
        ({"is_silent": False, "has_left": True}, "has left its group"),
        ({"is_silent": False}, None),
        ({"errors": 0}, None),
    ],
)
def test_consumer_that_has_not_resumed_by_the_end_of_its_seed_is_listed_as_not_tried(facts, sign):
    """Another instance has taken over its partitions, so the seed ends before its timeout."""
    script = after_reset(ById(require=["recovery"]), **facts).add(SeedEnded, 0)
    expected = [f"whether {FIRST} recovers: it {sign} after an error"] if sign else []
    assert [sentence.partition(", ")[0] for sentence in script.check.idle_kills] == expected


def test_each_kill_is_named():
    script = ById()
    for _ in range(3):
        assert run(after_reset(script).send(2).fetch(), 200)
        work(script)
    [sentence] = sentences(script.check.setbacks)
    assert sentence.endswith("has committed nothing for 30 s after an error, and later billing #2, billing #3")


@pytest.mark.parametrize("name", ["dead-start", "dead-start-compared"])
def test_history_of_release_0_10_keeps_its_verdict(name):
    """That release has killed a consumer that had died at its start, but also those that only started slowly."""
    history = history_file.read(STORED / f"0.10-{name}.jsonl.gz")
    assert any(isinstance(entry, Event) and entry.kind == "hung" for entry in history.entries)
    assert (history.settings.require, verdict(history)) == (["recovery"], None)


@pytest.mark.parametrize("name", ["hang-after-pause", "hang-after-pause-compared"])
def test_history_of_release_0_11_keeps_its_verdict(name):
    """That release has not counted the refused commit as an error, so it has killed nobody."""
    history = history_file.read(STORED / f"0.11-{name}.jsonl.gz")
    assert isinstance(failure := verdict(history), Unfinished)
    assert "Kafka refuses a commit of shop #1: UNKNOWN_MEMBER_ID" in str(failure)


def refuse(script):
    return supervise(script.event("refused", "UNKNOWN_MEMBER_ID", "orders", 0, -1, 3), refusals=1)


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("fault", [PAUSE, "cut_off@after_fetch"])
def test_refused_commit_after_a_lost_session_is_an_error(begin, fault, is_late):
    script = begin(fault).fault(PAUSE.replace("before", "after"))
    if is_late:
        refuse(script.fault(fault).wait(10))
    else:
        script.fault(fault, lambda: refuse(script))
    assert run(script.send(6), 200) == (TIMEOUT, FIRST)
    assert isinstance(failure := work(script).failure(), NotRecovered)
    assert f"hung after {named(Fault.parse(fault))} and a refused commit" in str(failure)


def test_refused_commit_counts_if_a_fault_has_only_caused_its_rebalance():
    fault = Fault("pause", "in_rebalance")
    script = ById().add(FaultArmed, fault).add(FaultBegan).add(FaultEnded, fault, has_struck=False)
    assert run(refuse(script).send(6), 200) == (TIMEOUT, FIRST)


def test_silence_after_a_pause_without_a_refused_commit_stays_unknown(begin):
    script = supervise(begin(PAUSE).fault(PAUSE), errors=0, is_silent=False).send(6).wait(2 * TIMEOUT + 5)
    assert (script.check.hangs.given_up(script.now), script.check.hangs.to_kill(script.now)) == ({}, [])
    assert isinstance(script.failure(), Unfinished)


@pytest.mark.parametrize(
    ("step", "words"),
    [(refuse, "repeats a commit"), (lambda script: script.repeat(2), "is blocked at offset 2")],
    ids=["commit", "fetch"],
)
def test_no_kill_hides_a_loop_after_a_refused_commit(step, words):
    script = refuse(ById(require=["recovery"], allow=["duplicates"]).fault(PAUSE).send(6))
    for _ in range(TIMEOUT + 10):
        step(script).wait(1)
        assert (script.check.hangs.given_up(script.now), script.check.hangs.to_kill(script.now)) == ({}, [])
    assert words in str(script.failure())
