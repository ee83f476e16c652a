"""The records of the metadata log, in Kafka's format (KIP-631).

The value of a record has a frame version, the type of the record, its version and its fields. They are the same as
in Apache Kafka 4.3.0, but only the types that Tautolog writes are here. The types from 100 on are Tautolog's own.
An unknown type or version raises `RecordsError`: a newer Tautolog has written it, and ignoring it would lose metadata.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeAlias, cast

from tautolog.core.metadata.doubts import DOUBTS, Doubts
from tautolog.core.remote.segments import SEGMENT, RemoteSegment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import (
    BOOL,
    BYTES,
    FLOAT64,
    INT8,
    INT16,
    INT32,
    INT32S,
    INT64,
    NULLABLE_STRING,
    STRING,
    UINT16,
    UUID,
    UUIDS,
    Layout,
    array,
)
from tautolog.protocol.records.varint import read_unsigned
from tautolog.protocol.scram import UserScramCredentialRecord

_FRAME_VERSION: Final = 1

SAME_LEADER: Final = -2
"""The `leader` of a change that does not affect the leader and its epoch."""
NO_LEADER: Final = -1
"""The `leader` of a partition without a leader."""


class Endpoint(NamedTuple):
    """The address of a broker's listener. Protocol 0 is PLAINTEXT."""

    name: str
    host: str
    port: int
    security_protocol: int = 0


class SupportedFeature(NamedTuple):
    """The levels of a feature that a broker can work with."""

    name: str
    min_supported_version: int
    max_supported_version: int


class RegisterBrokerRecord(NamedTuple):
    """A broker has started. `broker_epoch` is the offset of this record, so each start has another one."""

    broker_id: int
    incarnation_id: bytes
    broker_epoch: int
    end_points: list[Endpoint]
    features: list[SupportedFeature]
    rack: str | None
    fenced: bool = True
    in_controlled_shutdown: bool = False
    log_dirs: list[bytes] = []  # noqa: RUF012  # never changed
    is_migrating_zk_broker: bool = False


class UnregisterBrokerRecord(NamedTuple):
    """A broker was removed from the cluster."""

    broker_id: int
    broker_epoch: int


class BrokerRegistrationChangeRecord(NamedTuple):
    """A broker was fenced (1) or unfenced (-1), or has begun its controlled shutdown (1). 0 means no change."""

    broker_id: int
    broker_epoch: int
    fenced: int = 0
    in_controlled_shutdown: int = 0


NOT_EARLY: Final = -1
"""The `early_factor` of a topic whose number of replicas somebody has chosen, or is the full default."""


class TopicRecord(NamedTuple):
    """A topic was created. Its partitions follow."""

    name: str
    topic_id: bytes
    early_factor: int = 0
    """The number of replicas, if the topic got fewer than the default only because brokers were lacking.

    Otherwise `NOT_EARLY`. Up to 0.13 it is always 0, and 0.14 has stored 0 in place of `NOT_EARLY`.
    """


class PartitionRecord(NamedTuple):
    """A partition was created, with these replicas and this leader."""

    partition_id: int
    topic_id: bytes
    replicas: list[int]
    isr: list[int]
    leader: int
    leader_epoch: int
    partition_epoch: int
    removing_replicas: list[int] = []  # noqa: RUF012  # never changed
    adding_replicas: list[int] = []  # noqa: RUF012  # never changed
    directories: list[bytes] = []  # noqa: RUF012  # never changed
    leader_recovery_state: int = 0
    eligible_leader_replicas: list[int] | None = None
    last_known_elr: list[int] | None = None
    unclean_epochs: list[int] | None = None


class PartitionChangeRecord(NamedTuple):
    """The changes of a partition.

    A `leader` other than `SAME_LEADER` starts a new leader epoch, even if it is the same broker.
    """

    partition_id: int
    topic_id: bytes
    leader: int = SAME_LEADER
    isr: list[int] | None = None
    replicas: list[int] | None = None
    removing_replicas: list[int] | None = None
    adding_replicas: list[int] | None = None
    leader_recovery_state: int = -1
    eligible_leader_replicas: list[int] | None = None
    last_known_elr: list[int] | None = None
    directories: list[bytes] | None = None


