"""StreamsGroupTopologyDescriptionUpdate: generated from `protocol/schemas/streams_group_topology_description_update.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class TopologyDescriptionNode(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    name: str = ""
    node_type: int = 0
    source_topics: list[str] = NEW
    sink_topic: str | None = None
    stores: list[str] = NEW
    successors: list[str] = NEW


class TopologyDescriptionSubtopology(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    subtopology_id: str = ""
    nodes: list[TopologyDescriptionNode] = NEW


class TopologyDescriptionGlobalStore(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    source: TopologyDescriptionNode = NEW
    processor: TopologyDescriptionNode = NEW


class TopologyDescription(Message):
    """Part of StreamsGroupTopologyDescriptionUpdateRequest."""

    subtopologies: list[TopologyDescriptionSubtopology] = NEW
    global_stores: list[TopologyDescriptionGlobalStore] = NEW


class StreamsGroupTopologyDescriptionUpdateRequest(Message):
    """Key 93, versions 0-0."""

    group_id: str = ""
    member_id: str = ""
    topology_epoch: int = 0
    topology_description: TopologyDescription = NEW


class StreamsGroupTopologyDescriptionUpdateResponse(Message):
    """Key 93, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
