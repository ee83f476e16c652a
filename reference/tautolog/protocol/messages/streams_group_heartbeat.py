"""StreamsGroupHeartbeat: generated from `protocol/schemas/streams_group_heartbeat.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class KeyValue(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    key: str = ""
    value: str = ""


class TopicInfo(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    name: str = ""
    partitions: int = 0
    replication_factor: int = 0
    topic_configs: list[KeyValue] = NEW


class CopartitionGroup(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    source_topics: list[int] = NEW
    source_topic_regex: list[int] = NEW
    repartition_source_topics: list[int] = NEW


class Subtopology(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    subtopology_id: str = ""
    source_topics: list[str] = NEW
    source_topic_regex: list[str] = NEW
    state_changelog_topics: list[TopicInfo] = NEW
    repartition_sink_topics: list[str] = NEW
    repartition_source_topics: list[TopicInfo] = NEW
    copartition_groups: list[CopartitionGroup] = NEW


class Topology(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    epoch: int = 0
    subtopologies: list[Subtopology] = NEW


class StreamsGroupHeartbeatRequestTaskIds(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    subtopology_id: str = ""
    partitions: list[int] = NEW


class StreamsGroupHeartbeatRequestEndpoint(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    host: str = ""
    port: int = 0


class TaskOffset(Message):
    """Part of StreamsGroupHeartbeatRequest."""

    subtopology_id: str = ""
    partition: int = 0
    offset: int = 0


class StreamsGroupHeartbeatRequest(Message):
    """Key 88, versions 0-1."""

    group_id: str = ""
    member_id: str = ""
    member_epoch: int = 0
    endpoint_information_epoch: int = 0
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    topology: Topology | None = None
    active_tasks: list[StreamsGroupHeartbeatRequestTaskIds] | None = None
    standby_tasks: list[StreamsGroupHeartbeatRequestTaskIds] | None = None
    warmup_tasks: list[StreamsGroupHeartbeatRequestTaskIds] | None = None
    process_id: str | None = None
    user_endpoint: StreamsGroupHeartbeatRequestEndpoint | None = None
    client_tags: list[KeyValue] | None = None
    task_offsets: list[TaskOffset] | None = None
    task_end_offsets: list[TaskOffset] | None = None
    shutdown_application: bool = False


class Status(Message):
    """Part of StreamsGroupHeartbeatResponse."""

    status_code: int = 0
    status_detail: str = ""


class StreamsGroupHeartbeatResponseTaskIds(Message):
    """Part of StreamsGroupHeartbeatResponse."""

    subtopology_id: str = ""
    partitions: list[int] = NEW


class StreamsGroupHeartbeatResponseEndpoint(Message):
    """Part of StreamsGroupHeartbeatResponse."""

    host: str = ""
    port: int = 0


class TopicPartition(Message):
    """Part of StreamsGroupHeartbeatResponse."""

    topic: str = ""
    partitions: list[int] = NEW


class EndpointToPartitions(Message):
    """Part of StreamsGroupHeartbeatResponse."""

    user_endpoint: StreamsGroupHeartbeatResponseEndpoint = NEW
    active_partitions: list[TopicPartition] = NEW
    standby_partitions: list[TopicPartition] = NEW


class StreamsGroupHeartbeatResponse(Message):
    """Key 88, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    member_id: str = ""
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    acceptable_recovery_lag_legacy: int = 0
    task_offset_interval_ms: int = 0
    acceptable_recovery_lag: int = -1
    status: list[Status] | None = NEW
    active_tasks: list[StreamsGroupHeartbeatResponseTaskIds] | None = None
    standby_tasks: list[StreamsGroupHeartbeatResponseTaskIds] | None = None
    warmup_tasks: list[StreamsGroupHeartbeatResponseTaskIds] | None = None
    topology_description_required: bool = False
    endpoint_information_epoch: int = 0
    partitions_by_user_endpoint: list[EndpointToPartitions] | None = None
