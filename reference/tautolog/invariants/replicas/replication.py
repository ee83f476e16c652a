"""The replicas of a partition agree, and the next leader has all committed records.

* One process leads in each epoch, and never removes a record from the end of its log or lowers an offset.
* The high watermark is an offset that each in-sync or proposed replica has reported, and enough replicas are in sync.
* A report counts only if it has the leader's epoch, and if the follower's last record is the leader's.
* A follower is proposed for the ISR only when it has all committed records and those of earlier epochs.
* All replicas commit the same batches, and each replica that the controller may elect has them.
* No election loses committed records that a replica has synced, unless an operator has allowed it.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import zip_longest
from typing import Any

from tautolog.core.metadata.records import PartitionChangeRecord
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.node import CONTROLLERS, Call
from tautolog.invariants.logs import Entries, Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class Replication(Rule):
    """Builds the committed records of each partition from the commits of its leaders, and compares all replicas with them."""

    requests = (FetchRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._leaders: dict[tuple[bytes, int, int], Node] = {}

    def watch(self, node: Node) -> None:
        """Observe the proposals of this leader, and the decisions of this controller."""

        def propose(propose: Callable[..., None], partition: Partition, members: list[int]) -> None:
            replica = node.replica(partition.topic, partition.index)
            if replica is not None:
                self._may_propose(replica, members)
            propose(partition, members)

        def write(write: Callable[..., Any], records: Any, *values: Any) -> Any:
            refusal = write(records, *values)
            for record in records:
                if isinstance(record, PartitionChangeRecord):
                    self._electable_have_records((record.topic_id, record.partition_id))
            return refusal

        probes.ISR_CHANGES_PROPOSE.around(probes.isr_changes_of(node.broker.replicas.replication), propose)
        probes.CONTROLLER_WRITE.around(node.broker.controller, write)

    # leaders

    def leading(self, replica: Replica) -> None:
        """The leader is the only one in its epoch, and has all committed records unless its election was unclean."""
        node, committed, epoch = replica.node, replica.committed, replica.leader_epoch
        other = self._leaders.setdefault((replica.partition.topic_id, committed.partition, epoch), node)
        if other.node_id != node.node_id:
            replica.fail(f"brokers {other.node_id} and {node.node_id} both lead in epoch {epoch}", Guarantee.ONE_LEADER)
        if other is not node:
            replica.fail(f"broker {node.node_id} leads in epoch {epoch} again after a restart", Guarantee.FENCED_BROKER)
        if epoch <= committed.leader_epoch:
            return
        unclean = any(committed.leader_epoch < one <= epoch for one in committed.unclean)
        committed.leader_epoch = epoch
        _continues_published(replica)
        if unclean:
            self._begin_again(replica)
        elif not _has_committed(replica):
            text = f"the records below offset {committed.end} are committed, but the new leader lacks some"
            replica.fail(f"{text} (its log ends at {replica.end})", Guarantee.RECORDS_SURVIVE)
        self._commit(replica, replica.high_watermark)

    def _begin_again(self, replica: Replica) -> None:
        committed, node = replica.committed, replica.node
        published = max(replica.partition.remote.end_offset, 0)  # no election loses these records
        if committed.writer == (node.node_id, node.disk_number) and self.observer.always:
            # The same disk has all that was synced, and no other node has seen more.
            committed.end = min(committed.end, replica.end)
            committed.replace(committed.between(0, committed.end))
        elif not _has_committed(replica):
            self._may_lose(replica)
            committed.lost, committed.end = True, published
            committed.replace(committed.between(0, published))
        else:
            return
        committed.since_epoch, committed.known_from = replica.leader_epoch, replica.end
        for rule in self.observer.hooks["began_again"]:
            rule(committed)

    def _may_lose(self, leader: Replica) -> None:
        """Without an operator's permission, an election loses only records that no replica has on its disk."""
        committed = leader.committed
        if any(epoch > committed.since_epoch for epoch in committed.permitted):
            return
        for node in self.observer.nodes.values():
            other = node.replicas.get((committed.topic, committed.partition))
            if (
                other is None
                or other.committed is not committed
                or node.disk.number != node.disk_number
                or other.has_losses
            ):
                continue
            if _has_committed(other) and other.is_durable(committed.end):
                text = f"broker {node.node_id} has synced the committed records below offset {committed.end}"
                leader.fail(f"{text}, but the new leader lacks some", Guarantee.RECORDS_SURVIVE)

    def removing(self, replica: Replica) -> None:
        """A leader only moves its start forward. A replica that may be elected keeps its committed records."""
        log, committed = replica.log, replica.committed
        if replica.leads and replica.partition.leader_epoch == replica.leader_epoch:
            if log.start_offset < replica.start or log.end_offset < replica.end:
                text = f"the leader had the offsets {replica.start} to {replica.end}, and now {log.start_offset} to {log.end_offset}"
                replica.fail(text, Guarantee.OFFSETS_GROW)
        elif log.end_offset < min(replica.end, committed.end) and replica.node.node_id in self._electable(replica):
            text = f"the records below offset {committed.end} are committed, but replica {replica.node.node_id}"
            replica.fail(f"{text} truncates its log to {log.end_offset}", Guarantee.RECORDS_SURVIVE)

    # commits

    def advanced(self, replica: Replica, before: int) -> None:
        """A leader commits what its followers have. Each replica commits the same batches."""
        committed, offset = replica.committed, replica.high_watermark
        if offset > replica.end:
            replica.fail(f"the high watermark {offset} is above the end of the log", Guarantee.CONFIRMED_IS_COMMITTED)
        if replica.leads and offset > before:
            self._give_up_late_commit(replica)
        if replica.leader_epoch < committed.since_epoch or offset <= before:
            return
        recovered = replica.recovered
        if recovered and committed.unclean:
            self._commit(replica, offset if replica.leads else 0)
            return  # the checkpoint may be from before the election
        if replica.leads:
            # An elected leader may adopt the start of another log. Earlier leaders have committed the records below it.
            has_adopted_start = offset <= min(replica.start, committed.end)
            if not recovered and not has_adopted_start:
                self._is_replicated(replica)
            self._commit(replica, offset)
        elif offset > max(committed.end, committed.known_from, committed.starts.since(0)):
            text = (
                f"replica {replica.node.node_id} has the high watermark {offset}, but its leaders only {committed.end}"
            )
            replica.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)
        self._agrees(replica, max(before, replica.start, committed.known_from), offset)

    def _give_up_late_commit(self, leader: Replica) -> None:
        """A leader that is alone in sync commits until it hears of its successor.

        If an operator has allowed that election, it loses these records, also if the winner had all earlier ones.
        """
        committed = leader.committed
        epoch = max((epoch for epoch in committed.permitted if epoch <= committed.leader_epoch), default=-1)
        if committed.since_epoch <= leader.leader_epoch < epoch:
            committed.lost = True
            committed.since_epoch = epoch
            for rule in self.observer.hooks["began_again"]:
                rule(committed)

    def _commit(self, replica: Replica, offset: int) -> None:
        committed = replica.committed
        if offset <= committed.end:
            return
        rules = self.observer.hooks["committing"]
        added = replica.between(committed.end, offset)
        committed.end, committed.writer = offset, (replica.node.node_id, replica.node.disk_number)
        for entry in added:
            committed.add(entry)
            for rule in rules:
                rule(replica, entry)
        self._electable_have_records((replica.partition.topic_id, committed.partition), replica)

    @staticmethod
    def _is_replicated(replica: Replica) -> None:
        partition, offset = replica.partition, replica.high_watermark
        state = partition.in_sync
        if not partition.leads or len(partition.replicas) == 1:
            return
        needed = min(map(replica.needed, replica.configs[-2:]))
        if len(partition.isr) < needed:
            text = f"offset {offset} is committed while only {partition.isr} are in sync, and {needed} are required"
            replica.fail(text, Guarantee.RECORDS_SURVIVE)
        progress = {} if state is None else state.progress
        for node_id in (*partition.isr, *((state and state.proposal) or ())):
            if node_id != partition.node_id and (node_id not in progress or progress[node_id].end_offset < offset):
                text = (
                    f"offset {offset} is committed, but replica {node_id} is in sync or proposed and has not reached it"
                )
                replica.fail(text, Guarantee.RECORDS_SURVIVE)

    @staticmethod
    def _agrees(replica: Replica, start: int, end: int) -> None:
        committed = replica.committed
        own, common = replica.between(start, end), committed.between(start, end)
        if committed.compacted:  # each replica removes other records, and some of them get a new checksum
            wrong = next((entry for entry in own if not (committed.has(entry) or _ends_batch(committed, entry))), None)
        else:
            wrong = next((a or b for a, b in zip_longest(own, common) if not (a and b and a.data == b.data)), None)
        if wrong is not None:
            text = f"at offset {wrong.base}, broker {replica.node.node_id} has another committed batch than the others"
            replica.fail(text, Guarantee.REPLICAS_AGREE)

    def _electable(self, replica: Replica) -> list[int]:
        image, committed = self.observer.image, replica.committed
        topic = None if image is None else image.by_id.get(replica.partition.topic_id)
        if topic is None or committed.in_doubt or committed.partition >= len(topic.partitions):
            return []
        state = topic.partitions[committed.partition]
        # The metadata cannot know what a fault has done to a disk. `_may_lose` judges the election of such a replica.
        if replica.has_losses and not replica.leads:
            return [] if state.isr == [replica.node.node_id] else state.isr  # an only replica whose log has opened late
        return [*state.isr, *state.elr]

    def _electable_have_records(self, key: tuple[bytes, int], leader: Replica | None = None) -> None:
        """Check that each replica which could be elected has the committed records.

        `leader` has just committed, and its own records may still wait for their sync, because its answers wait, too.
        """
        committed = self.observer.committed.get(key)
        if committed is None or not committed.end:
            return
        for node in self.observer.nodes.values():
            replica = node.replicas.get((committed.topic, committed.partition))
            if replica is None or replica is leader or replica.committed is not committed or node.ended:
                continue
            if node.disk.number != node.disk_number:  # its last fetch can arrive after its disk was replaced
                continue
            if node.disk.storage is None and replica.has_losses:  # or after a fault has damaged its stopped disk
                continue
            if not _has_committed(replica) and replica.end >= committed.end:
                problem, guarantee = "has other ones", Guarantee.REPLICAS_AGREE
            elif not _has_committed(replica):
                problem, guarantee = f"lacks some (its log ends at {replica.end})", Guarantee.RECORDS_SURVIVE
            elif leader is not None and self._syncs(replica) and not replica.is_durable(committed.end):
                problem, guarantee = "has not synced them", Guarantee.DURABLE
            else:
                continue
            if node.node_id in self._electable(replica):
                text = f"the records below offset {committed.end} are committed, but replica {node.node_id}"
                (leader or replica).fail(f"{text} may be elected and {problem}", guarantee)

    def _syncs(self, replica: Replica) -> bool:
        """Whether a replica must sync each batch before it reports it."""
        return self.observer.always or all(config.flush_messages == 1 for config in replica.configs)

    # followers

    def calling(self, node: Node, call: Call) -> None:
        """A follower names the end of its log and the epoch of its last record, so that the leader can compare the logs (KIP-101)."""
        for topic in call.body.topics if type(call.body) is FetchRequest else ():
            for wanted in topic.partitions:
                replica = node.replica("", wanted.partition, topic.topic_id)
                last = replica and replica.at(replica.end - 1)
                if replica and last and (wanted.fetch_offset, wanted.last_fetched_epoch) != (last.end, last.epoch):
                    text = f"a follower fetches at offset {wanted.fetch_offset} after epoch {wanted.last_fetched_epoch}"
                    replica.fail(
                        f"{text}, but its log ends at {last.end} in epoch {last.epoch}", Guarantee.REPLICAS_AGREE
                    )

    def received(self, node: Node, asked: Asked) -> None:
        """Remember the positions that count before the fetch of a follower."""
        body: FetchRequest = asked.body
        if asked.peer.listener != CONTROLLERS or not body.topics or body.topics[0].topic_id == METADATA_TOPIC_ID:
            return
        follower = body.replica_state.replica_id
        asked.notes[self] = [
            (replica, wanted, _position(replica, follower))
            for topic in body.topics
            for wanted in topic.partitions
            if (replica := node.replica("", wanted.partition, topic.topic_id)) is not None
        ]

    def handled(self, node: Node, asked: Asked) -> None:  # noqa: ARG002  # the replicas know their node
        """A position that counts from now on is true."""
        follower = asked.body.replica_state.replica_id
        for replica, wanted, before in asked.notes.get(self, ()):
            if (position := _position(replica, follower)) != before and position >= 0:
                self._is_true(replica, follower, wanted, position)

    def _is_true(self, leader: Replica, follower: int, wanted: FetchPartition, position: int) -> None:
        counts = f"the leader counts replica {follower} at offset {position}"
        if wanted.current_leader_epoch != leader.leader_epoch:
            text = (
                f"{counts} from a fetch of epoch {wanted.current_leader_epoch}, but it leads in {leader.leader_epoch}"
            )
            leader.fail(text, Guarantee.REPLICAS_AGREE)
        if position > min(wanted.fetch_offset, leader.end):
            text = f"{counts}, but it fetches at {wanted.fetch_offset}, and the log ends at {leader.end}"
            leader.fail(text, Guarantee.REPLICAS_AGREE)
        other = self.observer.nodes[follower].replicas.get((leader.committed.topic, leader.committed.partition))
        if other is None or other.committed is not leader.committed:
            return
        if (other.leader_epoch, other.end) != (leader.leader_epoch, position) or position <= leader.start:
            return  # the fetch is old
        last: Entry | None = other.at(position - 1)
        own = leader.at(position - 1)
        if last is not None and own is not None and last.epoch != own.epoch:
            text = f"{counts}, but the record before it has epoch {last.epoch} there, and {own.epoch} here"
            leader.fail(text, Guarantee.REPLICAS_AGREE)

    @staticmethod
    def _may_propose(leader: Replica, members: list[int]) -> None:
        isr, needed = leader.partition.isr, max(leader.high_watermark, leader.epoch_start)
        for node_id in members:
            if node_id not in isr and _position(leader, node_id) < needed:
                text = f"replica {node_id} is proposed for the ISR, but lacks records below {needed}, which may be committed"
                leader.fail(text, Guarantee.RECORDS_SURVIVE)
        for node_id in isr:
            if node_id not in members and _position(leader, node_id) >= leader.end:
                text = f"replica {node_id} has all records, but the leader wants to remove it from the ISR"
                leader.fail(text, Guarantee.NO_EARLY_EXPIRY)


