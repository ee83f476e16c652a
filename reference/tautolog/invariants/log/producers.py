"""A leader stores the batches of an idempotent producer once and in order, and refuses those of a producer that was replaced."""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Node, Replica, Rule
from tautolog.protocol.records.batch import MAX_SEQUENCE
from tautolog.sim.guarantees import Guarantee


def _last_batches(replica: Replica, nodes: Iterable[Node]) -> dict[int, Entry]:
    """The last batch of each producer. A replica must also know those that only the object store has."""
    first, start = replica.first, replica.start
    if first >= start or start > replica.partition.remote.end_offset:
        return replica.last_of
    # A follower begins an empty log at a start that its own metadata may not have yet. The producers of deleted records are gone then.
    others = (other for node in nodes for other in node.replicas.values() if other.committed is replica.committed)
    first = max([first, *(other.partition.remote.start_offset for other in others)])
    return {key: last for key, last in replica.committed.last_of.items() if first < last.end <= start} | replica.last_of


def _may_be_in_gap(replica: Replica, last: Entry) -> bool:
    """Whether only markers are left of a producer in a damaged log. Its sequence number may be in a deleted gap."""
    if not replica.has_losses or not last.batch.is_control:
        return False
    batches = (entry.batch for entry in replica.history(0, replica.end))
    return all(batch.is_control for batch in batches if batch.producer_id == last.batch.producer_id)


def _lacks_batches_between(replica: Replica, earlier: Entry, entry: Entry) -> bool:
    """Whether the batch that comes before `entry` for its producer may be a damaged one, which the copy lacks."""
    return replica.has_losses and any(replica.at(offset) is None for offset in range(earlier.end, entry.base))


class Sequences(Rule):
    """Compares each batch with the last one of its producer in the log."""

    def appending(self, replica: Replica, entry: Entry) -> None:
        """The epoch does not go back, and the sequence numbers continue."""
        batch = entry.batch
        last = _last_batches(replica, self.observer.nodes.values()).get(batch.producer_id)
        if last is None or not self._is_known(replica, last):
            return
        if _lacks_batches_between(replica, last, entry):
            return
        what = f"producer {batch.producer_id} appends offset {entry.base} in epoch {batch.producer_epoch}"
        if batch.producer_epoch < last.batch.producer_epoch:
            replica.fail(f"{what}, after epoch {last.batch.producer_epoch}", Guarantee.FENCED_PRODUCER)
        if batch.base_sequence < 0:  # a marker, or offsets that a coordinator writes for the producer
            return
        expected = 0
        if batch.producer_epoch == last.batch.producer_epoch:
            if last.batch.is_control:
                self._continues_after_marker(replica, entry)
                return
            expected = last.batch.last_sequence + 1 & MAX_SEQUENCE
        if batch.base_sequence != expected:
            replica.fail(f"{what} with sequence {batch.base_sequence}, and not {expected}", Guarantee.IDEMPOTENCE)

    def _continues_after_marker(self, replica: Replica, entry: Entry) -> None:
        batch = entry.batch
        for earlier in reversed(replica.history(0, replica.end)):
            other = earlier.batch
            if other.producer_id == batch.producer_id and not other.is_control:
                expected = other.last_sequence + 1 & MAX_SEQUENCE if other.producer_epoch == batch.producer_epoch else 0
                is_wrong = batch.base_sequence != expected and not _lacks_batches_between(replica, earlier, entry)
                if is_wrong and self._is_known(replica, earlier):
                    text = (
                        f"producer {batch.producer_id} appends offset {entry.base} with sequence {batch.base_sequence}"
                    )
                    replica.fail(f"{text}, and not {expected}", Guarantee.IDEMPOTENCE)
                return

    def look(self, node: Node) -> None:
        """A replica forgets a producer only when it has expired."""
        for replica in node.replicas.values():
            if replica.has_losses and replica.log.local.is_provisional:
                continue  # it has not read the batches that have returned, and its health says so
            known = replica.log.local.producers.producers
            for producer_id, last in _last_batches(replica, self.observer.nodes.values()).items():
                if producer_id not in known and self._is_known(replica, last) and not _may_be_in_gap(replica, last):
                    text = f"producer {producer_id} is forgotten before producer.id.expiration.ms has passed"
                    replica.fail(text, Guarantee.NO_EARLY_EXPIRY)

    def _is_known(self, replica: Replica, last: Entry) -> bool:
        """Whether the leader must still know a producer whose last batch is this one."""
        idle_ms = self.observer.latest_wall_ms - last.batch.max_timestamp
        is_open = last.batch.producer_id in replica.open and bool(last.batch.record_count)
        return is_open or all(idle_ms < config.producer_id_expiration_ms for config in replica.configs)
