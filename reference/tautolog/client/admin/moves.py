"""Moves replicas until the cluster has reached a goal: it is balanced, brokers are empty, or topics have a replication factor.

Nothing is stored outside the cluster. The controller finishes a move that has begun, and removes an old replica only when the new ones
are in sync. So a run can end at any moment. The next run plans from the targets of the moves that it finds, and continues.

A throttle stays as long as any partition moves, because the copying would otherwise take the whole network. If it stays, `cluster.warn`
is told. After `kill -9`, `health.problems` reports it.

The free space is checked again before each batch of moves. At its end a run plans again, because topics may have been created.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple, Protocol

import attrs

from tautolog.client.admin import configs, cordons, placement, reassignments, stalls, throttles, visibility
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import TIMEOUT_SECONDS
from tautolog.client.errors import Failed
from tautolog.client.link import Link, Unanswered
from tautolog.client.outcomes import of_partitions
from tautolog.client.reading import partitions
from tautolog.client.reading.partitions import NOBODY
from tautolog.common.text import count
from tautolog.core.free_space import FreeSpace
from tautolog.core.metadata.acls import ResourceType
from tautolog.protocol.topic_partition import TopicPartition

AT_ONCE: Final = 50
"""The default number of partitions that are copied at the same time."""
ROUNDS: Final = 5
"""Topics can be created during a run, so it plans again at its end, up to this many times."""
PAUSES_SECONDS: Final = 0.05, 2.0
"""The shortest and the longest pause between two looks at the moves."""
STALL_SECONDS: Final = 20.0
"""After this time without progress, a run says what it guesses to be the reason."""
FINISH: Final = "tautolog cluster moves --wait"


@attrs.frozen
class Snapshot:
    """The input of a plan. In `assignment`, a partition that is moving has its target."""

    assignment: dict[TopicPartition, tuple[int, ...]]
    ongoing: dict[TopicPartition, Move]
    leaders: dict[TopicPartition, int]
    in_sync: dict[TopicPartition, list[int]]
    racks: dict[int, str | None]
    """The rack of each running broker."""
    down: frozenset[int]
    cordoned: dict[int, bool]
    """Whether each broker is cordoned. Only the brokers that can be cordoned have an entry."""
    space: FreeSpace | None = None
    """The free space of the brokers, or None if the plan need not look at the disks."""

    @property
    def takers(self) -> list[int]:
        """The brokers that can get new replicas."""
        return [node_id for node_id in self.racks if not self.cordoned.get(node_id)]


class Goal(Protocol):
    """What a run must reach."""

    @property
    def leaving(self) -> frozenset[int]:
        """The brokers that the run cordons first, so that new topics avoid them."""

    def plan(self, now: Snapshot) -> list[Move]:
        """Return the moves that are needed beyond the ongoing ones. Raises `Failed` if the goal cannot be reached."""

    def includes(self, move: Move) -> bool:
        """Whether the run waits for this ongoing move, and elects the preferred leader of this partition."""


@attrs.frozen
class Balance:
    """The brokers have equally many replicas and leaders, with `each_topic` of each topic. Cordoned ones get none."""

    each_topic: bool = False
    leaving: frozenset[int] = attrs.field(default=frozenset(), init=False)

    def plan(self, now: Snapshot) -> list[Move]:
        if now.down:
            raise Failed(f"broker {min(now.down)} is down: start it, or drain and remove it, before you balance")
        without = [node_id for node_id, rack in now.racks.items() if rack is None]
        if 0 < len(without) < len(now.racks):  # as a rack of its own, it would get a replica of each partition
            raise Failed(f"broker {without[0]} has no rack, but others have one: set its broker.rack")
        return placement.balance(now.assignment, now.racks, now.takers, now.space, each_topic=self.each_topic)

    def includes(self, move: Move) -> bool:  # noqa: ARG002  # each partition counts
        return True


@attrs.frozen
class Drain:
    """The goal that the `leaving` brokers have no replicas. These brokers may be down."""

    leaving: frozenset[int]

    def plan(self, now: Snapshot) -> list[Move]:
        for node_id in sorted(self.leaving - now.racks.keys() - now.down):
            raise Failed(f"the cluster has no broker {node_id}; see tautolog cluster")
        try:
            return placement.drain(now.assignment, now.racks, now.takers, self.leaving, now.space)
        except ValueError as error:
            takers = _takers([node_id for node_id in now.takers if node_id not in self.leaving])
            advice = "add a broker first, or lower the factor with: tautolog topic alter TOPIC --replication-factor N"
            raise Failed(f"{error}: {takers}; {advice}") from None

    def includes(self, move: Move) -> bool:
        return not self.leaving.isdisjoint(move.before)


@attrs.frozen
class Resize:
    """Each partition of a topic has `factor` replicas."""

    topic: str
    factor: int
    leaving: frozenset[int] = attrs.field(default=frozenset(), init=False)

    def plan(self, now: Snapshot) -> list[Move]:
        if (self.topic, 0) not in now.assignment:
            raise Failed(f"topic {self.topic} does not exist, or this user is not authorized to describe it")
        try:
            return placement.resize(
                now.assignment, now.racks, now.takers, self.topic, self.factor, now.in_sync, now.space
            )
        except ValueError:
            raise Failed(
                f"topic {self.topic} cannot have {self.factor} replicas: {_takers(now.takers)}; choose fewer replicas, or start or add brokers"
            ) from None

    def includes(self, move: Move) -> bool:
        return move.topic == self.topic


@attrs.frozen
class Replicate:
    """Each partition has at least `factor` replicas, also those of the internal topics."""

    factor: int
    leaving: frozenset[int] = attrs.field(default=frozenset(), init=False)

    def plan(self, now: Snapshot) -> list[Move]:
        try:
            return placement.replicate(now.assignment, now.racks, now.takers, self.factor, now.space)
        except ValueError:
            raise Failed(
                f"the topics cannot have {self.factor} replicas: {_takers(now.takers)}; choose fewer replicas, or start or add brokers"
            ) from None

    def includes(self, move: Move) -> bool:
        return len(move.before) < self.factor


class MoveProgress(NamedTuple):
    """The partitions of a run, the bytes that its current moves still lack, and the brokers that they wait for."""

    done: int
    total: int
    bytes_left: int
    down: list[int]


Report = Callable[[MoveProgress], None]


class Outcome(NamedTuple):
    """The moves of a run, the number of leaders that it has elected, and whether it has removed a throttle."""

    moves: list[Move]
    elected: int = 0
    throttle_removed: bool = False


def snapshot(link: Link) -> Snapshot:
    """Read the cluster."""
    ongoing = reassignments.ongoing(link)  # first, because the metadata shows a move as a partition with more replicas
    view = partitions.look(link)
    by_name = {one.topic_partition: one for one in view.partitions}
    racks = {node_id: broker.rack for node_id, broker in sorted(view.brokers.items()) if broker is not None}
    return Snapshot(
        {at: ongoing[at].after if at in ongoing else tuple(one.replicas) for at, one in by_name.items()},
        {at: move for at, move in ongoing.items() if at in by_name},
        {at: one.leader for at, one in by_name.items()},
        {at: one.in_sync for at, one in by_name.items()},
        racks,
        frozenset(view.brokers).union(*(one.replicas for one in view.partitions)) - racks.keys(),
        cordons.states(link, racks),
    )


def remaining(now: Snapshot, goal: Goal) -> list[Move]:
    """Return all moves that the goal needs, also those that have begun. The plan can give these another target."""
    moves = {at: move for at, move in now.ongoing.items() if goal.includes(move)}
    for move in goal.plan(now):
        begun = now.ongoing.get(move.topic_partition)
        moves[move.topic_partition] = move if begun is None else move._replace(before=begun.before)
    return sorted(moves.values())


def fitting(link: Link, now: Snapshot, goal: Goal) -> list[Move]:
    """Return the moves of `remaining`, or others if the disks cannot take those. Raises `Failed` if no plan fits."""
    moves = remaining(now, goal)
    if not any(move.added for move in moves):
        return moves
    space = partitions.free_space(link, now.racks)
    if not (lacks := _lack_of_space(space, now.ongoing, moves)):
        return moves
    begun = space.after(placement.new_replicas(now.ongoing.values()))
    moves = remaining(attrs.evolve(now, space=begun), goal)
    _check_space(space, now.ongoing, moves)
    link.cluster.warn(
        f"there is not enough disk space for an even distribution, so some brokers get fewer replicas: {lacks}"
    )
    return moves


def _lack_of_space(space: FreeSpace, ongoing: Mapping[TopicPartition, Move], moves: Collection[Move]) -> str:
    """Name the brokers that cannot take their replicas of `moves` beside those of other moves."""
    every = {**ongoing, **{move.topic_partition: move for move in moves}}
    planned = space.after(placement.new_replicas(every.values()))
    takers = {node_id for _, node_id in placement.new_replicas(moves)}
    planned.usable = {node_id: size for node_id, size in space.usable.items() if node_id in takers}
    return "; ".join(stalls.lack_of_space(planned))


def _check_space(space: FreeSpace, ongoing: Mapping[TopicPartition, Move], moves: Collection[Move]) -> None:
    if lacks := _lack_of_space(space, ongoing, moves):
        raise Failed(f"{lacks}: enlarge the disk, add a broker, or lower the retention of a topic")


def preview(link: Link, goal: Goal) -> tuple[Outcome, int]:
    """Return what `run` would do, and how many bytes it would copy. This changes nothing."""
    now = snapshot(link)
    _check_sight(link, goal)
    moves = fitting(link, now, goal)
    _warn(link, now, goal, moves)
    planned = now.assignment | {move.topic_partition: move.after for move in moves}
    elected = _not_preferred(attrs.evolve(now, assignment=planned), goal, moves)
    return Outcome(moves, len(elected)), _bytes_left(partitions.free_space(link, now.racks), moves)


def uneven_topics(link: Link, planned: Iterable[Move] = ()) -> list[str]:
    """Return the topics that `Balance(each_topic=True)` would improve, after the moves that are only `planned`."""
    now = snapshot(link)
    assignment = now.assignment | {move.topic_partition: move.after for move in planned}
    return placement.uneven_topics(assignment, now.racks, now.takers)


def run(link: Link, goal: Goal, report: Report, *, throttle: int | None = None, at_once: int = AT_ONCE) -> Outcome:
    """Reach the goal. `throttle` is in bytes a second for each broker. Without one, a throttle of an earlier run applies."""
    now = snapshot(link)
    _check_sight(link, goal)
    moves = fitting(link, now, goal)
    _warn(link, now, goal, moves)
    earlier = throttles.rates(link, now.racks)
    own = [rate for found in earlier.values() for rate in found.own.values()]
    if throttle is None and own and moves:
        throttle = min(filter(None, own), default=None)
        link.cluster.warn("using the throttle of an earlier command; to change the rate, add --throttle")
    for node_id, found in earlier.items():
        if found.others and moves:
            link.cluster.warn(
                f"broker {node_id} keeps its {' and '.join(found.others)}, which was not set by a move command"
            )
    mover = _Mover(link, report, throttle, throttled=bool(throttle or earlier))
    for node_id in sorted(goal.leaving & now.cordoned.keys()):
        cordons.cordon(link, node_id)
    with _cleaning_up(link, mover):
        for _ in range(ROUNDS):
            possible = [move for move in moves if now.leaders[move.topic_partition] != NOBODY]
            if not possible:
                break
            mover.move(possible, now, at_once)
            now = snapshot(link)
            moves = mover.without_failed(fitting(link, now, goal))
        for move in moves:
            why = "has no leader" if now.leaders[move.topic_partition] == NOBODY else "was changed in the meantime"
            mover.outcomes.add([move.topic_partition])
            mover.outcomes.fail([move.topic_partition], Failed(f"the partition {why}; see tautolog cluster health"))
        wanted = _not_preferred(now, goal, mover.done)
        elections = of_partitions(link.cluster, wanted, "the election for")
        refused = reassignments.elect_preferred(link, wanted, elections)
        if failures := mover.outcomes.failures + elections.failures:
            elected = count(len(elections.done) - len(refused), "leader")
            raise Failed(
                "; ".join([*failures, f"changed {count(len(mover.done), 'partition')}, and elected {elected}"])
            )
        if refused:
            link.cluster.warn(
                f"the preferred leader of {count(len(refused), 'partition')} is not in sync yet, so it was not elected"
            )
    return Outcome(mover.done, len(wanted) - len(refused), _remove_throttle(link))


def finish(link: Link, report: Report) -> Outcome:
    """Wait until no partition is moving, whoever has started it. Then remove the throttle."""
    mover = _Mover(link, report, None, throttled=False)
    while moves := list(reassignments.ongoing(link).values()):
        mover.total += len(moves)
        mover.wait(moves)
    return Outcome(mover.done, 0, _remove_throttle(link))


def cancel(link: Link) -> Outcome:
    """Give each moving partition its old replicas. Then remove the throttle."""
    moves = reassignments.ongoing(link)
    outcomes = of_partitions(link.cluster, moves, "the cancellation of the move of")
    reassignments.cancel(link, moves, outcomes)
    outcomes.check(lambda done: f"cancelled {count(len(done), 'other move')}")  # the remaining ones keep the throttle
    return Outcome(list(moves.values()), 0, _remove_throttle(link))


class _Mover:
    """Starts moves in batches, and waits for them."""

    def __init__(self, link: Link, report: Report, rate: int | None, *, throttled: bool) -> None:
        self._link = link
        self._report = report
        self._rate = rate
        self.throttled = throttled
        self.done: list[Move] = []
        self.total = 0
        self.outcomes = of_partitions(link.cluster, [], "the move of")

    def without_failed(self, moves: Sequence[Move]) -> list[Move]:
        """Leave out the moves that could not be started, because they must not hold back the others."""
        failed = set(self.outcomes.failed)
        return [move for move in moves if move.topic_partition not in failed]

    def move(self, moves: Sequence[Move], now: Snapshot, at_once: int) -> None:
        """Finish the moves that have begun, then copy, and last make the changes that copy nothing."""
        self.total += len(moves)
        begun = [move for move in moves if move.topic_partition in now.ongoing]
        new = [move for move in moves if move.topic_partition not in now.ongoing]
        copying = [move for move in new if move.added]
        batches = [copying[first : first + at_once] for first in range(0, len(copying), at_once)]
        for batch in filter(None, [begun, *batches, [move for move in new if not move.added]]):
            self._start(batch)
            if started := self.without_failed(batch):
                self.wait(started)
                self._confirm(started)

    def _start(self, batch: Sequence[Move]) -> None:
        link = self._link
        ongoing = reassignments.ongoing(link)
        if any(move.added for move in batch):  # clients have written since the plan
            _check_space(partitions.free_space(link, _running(link)), ongoing, batch)
        if self.throttled:
            moving = ongoing | {move.topic_partition: move for move in batch}
            throttles.apply(link, moving.values(), self._rate, _running(link))
        replicas = self._replicas(batch)
        new = []
        for move in batch:
            at = move.topic_partition
            if at not in ongoing and at in replicas and set(replicas[at]) not in [set(move.before), set(move.after)]:
                continue  # another client has moved it since the plan, or it has just arrived; `_confirm` finds out
            if at not in ongoing or ongoing[at].after != move.after:
                new.append(move)
        # Kafka takes the replicas that a move is adding for old ones, if the move gets another target.
        redirected = [move.topic_partition for move in new if move.topic_partition in ongoing]
        reassignments.cancel(link, redirected, self.outcomes)
        reassignments.start(link, self.without_failed(new), self.outcomes)

    def wait(self, batch: Sequence[Move]) -> None:
        """Wait until these moves have ended. Say each reason for a lack of progress once."""
        pause, longest = PAUSES_SECONDS
        least, since, said = None, time.monotonic(), set[str]()
        while True:
            ongoing = reassignments.ongoing(self._link)
            left = [move for move in batch if move.topic_partition in ongoing]
            if not left:
                break
            metadata = self._link.metadata(sorted({move.topic for move in left}))
            running = [broker.node_id for broker in metadata.brokers]
            space = partitions.free_space(self._link, running)
            down = sorted({node_id for move in left for node_id in move.after} - set(running))
            done = len(self.done) + len(batch) - len(left)
            lacking = len(left), _bytes_left(space, left)
            self._report(MoveProgress(done, self.total, lacking[1], down))
            if least is None or lacking < least:
                least, since = lacking, time.monotonic()
            elif time.monotonic() - since >= STALL_SECONDS:
                found = stalls.obstacles(left, set(running) - self._link.silent, partitions.leaders(metadata), space)
                for reason in found or [stalls.guess(throttled=self.throttled)]:
                    if (kind := reason.partition(" needs ")[0]) not in said:  # its numbers change
                        said.add(kind)
                        self._link.cluster.warn(f"the moves are not making progress: {reason}")
            time.sleep(pause)
            pause = min(2 * pause, longest)
        self.done += batch
        self._report(MoveProgress(len(self.done), self.total, 0, []))

    def _confirm(self, batch: Sequence[Move]) -> None:
        """Wait until the metadata shows the targets, because the next plan reads it. A cancelled move must not start again."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            replicas = self._replicas(batch)
            other = [move for move in batch if replicas.get(move.topic_partition, move.after) != move.after]
            if not other:
                return
            if time.monotonic() > deadline:
                raise Failed(
                    f"another client has cancelled or changed the move of {other[0].topic}:{other[0].index}; before you run this command again, see tautolog cluster moves"
                )
            time.sleep(0.1)

    def _replicas(self, moves: Sequence[Move]) -> dict[TopicPartition, tuple[int, ...]]:
        topics = self._link.metadata(sorted({move.topic for move in moves})).topics
        return {
            (topic.name or "", one.partition_index): tuple(one.replica_nodes)
            for topic in topics
            for one in topic.partitions
        }


