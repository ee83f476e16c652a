"""The simulator finds bugs that are injected into the server, the core and the clients, and the checkers report them."""

import pytest

from support.injected_bugs import brokers, clients, replicas, servers
from support.sizes import size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run, run_seed
from tautolog.core.broker import Broker
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.sim.choices import Seeded
from tautolog_checkers import Outcome

BUGS = [
    pytest.param(bug, id=bug.name)
    for bug in (*servers.BUGS, *brokers.BUGS, *replicas.BUGS, *clients.BUGS)
    if size(not bug.slow, True)
]


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_injected_bug_is_found(monkeypatch, contained, bug):
    bug.inject(monkeypatch)
    found = set()
    for seed in range(bug.seed, bug.seed + 20):  # if the random numbers change, one of the next seeds finds the bug
        result = run_seed(seed, PROFILES[bug.profile])
        if result.outcome is Outcome.VIOLATED:
            found |= set(result.verdict.forbidden)
        if found & set(bug.anomalies or found):
            break
    contained.clear()  # the run has reported them as failures of a broker
    assert found & set(bug.anomalies or found), f"found {found or 'nothing'}"


@pytest.mark.slow
def test_simulation_runs_the_broker_class_that_it_is_given():
    ignored = []

    class DeafToProduce(Broker):
        def receive(self, now, sender, message):
            if isinstance(message.body, ProduceRequest):
                ignored.append(message)
            else:
                super().receive(now, sender, message)

    run = Run(Seeded(1), PROFILES["calm"], Fsync.ALWAYS, make_broker=DeafToProduce)
    result = run.execute()
    assert ignored
    assert set(run.shared.ends.values()) == {0}, "no record has reached a log"
    assert result.outcome is Outcome.VIOLATED, "requests must not time out in a run without faults"
    assert "unseen" not in result.verdict.anomalies, "nothing was acknowledged, so nothing is lost"
    assert result.verdict.operations


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, profile in PROFILES.items() if profile.control])
def test_control_profiles_are_violated(name):
    # one seed's workload may not trigger the mistake
    assert any(run_seed(seed, PROFILES[name]).outcome is Outcome.VIOLATED for seed in range(6))
