"""When a failed request is repeated, and on which connection.

The delay doubles with each failure in a row (KIP-580). Each partition counts its own failures, so that one which is
offline does not slow the others down.

An error that we do not expect may be one of the connection. For example, users of managed clusters report
ILLEGAL_SASL_STATE in ordinary responses once a login has expired. So the next request gets a new connection. If a
heartbeat or a join gets such an error, the worker first leaves its group.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tautolog.client.partition_queue import OF_RECORD
from tautolog.protocol.errors import ErrorCode

LONGEST_BACKOFF_SECONDS = 1.0
"""As `retry.backoff.max.ms` of Kafka's Java client."""
MOVED = {
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.INCONSISTENT_TOPIC_ID,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.OFFSET_NOT_AVAILABLE,
    ErrorCode.REPLICA_NOT_AVAILABLE,
    ErrorCode.UNKNOWN_LEADER_EPOCH,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}
"""The errors that end when the worker gets new metadata. They are part of each election."""
NO_COORDINATOR = ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
MUST_JOIN = ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID
OF_CONNECTION = ErrorCode.ILLEGAL_SASL_STATE, ErrorCode.NETWORK_EXCEPTION, ErrorCode.SASL_AUTHENTICATION_FAILED
"""In an ordinary response, these errors pass with the connection."""
_EXPECTED = {
    *MOVED,
    *MUST_JOIN,
    *NO_COORDINATOR,
    *OF_RECORD,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.MEMBER_ID_REQUIRED,
    ErrorCode.NONE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.OFFSET_OUT_OF_RANGE,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.TOPIC_ALREADY_EXISTS,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
}
_LISTS = "responses", "topics", "results", "groups"


def backoff_seconds(settings: Mapping[str, Any], failures: int = 1) -> float:
    """The delay after this number of failures in a row.

    >>> [backoff_seconds({"retry_backoff_ms": 100}, failures) for failures in (1, 2, 4, 5, 5000)]
    [0.1, 0.2, 0.8, 1.0, 1.0]
    """
    first = max(float(settings["retry_backoff_ms"]), 10.0) / 1000
    return max(first, min(first * 2.0 ** min(failures - 1, 10), LONGEST_BACKOFF_SECONDS))


def has_unexpected_error(response: Any) -> bool:
    """Whether a response has such an error code: as a whole, for a topic or a group, or for a partition."""
    for name in _LISTS:
        for item in getattr(response, name, ()):
            if getattr(item, "error_code", 0) not in _EXPECTED:
                return True
            for partition in getattr(item, "partitions", ()) or getattr(item, "partition_responses", ()):
                if partition.error_code not in _EXPECTED:
                    return True
    return getattr(response, "error_code", 0) not in _EXPECTED