def _position(leader: Replica, follower: int) -> int:
    """The offset up to which the leader believes that a follower has all records, or -1."""
    state = leader.partition.in_sync
    return -1 if state is None or follower not in state.progress else state.progress[follower].end_offset


def _continues_published(leader: Replica) -> None:
    end = leader.partition.remote.end_offset
    last = leader.at(end - 1) if leader.partition.remote.segments else None
    if leader.end < end or (last is not None and not leader.committed.has(last)):
        text = f"the records below offset {end} are published, but the new leader has {'fewer' if leader.end < end else 'others'}"
        leader.fail(text, Guarantee.REMOTE_RECORDS)


def _has_committed(replica: Replica) -> bool:
    committed = replica.committed
    last = replica.at(committed.end - 1)
    return replica.log.end_offset >= committed.end and (last is None or not committed.entries or committed.has(last))


def _ends_batch(committed: Entries, entry: Entry) -> bool:
    """A repair that removes the last batch of a segment leaves an empty one, with its last offset and its epoch, and no producer."""
    whole, batch = committed.at(entry.base), entry.batch
    empty = (batch.record_count, batch.last_offset_delta, batch.producer_id) == (0, 0, -1)
    return empty and whole is not None and (whole.end, whole.epoch) == (entry.end, entry.epoch)
