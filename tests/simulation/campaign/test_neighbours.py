"""Seeds of `swarm` with slow links hold, and report a broker whose queues are common to all clients."""

import pytest

from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import draw_mix
from tautolog.core.runtime.queues import AnswerQueue, ReceiveQueue
from tautolog.net.server.connection import Connection
from tautolog.sim.choices import Seeded


def run():
    mix = draw_mix(Seeded(0), features=(), brokers=1, seconds=1, slow_links=True)
    return make_run(Seeded(0), PROFILES["swarm"], None, mix=mix, plan=[]).execute()


def test_some_seeds_have_slow_links():
    assert 5 <= sum(draw_mix(Seeded(seed)).slow_links for seed in range(200)) <= 40


@pytest.mark.slow
def test_quick_client_stays_quick_although_the_queues_are_crowded():
    result = run()
    assert not result.outcome, result.verdict.reason
    assert b"'receiving' was congested" in result.history
    assert b"'responses' was congested" in result.history
    assert run_plan(result.plan).digest == result.digest


def blocked_for_long(connection, now_ms):
    return "is slow" if connection.blocked_ms is not None and now_ms - connection.blocked_ms > 500 else None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "bug", "found"),
    [
        (ReceiveQueue, "admits", lambda queue, one, *_: not queue.full or one in queue.finishing, "ms to a Produce"),
        (AnswerQueue, "room", lambda _queue, _connection, wanted: wanted, "ms to a Fetch"),
        (Connection, "blocks_others", blocked_for_long, "slow-consumers got no response"),
    ],
    ids=["no-reserve", "no-smaller-fetches", "slow-readers-are-closed"],
)
def test_queue_without_its_rule_is_reported(monkeypatch, owner, method, bug, found):
    monkeypatch.setattr(owner, method, bug)
    assert found in run().verdict.reason
