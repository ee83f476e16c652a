"""Converts a group from one protocol to the other while its members work.

A classic group becomes a consumer group when the first member with the new protocol joins. The others stay members and keep their
partitions, and `classic_members` answers their requests. When the last member with the new protocol leaves, the group becomes a classic group
again. `group.consumer.migration.policy` can forbid this.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.groups.classic.applicant import Applicant
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.classic.subscription import (
    has_user_data,
    owned_by,
    read_assignment,
    topics_of,
    write_assignment,
)
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_member import Assignment, ClassicMember, Subscription
from tautolog.core.groups.group import CONSUMER, LAST_EPOCH
from tautolog.core.groups.records import group_key
from tautolog.core.metadata.image import Image
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_PLAIN_ASSIGNORS: Final = {"range", "roundrobin", "sticky", "cooperative-sticky"}
"""The assignors whose members need only the partitions of an assignment, although some clients add user data."""
_UNKNOWN_TOPICS: Final = 1
"""A hash that the next heartbeat replaces, so that it computes new targets. 0 would be the right hash if no subscribed
topic exists, and a member would then keep the partitions of a topic that it no longer reads."""


def subscription_of(member: ClassicGroupMember | Applicant, topics: Iterable[str]) -> Subscription:
    """Return the subscription of a member that uses the classic protocol in a consumer group."""
    return Subscription(
        member.instance_id,
        None,
        member.client_id,
        member.client_host,
        tuple(sorted(set(topics))),
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        classic=ClassicMember(member.session_timeout_ms, member.protocols),
    )


def upgraded(
    old: ClassicGroup, image: Image, config: BrokerConfig, without: frozenset[Protection] = frozenset()
) -> ConsumerGroup:
    """Return a consumer group with the members and offsets of a classic group. Raises `RecordsError` if this is not possible.

    Each member has the partitions of its last assignment, and those that it may not have revoked. The generation becomes the epoch.
    """
    new = ConsumerGroup(old.group_id, without)
    new.offsets = old.offsets
    # A group that never had a member may have a record, too: the first JoinGroup writes it, and only returns a member id.
    new.unwritten.append((group_key(old.group_id), None))
    if old.is_empty():
        return new
    too_many = len(old.members) >= config.get_int("group.consumer.max.size")
    if (
        old.protocol_type != CONSUMER
        or too_many
        or not 0 <= old.generation <= LAST_EPOCH
        or not _allowed(config, "upgrade")
    ):
        raise RecordsError("the group must stay a classic group")
    unrevoked = _unrevoked(old)
    for member in old.members.values():
        if old.protocol_name not in _PLAIN_ASSIGNORS and has_user_data(member.assignment):
            raise RecordsError("the members need data that only their own assignor can send")  # KAFKA-18134
        topics = topics_of(member.protocols[0][1])
        if topics is None:
            raise RecordsError("the subscription of a member cannot be read")
        given = [
            (image.topics[name].topic_id, index)
            for name, index in (*read_assignment(member.assignment), *unrevoked[member.member_id])
            if name in image.topics and 0 <= index < len(image.topics[name].partitions)
        ]
        if any(partition in new.in_use for partition in given):
            raise RecordsError("two members have the same partition")
        new.set_member(member.member_id, subscription_of(member, topics))
        new.set_target(member.member_id, frozenset(given))
        current = Assignment(old.generation, old.generation, assigned=dict.fromkeys(given, old.generation))
        new.set_assignment(member.member_id, current)
    topics_hash = _UNKNOWN_TOPICS if new.in_use else 0
    new.set_epoch(max(old.generation, 1), topics_hash)  # 0 is the epoch of a member that joins
    new.set_assignment_epoch(old.generation, 0)
    return new


def _unrevoked(group: ClassicGroup) -> dict[str, list[TopicPartition]]:
    """Return the partitions that each member owned when it last joined, and that are in no assignment.

    A cooperative member (KIP-429) reads them until it revokes them, and only its next JoinGroup confirms this.

    Raises `RecordsError` if a subscription lacks this list, as that of kafka-go does. A consumer group would refuse the next JoinGroup of
    such a member, so the group must stay a classic one.
    """
    taken = {partition for member in group.members.values() for partition in read_assignment(member.assignment)}
    unrevoked = {}
    for member_id, member in group.members.items():
        unrevoked[member_id] = [one for one in owned_by(member.protocols[0][1]) if one not in taken]
        taken.update(unrevoked[member_id])
    return unrevoked


def can_downgrade(group: ConsumerGroup, config: BrokerConfig) -> bool:
    """Return whether all members use the classic protocol, and the group may become a classic group."""
    return (
        0 < len(group.members) <= config.get_int("group.max.size")
        and group.has_only_classic_members()
        and _allowed(config, "downgrade")
    )


def downgraded(group: ConsumerGroup, image: Image, wall_ms: int) -> ClassicGroup:
    """Return a classic group with the members and offsets of a consumer group. The epoch becomes the generation."""
    new = ClassicGroup(group.group_id, wall_ms)
    new.offsets = group.offsets
    for member_id, member in group.members.items():
        assert member.classic is not None
        current = group.assignments[member_id]  # not its target: the group may be converted again before it rebalances
        new.add(
            ClassicGroupMember(
                member_id,
                member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                session_timeout_ms=member.classic.session_timeout_ms,
                rebalance_timeout_ms=member.rebalance_timeout_ms,
                protocols=member.classic.protocols,
                assignment=encoded(member, [*current.assigned, *current.revoking], image),
            ),
            CONSUMER,
        )
    new.generation = group.epoch
    new.leader_id = None  # this tells the next coordinator that the group needs a rebalance
    new.protocol_name = new.select_protocol()
    new.state = GroupState.STABLE
    new.learn_subscription()
    return new


def encoded(member: Subscription, partitions: Iterable[TopicIdPartition], image: Image) -> bytes:
    """Return partitions as the client of a classic member reads them."""
    assert member.classic is not None
    version = int.from_bytes(member.classic.protocols[0][1][:2], "big")
    names = sorted((image.by_id[topic_id].name, index) for topic_id, index in partitions if topic_id in image.by_id)
    return write_assignment(version, names)


def admits_classic(group: ConsumerGroup, applicant: Applicant, config: BrokerConfig) -> bool:
    """Return whether the policy lets this classic member join a consumer group.

    Unlike in Kafka, the classic members of the group may join again, so that a new policy stops no running consumer.
    """
    known = group.members.get(group.static.get(applicant.instance_id or "", applicant.member_id))
    is_classic_member = known is not None and known.classic is not None
    return is_classic_member or _allowed(config, "upgrade") or _allowed(config, "downgrade")


def _allowed(config: BrokerConfig, direction: str) -> bool:
    return config.get_str("group.consumer.migration.policy").lower() in {direction, "bidirectional"}
