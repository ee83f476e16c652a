"""The share-partitions of a group: for which partitions the share coordinator has a state.

`share.auto.offset.reset` chooses the start only in partitions that are older than the group's interest in their topic. All records of a
newer partition were sent for this group, and `latest` would skip those that come before its first fetch (KAFKA-20742). So the group begins
at offset 0 in an added partition, in a topic that was created again, and in a topic for which its members have waited.

The value is immutable. A change replaces it, and it is one record in `__consumer_offsets`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.reloading import Part
from tautolog.core.share.batches import NO_OFFSET
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

MOST_AWAITED: Final = 100
"""A group forgets the oldest names above this number, so its record does not grow with each topic that it has ever read."""


class SharePartitions(NamedTuple):
    """The partitions by the state that they have in the share coordinator.

    All partitions of a topic in `deleting` are deleted. `names` has the names of all topics here.
    """

    initializing: frozenset[TopicIdPartition] = frozenset()
    initialized: frozenset[TopicIdPartition] = frozenset()
    deleting: frozenset[bytes] = frozenset()
    names: Mapping[bytes, str] = {}
    old_counts: Mapping[bytes, int] = {}
    """For each topic, the number of partitions that are older than the group's interest."""
    awaited: tuple[str, ...] = ()
    """The names of topics that the group wants, and that did not exist when it last looked."""

    def start_of(self, partition: TopicIdPartition) -> int:
        """Return the start offset with which a partition in `initializing` is initialized."""
        return NO_OFFSET if partition[1] < self.old_counts[partition[0]] else 0

    def await_topics(self, missing: AbstractSet[str], unwanted: AbstractSet[str] = frozenset()) -> SharePartitions:
        """The group wants topics that do not exist, and no longer wants others."""
        kept = [name for name in self.awaited if name not in unwanted]
        if not missing <= set(kept):
            kept = [name for name in kept if name not in missing] + sorted(missing)
        return self._replace(awaited=tuple(kept[-MOST_AWAITED:]))

    def initialize(self, partitions: AbstractSet[TopicIdPartition], by_id: Mapping[bytes, Topic]) -> SharePartitions:
        """The share coordinator gets a request for these partitions."""
        names = {topic_id: by_id[topic_id].name for topic_id, _ in sorted(partitions)}
        # The group may not have forgotten a deleted topic yet.
        wanted = {*self.awaited, *(self.names[topic_id] for topic_id in self.old_counts)}
        counts = {
            topic_id: 0 if name in wanted else len(by_id[topic_id].partitions) for topic_id, name in names.items()
        }
        return self.await_topics(frozenset(), set(names.values()))._replace(
            initializing=self.initializing | partitions,
            deleting=self.deleting.difference(names),
            names={**self.names, **names},
            old_counts={**counts, **self.old_counts},
        )

    def answered(
        self, partitions: AbstractSet[TopicIdPartition], done: AbstractSet[TopicIdPartition]
    ) -> SharePartitions:
        """The share coordinator has answered for these partitions, and those in `done` have a state now.

        The others stay in `initializing`, so the next attempt has the same start offset.
        """
        initialized = self.initialized | (self.initializing & done)  # a topic may be deleted in the meantime
        return _tidy(
            self._replace(initializing=self.initializing - (partitions & initialized), initialized=initialized)
        )

    def delete(self, topics: AbstractSet[bytes]) -> SharePartitions:
        """The share coordinator gets a request to delete the states of these topics."""
        return _tidy(self.without(topics)._replace(deleting=self.deleting | topics, names=self.names))

    def deleted(self, topics: AbstractSet[bytes]) -> SharePartitions:
        """The share coordinator has deleted the states of these topics."""
        return _tidy(self._replace(deleting=self.deleting - topics))

    def without(self, topics: AbstractSet[bytes]) -> SharePartitions:
        """Return the share-partitions of the other topics."""
        initializing = frozenset(partition for partition in self.initializing if partition[0] not in topics)
        initialized = frozenset(partition for partition in self.initialized if partition[0] not in topics)
        return _tidy(self._replace(initializing=initializing, initialized=initialized, deleting=self.deleting - topics))

    def topics_deleted(self, topics: AbstractSet[bytes]) -> SharePartitions:
        """Return the state without these deleted topics. The group then waits for new topics with the same names."""
        rest = self.without(topics)
        return rest.await_topics({self.names[one] for one in topics - self.deleting} - set(rest.names.values()))


def counts_of(partitions: Iterable[TopicIdPartition]) -> dict[bytes, int]:
    """Return for each topic the smallest number of partitions that includes these."""
    return {topic_id: index + 1 for topic_id, index in sorted(partitions)}


def _tidy(partitions: SharePartitions) -> SharePartitions:
    """Forget the names and the counts that nothing needs."""
    read = {topic_id for topic_id, _ in partitions.initializing | partitions.initialized}
    return partitions._replace(
        names={key: name for key, name in partitions.names.items() if key in read or key in partitions.deleting},
        old_counts={key: count for key, count in partitions.old_counts.items() if key in read},
    )
