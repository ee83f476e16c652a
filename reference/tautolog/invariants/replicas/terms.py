"""What a leader knows is valid for one leader epoch, and its proposals for one partition epoch.

* With a new leader epoch, the waiting requests get their answers, and the positions of the followers no longer count.
* A leader refuses each position that is not in its log. Followers seldom send one, so the check itself asks.
* A proposal stays until the partition epoch changes, and adds a follower with the broker epoch of its fetch (KIP-903).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from tautolog.core.errors import FailedInvariant
from tautolog.core.metadata.image import Topic
from tautolog.core.partition.leader.positions import check_follower
from tautolog.core.partition.leader.session import FollowerSession
from tautolog.core.partition.partition import Partition
from tautolog.invariants.observer import Node, Observer, Replica, Rule
from tautolog.protocol.messages.alter_partition import AlterPartitionRequest, BrokerState
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import CheckFailed, Guarantee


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
        elif state is not None and partition.in_sync is state:
            text = f"the positions of the followers in epoch {leader_epoch} still count after its end"
            replica.fail(text, Guarantee.RECORDS_SURVIVE)
        elif any(one is other for one in _waiting(partition) for other in waiting):
            text = f"a request of epoch {leader_epoch} still waits after its end, although other records may get its offsets"
            replica.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)
        _check_invariants(node, partition.check_invariants)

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
                    if (check_follower(partition, follower, wanted) is None) != right:
                        verb = "refuse" if right else "accept"
                        text = f"the leader of epoch {replica.leader_epoch} would {verb} a fetch of epoch {wanted.current_leader_epoch}"
                        text += f" at offset {wanted.fetch_offset} after a record of epoch {wanted.last_fetched_epoch}"
                        replica.fail(text, Guarantee.PROGRESS if right else Guarantee.REPLICAS_AGREE)


class PartitionInvariants(Rule):
    """Lets the parts of `core/partition` check their own state."""

    def look(self, node: Node) -> None:
        """Their invariants hold between two steps."""
        _check_invariants(node, node.broker.replicas.check_invariants)
        _check_invariants(node, node.broker.fetches.check_invariants)


def _check_invariants(node: Node, check: Callable[[], None]) -> None:
    try:
        check()
    except FailedInvariant as error:
        raise CheckFailed(node.node_id, str(error), error.invariant) from error


def _waiting(partition: Partition) -> list[object]:
    return [*partition.purgatory.awaiting_commit, *partition.purgatory.awaiting_flush, *partition.waiting]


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
    misplaced = leader.disk.losses.misplaced(leader.log.folder)
    entries = [entry for entry in leader.entries if entry.place not in misplaced]
    ends = {entry.epoch: entry.end for entry in entries}
    bases = {leader.end, *(entry.base for entry in entries)}
    for epoch, end in list(ends.items())[-3:]:
        yield position(end, epoch), True
        if end in bases:  # else the copy lacks a damaged batch, which may be of this epoch or the next
            yield position(end + 1, epoch), False
            if epoch + 1 < current and epoch + 1 not in ends:
                yield position(end, epoch + 1), False
    if leader.first < leader.start:  # the metadata has the epoch of the record before the local log
        if (last := leader.committed.at(leader.start - 1)) is not None:
            yield position(leader.start, last.epoch), True
            yield position(leader.start, last.epoch + 1), False
    elif current < leader.committed.since_epoch:
        return  # an unclean election has replaced this leader, so other records may be committed before its start
    elif (last := leader.committed.at(leader.start - 1)) is not None:
        if leader.log.local.start_epoch >= 0:  # a lost checkpoint takes it
            yield position(leader.start, last.epoch), True
        if last.epoch:
            yield position(leader.start, last.epoch - 1), False


class Proposals(Rule):
    """Checks the changes of the ISR that a leader proposes. `replication` checks the offsets of their members."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._fetched: dict[tuple[Partition, int], int] = {}
        """The broker epoch in the last fetch of each follower that counts."""
        self._added: dict[Partition, dict[int, int]] = {}
        """The new members of each last proposal, with their broker epochs."""

    def watch(self, node: Node) -> None:
        """Observe the positions, the proposals and their requests. A local controller gets them without an effect."""
        replication = node.broker.replicas.replication
        probes.FOLLOWERS_ACKNOWLEDGED.around(probes.followers_of(replication), partial(self._acknowledged, node))
        probes.ISR_CHANGES_PROPOSE.around(probes.isr_changes_of(replication), self._propose)
        probes.CONTROLLER_CHANNEL_SEND.around(node.broker.channel, partial(self._send, node))

    def _acknowledged(
        self, node: Node, count: Callable[..., None], session: FollowerSession, partition: Partition, offset: int
    ) -> None:
        if partition.in_sync is not None and node.request is not None:
            self._fetched[partition, session.node_id] = node.request.body.replica_state.replica_epoch
        count(session, partition, offset)

    def _propose(self, propose: Callable[..., None], partition: Partition, members: list[int]) -> None:
        added = (node_id for node_id in members if node_id not in partition.isr)
        self._added[partition] = {node_id: self._fetched[partition, node_id] for node_id in added}
        propose(partition, members)

    def _send(self, node: Node, send: Callable[..., None], *arguments: Any, **options: Any) -> None:
        body = arguments[2]
        if isinstance(body, AlterPartitionRequest) and not options.get("client"):
            partitions = {(own.topic_id, own.index): own for own in node.broker.replicas.partitions.values()}
            for topic in body.topics:
                for data in topic.partitions:
                    self._check(node, partitions[topic.topic_id, data.partition_index], data.new_isr_with_epochs)
        send(*arguments, **options)

    def _check(self, node: Node, partition: Partition, members: list[BrokerState]) -> None:
        named = {member.broker_id: member.broker_epoch for member in members}
        for node_id, epoch in self._added[partition].items():
            if named.get(node_id) != epoch:
                text = f"{partition.topic}-{partition.index}: replica {node_id} has fetched in the broker epoch {epoch}"
                node.fail(f"{text}, but is proposed with {named.get(node_id)}", Guarantee.FENCED_BROKER)
