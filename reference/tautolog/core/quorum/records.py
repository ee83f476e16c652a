"""The control records of the metadata log, in Kafka's format: leaders, voters, and the begin and end of snapshots."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.runtime.reloading import Part
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import INT16, INT32, INT32S, INT64, STRING, UINT16, UUID, UUIDS, Layout, array
from tautolog.protocol.records.record import Pair, Record

RELOAD_AFTER_EXCEPTION = Part.QUORUM

_KEY: Final = Struct(">hh")


class ControlType(IntEnum):
    """The types of control records in the metadata log, with Kafka's numbers."""

    LEADER_CHANGE = 2
    SNAPSHOT_HEADER = 3
    SNAPSHOT_FOOTER = 4
    KRAFT_VERSION = 5
    KRAFT_VOTERS = 6


class _Id(NamedTuple):
    voter_id: int


class LeaderChange(NamedTuple):
    """A leader begins its epoch. It is the first record that the leader writes."""

    leader_id: int
    voters: list[_Id]
    granting_voters: list[_Id]
    version: int = 0


class VoterEndpoint(NamedTuple):
    """The address of a voter's listener."""

    name: str
    host: str
    port: int


class _Versions(NamedTuple):
    min_supported_version: int = 0
    max_supported_version: int = 1


class Voter(NamedTuple):
    """One voter: a node with its disk. A node that lost its disk has another directory id, and is another voter."""

    voter_id: int
    voter_directory_id: bytes
    endpoints: list[VoterEndpoint]
    kraft_version_feature: _Versions = _Versions()


class VotersRecord(NamedTuple):
    """The whole set of voters, from this record on. `Voters` explains the last three fields, which Kafka does not have."""

    voters: list[Voter]
    version: int = 0
    vacant: list[Voter] = []  # noqa: RUF012  # never changed
    removed: list[int] = []  # noqa: RUF012  # same
    lost: list[bytes] = []  # noqa: RUF012  # same


class KRaftVersion(NamedTuple):
    """The version of the quorum's protocol: 1 lets voters change (KIP-853)."""

    kraft_version: int
    version: int = 0


class FirstBatch(NamedTuple):
    """The first batch of an epoch. It has a timestamp, so its checksum tells two epochs with one number apart."""

    epoch: int
    offset: int
    checksum: str


class SnapshotHeader(NamedTuple):
    """The first record of a snapshot. `epochs` are the last ones of the records that it replaces; Kafka does not have them."""

    last_contained_log_timestamp: int
    version: int = 0
    epochs: list[FirstBatch] = []  # noqa: RUF012  # never changed


class SnapshotFooter(NamedTuple):
    """The last record of a snapshot. Without it, the snapshot is incomplete."""

    version: int = 0


_ID: Final = Layout(_Id, {"voter_id": INT32})
_ENDPOINT: Final = Layout(VoterEndpoint, {"name": STRING, "host": STRING, "port": UINT16})
_VERSIONS: Final = Layout(_Versions, {"min_supported_version": INT16, "max_supported_version": INT16})
_VOTER: Final = Layout(
    Voter,
    {
        "voter_id": INT32,
        "voter_directory_id": UUID,
        "endpoints": array(_ENDPOINT.kind),
        "kraft_version_feature": _VERSIONS.kind,
    },
)
_VOTERS: Final = Layout(
    VotersRecord,
    {"version": INT16, "voters": array(_VOTER.kind)},
    # Kafka's tools skip unknown tags. Kafka gives out its own from 0 on.
    {10_000: ("vacant", array(_VOTER.kind)), 10_001: ("removed", INT32S), 10_002: ("lost", UUIDS)},
)
_EPOCH_START: Final = Layout(FirstBatch, {"epoch": INT32, "offset": INT64, "checksum": STRING})
_SNAPSHOT_HEADER: Final = Layout(
    SnapshotHeader,
    {"version": INT16, "last_contained_log_timestamp": INT64},
    {10_000: ("epochs", array(_EPOCH_START.kind))},
)


def leader_change(leader_id: int, voters: list[int], granting: list[int]) -> Pair:
    """The record that begins a leader's epoch."""
    layout = Layout(
        LeaderChange,
        {"version": INT16, "leader_id": INT32, "voters": array(_ID.kind), "granting_voters": array(_ID.kind)},
    )
    value = LeaderChange(leader_id, [_Id(number) for number in voters], [_Id(number) for number in granting])
    return _key(ControlType.LEADER_CHANGE), layout.encode(value)


def voters_record(voters: VotersRecord) -> Pair:
    """The record that changes the voters."""
    return _key(ControlType.KRAFT_VOTERS), _VOTERS.encode(voters)


def kraft_version(version: int) -> Pair:
    """The record that sets the protocol's version."""
    layout = Layout(KRaftVersion, {"version": INT16, "kraft_version": INT16})
    return _key(ControlType.KRAFT_VERSION), layout.encode(KRaftVersion(version))


def snapshot_header(timestamp: int, epochs: Sequence[FirstBatch]) -> Pair:
    """The record that begins a snapshot. `timestamp` is that of the last record in it."""
    return _key(ControlType.SNAPSHOT_HEADER), _SNAPSHOT_HEADER.encode(SnapshotHeader(timestamp, 0, list(epochs)))


def snapshot_footer() -> Pair:
    """The record that ends a snapshot."""
    return _key(ControlType.SNAPSHOT_FOOTER), Layout(SnapshotFooter, {"version": INT16}).encode(SnapshotFooter())


def control_type(record: Record) -> int:
    """Return the type of a control record."""
    if record.key is None or len(record.key) < _KEY.size:
        raise RecordsError("a control record has no type")
    kind: int = _KEY.unpack_from(record.key)[1]
    return kind


def read_voters(record: Record) -> VotersRecord:
    """Decode the voters in a `KRAFT_VOTERS` record."""
    if record.value is None:
        raise RecordsError("a record of voters has no value")
    return _VOTERS.decode(record.value)


def read_epochs(record: Record) -> list[FirstBatch]:
    """Decode the epochs in a `SNAPSHOT_HEADER` record."""
    return _SNAPSHOT_HEADER.decode(record.value or b"").epochs


def _key(kind: ControlType) -> bytes:
    return _KEY.pack(0, kind)
