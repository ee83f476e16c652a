"""The work that is due at the leader of a partition: it keeps the ISR true, and commits what the ISR has."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from tautolog.core.metadata import disks
from tautolog.core.replication.commits import Progress
from tautolog.invariants.observer import Due, Replica
from tautolog.invariants.progress.facts import Facts


def due(replica: Replica, facts: Facts) -> Iterator[Due]:
    """The work of one replica as a leader. It has none while the controller must decide on its proposal for the ISR."""
    partition = replica.partition
    in_sync = partition.in_sync
    if not replica.leads or in_sync is None or in_sync.proposal is not None:
        return
    followers = in_sync.progress
    end_offsets = {node_id: follower.end_offset for node_id, follower in followers.items()}
    end_offsets[partition.node_id] = replica.end
    for node_id in partition.replicas:
        end_offset = end_offsets.get(node_id, -1)
        if node_id in partition.isr:
            yield from _lagging_follower_leaves_the_isr(replica, node_id, end_offset, facts)
        elif end_offset >= replica.end:
            yield from _caught_up_follower_joins_the_isr(replica, node_id, followers)
    yield from _replicated_records_are_committed(replica, end_offsets)


def _lagging_follower_leaves_the_isr(replica: Replica, node_id: int, end_offset: int, facts: Facts) -> Iterator[Due]:
    """An in-sync follower that lacks records fetches some or leaves the ISR, because it holds up each commit."""
    if end_offset < replica.end:
        limit_ms = facts.max_config("replica.lag.time.max.ms") * 3 // 2  # the leader checks twice in this time
        yield f"replica {node_id} stays at offset {end_offset} and in the ISR {_in_epoch(replica)}", limit_ms


def _caught_up_follower_joins_the_isr(
    replica: Replica, node_id: int, followers: Mapping[int, Progress]
) -> Iterator[Due]:
    """A follower that has all records is proposed for the ISR at once, so that the partition regains its redundancy."""
    partition = replica.partition
    if partition.remote.start_offset < 0 and partition.starts_after(partition.start_offset_of(node_id)):
        return  # it must first adopt the start of the log, which it may learn only when its fetch times out
    image = replica.node.broker.image
    broker = image.brokers.get(node_id)
    if broker is None or not broker.active or disks.stays_out(image, broker, partition.isr):
        return
    if broker.epoch != followers[node_id].broker_epoch:
        return  # the fetch has come from another incarnation of that broker
    yield f"replica {node_id} has all records and is not proposed for the ISR {_in_epoch(replica)}", 0


def _replicated_records_are_committed(replica: Replica, end_offsets: Mapping[int, int]) -> Iterator[Due]:
    """The high watermark passes a record as soon as all in-sync replicas have it."""
    partition = replica.partition
    min_isr = replica.needed(replica.log.config)
    if len(partition.isr) < min_isr:
        return
    if partition.flushing or partition.holds_commits:
        return  # it waits for a sync, or for the controller
    followers = [node_id for node_id in partition.isr if node_id != partition.node_id]
    replicated_to = min((end_offsets.get(node_id, -1) for node_id in followers), default=replica.end)
    if partition.durable_end is not None:  # the leader's own sync may end last
        replicated_to = min(replicated_to, partition.durable_end.offset)
    if replica.high_watermark < replicated_to:
        yield f"all in-sync replicas have offset {replica.high_watermark}, but it is not committed", 0


def _in_epoch(replica: Replica) -> str:
    return f"in the partition epoch {replica.partition.partition_epoch}"
