"""The claims of the experiment `burst`."""

from functools import cache

import pytest

from tautolog.experiments.burst import EXPERIMENT, LONGEST_S, measure
from tautolog.experiments.experiment import Impossible


@cache
def run(workers, load="even", partitions=8):
    return measure(1, {"workers": workers, "load": load, "partitions": partitions})


@pytest.mark.slow
def test_scaling_drains_faster_than_a_fixed_group():
    fixed, scaled = run("fixed"), run("scaled")
    assert scaled["catch_up_s"] < fixed["catch_up_s"] / 3
    assert scaled["most_workers"] > fixed["most_workers"] == 2
    assert scaled["rebalances"] > 0


@pytest.mark.slow
def test_scaling_helps_little_when_one_partition_is_hot():
    assert (run("scaled", "hot partition")["catch_up_s"] or LONGEST_S) > run("fixed")["catch_up_s"]


@pytest.mark.slow
def test_partitions_limit_the_workers():
    few = run("scaled", partitions=4)
    assert few["most_workers"] == 4
    assert few["catch_up_s"] > run("scaled")["catch_up_s"]


def test_too_many_partitions_are_refused():
    with pytest.raises(Impossible, match="choose at most 64"):
        EXPERIMENT.combinations({"partitions": "65"})
