"""Lists, describes, resets and deletes groups of all types. A refusal of the cluster raises `Failed`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from tautolog.client import positions
from tautolog.client.cluster import TIMEOUT_SECONDS, Cluster, is_temporary, with_retries
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.positions import Position
from tautolog.client.protocol import LATEST, Api
from tautolog.client.reading import groups, partitions
from tautolog.common.text import count
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_share_group_offsets as share
from tautolog.protocol.messages import api_keys

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, TopicPartition

ALTER_SHARE_OFFSETS: Final = Api(api_keys.ALTER_SHARE_GROUP_OFFSETS, 0, 0)


def by_name(admin: KafkaAdminClient) -> dict[str, dict[str, Any]]:
    """Return the state, the type and the protocol of each group, ordered by name."""
    found = with_retries(admin.list_groups)
    return {entry["group_id"]: entry for entry in sorted(found, key=lambda entry: str(entry["group_id"]))}


def describe(link: Link, name: str) -> dict[str, Any]:
    """Return the members of a group, and its offset and lag in each partition."""
    found = _read(link, name)
    if found is None:
        raise Failed(link.cluster.refusal(f"group {name}", ErrorCode.GROUP_ID_NOT_FOUND, None))
    leaders = partitions.leaders(link.metadata(sorted({topic for topic, _ in found.offsets})))
    return found.document(partitions.offsets(link, leaders, LATEST))


def reset(
    admin: KafkaAdminClient, link: Link, name: str, wanted: list[TopicPartition], position: Position, *, dry_run: bool
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Move a group without members to a position. Return its offsets before and after."""
    found = _read_empty(link, name)
    starts, ends = positions.bounds(admin, wanted)
    offsets = positions.resolve(admin, position, starts, ends)
    if not dry_run and found is not None and found.type == "share":
        _set_start_offsets(link, found, offsets)
    elif not dry_run:
        _commit(admin, link.cluster, name, offsets)
    return {} if found is None else found.offsets, offsets


def delete(admin: KafkaAdminClient, cluster: Cluster, names: Sequence[str]) -> tuple[list[str], list[str]]:
    """Delete groups without members. Return the deleted ones, and a message for each other one."""
    from kafka import errors

    results = with_retries(lambda: admin.delete_groups(list(names)))
    deleted, refusals = [], []
    for name in names:
        result = results.get(name, "OK")
        if result == "OK":
            deleted.append(name)
        else:
            code = getattr(getattr(errors, result, None), "errno", int(ErrorCode.UNKNOWN_SERVER_ERROR))
            refusals.append(cluster.refusal(f"group {name}", code, None))
    return deleted, refusals


def _read(link: Link, name: str) -> groups.Group | None:
    """Return a group with its members and offsets, or None if it does not exist."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        listed, error = groups.listed(link, [broker.node_id for broker in link.metadata([]).brokers])
        found = next((groups.read(link, one) for one in listed if one.name == name), None)
        error = error if found is None else found.error
        if not error:
            return found
        if not is_temporary(error) or time.monotonic() > deadline:
            raise Failed(link.cluster.refusal(f"group {name}", error, None))
        time.sleep(0.1)


def _read_empty(link: Link, name: str) -> groups.Group | None:
    """Like `_read`, but fail if the group has members."""
    found = _read(link, name)
    if found is not None and (found.members or found.state.lower() not in {"empty", "dead"}):
        number = count(len(found.members), "active member") if found.members else "active members"
        raise Failed(f"group {name} on {link.cluster} has {number}: stop them before you reset its offsets")
    return found


def _commit(admin: KafkaAdminClient, cluster: Cluster, name: str, offsets: dict[TopicPartition, int]) -> None:
    from kafka import OffsetAndMetadata

    entries = {partition: OffsetAndMetadata(offset, "", None) for partition, offset in offsets.items()}
    for partition, error in with_retries(lambda: admin.alter_group_offsets(name, entries)).items():
        if error.errno:
            raise Failed(cluster.refusal(f"offset of {partition.topic}:{partition.partition}", error.errno, None))


def _set_start_offsets(link: Link, found: groups.Group, offsets: dict[TopicPartition, int]) -> None:
    topics: dict[str, list[share.AlterShareGroupOffsetsRequestPartition]] = {}
    for (topic, index), offset in offsets.items():
        topics.setdefault(topic, []).append(share.AlterShareGroupOffsetsRequestPartition(index, offset))
    wanted = [share.AlterShareGroupOffsetsRequestTopic(*item) for item in topics.items()]
    answer = link.ask(found.coordinator, ALTER_SHARE_OFFSETS, share.AlterShareGroupOffsetsRequest(found.name, wanted))
    link.cluster.check(f"group {found.name}", answer, *(part for one in answer.responses for part in one.partitions))
