"""Moves partitions away from brokers whose disks do not work.

Such a broker is not fenced, because it must still serve the partitions that no other broker can lead. Its registration gets a mark. It
leaves each ISR that has a member with a working disk, and leaders do not propose it again (`tautolog.core.metadata.disks`).

Each heartbeat of a marked broker repeats the move. So it also hands over a partition whose other replica has caught up later, and one
into which a leader has proposed it before that leader knew the mark.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from tautolog.core.controller.partition_changes import change_record
from tautolog.core.metadata import disks
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.metadata.records import MetadataRecord
from tautolog.core.replication import elections
from tautolog.core.replication.elections import Rules
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def handed_over(image: Image, rules: Callable[[Topic], Rules]) -> Iterator[MetadataRecord]:
    """Yield the changes that take the marked brokers out of the in-sync replicas."""
    marked = {broker.node_id for broker in image.brokers.values() if disks.is_offline(broker)}
    for topic in image.topics.values():
        for index, partition in enumerate(topic.partitions):
            if not marked.isdisjoint(partition.isr) and (isr := disks.working(image, partition.isr)):
                roles = elections.elect(partition, rules(topic), isr=isr)
                change = change_record(topic.topic_id, index, partition, roles)
                if change is not None:
                    yield change
