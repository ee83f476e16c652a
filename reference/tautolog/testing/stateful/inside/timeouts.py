"""A timer has its effect in time: a silent member is removed, a decided transaction ends, a controller is elected.

Each function here yields what a broker still owes, with a time limit and the other brokers that it needs. The time
counts only while all of them are healthy, and begins again after each fault of one of them.

`LagTime` and `tautolog.invariants` check that nothing expires too early. `tautolog.invariants.progress` has the limits
that need no knowledge of the faults: those of rebalances, open transactions, transactional ids, offsets, brokers'
sessions and lagging followers.

Together they check these limits, each with up to a second of slack. The *retry limit* is 15 s, or more with longer
timeouts of the quorum or of the brokers' sessions.

* A silent member is removed, and an unused member id is forgotten: its session timeout.
* A member that does not join, sync or revoke is removed: the rebalance timeout.
* An open transaction is aborted: its timeout.
* A decided transaction gets all its markers: the retry limit.
* The offsets of an empty group, a transactional id and an idle producer expire: their retention and one interval of
  the cleanup, and 6 s more for a producer.
* A leader proposes to remove a lagging follower: 1.5 times `replica.lag.time.max.ms`.
* A proposed ISR is decided, and a follower outside of the ISR copies or joins: the retry limit.
* The lock of a share group's record ends: `group.share.record.lock.duration.ms`.
* A silent broker is fenced, and its partitions get other leaders: `broker.session.timeout.ms`.
* A majority elects a controller, and a healthy broker is unfenced: the retry limit.
* A commit, a heartbeat or a DeleteRecords gets its response: `offsets.commit.timeout.ms`, or the request's timeout.
  With `--fsync always`, a commit may need `replica.lag.time.max.ms` more.
* A request that waits at a deposed leader or coordinator gets its response: at once.
* An OffsetFetch has a second more in both cases, because it may first wait for the leaders of its partitions.
* A preferred leader gets its partition back: `leader.imbalance.check.interval.seconds`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import MemberState
from tautolog.core.metadata import disks
from tautolog.core.partition.leader.session import FollowerSession
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.transactions.transaction import DECIDED
from tautolog.invariants.coordinators.fences import HEARTBEATS
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.offset_commit import OffsetCommitRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest
from tautolog.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee
from tautolog.testing.stateful.inside.health import BrokerHealth

SLACK_MS: Final = 1000
"""The time for a write that has begun in time, or that is repeated."""
CALLS_MS: Final = 6000
"""The time in which a broker gives up a call that a fault has swallowed, and repeats it."""
_EVERY_MS: Final = 300


class Owed(NamedTuple):
    """An effect that is missing. Its time begins again when its `text` or its `state` changes."""

    text: str
    limit_ms: int
    state: Hashable = None
    needs: Sequence[int] = ()


class Timeouts(Rule):
    """Fails if a broker owes an effect for longer than its limit."""

    requests = (
        JoinGroupRequest,
        SyncGroupRequest,
        HeartbeatRequest,
        OffsetCommitRequest,
        TxnOffsetCommitRequest,
        *HEARTBEATS,
    )

    def __init__(self, observer: Observer, health: BrokerHealth) -> None:
        super().__init__(observer)
        self._health = health
        self._looked_ms: dict[Node, int] = {}
        self._owed_since_ms: dict[Node, dict[Hashable, int]] = {}
        self._heard_ms: dict[tuple[Node, str], int] = {}
        """By member id, the time of its last request or response."""
        self._reserved_for_ms: dict[str, int] = {}

    def watch(self, node: Node) -> None:
        self._health.started(node.node_id)

    def received(self, node: Node, asked: Asked) -> None:
        self._heard_ms[node, asked.body.member_id] = node.now_ms

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        self.received(node, asked)
        if isinstance(asked.body, JoinGroupRequest) and answer.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self._reserved_for_ms[answer.member_id] = asked.body.session_timeout_ms

    def look(self, node: Node) -> None:
        now_ms = self._health.update()
        if now_ms < self._looked_ms.get(node, 0) + _EVERY_MS:
            return
        earlier = self._owed_since_ms.get(node, {})
        self._looked_ms[node], self._owed_since_ms[node] = now_ms, {}
        for owed in self._owed(node):
            key = owed.text, owed.state
            since_ms = max(earlier.get(key, now_ms), self._health.since_ms([node.node_id, *owed.needs]))
            self._owed_since_ms[node][key] = since_ms
            if now_ms - since_ms > owed.limit_ms + SLACK_MS:
                text = f"{owed.text} for {now_ms - since_ms} ms, although the brokers that it needs are healthy"
                node.fail(f"{text}; the limit is {owed.limit_ms} ms", Guarantee.PROGRESS)

    def _owed(self, node: Node) -> Iterator[Owed]:
        yield from self._of_groups(node)
        yield from _of_share_locks(node)
        majority = self._health.majority()
        controller = self.observer.nodes.get(node.broker.quorum.controller_id)
        if (
            controller is None
            or controller.broker.quorum.leader is None
            or self._health.is_silenced(controller.node_id)
        ):
            if not any(other.broker.quorum.log.has_loss for other in self.observer.nodes.values()):
                silences = self._health.silences  # nobody must replace a controller that returns in time
                yield Owed("the broker knows no active controller", _retries_ms(node), silences, majority)
            return
        # All other work needs current metadata.
        work = [*_of_registration(node), *_of_preferred_leaders(node), *self._of_transactions(node)]
        for replica in node.replicas.values():
            work += [*_of_producers(replica), *self._of_isr(replica)]
        for owed in work:
            yield owed._replace(needs=[*owed.needs, controller.node_id, *majority])

    def _of_groups(self, node: Node) -> Iterator[Owed]:
        coordinator = node.broker.groups
        for name, group in coordinator.groups.items():
            if coordinator.journal.check(name) or (log := coordinator.journal.partition(name)) is None:
                continue
            if isinstance(group, ClassicGroup):
                yield from self._of_classic_group(node, group)
            elif isinstance(group, EpochGroup) and log.has_min_isr():  # it removes a member by a write
                yield from self._of_epoch_group(node, group)

    def _of_classic_group(self, node: Node, group: ClassicGroup) -> Iterator[Owed]:
        keeps = f"group {group.group_id} keeps"
        for member_id, member in group.members.items():
            if member.join is None and member.sync is None:  # otherwise it waits for the others
                state = group, group.generation, self._heard_ms.get((node, member_id))
                yield Owed(f"{keeps} the silent member {member_id}", member.session_timeout_ms, state)
        for member_id in group.pending_joins:
            if member_id in self._reserved_for_ms:
                yield Owed(f"{keeps} the unused member id {member_id}", self._reserved_for_ms[member_id])

    def _of_epoch_group(self, node: Node, group: EpochGroup) -> Iterator[Owed]:
        keeps, config = f"group {group.group_id} keeps", node.broker.config
        usual_ms = config.get_int(f"group.{group.type}.session.timeout.ms")
        for member_id, member in group.members.items():
            session_ms = usual_ms if member.classic is None else member.classic.session_timeout_ms
            state = group, self._heard_ms.get((node, member_id))
            yield Owed(f"{keeps} the silent member {member_id}", session_ms, state)
            assignment = group.assignments[member_id]
            if assignment.state is MemberState.UNREVOKED_PARTITIONS and member.classic is None:
                text = f"{keeps} {member_id}, which does not revoke its partitions,"
                yield Owed(text, member.rebalance_timeout_ms, (group, assignment.epoch, tuple(assignment.revoking)))

    def _of_transactions(self, node: Node) -> Iterator[Owed]:
        """The coordinator repeats the markers until each partition has committed its own."""
        coordinator = node.broker.transactions
        for name, transaction in coordinator.transactions.items():
            if transaction.state in DECIDED and (log := coordinator.journal.partition(name)) is not None:
                places = [(log.topic, log.index), *transaction.partitions]
                states = {place: state for place in places if (state := node.broker.image.partition(*place))}
                leaders = [self._replica(state.leader, *place) for place, state in states.items()]
                if all(leader is not None and leader.partition.has_min_isr() for leader in leaders):
                    needs = [broker for state in states.values() for broker in state.isr]
                    text = f"transaction {name} of epoch {transaction.epoch} is decided and not complete"
                    yield Owed(text, _retries_ms(node), transaction.updated_ms, needs)

    def _of_isr(self, replica: Replica) -> Iterator[Owed]:
        """A leader repeats its proposal, and a follower its fetch."""
        partition, image = replica.partition, replica.node.broker.image
        if not partition.leads or partition.in_sync is None:
            return
        if (proposal := partition.in_sync.proposal) is not None:
            text = f"{replica.name}: the proposed ISR {list(proposal)} is neither accepted nor given up"
            yield Owed(text, _retries_ms(replica.node), partition.partition_epoch, list(proposal))
        for broker in partition.replicas:
            known = image.brokers.get(broker)
            if broker in partition.isr or not known or not known.active or disks.stays_out(image, known, partition.isr):
                continue
            follower = self._replica(broker, partition.topic, partition.index)
            text = f"{replica.name}: replica {broker} copies nothing and stays out of the ISR"
            state = partition.partition_epoch, follower and follower.end
            yield Owed(text, _retries_ms(replica.node), state, [broker, *partition.isr, *(proposal or ())])

    def _replica(self, broker: int, topic: str, index: int) -> Replica | None:
        node = self.observer.nodes.get(broker)
        return None if node is None else node.replicas.get((topic, index))


class LagTime(Rule):
    """A follower that has fetched at the end of the log may stay in the ISR for `replica.lag.time.max.ms`."""

    def watch(self, node: Node) -> None:
        caught_up: dict[tuple[Partition, int], tuple[object, int]] = {}

        def progress_of(partition: Partition, follower: int) -> object:
            """It is another object after an election, a reassignment or a restart of the follower."""
            return None if partition.in_sync is None else partition.in_sync.progress.get(follower)

        def fetched(count: Callable[..., None], session: FollowerSession, partition: Partition, offset: int) -> None:
            is_at_end = offset >= partition.log_end_offset
            count(session, partition, offset)
            if is_at_end:
                caught_up[partition, session.node_id] = progress_of(partition, session.node_id), node.now_ms

        def proposing(propose: Callable[..., None], partition: Partition, members: list[int]) -> None:
            limit_ms = node.broker.config.get_int("replica.lag.time.max.ms")
            for follower in sorted({*partition.isr} - {*members}):
                progress, since_ms = caught_up.get((partition, follower), (None, 0))
                lag_ms = node.now_ms - since_ms
                if progress is not None and progress is progress_of(partition, follower) and lag_ms < limit_ms:
                    text = f"{partition.topic}-{partition.index}: the leader asks to remove replica {follower}"
                    node.fail(f"{text} from the ISR {lag_ms} ms after it had all records", Guarantee.NO_EARLY_EXPIRY)
            propose(partition, members)

        replication = node.broker.replicas.replication
        probes.FOLLOWERS_ACKNOWLEDGED.around(probes.followers_of(replication), fetched)
        probes.ISR_CHANGES_PROPOSE.around(probes.isr_changes_of(replication), proposing)


def _of_share_locks(node: Node) -> Iterator[Owed]:
    limit_ms = node.broker.config.get_int("group.share.record.lock.duration.ms")
    for partitions in probes.share_partitions_of(node.broker.share_fetches.leader).values():
        for key, shared in partitions.items():
            deadline_ms = shared.in_flight.next_deadline() if shared.in_flight is not None else None
            if deadline_ms is not None and shared.current:
                text = f"share group {key.group_id} keeps a record of {shared.partition.topic}-{key.partition} locked"
                yield Owed(text, limit_ms, deadline_ms)


def _retries_ms(node: Node) -> int:
    """The limit for work that is repeated until it succeeds. It may wait for a session and for two elections."""
    timing, config = node.broker.quorum.timing, node.broker.config
    elections_ms = timing.fetch_timeout_ms + 2 * (timing.election_timeout_ms + timing.election_backoff_max_ms)
    return CALLS_MS + elections_ms + config.get_int("broker.session.timeout.ms")


def _of_registration(node: Node) -> Iterator[Owed]:
    own = node.broker.image.brokers.get(node.node_id)
    if own is None or own.fenced:
        yield Owed("the broker stays fenced", _retries_ms(node))


def _of_preferred_leaders(node: Node) -> Iterator[Owed]:
    broker = node.broker
    if broker.quorum.leader is None or not broker.config.get_bool("auto.leader.rebalance.enable"):
        return
    image, limit_ms = broker.controller.image, 1000 * broker.config.get_int("leader.imbalance.check.interval.seconds")
    for topic in image.topics.values():
        for index, state in enumerate(topic.partitions):
            if state.leader != (first := state.replicas[0]) and first in state.isr and image.brokers[first].active:
                epochs = broker.quorum.epoch, state.partition_epoch
                yield Owed(f"{topic.name}-{index} lacks its preferred leader", limit_ms, epochs, [first])


def _of_producers(replica: Replica) -> Iterator[Owed]:
    broker, log = replica.node.broker, replica.log
    for producer_id, known in log.producers.producers.items():
        is_idle = (
            broker.clock.expiry(ExpiryCheck.LOGS).age_ms(known.last_timestamp) >= log.config.producer_id_expiration_ms
        )
        if is_idle and known.current_txn_first_offset < 0:
            limit_ms = broker.config.get_int("log.retention.check.interval.ms") + CALLS_MS
            yield Owed(f"{replica.name} keeps the expired producer {producer_id}", limit_ms, replica)
