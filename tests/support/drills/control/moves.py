"""The drill of the limits of the spreading: something happens before or during the moves to a broker that has returned.

* After an operator has reassigned a partition, nothing else of its topic moves. A broker that gives a replica away gets none.
* No move begins for an interval after a reassignment, and a move of an operator is never cancelled.
* If the feature is off, the broker is cordoned or its disk fails, running moves are cancelled, and none begins.
* Otherwise the other displaced partitions still move, also after a failed write or the deletion of a topic.
* A broker becomes the preferred leader only if that makes the leaders more even.
* Each broker that was away has its own claim. It survives a refused request and a slow move of an operator. A new controller waits anew.
"""

from __future__ import annotations

from typing import Final

from support.drills.control.played import FEATURES, PlayedCluster
from support.drills.expecting import expect
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.spreading import NEXT_MS
from tautolog.core.metadata import cordons, displaced
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.runtime.node import Answer
from tautolog.protocol.messages import describe_log_dirs as dirs
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_INTERVAL_MS: Final = 300_000
_SETTINGS: Final = {
    "broker.session.timeout.ms": 1 << 30,
    "auto.leader.rebalance.enable": "false",
    displaced.MAX_MOVES: 1,
}
_EVENTS: Final = ("reassign", "drain", "older release", "cordon", "bad disk", "deletion", "failed write", "take over")


