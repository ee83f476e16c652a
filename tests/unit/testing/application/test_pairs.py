"""A stop during an outage: when it is chosen, how it goes, and the verdict after it."""

from __future__ import annotations

import asyncio
import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from support.application_histories import TIMEOUT, ById, Compared
from tautolog.local.programs import pair
from tautolog.local.programs.faults import Fault, choose
from tautolog.local.programs.names import GRACE_S, PAIR
from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application.check import Different, Lost
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.history import FaultArmed, FaultBegan, FaultEnded, PartBegan
from tautolog.testing.application.ids.sequence import FaultSequence, Strike
from tautolog.testing.application.schedule import last_outage, outages, pairs, possible

OF_KAFKA = Fault(PAIR, "before_produce")
OF_SINK = Fault(PAIR, "after_fetch")
OF_LEDGER = Fault(PAIR, "from_request", "ledger")


@pytest.mark.parametrize(
    ("faults", "moments", "excluded", "parties"),
    [
        (None, None, [], ["Kafka", "ledger"]),
        (None, None, ["stop-during-outage"], []),
        (None, None, ["stop"], []),
        (None, None, ["outage"], ["Kafka"]),
        (None, ["before_produce", "from_request"], [], []),
        (["stop", "outage"], None, [], ["ledger"]),
        (["stop", "refuse-produce"], None, [], ["Kafka"]),
        (["stop", "refuse-produce", "outage"], ["before_produce", "from_request"], [PAIR], []),
        (["kill", "refuse-produce", "outage"], None, [], []),
        ("stop-during-outage", None, [], ["Kafka", "ledger"]),
        ("stop-during-outage", "from_request", [], ["ledger"]),
    ],
)
def test_pair_follows_from_its_two_faults_or_from_its_name(faults, moments, excluded, parties):
    chosen = pairs(*choose(faults, moments, excluded), ["ledger"], excluded)
    assert list(dict.fromkeys(fault.party for fault in chosen)) == parties
    assert [Fault.parse(str(fault)) for fault in chosen] == chosen
    assert all(fault.is_clean == (faults is not None) for fault in chosen)


def test_only_a_command_with_work_for_the_party_is_stopped():
    commands = {
        "api": CommandState(used_dependencies=["ledger"]),
        "relay": CommandState(seen=["after_fetch"], usual_topics=["orders"], requests={"ledger": 0}, may_commit=True),
        "sink": CommandState(seen=["after_fetch", "before_produce"], may_commit=True),  # it produces only dead letters
    }
    chosen = possible(pairs(*choose(None, None), ["ledger"]), ProgramState(commands=commands))
    assert chosen == [
        OF_KAFKA._replace(command="relay"),
        OF_KAFKA._replace(command="relay", is_late=True),  # its flush may time out
        OF_SINK._replace(command="sink"),
        OF_LEDGER._replace(command="api"),
        OF_LEDGER._replace(command="api", is_late=True),  # it may save its position on a timer
    ]
    assert [Fault.parse(str(fault)) for fault in chosen] == chosen


def test_pairs_end_the_first_seed_each_in_a_part_with_errors():
    kinds, moments = ["outage", PAIR], ["before_produce", "from_request"]
    billing = CommandState(usual_topics=["sold"], requests={"ledger": 1}, may_commit=True)
    state = ProgramState(commands={"billing": billing})
    planned = outages(kinds, moments, ["ledger"], 30) + pairs(kinds, moments, ["ledger"])
    sequence = FaultSequence(lambda: state, Coverage(), 7, planned)
    steps = [step.fault.kind if isinstance(step, Strike) else step for step in sequence.of_seed(0, kinds, moments)]
    assert steps == ["dependencies", "outage", "kafka", PAIR, "kafka", PAIR, "dependencies", PAIR]
    assert not list(sequence.of_seed(1, kinds, moments))


