"""A controller places topics on played brokers, and moves them when a broker returns.

These brokers cost nothing while they wait, so the controller has its default interval of five minutes.

* A new partition has as many racks as possible, avoids cordoned, fenced and full brokers, and the leaders of its topic are even.
* Only displaced partitions move, only to a broker that has served for an interval and has room, and only while no replica catches up.
* Each move makes the racks, or else the replicas, or else the leaders more even. In the end no single move would.
"""

from collections import Counter

import pytest

from support.broker.lone_controller import LoneController
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller import last_followers
from tautolog.core.controller.spreading import NEXT_MS
from tautolog.core.metadata import cordons, displaced
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.protocol.messages import describe_log_dirs as dirs
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import callee_of

INTERVAL_MS = 300_000
SIZE = 1000
SETTINGS = {"broker.session.timeout.ms": 1 << 30, "auto.leader.rebalance.enable": "false"}


@pytest.fixture(autouse=True)
def without_waiting_for_fetches(monkeypatch):
    """Played brokers never fetch the metadata, so the controller would look for that in vain every 10 ms."""
    monkeypatch.setattr(last_followers, "LOOK_MS", INTERVAL_MS)


class Cluster(LoneController):
    """Some topics are created while the brokers `away` are down. Then broker 1 returns."""

    def __init__(self, draws, away=(1,)):
        self.draws, self._away, self._most_moves = draws, away, draws.choose(displaced.MAX_MOVES, [1, 2, 4, 8])
        super().__init__(SETTINGS | {displaced.MAX_MOVES: self._most_moves}, chance=draws.noise)
        self.callee, racks = self._describe, draws.pick([1, 2, 3, 6])
        self.racks = {one: f"rack-{draws.below(racks)}" for one in range(1, draws.between(2 + len(away), 6) + 1)}
        draws.detail(f"brokers: {self.racks}")
        self._working, self._cordoned, self._without_sizes = set(self.racks), set(), set()
        self._room = 99 if away[1:] else draws.choose("partitions that still fit on broker 1", [99, 99, 99, 0, 1, 1, 2])
        for node_id in self.racks:
            self._register(node_id)
        self._create("before")
        if draws.happens(300_000):
            self._cordoned.add(node_id := draws.between(3, len(self.racks)))
            draws.step(f"cordon broker {node_id}")
            self.controller.write([ConfigRecord(Resource.BROKER, str(node_id), cordons.CONFIG, cordons.ALL)])
        for node_id in away:
            has_bad_disk = draws.happens(300_000)
            draws.step(f"broker {node_id} {'gets a bad disk' if has_bad_disk else 'stops'}")
            self._beat(node_id, fenced=not has_bad_disk, offline=has_bad_disk)
        self._displaced = {f"during-{number}" for number in range(draws.between(1, 3))}
        for name in sorted(self._displaced):
            self._create(name)
        self._at_return = sum(1 in one for one in self._placement().values())
        self.run(away_ms := draws.below(3 * INTERVAL_MS))
        draws.step(f"broker 1 returns after {away_ms} ms")
        self._beat(1)

    # the brokers

    def _register(self, node_id):
        self.register(node_id)
        self._beat(node_id)

    def _beat(self, node_id, *, fenced=False, offline=False):
        self._report_logs(node_id)
        self.beat(node_id, fenced=fenced, offline=offline)
        self._working = (self._working - {node_id}) | (set() if fenced or offline else {node_id})

    def _report_logs(self, node_id):
        """All logs are empty."""
        logs = [
            ReportedLog(topic.topic_id, index, state.leader_epoch)
            for topic in self.image.topics.values()
            for index, state in enumerate(topic.partitions)
            if state.leader < 0 and node_id in state.replicas
        ]
        self.brokers.by_logs.report(ReportLogsRequest(node_id, self.image.brokers[node_id].epoch, logs))

    def _describe(self, call):
        """The room is exactly enough, or one byte too little for one more partition. Only a leader has the full size."""
        if not isinstance(call.body, dirs.DescribeLogDirsRequest):
            return None
        if (node_id := callee_of(call)) in self._without_sizes:
            return Failure(FailureKind.RESET) if self.chance.below(2) else Answer(4, dirs.DescribeLogDirsResponse())
        own = [
            dirs.DescribeLogDirsTopic(
                topic.name, [dirs.DescribeLogDirsPartition(index, SIZE if state.leader == node_id else 1)]
            )
            for topic in self.image.topics.values()
            for index, state in enumerate(topic.partitions)
            if node_id in state.replicas
        ]
        room = self._room + self._at_return - len(own) if node_id == 1 else 99
        total, margin = self.chance.pick([(200 * SIZE, 10 * SIZE), (1 << 40, 1 << 30)])
        result = dirs.DescribeLogDirsResult(
            0, "/data", own, total, margin + room * SIZE + self.chance.pick([0, SIZE - 1])
        )
        return Answer(4, dirs.DescribeLogDirsResponse(0, 0, [result]))

    def _catch_up(self):
        """Each leader proposes all its working replicas."""
        for topic in self.image.topics.values():
            for index, state in enumerate(topic.partitions):
                if state.leader > 0 and (isr := self._working.intersection(state.replicas)) > set(state.isr):
                    self.propose(topic, index, isr)

    # the placement

    def _placement(self):
        topics = self.image.topics.values()
        return {(one.name, index): list(state.replicas) for one in topics for index, state in enumerate(one.partitions)}

    def _create(self, name):
        allowed = self.racks.keys() - self._cordoned
        usable, factor = allowed & self._working, self.draws.between(1, min(3, len(allowed)))
        self.controller.create_topics(
            requests.create_topic(name, self.draws.between(1, 7), replication_factor=factor).topics
        )
        placed = [replicas for (topic, _), replicas in self._placement().items() if topic == name]
        self.draws.step(f"create topic {name}; it gets {placed}")
        for replicas in placed:
            what = f"the replicas {replicas} in the racks {self.racks}, when {sorted(usable)} can take them,"
            found = len(allowed.intersection(replicas)), len(usable.intersection(replicas)), replicas[0] in usable
            assert found == (factor, min(factor, len(usable)), True), (
                f"the number of allowed and of usable brokers among {what}"
            )
            racks = [len({self.racks[one] for one in some}) for some in (usable.intersection(replicas), usable)]
            assert racks[0] == min(racks[1], factor), f"the number of racks of {what}"
        leaders = Counter(replicas[0] for replicas in placed)
        assert max(leaders.values(), default=9) <= (min(leaders[one] for one in usable) + 1), (
            f"the new topic {name} has the leaders {dict(leaders)} among {sorted(usable)}"
        )

    def _unevenness(self, placement):
        """The sums of squares of the racks in each partition, of the replicas of each broker, and of its preferred leaders."""
        racks = Counter((key, self.racks[one]) for key, replicas in placement.items() for one in replicas)
        brokers = Counter(one for replicas in placement.values() for one in replicas)
        leaders = Counter(replicas[0] for replicas in placement.values())
        return tuple(sum(count**2 for count in counts.values()) for counts in (racks, brokers, leaders))

    def _better(self, node_id):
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

    def _check_round(self, before):
        """The moves to one broker are planned in the order of the partitions, so each of them must help."""
        after = self._placement()
        for moves in [after] if self._away[1:] else [{key: new} for key, new in after.items() if new != before[key]]:
            assert self._unevenness(before | moves) < self._unevenness(before), (
                f"the moves from {before} to {moves} do not help, in the racks {self.racks}"
            )
            before = before | moves

    # times in which nothing may move

    def _rest(self, duration_ms, why, *, copies_only=False):
        self.draws.detail(f"nothing may move {why}, for {duration_ms} ms")
        before = self._placement()
        self.run(duration_ms)
        changed = [
            key
            for key, now in self._placement().items()
            if (set(now) != set(before[key]) if copies_only else now != before[key])
        ]
        assert changed == [], f"the partitions that move {why}"

    def stay(self):
        self._catch_up()
        self._rest(INTERVAL_MS - NEXT_MS, "to a broker that has served for less than an interval")

    def return_together(self):
        self._beat(2)
        self.stay()

    def lose_another(self):
        self._catch_up()
        self._beat(2, fenced=True)
        before = {key: replicas for key, replicas in self._placement().items() if 2 in replicas}
        self.run(2 * INTERVAL_MS + 3 * NEXT_MS)
        assert {key: one for key, one in self._placement().items() if key in before} == before, (
            "the partitions with a stopped replica"
        )
        self._beat(2)

    def restart(self):
        for _ in range(3):
            self._catch_up()
            self._rest(INTERVAL_MS - NEXT_MS, "to a broker that starts again and again")
            self._beat(1, fenced=True)
            if self.draws.choose("broker 1 is fenced, and registers again", [False, True]):
                self._register(1)
            else:
                self.run(INTERVAL_MS)
                self._beat(1)

    def lag(self):
        states = [state for topic in self.image.topics.values() for state in topic.partitions]
        if any(1 in state.replicas and 1 not in state.isr for state in states):
            self._rest(3 * INTERVAL_MS, "while a broker catches up")

    def hide_sizes(self):
        self._catch_up()
        self._without_sizes = self.draws.choose("brokers that tell no sizes", [{1}, self._working - {1}])
        self._rest(2 * INTERVAL_MS + 3 * NEXT_MS, "without a known size or free space", copies_only=True)
        self._without_sizes = set()

    # the moves

    def spread(self):
        """After the first round, the next ones follow without a wait for the interval."""
        draws, within_ms = self.draws, 2 * INTERVAL_MS + 3 * NEXT_MS
        self._catch_up()
        first = self._placement()
        for _ in range(60):
            before = self._placement()
            deadline_ms = self.now_ms + within_ms
            while self._placement() == before and self.now_ms < deadline_ms:
                self.run(deadline_ms - self.now_ms, lambda end=self.metadata.end_offset: self.metadata.end_offset > end)
            if (during := self._placement()) == before:
                break
            draws.step(
                f"the controller begins the moves { {key: new for key, new in during.items() if new != before[key]} }"
            )
            copies = [key for key in before if len(during[key]) > len(before[key])]
            assert len(copies) <= self._most_moves, (
                f"{len(copies)} copies begin at once, but the limit is {self._most_moves}"
            )
            within_ms = 4 * NEXT_MS
            if copies and not self._away[1:] and draws.happens(250_000):
                self._interrupt(before, copies)
                within_ms = 2 * INTERVAL_MS + 3 * NEXT_MS
                continue
            self._rest(draws.pick([0, 3 * NEXT_MS]) * bool(copies), "while other moves run")
            self._catch_up()
            self._check_round(before)
        last = self._placement()
        moved = {key[0] for key in last if last[key] != first[key]}
        assert (moved - self._displaced) == set(), "the topics that were not displaced, and have moved,"
        assert list(map(len, last.values())) == list(map(len, first.values())), "the replication factors"
        taken = sum(1 in one for one in last.values()) - self._at_return
        assert taken <= self._room, f"a broker gets {taken} partitions, but has room for {self._room}"
        assert not [text for node_id in self._away for text in self._better(node_id)]
        if taken < self._room:
            assert displaced.notes(self.image) == [], "the notes of displaced partitions, after all moves,"

    def _interrupt(self, before, copies):
        """A move to a broker that has left is cancelled, also by the next controller."""
        self.draws.step("broker 1 stops, and returns")
        if self.draws.choose("the controller changes", [False, True]):
            self.fail_over()
        self._beat(1, fenced=True)
        self.run(3 * NEXT_MS)
        now = self._placement()
        assert [set(now[key]) for key in copies] == [set(before[key]) for key in copies], (
            "the replicas after a cancelled move"
        )
        self._beat(1)
        self._catch_up()


