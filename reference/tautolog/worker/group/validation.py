"""Validates the progress of earlier owners against the current log, before a partition is opened (`connections/epochs.py`).

The committed offset and the store each have their own leader epoch, and each is validated by itself. Either can be newer than the other:
workers may have separate stores, or crash between the two writes. Progress without an epoch is taken as it is.

A cluster that was restored from a backup reuses its leader epochs, unless its operator has run `recover --restored`.
One sign remains: a log never shrinks within an epoch, not even that of a deposed leader. Its high watermark may be
behind, and so may its epoch, so neither of these proves a loss. The worker reprocesses that epoch, though nothing below
the committed offset. It misses the restore if:

- the log has already grown past the stored progress;
- the partition has had a restart or an election since it got the new records, which looks like a truncation after them;
- the new records have a lower epoch than the stored progress;
- the partition was added after the backup, and again after the restore. Even `recover` cannot know its epochs.

A truncation that is noticed still has the limits that `docs/explanation/workers.md` lists. In detail:

- With "lease" and "inbox", a new record is skipped if it and the lost one were delayed, and have the same key, value
  and timestamp.
- With "inbox", the same key and value suffice if a reset of the group had taken the lost record back.
- If both records have the same key and value, a receiving worker skips what the new record's handler sends.
- With "transactional", a copy with the lost record's `tautolog.id` runs at the lost offset. At another offset it is
  skipped if the lost record's handler had started, even if that transaction never committed.
- The store ignores the finished offsets of an expelled worker only once the next owner has saved the new epoch. It
  takes failed attempts and dead letters however late they arrive.
- No dead letter reports a Django job that the lost record has left claimed. The new record may get the dead letter
  "the job would be lost" instead, if it is retried and enters no `atomic(message)`. That one can be redriven.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.epochs import OffsetAndEpoch, ends_of_epochs
from tautolog.worker.connections.refusals import topic_error


async def validate(
    cluster: KnownCluster, positions: Mapping[TopicPartition, OffsetAndEpoch]
) -> dict[TopicPartition, OffsetAndEpoch]:
    """Return how far the current log agrees with each position. A partition whose leader does not respond is absent: ask again later."""
    current = {name: cluster.leader(name).epoch for name in positions}
    valid = {name: position for name, position in positions.items() if position.epoch in {-1, current[name]}}
    asked = {name: (current[name], position.epoch) for name, position in positions.items() if name not in valid}
    for name, end in (await _ends(cluster, asked)).items():
        offset, epoch = positions[name]
        if end < 0 or current[name] < epoch:  # this leader knows nothing of that epoch
            valid[name] = OffsetAndEpoch(offset)
        else:
            valid[name] = OffsetAndEpoch(min(offset, end), current[name])
    return valid


async def validate_stored(
    cluster: KnownCluster, positions: Mapping[TopicPartition, OffsetAndEpoch], commits: Mapping[TopicPartition, int]
) -> dict[TopicPartition, OffsetAndEpoch]:
    """Like `validate`, for the progress in a store, which a restore of the cluster does not take back.

    If the log ends before progress of its own epoch, that epoch was reused, and all its records are new. The group's
    commit was restored with the log, so nothing below it is repeated.
    """
    ahead = {
        name: (epoch, epoch)
        for name, (offset, epoch) in positions.items()
        if 0 <= epoch == cluster.leader(name).epoch and offset > commits.get(name, 0)
    }
    valid = await validate(cluster, {name: position for name, position in positions.items() if name not in ahead})
    ends, reused = await _ends(cluster, ahead), {}
    for name, end in ends.items():
        offset, epoch = positions[name]
        if 0 <= end < offset:
            reused[name] = epoch, epoch - 1
        else:
            valid[name] = positions[name]
    for name, start in (await _ends(cluster, reused)).items():
        valid[name] = positions[name]._replace(offset=min(ends[name], max(start, commits.get(name, 0))))
    return valid


async def _ends(cluster: KnownCluster, epochs: Mapping[TopicPartition, tuple[int, int]]) -> dict[TopicPartition, int]:
    """The end offsets of `ends_of_epochs`, from each leader that responds without an error."""
    found = {}
    by_leader: dict[int, dict[TopicPartition, tuple[int, int]]] = {}
    for partition, pair in epochs.items():
        by_leader.setdefault(cluster.leader(partition).node, {})[partition] = pair

    async def ask(node: int) -> None:
        try:
            ends = await ends_of_epochs(cluster, node, by_leader[node])
        except KafkaError as error:
            cluster.report(error)
            return
        for partition, end in ends.items():
            if end.error_code:
                cluster.report(topic_error(end.error_code, partition.topic))
            else:
                found[partition] = end.end_offset

    await asyncio.gather(*map(ask, by_leader))
    return found
