"""`KafkaMachine.search` runs fresh examples until its time is over, and stops at the first failure."""

import itertools
from types import SimpleNamespace

import pytest
from hypothesis.stateful import invariant

from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful import search

pytestmark = pytest.mark.slow
TARGET = SimulatedKafka(brokers=1)


def test_examples_differ_and_go_on_until_the_time_is_over(monkeypatch):
    monkeypatch.setattr(search, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    stories, sends = set(), []

    class Observed(KafkaMachine):
        def teardown(self):
            super().teardown()
            if self._is_set_up:
                stories.add(tuple(map(str, self.cluster._steps)))
                sends.append(self.cluster.counts["sends"])

    counts = Observed.search(TARGET, seconds=3, steps=2, seed=0)
    assert (counts["examples"], len(stories), counts["sends"]) == (3, 3, sum(sends))


def test_failure_that_does_not_recur_is_raised_as_it_is(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    checks = itertools.count()

    class FailsOnce(KafkaMachine):
        @invariant()
        def race(self):
            assert next(checks) != 1, "a race"

    with pytest.raises(AssertionError, match=r"(?s)a race.*steps:.*the search has ended after"):
        FailsOnce.search(TARGET, seconds=60, seed=0)
    assert next(checks) == 2


@pytest.mark.parametrize("late_percent", [0, 50])
def test_workload_holds_requests_by_itself(late_percent):
    with Cluster(TARGET) as cluster:
        cluster.start_workload(late_percent=late_percent)
        cluster.wait(6000)
    assert (cluster.counts["faults"] > 0) == (late_percent > 0)
