"""Builds the requests that operators and tests send most often, each for one topic or one partition.

A request names its topic in both ways, so it fits each version if the caller gives the `topic_id`. `fields` are more fields of the request.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from tautolog.core.configs.definitions import Resource
from tautolog.protocol.messages import alter_partition_reassignments as moving
from tautolog.protocol.messages import create_partitions as growing
from tautolog.protocol.messages import create_topics as creating
from tautolog.protocol.messages import delete_records as deleting
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages import offset_commit as committing
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

_SET, _DELETE = 0, 1
_MIB: Final = 1 << 20


def produce(topic: str, records: Any, index: int = 0, *, topic_id: bytes = ZERO_UUID, **fields: Any) -> ProduceRequest:
    """Append record batches. By default it waits for all in-sync replicas, for one second."""
    data = TopicProduceData(topic, topic_id, [PartitionProduceData(index, records)])
    fields = {"acks": -1, "timeout_ms": 1000} | fields
    return ProduceRequest(topic_data=[data], **fields)


def fetch(
    topic: str,
    offset: int = 0,
    index: int = 0,
    *,
    topic_id: bytes = ZERO_UUID,
    epoch: int = -1,
    last_epoch: int = -1,
    limit: int = _MIB,
    **fields: Any,
) -> FetchRequest:
    """Read up to `limit` bytes. By default it is a consumer's, has no session, and does not wait."""
    wanted = FetchPartition(index, epoch, offset, last_epoch, -1, limit)
    return FetchRequest(topics=[FetchTopic(topic, topic_id, [wanted])], **fields)


def list_offsets(topic: str, timestamp: int, index: int = 0, *, epoch: int = -1, **fields: Any) -> ListOffsetsRequest:
    """Ask for the offset of a time, as a consumer."""
    topics = [ListOffsetsTopic(topic, [ListOffsetsPartition(index, epoch, timestamp)])]
    return ListOffsetsRequest(topics=topics, **{"replica_id": -1} | fields)


def delete_records(topic: str, offset: int, index: int = 0, *, timeout_ms: int = 1000) -> deleting.DeleteRecordsRequest:
    """Delete the records below an offset."""
    topics = [deleting.DeleteRecordsTopic(topic, [deleting.DeleteRecordsPartition(index, offset)])]
    return deleting.DeleteRecordsRequest(topics, timeout_ms)


def commit_offset(group: str, topic: str, offset: int, index: int = 0, **fields: Any) -> committing.OffsetCommitRequest:
    """Commit an offset, by default as no member of the group."""
    partitions = [committing.OffsetCommitRequestPartition(index, offset)]
    topics = [committing.OffsetCommitRequestTopic(topic, partitions=partitions)]
    return committing.OffsetCommitRequest(group, topics=topics, **fields)


def create_topic(
    name: str,
    partitions: int = 1,
    configs: Mapping[str, str] | None = None,
    *,
    replication_factor: int = -1,
    assignments: Sequence[creating.CreatableReplicaAssignment] = (),
    **fields: Any,
) -> creating.CreateTopicsRequest:
    """Create a topic, by default with the replication factor of the brokers' configs."""
    entries = [creating.CreatableTopicConfig(*entry) for entry in (configs or {}).items()]
    topic = creating.CreatableTopic(name, partitions, replication_factor, list(assignments), entries)
    return creating.CreateTopicsRequest([topic], **fields)


def place_topic(
    name: str, replicas: Sequence[Sequence[int]], configs: Mapping[str, str] | None = None, **fields: Any
) -> creating.CreateTopicsRequest:
    """Create a topic with one partition for each list of replicas."""
    assignments = [creating.CreatableReplicaAssignment(index, list(one)) for index, one in enumerate(replicas)]
    return create_topic(name, -1, configs, assignments=assignments, **fields)


def delete_topic(name: str, *, timeout_ms: int = 30_000) -> DeleteTopicsRequest:
    """Delete a topic by its name."""
    return DeleteTopicsRequest([DeleteTopicState(name)], [name], timeout_ms)


def create_partitions(
    name: str, count: int, replicas: list[list[int]] | None = None, *, timeout_ms: int = 30_000
) -> growing.CreatePartitionsRequest:
    """Let a topic have `count` partitions. `replicas` are those of the new ones."""
    assignments = None if replicas is None else [growing.CreatePartitionsAssignment(one) for one in replicas]
    return growing.CreatePartitionsRequest([growing.CreatePartitionsTopic(name, count, assignments)], timeout_ms)


def reassign(
    name: str, index: int, replicas: list[int] | None, **fields: Any
) -> moving.AlterPartitionReassignmentsRequest:
    """Move a partition, or cancel its move with None."""
    topic = moving.ReassignableTopic(name, [moving.ReassignablePartition(index, replicas)])
    return moving.AlterPartitionReassignmentsRequest(topics=[topic], **fields)


def alter_configs(
    name: str, configs: Mapping[str, object], kind: int = Resource.TOPIC, **fields: Any
) -> altering.IncrementalAlterConfigsRequest:
    """Set configs of a resource, or delete them with None."""
    changes = [
        altering.AlterableConfig(key, _DELETE, None)
        if value is None
        else altering.AlterableConfig(key, _SET, str(value))
        for key, value in configs.items()
    ]
    return altering.IncrementalAlterConfigsRequest([altering.AlterConfigsResource(kind, name, changes)], **fields)