@pytest.mark.quick("lag")
@pytest.mark.parametrize(
    "event",
    [Cluster.stay, Cluster.restart, Cluster.lag, Cluster.hide_sizes, Cluster.lose_another, Cluster.return_together],
)
@drawn(size(20, 500))
def test_moves_wait_until_they_are_safe_and_make_the_cluster_even(event, draws):
    cluster = Cluster(draws, (1, 2) if event is Cluster.return_together else (1,))
    event(cluster)
    cluster.spread()


def with_a_returned_broker(partitions, factor):
    """Broker 2 was alone when the topics `a` and `b` were created."""
    cluster = LoneController(SETTINGS | {displaced.MAX_MOVES: 1}, [2])
    cluster.callee = lambda _call: Answer(
        4, dirs.DescribeLogDirsResponse(0, 0, [dirs.DescribeLogDirsResult(0, "/data", [], -1, -1)])
    )
    cluster.register(1)
    for name, count in zip("ab", partitions, strict=False):
        cluster.controller.create_topics(requests.create_topic(name, count, replication_factor=factor).topics)
    cluster.beat(1)
    return cluster


def finish_all_moves(cluster):
    """Return the number of partitions that broker 1 should lead."""
    for _ in range(8):
        for topic in cluster.image.topics.values():
            for index, state in enumerate(topic.partitions):
                cluster.propose(topic, index, state.replicas)
        cluster.run(INTERVAL_MS)
    return sum(state.replicas[0] == 1 for topic in cluster.image.topics.values() for state in topic.partitions)