class Course:
    """A pair on an imitated clock. The old run ends at `ends_at`, and the new one first tries at `tries_at`."""

    def __init__(self, monkeypatch, fault, ends_at, tries_at, exits_at=math.inf, outage_s=30):
        self.now = 0.0
        self.old = Mock(command="billing", has_ended=False)
        self.new = Mock(command="billing", has_ended=False)
        self.program = Mock(runs={("billing", 1): self.old})
        self.blocked = {self.old: [], self.new: []}
        """The times at which each run could not reach the party."""
        self._fault, self._ends_at, self._tries_at = fault, ends_at, tries_at
        self._exits_at = exits_at
        monkeypatch.setattr(pair, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(pair, "asyncio", SimpleNamespace(sleep=self._sleep))
        self._pair = pair.Pair(self.program, self.old, fault, commits=False)
        self._pair.begin()
        asyncio.run(self._pair.outlast(outage_s, start_timeout_s=60))

    async def _sleep(self, _seconds):
        self.now += 0.25
        self.old.has_ended = self.now >= self._ends_at
        self.new.has_ended = self.now >= self._exits_at
        run = self.new if self.old.has_ended else self.old
        if (run is self.old or self.now >= self._tries_at) and self._pair.blocks(run, self._fault.dependency):
            self.blocked[run].append(self.now)


@pytest.mark.parametrize(
    ("fault", "options", "returns_at"),
    [
        (OF_KAFKA, {}, 80),
        (OF_KAFKA, {"outage_s": 100}, 150),
        (OF_KAFKA, {"outage_s": 1}, 53),
        (OF_KAFKA, {"exits_at": 60}, 60),
        (OF_KAFKA, {"exits_at": 51}, 53),
        (OF_KAFKA._replace(is_late=True), {"outage_s": 20}, 53),
        (OF_LEDGER, {}, 53),
    ],
    ids=str,
)
def test_party_is_away_until_the_end_of_the_process_and_then_for_the_next(monkeypatch, fault, options, returns_at):
    course = Course(monkeypatch, fault, ends_at=31, tries_at=50, **options)
    course.program.strike.assert_called_once_with(course.old, "stop", f"while {fault.party} is away")
    assert (course.blocked[course.old][-1], course.blocked[course.new][0], course.now) == (30.75, 50, returns_at)


@pytest.mark.parametrize(("fault", "outage_s", "stop_s"), [(OF_KAFKA, 30, 33), (OF_KAFKA, 1, 6), (OF_LEDGER, 30, 6)])
def test_late_pair_outlasts_flushes_and_timers_before_sigterm(monkeypatch, fault, outage_s, stop_s):
    """A service must have the time to commit after `flush(30)`."""
    for ends_at, is_stopped in ((stop_s - 0.5, False), (stop_s + 0.5, True)):
        course = Course(monkeypatch, fault._replace(is_late=True), ends_at, tries_at=40, outage_s=outage_s)
        assert course.program.strike.called == is_stopped


def test_party_returns_for_a_clean_stop_and_is_away_again_for_the_next_start(monkeypatch):
    course = Course(monkeypatch, OF_KAFKA._replace(is_clean=True), ends_at=25, tries_at=26)
    assert 10 < course.blocked[course.old][-1] < GRACE_S - 10
    course.old.renew_grace.assert_called_once_with()
    assert (course.blocked[course.new][0], course.now) == (26, 56)


def test_process_that_never_tries_ends_the_pair_after_the_start_timeout(monkeypatch):
    assert Course(monkeypatch, OF_LEDGER, ends_at=2, tries_at=600).now == 62


def test_run_that_commits_loses_only_its_produces():
    old, new = Mock(command="billing", has_ended=False), Mock(command="billing")
    begun = pair.Pair(Mock(runs={("billing", 1): old}), old, OF_KAFKA, commits=True)
    assert (begun.refuses_produces(), begun.blocks(old), begun.blocks(new)) == (True, False, True)
    assert not begun.blocks(new, "ledger")


def stopped(script, fault, *, commits, lasts_s=5):
    """Let a pair meet a record whose work fails."""
    script.add(FaultArmed, fault).send().fetch().add(FaultBegan).event("fault", f"cannot reach {fault.party}")
    script.event("fault", f"gets SIGTERM while {fault.party} is away")
    if commits:
        script.commit()
    script.restart().now += lasts_s
    return script.add(FaultEnded, fault)


def test_commit_of_a_failed_record_at_sigterm_is_a_loss_whose_story_has_both_faults():
    script = stopped(ById().add(PartBegan, "dependencies"), OF_LEDGER, commits=True).process(2).wait(TIMEOUT + 10)
    assert isinstance(failure := script.failure(), Lost)
    for words in ("cannot reach ledger", "gets SIGTERM while ledger is away", "fix: if ledger is away at SIGTERM"):
        assert words in str(failure)


def test_comparison_names_the_pair():
    script = stopped(Compared(str(OF_KAFKA)), OF_KAFKA, commits=True).process(5).wait(TIMEOUT + 10).confirm()
    assert isinstance(failure := script.failure(), Different)
    assert "gets SIGTERM while Kafka is away (stop-during-outage at before_produce)" in str(failure)


def test_commit_after_a_flush_that_has_timed_out_is_a_loss_at_the_late_stop():
    late = OF_KAFKA._replace(is_late=True)
    script = stopped(Compared(str(late)), late, commits=True, lasts_s=33).process(5).wait(33 + TIMEOUT + 5).confirm()
    headline = "the results differ when the service gets SIGTERM late in an outage of Kafka"
    assert str(script.failure()).startswith(headline)
    assert ": 1 missing" in str(script.failure()).splitlines()[0]


def test_service_may_back_off_for_as_long_as_the_pair_has_lasted():
    script = stopped(ById().add(PartBegan, "kafka"), OF_KAFKA, commits=False, lasts_s=40).wait(40 + TIMEOUT - 2)
    assert script.check.failure() is None
    assert script.process(2).failure() is None


@pytest.mark.parametrize(
    ("fault", "exits", "excluded", "expected"),
    [
        (OF_SINK, True, [], ["outage@after_fetch for 30 s"]),
        (OF_KAFKA._replace(command="billing", is_late=True), True, [], ["outage@before_produce of billing for 30 s"]),
        (OF_SINK, False, [], ["outage@after_fetch for 30 s"]),
        (OF_SINK, True, ["outage"], []),
        (OF_LEDGER, True, [], []),  # a dependency has an outage of its own
    ],
    ids=str,
)
def test_pair_with_kafka_calls_for_an_outage_without_a_restart(fault, exits, excluded, expected):
    script = Compared(str(fault)).add(FaultArmed, fault).add(FaultBegan).restart()
    script.event("outage", f"has started, and cannot reach {fault.party}")
    if exits:
        script.restart()
    script.add(FaultEnded, fault).restart().start()
    chosen = last_outage(script.check.progress.kafka_pairs, 30, excluded)
    assert chosen == list(map(Fault.parse, expected))


def test_only_the_first_seed_ends_with_that_outage():
    kinds, moments, outage = [PAIR], ["after_fetch"], Fault("outage", "after_fetch", lasts_s=30)
    state = ProgramState(commands={"billing": CommandState(seen=["after_fetch"], may_commit=True)})
    sequence = FaultSequence(lambda: state, Coverage(), 7, pairs(kinds, moments, []), lambda: [outage])
    assert list(sequence.of_seed(0, kinds, moments))[-2:] == ["kafka", Strike(outage)]
    assert not list(sequence.of_seed(1, kinds, moments))