class MoveDrill:
    """One drill. Broker 1 is away while `a` and `b` are placed, and while `grown` gets more partitions."""

    def __init__(self, stream: Stream) -> None:
        self._event, self._during = stream.pick([(event, during) for during in (False, True) for event in _EVENTS])
        self._stream = stream
        self._cluster = PlayedCluster(stream, _SETTINGS)
        answer = Answer(4, dirs.DescribeLogDirsResponse(0, 0, [dirs.DescribeLogDirsResult(0, "/data", [], -1, -1)]))
        self._cluster.callee = lambda call: answer if isinstance(call.body, dirs.DescribeLogDirsRequest) else None

    def run(self) -> None:
        """Raises `CheckFailed`."""
        cluster, controller = self._cluster, self._cluster.controller
        for node_id in (1, 2, 3, 4):
            cluster.register(node_id)
            cluster.beat(node_id)
        cluster.place("own", [[2, 1]])
        cluster.place("grown", [[2, 3]])
        cluster.beat(1, fenced=True)
        cluster.place("fixed", [[2, 3], [3, 4], [4, 2]] * 4)
        for name in "ab":
            controller.create_topics(requests.create_topic(name, 2, replication_factor=2).topics)
        controller.create_partitions(requests.create_partitions("grown", 2).topics)
        cluster.beat(1)
        self._catch_up()
        cluster.run(2 * _INTERVAL_MS + NEXT_MS if self._during else _INTERVAL_MS * 3 // 2, self._arriving)
        movable = self._happen({("a", 0), ("a", 1), ("b", 0), ("b", 1), ("grown", 1)})
        for _ in range(8):
            cluster.run(3 * _INTERVAL_MS, self._arriving)
            self._catch_up()
        on_broker = {
            key
            for key in self._keys()
            if key[0] != "own" and 1 in cluster.image.topics[key[0]].partitions[key[1]].replicas
        }
        self._same("the partitions that have moved", on_broker, movable)
        self._same("the moves that the controller still follows", displaced.moves(cluster.image), [])
        (self._share_leaders if self._during else self._several_away)()

    def _share_leaders(self) -> None:
        """Two brokers have each partition, so only their order can change. Of an odd number, the last one stays."""
        cluster = PlayedCluster(self._stream, _SETTINGS)
        cluster.callee, count = self._cluster.callee, self._stream.between(1, 5)
        for node_id in (1, 2):
            cluster.register(node_id)
        cluster.beat(2)
        cluster.controller.create_topics(requests.create_topic("a", count, replication_factor=2).topics)
        cluster.beat(1)
        topic = cluster.image.topics["a"]
        for index in range(count):
            cluster.propose(topic, index, (1, 2))
        cluster.run(2 * _INTERVAL_MS + 5 * NEXT_MS)
        found = sum(state.replicas[0] == 1 for state in topic.partitions), displaced.notes(cluster.image)
        expect(f"a broker's share of {count} leaders, and the notes,", found, (count // 2, []), Guarantee.PLACEMENT)

    def _several_away(self) -> None:
        """Broker 3 is drained, and 4 stays away."""

        def expect_rest(when: str, duration_ms: int) -> None:
            cluster.run(duration_ms)
            found = sorted(one for state in topic.partitions for one in state.replicas if one != 2)
            expect(f"the brokers that have got a partition {when}", found, [], Guarantee.PLACEMENT)
            self._catch_up()

        cluster = PlayedCluster(self._stream, _SETTINGS | {displaced.MAX_MOVES: 9})
        cluster.callee, self._cluster = self._cluster.callee, cluster
        for node_id in range(1, 6):
            cluster.register(node_id)
        cluster.beat(2)
        cluster.place("own", [[2, 3]])
        cluster.controller.create_topics(requests.create_topic("a", 3, replication_factor=1).topics)
        topic = cluster.image.topics["a"]
        for name, target in (("own", [2]), ("a", [9]), ("own", [2, 3])):
            cluster.partitions.reassign({cluster.named(name, 0): target}, resize=True)
        cluster.beat(1)
        cluster.beat(5)
        cluster.run(3 * _INTERVAL_MS)
        cluster.beat(3)
        expect_rest("during the move of an operator", 0)
        cluster.fail_over()
        expect_rest("before a new controller has seen them serve", 2 * _INTERVAL_MS - NEXT_MS)
        cluster.run(2 * NEXT_MS)
        arriving = [
            one
            for at in range(3)
            for one in range(1, 6)
            if displaced.is_arriving(cluster.image, topic.topic_id, at, one)
        ]
        expect("the replicas that are throttled", sorted(arriving), [1, 1, 5], Guarantee.LIMITS)
        for _ in range(3):
            self._catch_up()
            cluster.run(2 * NEXT_MS)
        found = (
            [note.away for note in displaced.notes(cluster.image)],
            {one for state in topic.partitions for one in state.replicas},
        )
        expect(
            "the claims that are left, and the brokers with a partition,", found, ([(4,)], {1, 5}), Guarantee.PLACEMENT
        )

    def _same(self, what: str, found: object, expected: object) -> None:
        when = "during" if self._during else "before"
        expect(f"after the event {self._event!r} {when} the moves, {what}", found, expected, Guarantee.PLACEMENT)

    def _keys(self) -> list[tuple[str, int]]:
        return [
            (one.name, index) for one in self._cluster.image.topics.values() for index in range(len(one.partitions))
        ]

    def _arriving(self) -> list[tuple[str, int]]:
        topics = self._cluster.image.topics.values()
        return [(one.name, index) for one in topics for index, state in enumerate(one.partitions) if state.adding]

    def _catch_up(self) -> None:
        for topic in self._cluster.image.topics.values():
            for index, state in enumerate(topic.partitions):
                if len(state.isr) < len(state.replicas):
                    self._cluster.propose(topic, index, state.replicas)

    def _happen(self, movable: set[tuple[str, int]]) -> set[tuple[str, int]]:
        """Return the partitions that broker 1 has in the end. It has so few that it needs all that it can get."""
        cluster, event, running = self._cluster, self._event, self._arriving()
        self._same("the first move", running, [("a", 0)] * self._during)
        if event in {"reassign", "drain", "take over"}:
            return self._reassign(movable, running)
        if event == "failed write":
            cluster.refuses = True
            cluster.run(_INTERVAL_MS + 5 * NEXT_MS)
            cluster.refuses = False
            return movable
        if event == "deletion":
            cluster.controller.delete_topics([cluster.named("a", 0)[0]])
            return movable - {("a", 0), ("a", 1)}
        if event == "older release":
            cluster.register(5, features=FEATURES[:-1])
        elif event == "cordon":
            cluster.controller.write([ConfigRecord(Resource.BROKER, "1", cordons.CONFIG, cordons.ALL)])
        else:
            cluster.beat(1, offline=True)
        cluster.run(2 * NEXT_MS)
        self._same("the moves that go on", cluster.run(2 * _INTERVAL_MS, self._arriving), expected=False)
        if event == "older release":  # meanwhile an operator may have decided, so the notes are void
            cluster.brokers.unregister(5)
        return set()

    def _reassign(self, movable: set[tuple[str, int]], running: list[tuple[str, int]]) -> set[tuple[str, int]]:
        cluster, event = self._cluster, self._event
        key = {"reassign": ("b", 0), "drain": ("own", 0), "take over": ("a", 0)}[event]
        state = cluster.image.topics[key[0]].partitions[key[1]]
        old = [node for node in state.replicas if node not in state.adding]
        target = {"reassign": old[::-1], "drain": [2, 3], "take over": [old[0], 1]}[event]
        cluster.partitions.reassign({cluster.named(*key): target}, resize=False)
        if event == "take over":
            cluster.beat(1, offline=True)
            cluster.run(3 * NEXT_MS)
            self._same("the moves of the operator that go on", self._arriving(), [key])
            cluster.beat(1)
        self._catch_up()
        self._same(
            "whether a move begins at once", cluster.run(_INTERVAL_MS - 4 * NEXT_MS, self._arriving), expected=False
        )
        if event == "drain":
            return set(running)
        return {one for one in movable if one[0] != key[0]} | ({key} if event == "take over" else set())
