"""The simulator finds bugs that are injected into the server, the core and the clients, and the checkers report them."""

import attrs
import pytest

from support.bugs import each_bug, findings
from support.sizes import size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run, run_seed
from tautolog.core.broker import Broker
from tautolog.invariants.choice import Checks
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.sim.choices import Seeded
from tautolog_checkers import Outcome


@pytest.mark.slow
@each_bug("histories")
def test_injected_bug_is_found(monkeypatch, contained, bug):
    found = set()
    for _, _, result in findings(
        bug, monkeypatch, seeds=20
    ):  # if the random numbers change, one of the next seeds finds the bug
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

    calm = attrs.evolve(PROFILES["calm"], seconds=size(8, PROFILES["calm"].seconds))
    run = make_run(Seeded(1), calm, Fsync.ALWAYS, make_broker=DeafToProduce, checks=Checks.DAMAGE)
    result = run.execute()
    assert ignored
    assert set(run.shared.ends.values()) == {0}, "no record has reached a log"
    assert result.outcome is Outcome.VIOLATED, "requests must not time out in a run without faults"
    assert "unseen" not in result.verdict.anomalies, "nothing was acknowledged, so nothing is lost"
    assert result.verdict.operations


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, profile in PROFILES.items() if profile.control])
def test_control_profiles_are_violated(name):
    profile = attrs.evolve(PROFILES[name], seconds=size(8, PROFILES[name].seconds))
    # one seed's workload may not trigger the mistake
    assert any(run_seed(seed, profile).outcome is Outcome.VIOLATED for seed in range(6))
