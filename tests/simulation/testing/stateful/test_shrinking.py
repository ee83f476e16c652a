"""A failure loses the steps that only pass time, although none of them can go alone."""

import re

import pytest

from tautolog.testing import Cluster, SimulatedKafka
from tautolog.testing.stateful.examples import under_hypothesis


def test_failure_of_the_workload_alone_keeps_no_fault(monkeypatch, tmp_path):
    """The writer meets the bug when its sequence numbers wrap around, whatever else happens meanwhile."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(under_hypothesis, "shrinks", lambda: True)
    monkeypatch.setattr(under_hypothesis, "will_run_again", lambda: False)
    monkeypatch.setattr("tautolog.core.log.producers.states.MAX_SEQUENCE", 2**32 - 1)
    cluster = Cluster(SimulatedKafka(1))
    cluster.start_workload(features=["high sequence numbers"], applications=["background-writer"], every_ms=100)
    cluster.fault("clock-step-back", 1, for_ms=10)
    for _ in range(10):
        cluster.wait(200)
    with pytest.raises(AssertionError, match="wrapped around") as failure:
        cluster.assert_holds()
    assert re.findall(r" s  (\w+)\(", str(failure.value)) == ["start_workload", "wait"]