class ConfigRecord(NamedTuple):
    """A config of a resource was set, or removed with None."""

    resource_type: int
    resource_name: str
    name: str
    value: str | None


class RemoveTopicRecord(NamedTuple):
    """A topic and its partitions were deleted."""

    topic_id: bytes


class RemoveUserScramCredentialRecord(NamedTuple):
    """The keys of a user for one SCRAM mechanism were deleted."""

    name: str
    mechanism: int


class FeatureLevelRecord(NamedTuple):
    """A feature of the cluster is at this level."""

    name: str
    feature_level: int


class ProducerIdsRecord(NamedTuple):
    """Producer ids below `next_producer_id` have been given to brokers, in blocks."""

    broker_id: int
    broker_epoch: int
    next_producer_id: int


class QuotaPart(NamedTuple):
    """A part of the name of an entity with quotas, such as a user or a client id. None means the default."""

    entity_type: str
    entity_name: str | None


class ClientQuotaRecord(NamedTuple):
    """A quota of an entity was set or removed."""

    entity: list[QuotaPart]
    key: str
    value: float
    remove: bool = False


class AccessControlEntryRecord(NamedTuple):
    """An ACL was created."""

    acl_id: bytes
    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int


class RemoveAccessControlEntryRecord(NamedTuple):
    """An ACL was deleted."""

    acl_id: bytes


class RemoteLogRecord(NamedTuple):
    """A partition has more remote segments, and begins at `start_offset`. The fields are those of `RemoteLog`; its epochs only grow."""

    topic_id: bytes
    partition_id: int
    start_offset: int
    segments: list[RemoteSegment]
    removed_below_epoch: int = 0
    unknown_below_epoch: int = 0


class RemoteRemovalRecord(NamedTuple):
    """A topic was deleted or has switched tiered storage off, so its objects must be removed. Or that is `done`."""

    topic_id: bytes
    name: str
    offset: int
    """Where this happened in the metadata log."""
    done: bool = False


class PartitionDoubtsRecord(NamedTuple):
    """A partition has these doubts. Its leader epoch is at least `leader_epoch`, which is set only right before an election."""

    topic_id: bytes
    partition_id: int
    doubts: Doubts
    leader_epoch: int = -1


class StoreClaimRecord(NamedTuple):
    """The newest claim of this cluster in its object store (`tautolog.core.remote.claims`)."""

    name: bytes
    """Names the object."""
    holder: bytes
    """Identifies the holder of the claim. A new random value is drawn for the first claim, and for each adoption of the store."""
    number: int
    token: bytes
    offset: int
    """Where the claim was drawn in the metadata log."""
    previous: bytes
    """The digest of the object that it replaces."""
    interval_ms: int
    state: int
    node_id: int
    """The controller that has written this."""


MetadataRecord: TypeAlias = (
    RegisterBrokerRecord
    | UnregisterBrokerRecord
    | BrokerRegistrationChangeRecord
    | TopicRecord
    | PartitionRecord
    | PartitionChangeRecord
    | ConfigRecord
    | AccessControlEntryRecord
    | RemoveAccessControlEntryRecord
    | RemoveTopicRecord
    | UserScramCredentialRecord
    | RemoveUserScramCredentialRecord
    | FeatureLevelRecord
    | ProducerIdsRecord
    | ClientQuotaRecord
    | RemoteLogRecord
    | RemoteRemovalRecord
    | StoreClaimRecord
    | PartitionDoubtsRecord
)

_ENDPOINT: Final = Layout(Endpoint, {"name": STRING, "host": STRING, "port": UINT16, "security_protocol": INT16})
_FEATURE: Final = Layout(
    SupportedFeature, {"name": STRING, "min_supported_version": INT16, "max_supported_version": INT16}
)

_QUOTA_PART: Final = Layout(QuotaPart, {"entity_type": STRING, "entity_name": NULLABLE_STRING})

