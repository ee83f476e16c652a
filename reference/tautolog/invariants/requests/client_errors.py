"""Which errors are fatal for Kafka's clients, for each API of producers and consumers.

An error is *fatal* if the Java client, librdkafka, kafka-python or franz-go stops, or gives up a record or a transaction, or raises an
exception that the application does not expect in a rebalance. The table lists the other errors, because each client has a list of those that
it handles, and takes the rest as fatal. That a code is "retriable" in the protocol is not enough: the Java consumer raises an exception if
Heartbeat gets COORDINATOR_LOAD_IN_PROGRESS, or if Fetch gets LEADER_NOT_AVAILABLE.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message


def _codes(names: str) -> frozenset[ErrorCode]:
    return frozenset(ErrorCode[name] for name in names.split())


_MOVED: Final = _codes("NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE")
_COORDINATOR: Final = _MOVED | _codes("COORDINATOR_LOAD_IN_PROGRESS")
_TRANSACTION: Final = _COORDINATOR | _codes("CONCURRENT_TRANSACTIONS")
_NO_TOPIC: Final = _codes("UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID")
_LEADER: Final = _NO_TOPIC | _codes("NOT_LEADER_OR_FOLLOWER REPLICA_NOT_AVAILABLE KAFKA_STORAGE_ERROR")
_READ: Final = _LEADER | _codes("FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE")
_REJOIN: Final = _codes("UNKNOWN_MEMBER_ID ILLEGAL_GENERATION REBALANCE_IN_PROGRESS")
_HEARTBEAT: Final = _COORDINATOR | _codes("UNKNOWN_MEMBER_ID FENCED_MEMBER_EPOCH")
_SHARE_SESSION: Final = _codes("SHARE_SESSION_NOT_FOUND INVALID_SHARE_SESSION_EPOCH SHARE_SESSION_LIMIT_REACHED")

HANDLED: Final[Mapping[int, frozenset[ErrorCode]]] = {
    api_keys.METADATA: _NO_TOPIC | _codes("LEADER_NOT_AVAILABLE REPLICA_NOT_AVAILABLE REBOOTSTRAP_REQUIRED"),
    api_keys.FIND_COORDINATOR: _codes("COORDINATOR_NOT_AVAILABLE"),
    api_keys.PRODUCE: _LEADER | _codes(
        "LEADER_NOT_AVAILABLE REQUEST_TIMED_OUT NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND CONCURRENT_TRANSACTIONS"
    ),
    # A consumer finds a new position after OFFSET_OUT_OF_RANGE.
    api_keys.FETCH: _READ | _codes(
        "OFFSET_OUT_OF_RANGE INCONSISTENT_TOPIC_ID FETCH_SESSION_ID_NOT_FOUND INVALID_FETCH_SESSION_EPOCH "
        "FETCH_SESSION_TOPIC_ID_ERROR"
    ),
    api_keys.LIST_OFFSETS: _READ | _codes("LEADER_NOT_AVAILABLE REQUEST_TIMED_OUT"),
    api_keys.OFFSET_FOR_LEADER_EPOCH: _READ | _codes("LEADER_NOT_AVAILABLE"),
    api_keys.INIT_PRODUCER_ID: _TRANSACTION | _codes("REQUEST_TIMED_OUT"),
    # OPERATION_NOT_ATTEMPTED only accompanies the error of another partition.
    api_keys.ADD_PARTITIONS_TO_TXN: _TRANSACTION | _codes("UNKNOWN_TOPIC_OR_PARTITION OPERATION_NOT_ATTEMPTED"),
    api_keys.ADD_OFFSETS_TO_TXN: _TRANSACTION | _codes("UNKNOWN_TOPIC_OR_PARTITION REQUEST_TIMED_OUT"),
    api_keys.END_TXN: _TRANSACTION,
    # A member that has lost its partitions aborts and goes on. But REBALANCE_IN_PROGRESS stops the Java producer.
    api_keys.TXN_OFFSET_COMMIT: _TRANSACTION | _NO_TOPIC | _codes(
        "REQUEST_TIMED_OUT UNKNOWN_MEMBER_ID ILLEGAL_GENERATION STALE_MEMBER_EPOCH"
    ),
    api_keys.JOIN_GROUP: _COORDINATOR | _codes("UNKNOWN_MEMBER_ID MEMBER_ID_REQUIRED REBALANCE_IN_PROGRESS"),
    api_keys.SYNC_GROUP: _MOVED | _REJOIN,
    api_keys.HEARTBEAT: _MOVED | _REJOIN,
    api_keys.OFFSET_COMMIT: _COORDINATOR | _NO_TOPIC | _REJOIN | _codes("REQUEST_TIMED_OUT STALE_MEMBER_EPOCH"),
    api_keys.OFFSET_FETCH: _COORDINATOR | _codes("UNSTABLE_OFFSET_COMMIT UNKNOWN_MEMBER_ID STALE_MEMBER_EPOCH UNKNOWN_TOPIC_ID"),
    api_keys.CONSUMER_GROUP_HEARTBEAT: _HEARTBEAT,
    api_keys.SHARE_GROUP_HEARTBEAT: _HEARTBEAT,
    api_keys.STREAMS_GROUP_HEARTBEAT: _HEARTBEAT,
    api_keys.SHARE_FETCH: _READ | _SHARE_SESSION | _codes("INCONSISTENT_TOPIC_ID"),
}  # fmt: skip
"""By API key: the errors after which all four clients try again, or join again. LeaveGroup and acknowledgements of share groups are missing,
because a client goes on after each of their errors."""

_HANDLED_SINCE: Final = {(api_keys.PRODUCE, ErrorCode.CONCURRENT_TRANSACTIONS): 12}
"""Clients that use older versions do not know this error."""


def is_fatal(key: int, version: int, error: int) -> bool:
    """Whether an error in an answer of this API is fatal for some client. It is False for the APIs that are not in the table."""
    if not error or key not in HANDLED:
        return False
    return error not in HANDLED[key] or version < _HANDLED_SINCE.get((key, ErrorCode(error)), 0)


def errors_of(answer: Message) -> Iterator[int]:
    """The errors of an answer and of its parts, without those of acknowledgements."""
    for name in answer.__slots__:
        value = getattr(answer, name)
        if name in {"error_code", "partition_error_code"} and value:
            yield value
        elif isinstance(value, list) and value and isinstance(value[0], Message):
            for part in value:
                yield from errors_of(part)