@contextmanager
def _cleaning_up(link: Link, mover: _Mover) -> Iterator[None]:
    """After an error or Ctrl-C, remove the throttle if nothing moves, and say what stays."""
    try:
        yield
    except (Failed, KeyboardInterrupt) as error:
        link.close()  # a connection may be in the middle of an answer
        warn = link.cluster.warn
        try:
            if moving := len(reassignments.ongoing(link)):
                throttle = ", with the throttle" if mover.throttled else ""
                warn(f"the cluster is still moving {count(moving, 'partition')}{throttle}")
                warn("run this command again to finish, or cancel with: tautolog cluster moves --cancel")
            else:
                _remove_throttle(link)
                if isinstance(error, KeyboardInterrupt):
                    warn("nothing is moving now; run this command again to finish")
        except Failed:
            warn(f"moves and their throttle may remain: run this command again, or {FINISH}")
        raise


def _remove_throttle(link: Link) -> bool:
    """Remove the throttle of the commands if no partition is moving. A broker that is down keeps its rate."""
    throttled: dict[int, throttles.ThrottleRates] = {}
    for node_id in _running(link):
        with suppress(Unanswered):  # the metadata lists a dead broker until its session ends
            throttled |= throttles.rates(link, [node_id])
    if not throttled:
        return False
    if moving := len(reassignments.ongoing(link)):
        if any(found.own for found in throttled.values()):
            link.cluster.warn(f"the throttle stays for {count(moving, 'other move')}; to remove it, run: {FINISH}")
        return False
    return throttles.remove(link, throttled)


