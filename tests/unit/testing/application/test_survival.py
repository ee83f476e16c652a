"""What `assert_survives` waits for, and what it says that it could not try. The program and the clock are imitated."""

from __future__ import annotations

import math
from contextlib import nullcontext

import attrs
import pytest

from support.application_histories import standing
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application import real
from tautolog.testing.application.check import Blocked, Lost, Unfinished
from tautolog.testing.application.driver import Driver
from tautolog.testing.application.history import CheckSettings
from tautolog.testing.application.ids import feeder
from tautolog.testing.application.ids.reading import Reading
from tautolog.testing.application.ids.rules import IdCheck
from tautolog.testing.application.ids.sequence import FaultSequence, Strike
from tautolog.testing.application.ids.survival import Survival
from tautolog.testing.application.ids.watcher import Watcher
from tautolog.testing.application.load import Load

COMMITS = ["before_commit", "after_commit"]


class Member:
    """A member of a group that processes each record at once, and commits after `commit_s`."""

    def __init__(self, commit_s, unused):
        self.now = 0.0
        self.done = []
        self.steps = []
        """The faults that were armed, and the sizes of the batches between them."""
        self.command = CommandState(seen=["in_rebalance", "after_fetch"], commit_interval_s=commit_s, unused=unused)
        self.state = {"reads": [("orders", 0, 0)]}
        self._commit_s = commit_s
        self._strike_at = None

    def monotonic(self):
        return self.now

    def sleep(self, _seconds):
        self.now += 1
        if self._strike_at is not None and self.now >= self._strike_at:
            self._strike_at = None
            self.state |= {"struck": ["it"], "armed": 0}

    def control(self, command, _topic=None, faults=(), *_):
        if command in {"arm", "disarm"}:
            self._strike_at, self.state["armed"] = None, len(faults)
        for text in faults:
            self.state["struck"] = []
            self.steps.append(Fault.parse(text).kind)
            self._strike_at = self.now + self._commit_s * (Fault.parse(text).moment in COMMITS)
        return attrs.asdict(ProgramState(commands={"billing": self.command}, **self.state))

    def ask(self, command, *arguments):
        if command == "backlog":
            return []
        if command != "produce":
            return 0, []
        first = len(self.done)
        self.steps.append(len(arguments[-1]))
        self.done += range(first + 1, first + 1 + len(arguments[-1]))
        return first


def begin(monkeypatch, member, partitions=None, other_places=list, deadline_s=math.inf, results=None, **settings):
    monkeypatch.setattr(real, "time", member)
    check = IdCheck(CheckSettings(topics=["orders"], timeout_s=30, start_timeout_s=60, **settings))
    driving = Driver(member.ask, member.control, check, [], real.Deadline(deadline_s))
    driving.begin(partitions or {})
    watcher = Watcher(driving, Reading(check, None), results or (lambda: member.done))
    load = Load(member.ask, "orders", 1, "{n}", None, {})
    return driving, Survival(driving, watcher, feeder.Feeder(driving, watcher, load, other_places))


@pytest.fixture
def survive(monkeypatch):
    def run(commit_s, unused=0):
        member = Member(commit_s, unused)
        monkeypatch.setattr(feeder, "BUSY_RATE", 1)  # no load keeps this member busy
        monkeypatch.setattr(feeder, "MOST_AT_ONCE", 1)
        driving, seeds = begin(monkeypatch, member)
        for seed in range(2):
            seeds.run(seed, ["kill"], ["after_fetch", *COMMITS])
        seeds.coverage.review_commands(driving.state)
        seeds.coverage.review_moments([])
        seeds.coverage.require_no_doubts()
        return seeds.coverage.struck, seeds.coverage.not_tried, member.now

    return run


@pytest.mark.slow
def test_fault_waits_for_a_rare_commit(survive):
    """Without a commit, each record comes again after a kill, which hides a commit before the work."""
    struck, not_tried, _ = survive(commit_s=15)
    assert [struck["kill", moment] for moment in COMMITS] == [2, 6]
    assert not_tried == []


def test_commit_that_does_not_come_is_awaited_once_and_named(survive):
    _, [not_tried], seconds = survive(commit_s=600)
    assert "after_commit, before_commit, which did not come within 30 s" in not_tried
    assert seconds < 60


def steps_of(monkeypatch, faults, moment="after_fetch", commit_s=0):
    member = Member(commit_s, 0)
    begin(monkeypatch, member)[1].run(0, faults, [moment])
    return member.steps


def test_errors_come_before_the_faults_that_find_less(monkeypatch):
    steps = steps_of(monkeypatch, ["kill", "pause", "restart_broker"])
    assert [one for one in steps if isinstance(one, str)] == ["kill"] * 3 + ["restart_broker", "pause"]


