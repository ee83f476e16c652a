"""Kafka's ConsumerProtocol: the encoded subscriptions of the members of a consumer group.

So these clients can share a group with any Kafka client. Versions 0 to 3 are supported: version 1 added the owned partitions, 2 the
generation, and 3 the rack. Fields of newer versions are ignored, as the protocol requires. Incomplete data raises `RecordsError`.
The broker also writes assignments, so their format is in `tautolog.core.groups.classic.subscription`.
"""

from __future__ import annotations

from struct import pack
from typing import Final, NamedTuple

from tautolog.core.groups.classic.subscription import NO_USER_DATA, pack_partitions, read_partitions
from tautolog.core.groups.reader import FieldReader
from tautolog.core.groups.records import pack_string
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.topic_partition import TopicPartition

VERSION: Final = 3
"""The version in which these clients write subscriptions and assignments."""
_NO_RACK: Final = -1


class Subscription(NamedTuple):
    """The topics and the owned partitions of a member. `generation` is that of the owned partitions, or -1."""

    topics: list[str]
    owned: list[TopicPartition]
    generation: int = -1


def write_subscription(subscription: Subscription) -> bytes:
    """Encode the metadata of a member for JoinGroup."""
    topics, owned, generation = subscription
    head = pack(">hi", VERSION, len(topics)) + b"".join(map(pack_string, topics))
    return head + NO_USER_DATA + pack_partitions(owned) + pack(">ih", generation, _NO_RACK)


def read_subscription(data: Buffer) -> Subscription:
    """Decode the metadata of a member, in any version."""
    reader = FieldReader(data)
    version = reader.version()
    topics = [reader.string() for _ in range(reader.count())]
    reader.user_data()
    owned = read_partitions(reader) if version >= 1 else []
    return Subscription(topics, owned, reader.int32() if version >= 2 else -1)
