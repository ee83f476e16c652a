"""An exception at any place of the core ends only its step: no node stops, and the clients keep all their guarantees.

The exceptions strike at the start of random functions, so they leave state half changed, as a bug would.
"""

import sys
from random import Random
from traceback import walk_stack
from types import SimpleNamespace

import pytest

from support.clusters.sim_lab import Lab
from support.sizes import every, seeds
from tautolog.campaign.ending import Ending
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.core import channel
from tautolog.invariants.choice import Checks
from tautolog.net.server.node import Driver, Fsync
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatResponse
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import Cluster
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.world import World
from tautolog_checkers import Outcome

PAUSE_MS = 300
BROKER = ("tautolog.core.", "tautolog.protocol.records.", "tautolog.protocol.messages.", "tautolog.common.steps")
STEPS = {
    ("tautolog.core.broker", "receive"),
    *(("tautolog.core.runtime.runtime", name) for name in ("wake", "durable", "answered")),
}
NO_STEPS = {"<module>", "recover", "note", "partition_of", "_families", "_compiled"}
"""An import, the recovery from the last exception, a part of the use of a committed metadata record, and functions with a cache."""
MECHANISM = {
    f"tautolog.core.{name}"
    for name in (
        "broker",
        "services",
        *(f"runtime.{one}" for one in ("runtime", "reloading", "timers", "slices", "node")),
    )
}
BEGIN_OF_STEP = "tautolog.core.runtime.clock.Clock.read"
"""It belongs to the mechanism, too: it gives a step its time, before anything can be contained."""
STOPPING = {
    f"tautolog.core.{name}"
    for name in ("quorum.log", "quorum.election", "quorum.state", "metadata.image", "metadata.records")
}
"""An exception in replicated state stops the node on purpose."""
CACHED = {"tautolog.core.api", "tautolog.core.configs.definitions", "tautolog.protocol.messages._base"}
"""Their functions run only once in a process, so a run would depend on the tests before it."""


class BugError(Exception):
    pass


class Bugs:
    """Raises `BugError` again and again. Each function has the same chance, however often it is called."""

    def __init__(self, run, seed):
        self.world = run.world
        self.seed, self.round = seed, 0
        self.end_ns = run.profile.seconds * 1000 * MILLISECOND
        self.seen = set()
        self.struck = []
        self.world.scheduler.after(1000 * MILLISECOND, self.arm)

    def arm(self, _):
        self.seen.clear()
        self.round += 1
        if self.world.now_ns < self.end_ns:
            sys.setprofile(self.strike)  # Python removes a function that raises
            self.world.scheduler.after(PAUSE_MS * MILLISECOND, self.arm)
        else:
            sys.setprofile(None)

    def strike(self, frame, event, _):
        if event != "call" or frame.f_code in self.seen:
            return
        self.seen.add(frame.f_code)
        module = frame.f_globals.get("__name__", "")
        if not module.startswith(BROKER) or module in MECHANISM:
            return
        name = f"{module}.{frame.f_code.co_qualname}"
        if name == BEGIN_OF_STEP or Random(f"{self.seed} {self.round} {name}").randrange(100):
            return
        stack = [(one.f_globals.get("__name__", ""), one.f_code.co_name) for one, _ in walk_stack(frame)]
        step = [(module, name) for module, name in stack if module.startswith(BROKER)]
        if step[-1] not in STEPS or module == "tautolog.core.metadata.publisher":
            return
        if any(one in STOPPING or one in CACHED or function in NO_STEPS for one, function in step):
            return
        self.struck.append(name)
        raise BugError


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 3))
@pytest.mark.parametrize(
    "profile", every(3, ["cluster", "transactions", "consumer-groups", "share-groups", "streams-groups"])
)
def test_guarantees_hold_with_exceptions_at_random_places(profile, seed, monkeypatch, contained):
    monkeypatch.setattr(Driver, "contain", lambda *_: None)
    # Only a run without faults must have no timeout. An exception is a fault: the request that it interrupts may get no answer.
    monkeypatch.setattr(Ending, "_timed_out", lambda _: [])
    run = make_run(Seeded(seed), PROFILES[profile], Fsync.ALWAYS, seed=seed, checks=Checks.DAMAGE)
    bugs = Bugs(run, seed)
    try:
        result = run.execute()
    finally:
        sys.setprofile(None)
        others = [error for error in contained if not isinstance(error, BugError)]
        contained[:] = others
    failed = [line for line in result.history.splitlines() if b'"failed"' in line]
    assert (result.outcome, failed) == (Outcome.HOLDS, []), (list(result.verdict.forbidden), bugs.struck)
    assert len(bugs.struck) > 3


@pytest.mark.parametrize("call", [1, 2], ids=["at once", "in a timer"])
def test_coordinator_loads_again_after_an_exception_at_the_begin_of_a_load(call, monkeypatch, contained):
    def failing(*arguments):
        calls.append(arguments)
        if len(calls) == call:
            raise BugError
        return get(*arguments)

    monkeypatch.setattr(Driver, "contain", lambda *_: None)
    lab, calls = Lab(1, {"offsets.topic.num.partitions": "1"}), []
    consumer = lab.consumer(group_id="group")
    consumer.act(consumer.node.subscribe, ["orders"])
    consumer.act(consumer.node.poll)
    node, driver = lab.broker.node, lab.broker.server.driver
    journal, get = node.groups.journal, node.replicas.get
    assert lab.until(lambda: not journal.check("group"))
    consumer.kill()
    driver.step(lambda _: node.after(0, node.groups.reload))  # so the next load waits for a timer
    lab.run(10)
    monkeypatch.setattr(journal, "_replicas", SimpleNamespace(get=failing))
    driver.step(lambda _: node.after(0, lambda: node._reload(node.groups.reload)))
    lab.run(8000)
    assert ([type(error) for error in contained], journal.unread) == ([BugError], {})
    contained.clear()


@pytest.mark.slow
def test_broker_sends_heartbeats_again_after_an_exception_on_the_way_to_the_controller(monkeypatch, contained):
    def failing(answer):
        if isinstance(answer, BrokerHeartbeatResponse) and len(contained) < 3:
            raise BugError
        return elsewhere(answer)

    elsewhere = channel._elsewhere
    monkeypatch.setattr(Driver, "contain", lambda *_: None)
    with World(Seeded(1)) as world:
        cluster = Cluster(world, ["a", "b", "c"])
        cluster.start()
        monkeypatch.setattr(channel, "_elsewhere", failing)
        world.run_for(20_000)
        assert [type(error) for error in contained] == [BugError] * 3
        contained.clear()
        assert [broker.active for broker in cluster.brokers[0].node.image.brokers.values()] == [True] * 3