def test_stop_meets_a_longer_batch_than_any_before(monkeypatch):
    """Otherwise the batch may be done before the signal comes, and nothing is left to commit too early."""
    steps = steps_of(monkeypatch, ["kill", "stop"])
    stop = steps.index("stop")
    assert steps[stop + 1] > 2 * max(one for one in steps[:stop] if one != "kill")


def test_fast_program_gets_single_records_while_its_timer_runs(monkeypatch):
    """A load that only follows the results leaves its buffer empty after each flush, and a commit may always come just then."""
    monkeypatch.setattr(feeder, "BUSY_RATE", 1)
    monkeypatch.setattr(feeder, "MOST_AT_ONCE", 1)
    assert steps_of(monkeypatch, ["kill"], "after_commit", commit_s=5).count(1) >= 5


def test_program_that_ends_before_its_first_fetch_is_not_asked_for_its_address(monkeypatch):
    member = Member(1, 0)
    member.command, member.state = CommandState(failures=2), {}
    with pytest.raises(Unfinished, match=r"in 60 s\. It has ended by itself"):
        begin(monkeypatch, member, {"orders": 1})


def test_fault_is_armed_just_after_a_poll_and_not_just_before_the_next(monkeypatch):
    member = Member(0, 0)
    driving, seeds = begin(monkeypatch, member)
    member.sleep = lambda seconds: setattr(member, "now", member.now + seconds + 1e-6)

    def ask(_command, position):
        polls = [
            Event(0.05 + number / 10, "billing #1", "requested", "db") for number in range(int(10 * member.now + 0.5))
        ]
        return len(polls), polls[position:]

    driving.ask = ask
    driving.record(Event(0, "billing #1", "committed", "billing"))
    seeds._feeder.until_idle()
    assert member.now - driving.last_event_at < 0.03


def test_topic_that_is_first_written_during_the_kills_gets_its_kill_too(monkeypatch):
    class Writer(Member):
        def control(self, *arguments):
            topics = ["invoices", "rare"][: 1 + ("kill" in self.steps)]
            self.command = CommandState(seen=["before_produce"], usual_topics=topics)
            return super().control(*arguments)

    seeds = begin(monkeypatch, Writer(0, 0))[1]
    seeds.run(0, ["kill"], ["before_produce"])
    assert [fault.topic for fault in seeds.coverage.faults] == ["", "rare"]


def test_instance_that_never_connects_leaves_no_verdict(survive):
    with pytest.raises(Unfinished, match=r"1 of the instances.*--allow idle-instances"):
        survive(commit_s=1, unused=1)


class Loser(Member):
    """It has committed past the first record after its first fault, which gets its result after `late_s`."""

    begins_after = "kill"

    def __init__(self, late_s):
        super().__init__(0, 0)
        self.sent, self.events, self.held, self.late_s = 0, [], None, late_s

    def sleep(self, seconds):
        super().sleep(seconds)
        if self.held and self.now >= self.held[1] and self.held[0] not in self.done:
            self.done.append(self.held[0])

    def ask(self, command, *arguments):
        if command == "programs.events":
            return len(self.events), self.events[arguments[0] :]
        if command != "produce":
            return super().ask(command, *arguments)
        first, self.sent = self.sent, self.sent + len(arguments[-1])
        self.done += range(first + 1, self.sent + 1)
        if self.begins_after in self.steps and not self.held:
            self.held = self.done.pop(first), self.now + self.late_s
        fields = {"seconds": self.now, "actor": "billing #1", "kind": "committed", "topic": "orders"}
        self.events.append(Event(**fields, partition=0, first=0, end=self.sent, text="billing"))
        return first


@pytest.mark.parametrize(("late_s", "kills"), [(600, 1), (20, 3)])
def test_no_further_fault_delays_the_verdict_on_a_record_that_kafka_will_not_deliver_again(monkeypatch, late_s, kills):
    member = Loser(late_s)
    seeds = begin(monkeypatch, member, allow=["reordering"])[1]
    with pytest.raises(Lost, match="has waited 30 s") if late_s > 30 else nullcontext():
        seeds.run(0, ["kill"], ["after_fetch"])
    assert member.steps.count("kill") == kills


class Postponer(Loser):
    """It puts a record aside after an error. A kill loses that record unless the service `stores` it."""

    begins_after = "restart_broker"

    def __init__(self, *, stores):
        super().__init__(late_s=10)
        self.command.seen.append("before_produce")
        self.command.usual_topics.append("invoices")
        self._stores = stores

    def control(self, command, _topic=None, faults=(), *_):
        if any("under_load" in fault for fault in faults) and not self._stores:
            self.held = self.held[0], math.inf
        return super().control(command, _topic, faults)


