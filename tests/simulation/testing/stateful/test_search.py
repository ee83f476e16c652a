"""`KafkaMachine.search` runs fresh examples up to a number or a time, and stops at the first failure."""

import itertools
import re
from types import SimpleNamespace

import pytest
from hypothesis import assume
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from tautolog.testing import Cluster, ExternalKafka, KafkaMachine, SimulatedKafka, Workload
from tautolog.testing.stateful.background.workload import BackgroundWork
from tautolog.testing.stateful.examples import search
from tautolog.testing.stateful.findings import shrinking

pytestmark = pytest.mark.slow
TARGET = SimulatedKafka(brokers=1)


def test_examples_differ_and_go_on_until_the_time_is_over(monkeypatch):
    monkeypatch.setattr(search, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    stories, sends = set(), []

    class Observed(KafkaMachine):
        def teardown(self):
            super().teardown()
            if self._has_stock_clients:
                stories.add(tuple(map(str, self.cluster._steps)))
                sends.append(self.cluster.counts["sends"])

    counts = Observed.search(TARGET, seconds=3, steps=2, seed=0)
    assert (counts["examples"], len(stories), counts["sends"]) == (3, 3, sum(sends))


class Bare(KafkaMachine):
    """It has no clients, and none of the stock rules."""

    target = TARGET
    background_workload = None

    def _set_up(self, cluster):
        pass


for name, member in vars(KafkaMachine).items():
    if hasattr(member, "hypothesis_stateful_rule"):
        setattr(Bare, name, None)


def stories_of(**limits):
    stories = []

    class Waits(Bare):
        @rule(ms=st.integers(1, 100))
        def idle(self, ms):
            self.cluster.wait(ms)

        def teardown(self):
            super().teardown()
            if self._has_stock_clients:
                stories.append(tuple(step.arguments["ms"] for step in self.cluster._steps))

    assert Waits.search(steps=4, **limits)["examples"] == len(stories)
    return stories


def test_fixed_number_of_examples_runs_nothing_else_and_its_seed_repeats_them():
    stories = stories_of(examples=3, seed=5)
    assert [len(story) for story in set(stories)] == [4, 4, 4]
    assert stories_of(examples=3, seed=5, shrink=True) == stories
    assert stories_of(examples=1, seed=6) != stories[:1]


@pytest.mark.parametrize(("examples", "seconds"), [(2, 100), (100, 2)])
def test_first_of_both_limits_ends_the_search(examples, seconds, monkeypatch):
    monkeypatch.setattr(search, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    assert len(stories_of(examples=examples, seconds=seconds, seed=0)) == 2


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({}, TypeError, "needs examples=N, seconds=N, or both"),
        ({"examples": 0}, ValueError, "examples=0: expected a whole number"),
        ({"examples": 2.5}, ValueError, "examples=2.5: expected a whole number"),
        ({"seconds": 0}, ValueError, "expected positive numbers"),
        ({"examples": 1, "shrink": True, "target": ExternalKafka("127.0.0.1:1")}, ValueError, "needs a SimulatedKafka"),
    ],
)
def test_wrong_arguments_are_refused(arguments, error, text):
    with pytest.raises(error, match=text):
        KafkaMachine.search(**arguments)


def test_broken_guarantee_is_shrunk_as_steps_only_on_request(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(BackgroundWork, "compact_internal_topics", lambda _: None)  # it takes two seconds here
    monkeypatch.setattr(shrinking, "MOST_REPLAYS", 5)
    clusters = []

    class Fenceless(Bare):
        target = SimulatedKafka(1, without="KIP_98_INIT_PRODUCER_ID_EPOCH", check_invariants=True)
        background_workload = Workload(every_ms=5000, churn_percent=0, late_percent=0, features=())

        @rule()
        def replace(self):
            clusters.append(self.cluster)
            self.cluster.wait(7)
            self.cluster.start_producer("shop", transactional_id="shop")

    def waits(**options):
        with pytest.raises(AssertionError, match=r"(?s)^broken guarantee.*the search has ended") as failure:
            Fenceless.search(examples=3, seed=0, **options)
        return str(failure.value).count(" wait(")

    assert (waits(), waits(shrink=True)) == (3, 0)
    assert len(set(clusters)) == 2, "Hypothesis has not run the example again"


def test_own_assertion_is_shrunk_to_a_program_that_passes_after_the_fix(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    class Mine(Bare):
        limit_ms = 7

        @rule(ms=st.integers(1, 100))
        def believe(self, ms):
            self.cluster.wait(ms)
            assert ms < self.limit_ms, "a false belief"

    with pytest.raises(AssertionError, match="a false belief") as failure:
        Mine.search(examples=1, steps=4, seed=0, shrink=True)
    program = re.search(r"(?s)state = Mine\(\).*state\.teardown\(\)", "\n".join(failure.value.__notes__))[0]
    assert program.splitlines()[1:-1] == ["state.start(seed=0, workload=None)", "state.believe(ms=7)"]
    with pytest.raises(AssertionError, match="a false belief"):
        exec(program, {"Mine": Mine})  # as the guide advises
    Mine.limit_ms = 8
    exec(program, {"Mine": Mine})


def test_example_that_hypothesis_discards_is_not_counted_because_it_was_not_checked():
    machines = []

    class Discards(KafkaMachine):
        @invariant()
        def discard_the_first_two(self):
            if self._has_stock_clients and self not in machines:
                machines.append(self)
                assume(len(machines) > 2)

    counts = Discards.search(TARGET, examples=1, steps=2, seed=0)
    assert len(machines) == 3
    assert counts == {"examples": 1, **machines[-1].cluster.counts}


def test_failure_that_does_not_recur_is_raised_as_it_is(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    checks = itertools.count()

    class FailsOnce(KafkaMachine):
        example_kinds = ("busy",)

        @invariant()
        def race(self):
            assert next(checks) != 1, "a race"

    with pytest.raises(AssertionError, match=r"(?s)a race.*steps:.*the search has ended after"):
        FailsOnce.search(TARGET, seconds=60, seed=0)
    assert next(checks) == 2


def test_report_shows_the_requests_that_the_workload_has_held(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(TARGET)
    cluster.start_workload(late_percent=50)
    cluster.wait(6000)
    with pytest.raises(KeyError, match=r"\(Produce of background-\S+ is held for up to \d+ ms\)"), cluster:
        raise KeyError


def test_transaction_of_version_1_ends_although_its_topic_is_deleted():
    with Cluster(TARGET) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop", transactional_id="shop", transaction_version=1, timeout_ms=30_000)
        cluster.send("shop", "orders")
        assert cluster.commit_transaction("shop").ok
        cluster.delete_topic("orders")
        cluster.send("shop", "orders")
        assert cluster.commit_transaction("shop", timeout_ms=30_000).status == "refused"
