"""CompareNodes: generated from `protocol/schemas/compare_nodes.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class CompareNodesRequest(Message):
    """Key 10008, versions 0-0."""

    node_id: int = 0
    founding_id: str = ""
    process_id: bytes = ZERO_UUID
    host: str = ""
    port: int = 0
    is_second: bool = False
    metadata_conflict: str = ""


class NodeProblem(Message):
    """Part of CompareNodesResponse."""

    kind: str = ""
    text: str = ""
    advice: str = ""


class ClockJump(Message):
    """Part of CompareNodesResponse."""

    end_ms: int = 0
    length_ms: int = 0


class CompareNodesResponse(Message):
    """Key 10008, versions 0-0."""

    node_id: int = 0
    cluster_id: str = ""
    founding_id: str = ""
    process_id: bytes = ZERO_UUID
    is_second: bool = False
    is_registered: bool = False
    running_ms: int = 0
    wall_ms: int = 0
    clock_is_steady: bool = False
    committed_epoch: int = 0
    committed_offset: int = 0
    problems: list[NodeProblem] = NEW
    lost_directories: list[bytes] = NEW
    release: int = 14
    clock_since_ms: int = 9223372036854775807
    clock_jumps: list[ClockJump] = NEW
