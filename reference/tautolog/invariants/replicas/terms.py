"""What a leader knows is valid for one leader epoch, and its proposals for one partition epoch.

* With a new leader epoch, the waiting requests get their answers, and the positions of the followers no longer count.
* A leader refuses each position that is not in its log. Followers seldom send one, so the check itself asks.
* A proposal stays until the partition epoch changes, and is sent until the controller has decided.
* It adds a follower with the broker epoch of its fetch (KIP-903), and removes one only after `replica.lag.time.max.ms`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import attrs

from tautolog.core.metadata.image import Topic
from tautolog.core.partition.followers import FollowerSession
from tautolog.core.partition.isr_changes import RETRY_MS
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.invariants.observer import Due, Node, Observer, Replica, Rule
from tautolog.protocol.messages.alter_partition import AlterPartitionRequest
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class LeaderEpochs(Rule):
    """Checks each new state of a partition, and the positions that its leader would accept."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._asked: dict[Replica, tuple[int, int, bool]] = {}

    def watch(self, node: Node) -> None:
        """Observe the changes of the metadata."""
        probes.REPLICAS_UPDATE.around(node.broker.replicas, partial(self._update, node))

    @staticmethod
    def _update(node: Node, update: Callable[[Topic, int], None], topic: Topic, index: int) -> None:
        # This updates the copy: a slice of the fetcher may have run in this step, and what a follower has learned is no commit.
        replica = node.replica(topic.name, index)
        if replica is None or not replica.partition.leads:
            update(topic, index)
            return
        partition = replica.partition
        leader_epoch, partition_epoch, state = partition.leader_epoch, partition.partition_epoch, partition.in_sync
        waiting, proposal = _waiting(partition), state and state.proposal
        update(topic, index)
        if partition.partition_epoch < partition_epoch:
            text = f"the leader goes back from the partition epoch {partition_epoch} to {partition.partition_epoch}"
            replica.fail(text, Guarantee.RECORDS_SURVIVE)
        if partition.leads and partition.leader_epoch == leader_epoch:
            if state and proposal and partition.partition_epoch == partition_epoch and state.proposal is not proposal:
                text = f"the leader forgets its proposal {list(proposal)}, which the controller may still accept"
                replica.fail(text, Guarantee.RECORDS_SURVIVE)
        elif partition.sessions or (state is not None and partition.in_sync is state):
            text = f"the positions of the followers in epoch {leader_epoch} still count after its end"
            replica.fail(text, Guarantee.RECORDS_SURVIVE)
        elif any(one is other for one in _waiting(partition) for other in waiting):
            text = f"a request of epoch {leader_epoch} still waits after its end, although other records may get its offsets"
            replica.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)

    def look(self, node: Node) -> None:
        """Ask each leader again when its log has a new epoch or a new start. The questions change nothing."""
        for replica in node.replicas.values():
            partition = replica.partition
            if not partition.leads or partition.in_sync is None:
                continue
            asked = replica.update().leader_epoch, replica.start, replica.end > replica.epoch_start
            if self._asked.get(replica) == asked:
                continue
            self._asked[replica] = asked
            for follower in [one for one in partition.replicas if one != node.node_id][:1]:
                for wanted, right in _positions(replica):
                    if (partition.check_follower(follower, wanted) is None) != right:
                        verb = "refuse" if right else "accept"
                        text = f"the leader of epoch {replica.leader_epoch} would {verb} a fetch of epoch {wanted.current_leader_epoch}"
                        text += f" at offset {wanted.fetch_offset} after a record of epoch {wanted.last_fetched_epoch}"
                        replica.fail(text, Guarantee.PROGRESS if right else Guarantee.REPLICAS_AGREE)


def _waiting(partition: Partition) -> list[object]:
    return [*probes.commit_waits_of(partition), *probes.flush_waits_of(partition), *partition.waiting]


def _positions(leader: Replica) -> Iterator[tuple[FetchPartition, bool]]:
    """Positions of a follower near the ends of the last epochs, each with whether its log is then a prefix of the leader's."""
    current = leader.leader_epoch

    def position(offset: int, last_epoch: int, epoch: int = current) -> FetchPartition:
        return FetchPartition(leader.partition.index, epoch, offset, last_epoch, log_start_offset=0)

    yield position(leader.end + 1, -1), False
    yield position(leader.start - 1, -1), False
    yield position(leader.end, -1, current + 1), False
    if current:
        yield position(leader.end, -1, current - 1), False
    if leader.committed.compacted:  # the copy does not show where an epoch has ended
        return
    ends = {entry.epoch: entry.end for entry in leader.entries}
    bases = {leader.end, *(entry.base for entry in leader.entries)}
    for epoch, end in list(ends.items())[-3:]:
        yield position(end, epoch), True
        if end in bases:  # else the copy lacks a damaged batch, which may be of this epoch
            yield position(end + 1, epoch), False
        if epoch + 1 < current and epoch + 1 not in ends:
            yield position(end, epoch + 1), False
    if leader.first < leader.start:  # the metadata has the epoch of the record before the local log
        if (last := leader.committed.at(leader.start - 1)) is not None:
            yield position(leader.start, last.epoch), True
            yield position(leader.start, last.epoch + 1), False
    elif leader.start and ends and min(ends):  # the records that would show a difference are deleted
        yield position(leader.start, min(ends) - 1), False


