"""StreamsGroupTopologyDescriptionUpdate: generated from `wire/schemas/streams_group_topology_description_update.schema`; do not edit."""

from __future__ import annotations

from tautolog.core.messages._base import NEW, Message


class TopologyDescriptionNode(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    __slots__ = ("name", "node_type", "source_topics", "sink_topic", "stores", "successors")

    def __init__(
        self,
        name: str = "",
        node_type: int = 0,
        source_topics: list[str] = NEW,
        sink_topic: str | None = None,
        stores: list[str] = NEW,
        successors: list[str] = NEW,
    ) -> None:
        self.name = name
        self.node_type = node_type
        self.source_topics: list[str] = [] if source_topics is NEW else source_topics
        self.sink_topic = sink_topic
        self.stores: list[str] = [] if stores is NEW else stores
        self.successors: list[str] = [] if successors is NEW else successors


class TopologyDescriptionSubtopology(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    __slots__ = ("subtopology_id", "nodes")

    def __init__(
        self,
        subtopology_id: str = "",
        nodes: list[TopologyDescriptionNode] = NEW,
    ) -> None:
        self.subtopology_id = subtopology_id
        self.nodes: list[TopologyDescriptionNode] = [] if nodes is NEW else nodes


class TopologyDescriptionGlobalStore(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    __slots__ = ("source", "processor")

    def __init__(
        self,
        source: TopologyDescriptionNode = NEW,
        processor: TopologyDescriptionNode = NEW,
    ) -> None:
        self.source: TopologyDescriptionNode = TopologyDescriptionNode() if source is NEW else source
        self.processor: TopologyDescriptionNode = TopologyDescriptionNode() if processor is NEW else processor


class TopologyDescription(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    __slots__ = ("subtopologies", "global_stores")

    def __init__(
        self,
        subtopologies: list[TopologyDescriptionSubtopology] = NEW,
        global_stores: list[TopologyDescriptionGlobalStore] = NEW,
    ) -> None:
        self.subtopologies: list[TopologyDescriptionSubtopology] = [] if subtopologies is NEW else subtopologies
        self.global_stores: list[TopologyDescriptionGlobalStore] = [] if global_stores is NEW else global_stores


class StreamsGroupTopologyDescriptionUpdateRequest(Message):
    """Key 93, versions 0-0."""

    __slots__ = ("group_id", "member_id", "topology_epoch", "topology_description")

    def __init__(
        self,
        group_id: str = "",
        member_id: str = "",
        topology_epoch: int = 0,
        topology_description: TopologyDescription = NEW,
    ) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.topology_epoch = topology_epoch
        self.topology_description: TopologyDescription = TopologyDescription() if topology_description is NEW else topology_description


class StreamsGroupTopologyDescriptionUpdateResponse(Message):
    """Key 93, versions 0-0."""

    __slots__ = ("throttle_time_ms", "error_code", "error_message")

    def __init__(
        self,
        throttle_time_ms: int = 0,
        error_code: int = 0,
        error_message: str | None = None,
    ) -> None:
        self.throttle_time_ms = throttle_time_ms
        self.error_code = error_code
        self.error_message = error_message
