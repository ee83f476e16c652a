"""StreamsGroupDescribe: generated from `protocol/schemas/streams_group_describe.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class StreamsGroupDescribeRequest(Message):
    """Key 89, versions 0-1."""

    group_ids: list[str] = NEW
    include_authorized_operations: bool = False
    include_topology_description: bool = False


class KeyValue(Message):
    """Part of StreamsGroupDescribeResponse."""

    key: str = ""
    value: str = ""


class TopicInfo(Message):
    """Part of StreamsGroupDescribeResponse."""

    name: str = ""
    partitions: int = 0
    replication_factor: int = 0
    topic_configs: list[KeyValue] = NEW


class Subtopology(Message):
    """Part of StreamsGroupDescribeResponse."""

    subtopology_id: str = ""
    source_topics: list[str] = NEW
    repartition_sink_topics: list[str] = NEW
    state_changelog_topics: list[TopicInfo] = NEW
    repartition_source_topics: list[TopicInfo] = NEW


class Topology(Message):
    """Part of StreamsGroupDescribeResponse."""

    epoch: int = 0
    subtopologies: list[Subtopology] | None = None


class Endpoint(Message):
    """Part of StreamsGroupDescribeResponse."""

    host: str = ""
    port: int = 0


class TaskOffset(Message):
    """Part of StreamsGroupDescribeResponse."""

    subtopology_id: str = ""
    partition: int = 0
    offset: int = 0


class TaskIds(Message):
    """Part of StreamsGroupDescribeResponse."""

    subtopology_id: str = ""
    partitions: list[int] = NEW


class Assignment(Message):
    """Part of StreamsGroupDescribeResponse."""

    active_tasks: list[TaskIds] = NEW
    standby_tasks: list[TaskIds] = NEW
    warmup_tasks: list[TaskIds] = NEW


class Member(Message):
    """Part of StreamsGroupDescribeResponse."""

    member_id: str = ""
    member_epoch: int = 0
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topology_epoch: int = 0
    process_id: str = ""
    user_endpoint: Endpoint | None = None
    client_tags: list[KeyValue] = NEW
    task_offsets: list[TaskOffset] = NEW
    task_end_offsets: list[TaskOffset] = NEW
    assignment: Assignment = NEW
    target_assignment: Assignment = NEW
    is_classic: bool = False


class TopologyDescriptionNode(Message):
    """Part of StreamsGroupDescribeResponse."""

    name: str = ""
    node_type: int = 0
    source_topics: list[str] = NEW
    sink_topic: str | None = None
    stores: list[str] = NEW
    successors: list[str] = NEW


class TopologyDescriptionSubtopology(Message):
    """Part of StreamsGroupDescribeResponse."""

    subtopology_id: str = ""
    nodes: list[TopologyDescriptionNode] = NEW


class TopologyDescriptionGlobalStore(Message):
    """Part of StreamsGroupDescribeResponse."""

    source: TopologyDescriptionNode = NEW
    processor: TopologyDescriptionNode = NEW


class TopologyDescription(Message):
    """Part of StreamsGroupDescribeResponse."""

    subtopologies: list[TopologyDescriptionSubtopology] = NEW
    global_stores: list[TopologyDescriptionGlobalStore] = NEW


class DescribedGroup(Message):
    """Part of StreamsGroupDescribeResponse."""

    error_code: int = 0
    error_message: str | None = None
    group_id: str = ""
    group_state: str = ""
    group_epoch: int = 0
    assignment_epoch: int = 0
    topology: Topology | None = None
    members: list[Member] = NEW
    authorized_operations: int = -2147483648
    topology_description: TopologyDescription | None = None
    topology_description_status: int = 0
    assignor_name: str | None = None


class StreamsGroupDescribeResponse(Message):
    """Key 89, versions 0-1."""

    throttle_time_ms: int = 0
    groups: list[DescribedGroup] = NEW
