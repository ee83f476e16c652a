"""The drill of the sessions: what the controller does with the heartbeats and the registrations of played brokers.

* A broker with a bad disk leaves each ISR that has a working member, also after a failed write. No other replica joins or leaves.
* A controller that has stood still reads the waiting heartbeats first, and then fences only the silent brokers.
* A second process with the id of a live broker is refused, unless it is the same broker after a restart.
* The periodic election gives all partitions their preferred leaders, also if it needs several steps.
"""

from __future__ import annotations

from typing import Final

from support.drills.control.played import PlayedCluster
from support.drills.expecting import expect
from tautolog.core.metadata import disks
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BROKERS: Final = (1, 2, 3, 4)
_SESSION_MS: Final = 8000


def drill_sessions(stream: Stream) -> None:
    """Raises `CheckFailed`. Broker 1 runs in the process of the controller."""
    settings = {"broker.session.timeout.ms": _SESSION_MS, "leader.imbalance.check.interval.seconds": 1}
    cluster = PlayedCluster(stream, settings, node_id=1)
    cluster.limits = NodeLimits(elections_at_once=1)
    for node_id in _BROKERS:
        cluster.register(node_id)
        cluster.beat(node_id)
    cluster.place("events", [sorted(_BROKERS, key=lambda _: stream.below(9))[:3] for _ in range(6)])
    _hand_over(cluster, stream)
    _stand_still(cluster, stream)
    _register_twice(cluster)
    cluster.fail_over()
    for cluster.refuses in (True, False):
        cluster.run(_SESSION_MS)
    unfenced = [one.node_id for one in cluster.image.brokers.values() if not one.fenced]
    expect("the brokers that a new controller has never heard, and does not fence,", unfenced, [], Guarantee.PROGRESS)


def _hand_over(cluster: PlayedCluster, stream: Stream) -> None:
    topic, marked = cluster.image.topics["events"], set[int]()
    for _ in range(12):
        for index, state in stream.some(list(enumerate(topic.partitions)), 400_000):
            cluster.propose(topic, index, {state.leader, *stream.some(state.replicas, 500_000)})
        node_id, offline = stream.pick(_BROKERS), stream.below(2) == 0
        marked = marked | {node_id} if offline else marked - {node_id}
        before = [(state.leader, set(state.isr)) for state in topic.partitions]
        for cluster.refuses in [True] * stream.below(2) + [False]:  # the last heartbeat succeeds
            cluster.beat(node_id, offline=offline)
        found = {one.node_id: disks.is_offline(one) for one in cluster.image.brokers.values() if one.active}
        expect(
            "the marks of the active brokers", found, {one: one in marked for one in _BROKERS}, Guarantee.DESCRIPTIONS
        )
        for (leader, old), state in zip(before, topic.partitions, strict=True):
            isr = (old - marked or old) if offline else old
            what = (
                f"what becomes of the ISR {sorted(old)} with the leader {leader}, with bad disks on {sorted(marked)},"
            )
            expect(what, (set(state.isr), state.leader == leader), (isr, leader in isr), Guarantee.RECORDS_SURVIVE)
    for node_id in _BROKERS:
        cluster.beat(node_id)
    for index, state in enumerate(topic.partitions):
        cluster.propose(topic, index, state.replicas)
    cluster.run(1900)
    others = [state.replicas for state in topic.partitions if state.leader != state.replicas[0]]
    expect("the partitions without their preferred leaders", others, [], Guarantee.PROGRESS)


def _stand_still(cluster: PlayedCluster, stream: Stream) -> None:
    def fenced() -> list[int]:
        return sorted(one.node_id for one in cluster.image.brokers.values() if one.fenced)

    for node_id in _BROKERS:
        cluster.beat(node_id)
    cluster.stand_still(_SESSION_MS + stream.pick([500, 20_000]))
    cluster.run(50)
    expect("the brokers that a late controller fences at once", fenced(), [], Guarantee.NO_EARLY_EXPIRY)
    cluster.beat(2)
    cluster.beat(3)
    cluster.stand_still(stream.pick([0, _SESSION_MS - 500]))
    cluster.run(0)
    cluster.beat(2)
    cluster.beat(3)
    cluster.run(_SESSION_MS - 100)
    expect("the fenced brokers after one has been silent", fenced(), [4], Guarantee.PROGRESS)
    cluster.beat(2)
    cluster.run(200)
    expect("the fenced brokers after another session", fenced(), [3, 4], Guarantee.PROGRESS)


def _register_twice(cluster: PlayedCluster) -> None:
    def refused(node_id: int, **fields: int) -> bool:
        return cluster.register(node_id, disk=fields.get("disk", 0), port=fields.get("port", port)) is duplicate

    duplicate, port = ErrorCode.DUPLICATE_BROKER_REGISTRATION, cluster.image.brokers[2].endpoints[0].port
    found = [refused(2, disk=1), refused(2, port=port + 1), refused(2), refused(3, disk=1, port=port + 1)]
    what = "whether another disk, another address, a restart and the successor of a fenced broker are refused"
    expect(what, found, [True, True, False, False], Guarantee.FENCED_BROKER)
    cluster.beat(2)
    cluster.beat(3)
    found = [cluster.beat(2, stops=True).should_shut_down, refused(2, port=port + 1)]
    expect(
        "whether a broker may stop before the others know it, and its clone is refused,",
        found,
        [False, True],
        Guarantee.FENCED_BROKER,
    )
    cluster.beat(3)
    stopped = any(cluster.beat(2, stops=True).should_shut_down for _ in range(3))
    found = [stopped, refused(2, port=port + 1)]
    expect(
        "whether a broker may stop, and is then refused at another address,", found, [True, False], Guarantee.PROGRESS
    )
