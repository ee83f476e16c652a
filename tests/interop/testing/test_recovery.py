"""A hang after a pause or a long outage of Kafka is found, and the wait for an abandoned member is no hang."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.sizes import size
from tautolog.testing.application.check import NotRecovered

SESSIONS = {
    "group.consumer.session.timeout.ms": 6000,
    "group.consumer.min.session.timeout.ms": 6000,
    "group.consumer.heartbeat.interval.ms": 500,
    "group.consumer.min.heartbeat.interval.ms": 500,
}
pytestmark = pytest.mark.kafka(partitions=1, config=SESSIONS)

FRAGILE = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "fragile_program.py")]
COMPARE = {"compare": True, "records": 20}
PAUSE = {"faults": "pause", "moments": "before_commit"}
OUTAGE = {"faults": "stop-during-outage", "outage": 5}


@pytest.fixture
def survive(kafka, tmp_path):
    def run(*words, **options):
        kafka.topic("orders", exact=True)
        usual = {"allow": "duplicates", "dead_letters": "none", "seeds": 1, "timeout": 3}
        program = kafka.run([*FRAGILE, *words], cwd=tmp_path)
        return program.assert_survives("orders", tmp_path / "charged", reset="rm -f charged", **usual | options)

    return run


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_service_whose_group_waits_for_an_abandoned_member_holds(survive, kafka, protocol, check):
    """The session of that member is twice as long as the timeout."""
    assert survive("abandons", protocol, **PAUSE, **check) == {("pause", "before_commit"): 1}
    assert "kill" not in kafka.programs[0].output


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
def test_hang_after_a_pause_and_a_refused_commit_violates_recovery(survive, kafka, check):
    with pytest.raises(NotRecovered, match="hung after pause at before_commit and a refused commit"):
        survive("hangs", **PAUSE, **check)
    assert len(kafka.programs[0].not_recovered) == 1


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
@pytest.mark.parametrize("mode", size(["waits-and-hangs-in-outage"], ["waits-and-hangs-in-outage", "hangs-in-outage"]))
def test_consumer_meets_an_outage_while_it_runs_whatever_it_does_at_its_start(survive, mode, check):
    with pytest.raises(
        NotRecovered, match=r"(?s)hung after outage at after_fetch of Kafka.*cannot reach Kafka for 5 s"
    ):
        survive(mode, **OUTAGE, **check)


@pytest.mark.parametrize("check", size([COMPARE], [{}, COMPARE]))
def test_consumer_that_exits_in_each_outage_holds(survive, kafka, check):
    struck = survive("exits-in-outage", **OUTAGE, **check)
    assert struck == {("stop_during_outage", "after_fetch"): 1, ("outage", "after_fetch"): 1}
    assert not any("without a restart" in text for text in kafka.programs[0].not_tried)