_LAYOUTS: Final[dict[type, tuple[int, int, Layout[Any]]]] = {
    RegisterBrokerRecord: (
        0,
        3,
        Layout(
            RegisterBrokerRecord,
            {
                "broker_id": INT32,
                "is_migrating_zk_broker": BOOL,
                "incarnation_id": UUID,
                "broker_epoch": INT64,
                "end_points": array(_ENDPOINT.kind),
                "features": array(_FEATURE.kind),
                "rack": NULLABLE_STRING,
                "fenced": BOOL,
                "in_controlled_shutdown": BOOL,
            },
            {0: ("log_dirs", UUIDS)},
        ),
    ),
    UnregisterBrokerRecord: (1, 0, Layout(UnregisterBrokerRecord, {"broker_id": INT32, "broker_epoch": INT64})),
    TopicRecord: (2, 0, Layout(TopicRecord, {"name": STRING, "topic_id": UUID}, {100: ("early_factor", INT16)})),
    PartitionRecord: (
        3,
        2,
        Layout(
            PartitionRecord,
            {
                "partition_id": INT32,
                "topic_id": UUID,
                "replicas": INT32S,
                "isr": INT32S,
                "removing_replicas": INT32S,
                "adding_replicas": INT32S,
                "leader": INT32,
                "leader_epoch": INT32,
                "partition_epoch": INT32,
                "directories": UUIDS,
            },
            {
                0: ("leader_recovery_state", INT8),
                1: ("eligible_leader_replicas", INT32S),
                2: ("last_known_elr", INT32S),
                100: ("unclean_epochs", INT32S),  # not in Kafka
            },
        ),
    ),
    ConfigRecord: (
        4,
        0,
        Layout(
            ConfigRecord, {"resource_type": INT8, "resource_name": STRING, "name": STRING, "value": NULLABLE_STRING}
        ),
    ),
    PartitionChangeRecord: (
        5,
        2,
        Layout(
            PartitionChangeRecord,
            {"partition_id": INT32, "topic_id": UUID},
            {
                0: ("isr", INT32S),
                1: ("leader", INT32),
                2: ("replicas", INT32S),
                3: ("removing_replicas", INT32S),
                4: ("adding_replicas", INT32S),
                5: ("leader_recovery_state", INT8),
                6: ("eligible_leader_replicas", INT32S),
                7: ("last_known_elr", INT32S),
                8: ("directories", UUIDS),
            },
        ),
    ),
    RemoveTopicRecord: (9, 0, Layout(RemoveTopicRecord, {"topic_id": UUID})),
    UserScramCredentialRecord: (
        11,
        0,
        Layout(
            UserScramCredentialRecord,
            {
                "name": STRING,
                "mechanism": INT8,
                "salt": BYTES,
                "stored_key": BYTES,
                "server_key": BYTES,
                "iterations": INT32,
            },
        ),
    ),
    RemoveUserScramCredentialRecord: (
        22,
        0,
        Layout(RemoveUserScramCredentialRecord, {"name": STRING, "mechanism": INT8}),
    ),
    FeatureLevelRecord: (12, 0, Layout(FeatureLevelRecord, {"name": STRING, "feature_level": INT16})),
    ClientQuotaRecord: (
        14,
        0,
        Layout(ClientQuotaRecord, {"entity": array(_QUOTA_PART.kind), "key": STRING, "value": FLOAT64, "remove": BOOL}),
    ),
    ProducerIdsRecord: (
        15,
        0,
        Layout(ProducerIdsRecord, {"broker_id": INT32, "broker_epoch": INT64, "next_producer_id": INT64}),
    ),
    BrokerRegistrationChangeRecord: (
        17,
        2,
        Layout(
            BrokerRegistrationChangeRecord,
            {"broker_id": INT32, "broker_epoch": INT64},
            {0: ("fenced", INT8), 1: ("in_controlled_shutdown", INT8)},
        ),
    ),
    AccessControlEntryRecord: (
        18,
        0,
        Layout(
            AccessControlEntryRecord,
            {
                "acl_id": UUID,
                "resource_type": INT8,
                "resource_name": STRING,
                "pattern_type": INT8,
                "principal": STRING,
                "host": STRING,
                "operation": INT8,
                "permission_type": INT8,
            },
        ),
    ),
    RemoveAccessControlEntryRecord: (19, 0, Layout(RemoveAccessControlEntryRecord, {"acl_id": UUID})),
    RemoteLogRecord: (
        100,
        0,
        Layout(
            RemoteLogRecord,
            {"topic_id": UUID, "partition_id": INT32, "start_offset": INT64, "segments": array(SEGMENT.kind)},
            {0: ("removed_below_epoch", INT32), 1: ("unknown_below_epoch", INT32)},
        ),
    ),
    PartitionDoubtsRecord: (
        102,
        0,
        Layout(
            PartitionDoubtsRecord,
            {"topic_id": UUID, "partition_id": INT32, "doubts": DOUBTS.kind, "leader_epoch": INT32},
        ),
    ),
    StoreClaimRecord: (
        118,
        0,
        Layout(
            StoreClaimRecord,
            {
                "name": UUID,
                "holder": UUID,
                "number": INT64,
                "token": UUID,
                "offset": INT64,
                "previous": UUID,
                "interval_ms": INT32,
                "state": INT8,
                "node_id": INT32,
            },
        ),
    ),
    RemoteRemovalRecord: (
        101,
        0,
        Layout(RemoteRemovalRecord, {"topic_id": UUID, "name": STRING, "offset": INT64, "done": BOOL}),
    ),
}
_BY_TYPE: Final = {(kind, version): layout for kind, version, layout in _LAYOUTS.values()}