@pytest.mark.parametrize("count", range(1, 6))
def test_broker_becomes_the_preferred_leader_only_if_that_makes_the_leaders_more_even(count):
    assert finish_all_moves(with_a_returned_broker([count], 2)) == count // 2


@pytest.mark.parametrize("event", ["failed write", "deletion"])
def test_other_moves_go_on_after_an_interruption(event):
    cluster = with_a_returned_broker([4, 4], 1)
    assert cluster.run(3 * INTERVAL_MS, lambda: displaced.has_moves(cluster.image))
    if event == "deletion":
        cluster.controller.delete_topics([cluster.named("a", 0)[0]])
    else:
        cluster.propose(topic := cluster.image.topics["a"], 0, topic.partitions[0].replicas)
    cluster.quorum.refuses = event == "failed write"
    cluster.run(INTERVAL_MS)
    cluster.quorum.refuses = False
    assert finish_all_moves(cluster) == 2 * len(cluster.image.topics)


def test_move_to_a_broker_whose_disk_fails_is_cancelled():
    cluster = with_a_returned_broker([4], 1)
    assert cluster.run(3 * INTERVAL_MS, lambda: displaced.has_moves(cluster.image))
    cluster.beat(1, offline=True)
    cluster.run(2 * INTERVAL_MS)
    assert [state.replicas for state in cluster.image.topics["a"].partitions] == [[2]] * 4