def _check_sight(link: Link, goal: Goal) -> None:
    """A plan knows only the topics that the user may describe."""
    if isinstance(goal, Resize) or (hidden := visibility.hidden(link, ResourceType.TOPIC)) is None:
        return
    if goal.leaving:
        raise Failed(
            f"{hidden}, so replicas could stay on the broker: connect as a user with Describe permission on all topics"
        )
    link.cluster.warn(
        f"{hidden}, so the plan may leave topics out: to include all, connect as a user with Describe permission on all topics"
    )


def _takers(nodes: Sequence[int]) -> str:
    return f"only {count(len(nodes), 'broker')} can take them"


def _running(link: Link) -> list[int]:
    return [broker.node_id for broker in link.metadata([]).brokers]


def _not_preferred(now: Snapshot, goal: Goal, moves: Collection[Move]) -> list[TopicPartition]:
    """The partitions of the goal whose first replica runs but does not lead."""
    moved = {move.topic_partition for move in moves}
    return [
        at
        for at, replicas in now.assignment.items()
        if now.leaders[at] != replicas[0]
        and replicas[0] in now.racks
        and (at in moved or goal.includes(Move(*at, replicas, replicas)))
    ]


def _bytes_left(space: FreeSpace, moves: Collection[Move]) -> int:
    return sum(space.lacking(*replica) for replica in placement.new_replicas(moves))


def _warn(link: Link, now: Snapshot, goal: Goal, moves: Collection[Move]) -> None:
    """Name the brokers that the plan leaves out, and say if partitions will survive less than before."""
    for node_id in sorted(now.racks.keys() - {*now.takers, *goal.leaving}):
        link.cluster.warn(
            f"broker {node_id} is cordoned and gets no replicas; to uncordon it, run: {cordons.undo(node_id)}"
        )

    def racks(replicas: Sequence[int]) -> int:
        return len({now.racks[node_id] for node_id in replicas if node_id in now.racks})

    if fewer := sum(racks(move.after) < min(racks(move.before), len(move.after)) for move in moves):
        link.cluster.warn(f"the replicas of {count(fewer, 'partition')} will be in fewer racks than now")
    factors = {move.topic: len(move.after) for move in moves if len(move.after) < len(move.before)}
    for topic, least in configs.min_insync_replicas(link, list(factors), only_chosen=True).items():
        if factors[topic] < least:
            link.cluster.warn(
                f"topic {topic} will have fewer replicas than its min.insync.replicas={least}: lower that too"
            )
