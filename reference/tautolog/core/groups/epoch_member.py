"""The data of one member of a consumer, share or streams group: its subscription and its assignment.

The values are immutable. A change replaces them, and each of them is one record in `__consumer_offsets`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from tautolog.core.groups.group import Protocols
from tautolog.core.runtime.node import Address
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


def by_topic(partitions: Iterable[TopicIdPartition]) -> dict[bytes, list[int]]:
    """Return partitions by topic, both in order."""
    topics: dict[bytes, list[int]] = {}
    for topic_id, index in sorted(partitions):
        topics.setdefault(topic_id, []).append(index)
    return topics


LEFT: Final = -1
"""The epoch of a member that leaves."""
LEFT_FOR_A_MOMENT: Final = -2
"""The epoch of a static member that leaves, and keeps its partitions until its session expires."""


class ClassicMember(NamedTuple):
    """The additional settings of a member that uses the classic protocol in a consumer group."""

    session_timeout_ms: int
    protocols: Protocols


class Process(NamedTuple):
    """The process of a member of a streams group. The application answers queries at `endpoint`."""

    topology_epoch: int = -1
    process_id: str = ""
    endpoint: Address | None = None
    tags: tuple[tuple[str, str], ...] = ()


class Subscription(NamedTuple):
    """The identity of a member, and its wishes: topics, or a regular expression for them, and an assignor."""

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topics: tuple[str, ...] = ()
    pattern: str = ""
    rebalance_timeout_ms: int = -1
    assignor: str | None = None
    classic: ClassicMember | None = None
    process: Process = Process()

    def wants(self) -> tuple[object, ...]:
        """Return the fields that the assignors use. If they change, the group needs another target assignment."""
        process = self.process
        return self.topics, self.pattern, self.assignor, process.topology_epoch, process.process_id, process.tags


class MemberState(IntEnum):
    """The state of a member during a rebalance, with Kafka's numbers."""

    STABLE = 0
    """The member has all partitions of its target."""
    UNREVOKED_PARTITIONS = 1
    """The member must revoke partitions before it gets new ones."""
    UNRELEASED_PARTITIONS = 2
    """The member waits for partitions that other members have not released."""


class Assignment(NamedTuple):
    """The partitions that a member has, with the epoch in which it got each of them.

    The member has not yet revoked the partitions in `revoking`. `previous_epoch` is its epoch before the last change. A member whose
    answer was lost sends it again.
    """

    epoch: int = 0
    previous_epoch: int = 0
    state: MemberState = MemberState.STABLE
    assigned: Mapping[TopicIdPartition, int] = {}
    revoking: Mapping[TopicIdPartition, int] = {}


NOTHING: Final = Assignment()
"""The assignment of a new member."""