@attrs.define
class _Fetched:
    """The last fetch of a follower that counts, and the latest time at which it is known to have had all records."""

    broker_epoch: int
    at_ms: int = 0
    leader_end: int | None = None
    caught_up_ms: int = 0


class Proposals(Rule):
    """Checks the changes of the ISR that a leader proposes. `replication` checks the offsets of their members."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._began_ms: dict[Partition, int] = {}
        self._fetched: dict[tuple[Partition, int], _Fetched] = {}
        self._added: dict[Partition, dict[int, int]] = {}
        """The new members of each last proposal, with their broker epochs."""
        self._attempts: Counter[Partition] = Counter()
        self._under_way: Counter[Node] = Counter()
        self._accepted: dict[Partition, int] = {}
        """The partition epoch that each last accepted proposal has begun."""

    def watch(self, node: Node) -> None:
        """Observe the positions, the proposals and their requests. A local controller gets them without an effect."""
        replication = node.broker.replicas.replication
        probes.FOLLOWERS_ACKNOWLEDGED.around(probes.followers_of(replication), partial(self._acknowledged, node))
        probes.ISR_CHANGES_PROPOSE.around(probes.isr_changes_of(replication), partial(self._propose, node))
        probes.CONTROLLER_CHANNEL_SEND.around(node.broker.channel, partial(self._send, node))

    def leading(self, replica: Replica) -> None:
        """Each follower gets the whole time again."""
        self._began_ms[replica.partition] = replica.node.now_ms

    def _acknowledged(
        self, node: Node, count: Callable[..., None], session: FollowerSession, partition: Partition, offset: int
    ) -> None:
        if partition.in_sync is not None and node.request is not None:
            key, epoch = (partition, session.node_id), node.request.body.replica_state.replica_epoch
            if session.node_id not in partition.in_sync.progress or self._fetched[key].broker_epoch != epoch:
                self._fetched[key] = _Fetched(epoch)
            known = self._fetched[key]
            if offset >= partition.log.end_offset:
                known.caught_up_ms = node.now_ms
            elif known.leader_end is not None and offset >= known.leader_end:
                known.caught_up_ms = known.at_ms
            known.at_ms, known.leader_end = node.now_ms, partition.log.end_offset
        count(session, partition, offset)

    def _propose(self, node: Node, propose: Callable[..., None], partition: Partition, members: list[int]) -> None:
        what, state = f"{partition.topic}-{partition.index}: the leader proposes", partition.in_sync
        assert state is not None
        fetched = {one: self._fetched[partition, one] for one in state.progress}
        self._added[partition] = {one: fetched[one].broker_epoch for one in members if one not in partition.isr}
        for node_id in partition.isr:
            caught_up_ms = max(
                self._began_ms.get(partition, 0), fetched[node_id].caught_up_ms if node_id in fetched else 0
            )
            behind_ms = node.now_ms - caught_up_ms
            if node_id not in members and behind_ms <= node.broker.config.get_int("replica.lag.time.max.ms"):
                node.fail(f"{what} to remove replica {node_id} after {behind_ms} ms", Guarantee.NO_EARLY_EXPIRY)
        propose(partition, members)

    def _send(self, node: Node, send: Callable[..., None], *arguments: Any, **options: Any) -> None:
        key, versions, body, then = arguments
        if not isinstance(body, AlterPartitionRequest) or options.get("client"):
            send(*arguments, **options)
            return
        partitions = {(one.topic_id, one.index): one for one in node.broker.replicas.partitions.values()}
        for topic in body.topics:
            for data in topic.partitions:
                partition = partitions[topic.topic_id, data.partition_index]
                self._attempts[partition] += 1
                named = {member.broker_id: member.broker_epoch for member in data.new_isr_with_epochs}
                for node_id, epoch in self._added[partition].items():
                    if named.get(node_id) != epoch:
                        text = f"{partition.topic}-{partition.index}: replica {node_id} has fetched in the broker epoch {epoch}"
                        node.fail(f"{text}, but is proposed with {named.get(node_id)}", Guarantee.FENCED_BROKER)

        def answered(outcome: Outcome) -> None:
            self._under_way[node] -= 1
            for topic in getattr(outcome.message, "topics", ()) if isinstance(outcome, Answer) else ():
                for data in topic.partitions:
                    if not data.error_code:
                        self._accepted[partitions[topic.topic_id, data.partition_index]] = data.partition_epoch
            then(outcome)

        self._under_way[node] += 1
        send(key, versions, body, answered, **options)

    def due(self, node: Node) -> Iterator[Due]:
        """An open proposal blocks all later ones, so it is sent again."""
        if self._under_way[node] or node.node_id not in node.broker.image.brokers:
            return
        for replica in node.replicas.values():
            partition = replica.partition
            # A proposal that completes a reassignment begins a new leader epoch, and only the metadata brings that.
            accepted = self._accepted.get(partition, -1) > partition.partition_epoch
            if partition.in_sync is not None and partition.in_sync.proposal is not None and not accepted:
                yield f"{replica.name}: a proposal is not sent after {self._attempts[partition]} requests", RETRY_MS