@pytest.mark.parametrize(
    ("stores", "moments", "kills"), [(False, ["under_load"], 1), (True, ["under_load"], 1), (False, [], 0)]
)
def test_service_is_killed_while_it_keeps_a_committed_record_for_a_retry(monkeypatch, stores, moments, kills):
    seeds = begin(monkeypatch, Postponer(stores=stores), allow=["reordering"])[1]
    with pytest.raises(Lost) if kills and not stores else nullcontext():
        seeds.run(0, ["kill", "restart_broker"], ["before_produce", *moments])
    assert seeds.coverage.struck["kill", "under_load"] == kills


def test_lost_record_is_looked_for_in_the_files_that_changed_after_an_error(monkeypatch, tmp_path):
    member, dead = Postponer(stores=True), tmp_path / "dead"
    member.late_s = math.inf

    def changed_files():
        dead.write_text(f"{member.held[0]}\n")
        return [str(dead)]

    seeds = begin(monkeypatch, member, other_places=changed_files, knows_dead_letters=False)[1]
    with pytest.raises(Unfinished, match=r"(?s)no result after an error.*/dead\..*--dead-letters none"):
        seeds.run(0, ["restart_broker"], ["before_produce"])


class Repeater(Member):
    """It fetches all records again at each look, and never asks for the offset after them."""

    def ask(self, command, *arguments):
        if command == "backlog":
            return [standing("orders", len(self.done), "read")]
        if command == "programs.events" and self.done:
            return 0, [Event(self.now, "billing #1", "delivered", "", "orders", 0, 0, len(self.done))]
        return super().ask(command, *arguments)


def test_no_fault_excuses_a_loop_that_has_begun_before_it(monkeypatch):
    member = Repeater(0, 0)
    driving, seeds = begin(monkeypatch, member, allow=["duplicates"], injects_faults=True)
    seeds._announce = lambda *_: None  # the first records measure the service
    with pytest.raises(Blocked, match="blocked at offset 0"):
        seeds.run(0, ["kill"], ["after_fetch"])
    assert driving.progress.is_calm


class RetryingInMemory(Member):
    """After an error, it postpones a record for 15 s. Its timer commits that record after 10 s."""

    def __init__(self):
        super().__init__(0, 0)
        self.sent, self.postponed, self.failed_at = 0, None, math.inf

    def ask(self, command, *arguments):
        if command == "produce":
            first, self.sent = self.sent, self.sent + len(arguments[-1])
            self.done += range(first + 1, self.sent + 1)
            if "reset" in self.steps and self.failed_at == math.inf:
                self.postponed, self.failed_at = self.done.pop(first), self.now
            return first
        if self.postponed and self.now >= self.failed_at + 15 and "kill" not in self.steps:
            self.done.append(self.postponed)
            self.postponed = None
        if command != "backlog" and self.now >= self.failed_at + 10:
            return 0, [Event(self.now, "billing #1", "committed", "billing", "orders", 0, -1, self.sent)]
        return super().ask(command, *arguments)


def test_kill_of_a_service_with_a_postponed_record_waits_for_its_commit_timer(monkeypatch):
    member = RetryingInMemory()
    _, seeds = begin(monkeypatch, member, allow=["reordering"], knows_dead_letters=True)
    steps = ["dependencies", Strike(Fault.parse("reset@before_request:db#1"))]
    monkeypatch.setattr(FaultSequence, "of_seed", lambda *_: steps)
    with pytest.raises(Lost):
        seeds.run(0, ["kill", "reset"], ["under_load"])


def test_next_fault_waits_for_the_commit_of_a_record_that_an_error_has_left_behind(monkeypatch):
    """That wait alone is longer than the deadline, against which it does not count."""
    member = RetryingInMemory()
    driving, seeds = begin(monkeypatch, member, deadline_s=8, allow=["reordering"])
    seeds._begin_part("dependencies")
    seeds._strike(Strike(Fault.parse("reset@before_request:db#1")))
    assert member.now >= member.failed_at + 10
    driving.deadline.note("")
    member.now += 9
    with pytest.raises(Unfinished, match="deadline of 8 s"):
        driving.deadline.note("")


@pytest.mark.parametrize(("require", "waits"), [([], False), (["recovery"], True)])
def test_next_fault_cannot_end_a_hang_that_only_records_after_the_error_show(monkeypatch, require, waits):
    """Of the records after the error, only the first gets its result within 20 s."""
    member = Member(0, 0)
    _, seeds = begin(
        monkeypatch, member, require=require, results=lambda: member.done[: 1 if member.now < 20 else None]
    )
    monkeypatch.setattr(feeder.Feeder, "steady_load", lambda *_: iter(lambda: member.sleep(1), StopIteration))
    monkeypatch.setattr(IdCheck, "unsettled_ids", set())  # this clock gives the error and these records the same time
    seeds._strike(Strike(Fault("fail_commit", "before_commit")))
    assert (member.now >= 20) == waits
