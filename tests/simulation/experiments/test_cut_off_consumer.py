"""The claims of the experiment `cut-off-consumer`."""

import pytest

from tautolog.experiments.cut_off_consumer import EXPERIMENT, measure
from tautolog.experiments.experiment import Impossible

DEFAULTS = {"remedy": "none", "session.timeout.ms": 10_000, "heartbeat.interval.ms": 3000}


def run(unreachable, seed=1, **changes):
    return measure(seed, DEFAULTS | {"unreachable": unreachable} | changes)


@pytest.mark.slow
def test_timeouts_do_not_help_if_the_leader_is_unreachable():
    row = run("leader")
    assert (row["taken_over_after_s"], row["unprocessed_s"], row["rebalances"]) == (None, None, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("unreachable", "processed"), [("coordinator", True), ("both", False)])
def test_session_timeout_applies_if_the_coordinator_is_unreachable(unreachable, processed):
    row = run(unreachable)
    assert 7 <= row["taken_over_after_s"] <= 14
    assert row["rebalances"] == 1
    assert (row["unprocessed_s"] < 2) == processed


@pytest.mark.slow
def test_reading_from_another_replica_or_a_watchdog_helps():
    other = run("leader", remedy="other replica")
    assert other["unprocessed_s"] < 2
    assert other["rebalances"] == 0
    assert 60 <= run("leader", remedy="watchdog")["taken_over_after_s"] <= 65


@pytest.mark.slow
def test_moving_the_leader_helps():
    assert 60 <= run("leader", remedy="move leader")["unprocessed_s"] <= 65


@pytest.mark.parametrize(
    ("chosen", "words"),
    [
        ({"heartbeat.interval.ms": "50000"}, "must be smaller than session.timeout.ms"),
        ({"session.timeout.ms": "5000"}, "brokers accept 6000 to 1800000"),
        ({"remedy": "watchdog", "unreachable": "both"}, "unreachable=leader only"),
    ],
)
def test_impossible_settings_are_refused(chosen, words):
    with pytest.raises(Impossible, match=words):
        EXPERIMENT.combinations(chosen)
