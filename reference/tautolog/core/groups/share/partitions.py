"""The share-partitions of a group: for which partitions the share coordinator has a state.

The value is immutable. A change replaces it, and it is one record in `__consumer_offsets`.
"""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from tautolog.core.topic_partition import TopicIdPartition


class SharePartitions(NamedTuple):
    """The partitions by the state that they have in the share coordinator.

    All partitions of a topic in `deleting` are deleted. `names` has the names of all topics here.
    """

    initializing: frozenset[TopicIdPartition] = frozenset()
    initialized: frozenset[TopicIdPartition] = frozenset()
    deleting: frozenset[bytes] = frozenset()
    names: Mapping[bytes, str] = {}

    def initialize(self, partitions: AbstractSet[TopicIdPartition], names: Mapping[bytes, str]) -> SharePartitions:
        """The share coordinator gets a request for these partitions."""
        deleting = self.deleting - {topic_id for topic_id, _ in partitions}
        return _tidy(
            SharePartitions(self.initializing | partitions, self.initialized, deleting, {**self.names, **names})
        )

    def answered(
        self, partitions: AbstractSet[TopicIdPartition], done: AbstractSet[TopicIdPartition]
    ) -> SharePartitions:
        """The share coordinator has answered for these partitions, and those in `done` have a state now."""
        initialized = self.initialized | (self.initializing & done)  # a topic may be deleted in the meantime
        return _tidy(self._replace(initializing=self.initializing - partitions, initialized=initialized))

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
        return _tidy(SharePartitions(initializing, initialized, self.deleting - topics, self.names))


def _tidy(partitions: SharePartitions) -> SharePartitions:
    """Forget the names that nothing needs."""
    used = partitions.deleting | {topic_id for topic_id, _ in partitions.initializing | partitions.initialized}
    return partitions._replace(names={key: name for key, name in partitions.names.items() if key in used})
