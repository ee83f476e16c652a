"""The subsystems of a broker that a narrow or a quiet example can be about, each with all that acts on it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

DISTURB, CONFIGURE, RECREATE, INSPECT = "disturb an application", "configure the topic", "recreate the topic", "inspect"
"""The operations besides the turns of applications and features."""


class Subsystem(NamedTuple):
    """What an example draws from. An entry that occurs several times is drawn more often.

    Attributes:
        operations: applications without their prefix, features that take turns, and the constants above.
        features: features that only change how the applications work. An example has each with even odds.
        aims: the roles and moments of faults, besides those of the features.
        held: the requests of clients that may arrive late.
        held_of_brokers: the same between brokers.
        misbehaving: the clients of `misbehaving` that concern it.
        cleanups: what may remove records of the topic.
        partitions: the partition count of the topic.
        writes_of_coordinators: the roles and moments at which a coordinator stores the time of day.

    """

    operations: Sequence[str]
    features: Sequence[str]
    aims: Sequence[tuple[str, str]]
    held: Sequence[str]
    held_of_brokers: Sequence[str]
    misbehaving: Sequence[str]
    cleanups: Sequence[str] = ("nothing", "nothing", "compaction", "retention")
    partitions: int = 1
    writes_of_coordinators: Sequence[tuple[str, str]] = ()


def _at(role: str, *moments: str) -> list[tuple[str, str]]:
    return [(role, moment) for moment in moments]


SUBSYSTEMS: Final = {
    "replication": Subsystem(
        operations=[
            *["writer"] * 5,
            *("read uncommitted", "leader epochs", "reassignments", "preferred elections", "delete records"),
        ],
        features=["follower fetching", "small limits", "high sequence numbers"],
        aims=[
            *_at("leader", "Produce", "unreplicated", "leader-elected", "isr-grows", "isr-shrinks"),
            *_at("follower", "Produce", "unreplicated"),
            *_at("followers", "unreplicated"),
            *_at("controller", "Produce"),
            *_at("receiver", "AlterPartition", "truncation"),
        ],
        held=["Produce"],
        held_of_brokers=["Fetch", "AlterPartition"],
        misbehaving=["pipelines", "records", "stale brokers", "invalid requests"],
    ),
    "log": Subsystem(
        operations=[*["writer", "transactor-1"] * 3, "read uncommitted", "offsets by time", "delete records"],
        features=["codecs", "small limits", "high sequence numbers"],
        aims=[
            *_at("receiver", "Produce", "sync", "segment-rolled", "checkpoint", "producer-snapshot"),
            *_at("receiver", "cleaning", "swap", "segment-removed", "recovering"),
            *_at("follower", "Produce", "unreplicated"),
        ],
        held=["Produce"],
        held_of_brokers=["Fetch"],
        misbehaving=["records", "pipelines", "competing transactions"],
        cleanups=["compaction", "compaction", "retention"],
    ),
    "controller": Subsystem(
        operations=["writer", CONFIGURE, CONFIGURE, "reassignments", "preferred elections", "added partitions"],
        features=["small limits"],
        aims=[
            *_at("controller", "metadata-appended", "Produce"),
            *_at("receiver", "metadata-sync", "candidate", "vote", "controller-elected", "controller-active"),
            *_at("receiver", "broker-fenced", "metadata-snapshot"),
        ],
        held=["Produce"],
        held_of_brokers=["Fetch", "Vote", "BeginQuorumEpoch", "BrokerHeartbeat"],
        misbehaving=["topics", "competing admins", "configs", "invalid requests", "stale brokers", "descriptions"],
    ),
    "groups": Subsystem(
        operations=["writer", "reader-1", "reader-2", DISTURB],
        features=["static members", "commit metadata", "old versions"],
        aims=[
            *_at("coordinator", "OffsetCommit", "OffsetFetch", "JoinGroup", "SyncGroup", "ConsumerGroupHeartbeat"),
            *_at("leader", "group-record"),
            *_at("receiver", "loading"),
        ],
        held=[*["JoinGroup", "SyncGroup"] * 2, "OffsetCommit", "OffsetFetch", "Heartbeat", "ConsumerGroupHeartbeat"],
        held_of_brokers=["Fetch"],
        misbehaving=["competing members", "changing members", "offsets", "invalid requests", "descriptions"],
        cleanups=["nothing"],
        partitions=2,
        writes_of_coordinators=[*_at("leader", "group-record"), *_at("coordinator", "JoinGroup", "OffsetCommit")],
    ),
    "transactions": Subsystem(
        operations=[
            *["transactor-1", "transactor-2"] * 3,
            *("writer", "read uncommitted", "offsets by time", "delete records", DISTURB),
        ],
        features=["old versions", "small limits"],
        aims=[
            *_at("coordinator", "EndTxn", "AddPartitionsToTxn", "InitProducerId"),
            *_at("leader", "Produce", "transaction-record"),
            *_at("receiver", "WriteTxnMarkers", "loading"),
        ],
        held=["EndTxn", "Produce", "InitProducerId"],
        held_of_brokers=["WriteTxnMarkers", "AddPartitionsToTxn"],
        misbehaving=["competing transactions", "stale transactions", "invalid requests", "descriptions"],
        writes_of_coordinators=[*_at("leader", "transaction-record"), *_at("coordinator", "EndTxn")],
    ),
    "share groups": Subsystem(
        operations=[*["writer"] * 3, *["share groups"] * 6, "preferred elections", "delete records"],
        features=["small limits"],
        aims=[*_at("leader", "Produce", "share-record"), *_at("receiver", "loading")],
        held=["Produce"],
        held_of_brokers=["WriteShareGroupState", "ReadShareGroupState"],
        misbehaving=["share members", "changing members", "competing members", "offsets"],
        writes_of_coordinators=_at("leader", "share-record"),
    ),
}
