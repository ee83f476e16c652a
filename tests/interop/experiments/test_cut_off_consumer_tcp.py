"""`cut-off-consumer` with real processes."""

from tautolog.experiments.cut_off_consumer_tcp import EXPERIMENT, measure


def test_only_a_consumer_that_cannot_reach_its_coordinator_is_replaced():
    chosen = {"remedy": "none", "session.timeout.ms": "6000", "heartbeat.interval.ms": "1000"}
    leader, coordinator, both = measure(EXPERIMENT.combinations(chosen))
    assert (leader["taken_over_after_s"], leader["unprocessed_s"], leader["rebalances"]) == (None, None, 0)
    assert coordinator["unprocessed_s"] < 4 <= coordinator["taken_over_after_s"]  # both consumers process for a while
    assert 4 <= both["taken_over_after_s"] <= both["unprocessed_s"]
    assert coordinator["rebalances"] == both["rebalances"] == 1
