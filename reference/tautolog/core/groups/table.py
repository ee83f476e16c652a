"""The groups of one broker, by id."""

from __future__ import annotations

from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.group import Group
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.partitioned import Partitioned


class Groups(Partitioned[str, Group]):
    """All groups that this broker coordinates."""

    def classic(self, group_id: str) -> ClassicGroup | None:
        """Return the group if it uses the classic protocol."""
        group = self.get(group_id)
        return group if isinstance(group, ClassicGroup) else None

    def consumer(self, group_id: str) -> ConsumerGroup | None:
        """Return the group if it uses the protocol of KIP-848."""
        group = self.get(group_id)
        return group if isinstance(group, ConsumerGroup) else None

    def share(self, group_id: str) -> ShareGroup | None:
        """Return the group if it is a share group."""
        group = self.get(group_id)
        return group if isinstance(group, ShareGroup) else None

    def streams(self, group_id: str) -> StreamsGroup | None:
        """Return the group if it is a streams group."""
        group = self.get(group_id)
        return group if isinstance(group, StreamsGroup) else None