# When a topic is created or a broker is fenced, thousands of records differ only in their first two fields, which name the partition.
# So the other fields are encoded and decoded once. Such records share their lists, and nobody changes those.
_OF_PARTITIONS: Final = _LAYOUTS[PartitionRecord][2], _LAYOUTS[PartitionChangeRecord][2]
_NAME_BYTES: Final = 4 + 16


@lru_cache(maxsize=1024)
def _encoded_state(make: Any, *fields: Any) -> bytes:
    record = make(0, bytes(16), *[list(one) if type(one) is tuple else one for one in fields])
    return _LAYOUTS[make][2].encode(record)[_NAME_BYTES:]


@lru_cache(maxsize=1024)
def _decoded_state(layout: Layout[Any], state: bytes) -> Any:
    return layout.decode(bytes(_NAME_BYTES) + state)


def encode(record: MetadataRecord) -> bytes:
    """Return the record as a value for the log."""
    kind, version, layout = _LAYOUTS[type(record)]
    out = bytearray((_FRAME_VERSION, kind, version))
    if isinstance(record, (PartitionRecord, PartitionChangeRecord)):
        INT32.write(out, record.partition_id)
        UUID.write(out, record.topic_id)
        key: list[Any] = [type(record), *[tuple(one) if type(one) is list else one for one in record[2:]]]
        out += _encoded_state(*key)
    else:
        layout.write(out, record)
    return bytes(out)


def decode(value: Buffer | None) -> MetadataRecord:
    """Decode a record. Raises `RecordsError`."""
    if value is None:
        raise RecordsError("a metadata record has no value")
    frame, position = read_unsigned(value, 0)
    kind, position = read_unsigned(value, position)
    version, position = read_unsigned(value, position)
    if frame != _FRAME_VERSION:
        raise RecordsError(f"metadata frame version {frame} is not known here")
    layout = _BY_TYPE.get((kind, version))
    if layout is None:
        raise RecordsError(f"metadata record type {kind} version {version} is not known here")
    if layout in _OF_PARTITIONS:
        partition_id, position = INT32.read(value, position)
        topic_id, position = UUID.read(value, position)
        alike = _decoded_state(layout, bytes(value[position:]))
        return cast("MetadataRecord", alike._make((partition_id, topic_id, *alike[2:])))
    return cast("MetadataRecord", layout.read(value, position)[0])
