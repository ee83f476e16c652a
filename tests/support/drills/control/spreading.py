"""The drill of the placement: a controller places topics on brokers that the drill plays, and moves them when a broker returns.

These brokers cost nothing while they wait, so the controller has its default interval of five minutes.

* A new partition has as many racks as possible, avoids cordoned, fenced and full brokers, and the leaders of its topic are even.
* Only displaced partitions move, only to a broker that has served for an interval and has room, and only while no replica catches up.
* Each move makes the racks, or else the replicas, or else the leaders more even. In the end no single move would.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Final, TypeAlias

from support.drills.control.played import FEATURES, PlayedCluster
from support.drills.expecting import expect, fail
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.spreading import NEXT_MS
from tautolog.core.metadata import cordons, data_version, displaced
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.runtime.node import Answer, Call, Failure, FailureKind, Outcome
from tautolog.protocol.messages import describe_log_dirs as dirs
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import callee_of

_INTERVAL_MS: Final = 300_000
_SIZE: Final = 1000
_Placement: TypeAlias = dict[TopicPartition, list[int]]

_same = partial(expect, guarantee=Guarantee.PLACEMENT)


def _has_grown(metadata: Metadata, end_offset: int) -> bool:
    return metadata.end_offset > end_offset


class SpreadingDrill(PlayedCluster):
    """One drill. Broker 1 is the one that is away, in one variant together with broker 2."""

    def __init__(self, stream: Stream) -> None:
        self._script = stream.pick(
            [self._stay, self._return_together, self._restart, self._lag, self._hide_sizes, self._lose_another]
        )
        self.stream, self._most_moves = stream, stream.pick([1, 2, 4, 8])
        settings = {
            "broker.session.timeout.ms": 1 << 30,
            "auto.leader.rebalance.enable": "false",
            displaced.MAX_MOVES: self._most_moves,
        }
        super().__init__(stream, settings)
        self.callee, self._away = self._describe, [1, 2] if self._script == self._return_together else [1]
        racks = stream.pick([1, 2, 3, 6])
        self.racks = {
            node_id: f"rack-{stream.below(racks)}" for node_id in range(1, stream.between(2 + len(self._away), 6) + 1)
        }
        self._working = set(self.racks)
        self._cordoned: set[int] = set()
        self._displaced: set[str] = set()
        self._room = 99 if self._away[1:] else stream.pick([99, 99, 99, 0, 1, 1, 2])
        """The partitions that fit on broker 1, beside those that it has."""
        self._without_sizes: set[int] = set()
        self._at_return = 0
        """The partitions that it has when it returns."""

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        for node_id in self.racks:
            self._register(node_id)
        self._create("before")
        if stream.below(3) == 0:
            self._cordoned.add(node_id := stream.between(3, len(self.racks)))
            self.controller.write([ConfigRecord(Resource.BROKER, str(node_id), cordons.CONFIG, cordons.ALL)])
        for node_id in self._away:
            has_disk_problem = stream.below(3) == 0
            self._beat(node_id, fenced=not has_disk_problem, offline=has_disk_problem)
        self._displaced = {f"during-{number}" for number in range(stream.between(1, 3))}
        for name in sorted(self._displaced):
            self._create(name)
        self.run(stream.below(3 * _INTERVAL_MS))
        self._at_return = sum(1 in one for one in self._placement().values())
        self._beat(1)
        self._script()
        self._spread()

    # the brokers

    def _register(self, node_id: int) -> None:
        """Without a data version, no election waits for the report of a log."""
        self.register(node_id, features=[one for one in FEATURES if one.name != data_version.FEATURE])
        self._beat(node_id)

    def _beat(self, node_id: int, *, fenced: bool = False, offline: bool = False) -> None:
        self.beat(node_id, fenced=fenced, offline=offline)
        self._working = (self._working - {node_id}) | (set() if fenced or offline else {node_id})

    def _describe(self, call: Call) -> Outcome | None:
        """The room is exactly enough, or one byte too little for one more partition. Only a leader has the full size."""
        if not isinstance(call.body, dirs.DescribeLogDirsRequest):
            return None
        if (node_id := callee_of(call)) in self._without_sizes:
            return Failure(FailureKind.RESET) if self.stream.below(2) else Answer(4, dirs.DescribeLogDirsResponse())
        own = [
            dirs.DescribeLogDirsTopic(
                topic.name, [dirs.DescribeLogDirsPartition(index, _SIZE if state.leader == node_id else 1)]
            )
            for topic in self.image.topics.values()
            for index, state in enumerate(topic.partitions)
            if node_id in state.replicas
        ]
        room = self._room + self._at_return - len(own) if node_id == 1 else 99
        size, margin = self.stream.pick([(200 * _SIZE, 10 * _SIZE), (1 << 40, 1 << 30)])
        result = dirs.DescribeLogDirsResult(
            0, "/data", own, size, margin + room * _SIZE + self.stream.pick([0, _SIZE - 1])
        )
        return Answer(4, dirs.DescribeLogDirsResponse(0, 0, [result]))

    def _catch_up(self) -> None:
        """Each leader proposes all its working replicas."""
        for topic in self.image.topics.values():
            for index, state in enumerate(topic.partitions):
                if state.leader > 0 and (isr := self._working.intersection(state.replicas)) > set(state.isr):
                    self.propose(topic, index, isr)

    # the placement

    def _placement(self) -> _Placement:
        topics = self.image.topics.values()
        return {(one.name, index): list(state.replicas) for one in topics for index, state in enumerate(one.partitions)}

    def _create(self, name: str) -> None:
        allowed = self.racks.keys() - self._cordoned
        usable, factor = allowed & self._working, self.stream.between(1, min(3, len(allowed)))
        self.controller.create_topics(
            requests.create_topic(name, self.stream.between(1, 7), replication_factor=factor).topics
        )
        placed = [replicas for (topic, _), replicas in self._placement().items() if topic == name]
        for replicas in placed:
            what = f"the replicas {replicas} in the racks {self.racks}, when {sorted(usable)} can take them,"
            found = len(allowed.intersection(replicas)), len(usable.intersection(replicas)), replicas[0] in usable
            _same(
                f"the number of allowed and of usable brokers among {what}",
                found,
                (factor, min(factor, len(usable)), True),
            )
            racks = [len({self.racks[one] for one in some}) for some in (usable.intersection(replicas), usable)]
            _same(f"the number of racks of {what}", racks[0], min(racks[1], factor))
        leaders = Counter(replicas[0] for replicas in placed)
        if max(leaders.values(), default=9) > min(leaders[one] for one in usable) + 1:
            fail(f"the new topic {name} has the leaders {dict(leaders)} among {sorted(usable)}", Guarantee.PLACEMENT)

    def _unevenness(self, placement: _Placement) -> tuple[int, ...]:
        """The sums of squares of the racks in each partition, of the replicas of each broker, and of its preferred leaders."""
        racks = Counter((key, self.racks[one]) for key, replicas in placement.items() for one in replicas)
        brokers = Counter(one for replicas in placement.values() for one in replicas)
        leaders = Counter(replicas[0] for replicas in placement.values())
        return tuple(sum(count**2 for count in counts.values()) for counts in (racks, brokers, leaders))

    def _better(self, node_id: int) -> Iterator[str]:
        """The single moves to this broker that would make the cluster more even."""
        placement = self._placement()
        has_room, now = (
            sum(1 in one for one in placement.values()) - self._at_return < self._room,
            self._unevenness(placement),
        )
        for old, key in {tuple(old): key for key, old in placement.items() if key[0] in self._displaced}.items():
            replaced = [[node_id if one == gone else one for one in old] for gone in old if has_room]
            for new in [sorted(old, key=lambda one: one != node_id)] if node_id in old else replaced:
                depth = 3 if node_id in old else 2  # no copy is made only for a leader
                if self._unevenness(placement | {key: new})[:depth] < now[:depth]:
                    yield f"{key[0]}-{key[1]} stays on {old}, although {new} is better in {placement}"

    def _check_round(self, before: _Placement) -> None:
        """The moves to one broker are planned in the order of the partitions, so each of them must help."""
        after = self._placement()
        for moves in [after] if self._away[1:] else [{key: new} for key, new in after.items() if new != before[key]]:
            if not self._unevenness(before | moves) < self._unevenness(before):
                fail(f"the moves from {before} to {moves} do not help, in the racks {self.racks}", Guarantee.PLACEMENT)
            before = before | moves

    # times in which nothing may move

    def _rest(self, duration_ms: int, why: str, *, copies_only: bool = False) -> None:
        before = self._placement()
        self.run(duration_ms)
        changed = [
            key
            for key, now in self._placement().items()
            if (set(now) != set(before[key]) if copies_only else now != before[key])
        ]
        _same(f"the partitions that move {why}", changed, [])

    def _stay(self) -> None:
        self._catch_up()
        self._rest(_INTERVAL_MS - NEXT_MS, "to a broker that has served for less than an interval")

    def _return_together(self) -> None:
        self._beat(2)
        self._stay()

    def _lose_another(self) -> None:
        self._catch_up()
        self._beat(2, fenced=True)
        before = {key: replicas for key, replicas in self._placement().items() if 2 in replicas}
        self.run(2 * _INTERVAL_MS + 3 * NEXT_MS)
        _same(
            "the partitions with a stopped replica",
            {key: one for key, one in self._placement().items() if key in before},
            before,
        )
        self._beat(2)

    def _restart(self) -> None:
        for _ in range(3):
            self._catch_up()
            self._rest(_INTERVAL_MS - NEXT_MS, "to a broker that starts again and again")
            self._beat(1, fenced=True)
            if self.stream.below(2):
                self._register(1)
            else:
                self.run(_INTERVAL_MS)
                self._beat(1)

    def _lag(self) -> None:
        states = [state for topic in self.image.topics.values() for state in topic.partitions]
        if any(1 in state.replicas and 1 not in state.isr for state in states):
            self._rest(3 * _INTERVAL_MS, "while a broker catches up")

    def _hide_sizes(self) -> None:
        self._catch_up()
        self._without_sizes = self.stream.pick([{1}, self._working - {1}])
        self._rest(2 * _INTERVAL_MS + 3 * NEXT_MS, "without a known size or free space", copies_only=True)
        self._without_sizes = set()

    # the moves

    def _spread(self) -> None:
        """After the first round, the next ones follow without a wait for the interval."""
        stream, within_ms = self.stream, 2 * _INTERVAL_MS + 3 * NEXT_MS
        self._catch_up()
        first = self._placement()
        for _ in range(60):
            before, metadata = self._placement(), self.metadata
            deadline_ms = self.now_ms + within_ms
            while self._placement() == before and self.now_ms < deadline_ms:
                self.run(deadline_ms - self.now_ms, partial(_has_grown, metadata, metadata.end_offset))
            if (during := self._placement()) == before:
                break
            copies = [key for key in before if len(during[key]) > len(before[key])]
            if len(copies) > self._most_moves:
                fail(f"{len(copies)} copies begin at once, but the limit is {self._most_moves}", Guarantee.PLACEMENT)
            within_ms = 4 * NEXT_MS
            if copies and not self._away[1:] and stream.below(4) == 0:
                self._interrupt(before, copies)
                within_ms = 2 * _INTERVAL_MS + 3 * NEXT_MS
                continue
            self._rest(stream.pick([0, 3 * NEXT_MS]) * bool(copies), "while other moves run")
            self._catch_up()
            self._check_round(before)
        last = self._placement()
        moved = {key[0] for key in last if last[key] != first[key]}
        _same("the topics that were not displaced, and have moved,", moved - self._displaced, set())
        _same("the replication factors", list(map(len, last.values())), list(map(len, first.values())))
        if (taken := sum(1 in one for one in last.values()) - self._at_return) > self._room:
            fail(f"a broker gets {taken} partitions, but has room for {self._room}", Guarantee.PLACEMENT)
        for text in (text for node_id in self._away for text in self._better(node_id)):
            fail(text, Guarantee.PLACEMENT)
        if taken < self._room:
            _same("the notes of displaced partitions, after all moves,", displaced.notes(self.image), [])

    def _interrupt(self, before: _Placement, copies: list[TopicPartition]) -> None:
        """A move to a broker that has left is cancelled, also by the next controller."""
        if self.stream.below(2):
            self.fail_over()
        self._beat(1, fenced=True)
        self.run(3 * NEXT_MS)
        now = self._placement()
        _same(
            "the replicas after a cancelled move",
            [set(now[key]) for key in copies],
            [set(before[key]) for key in copies],
        )
        self._beat(1)
        self._catch_up()
