"""A response has a result for each entry of its request, such as each partition.

Otherwise the call of the application for that entry never ends.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.codec import decode_request, encode_request
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID, Message

_PARTITIONS: Final = ("topics.partitions", "topics.partitions")
OF_ANY_KAFKA: Final[dict[int, list[tuple[str, str]]]] = {
    keys.PRODUCE: [("topic_data.partition_data", "responses.partition_responses")],
    keys.LIST_OFFSETS: [_PARTITIONS],
    keys.OFFSET_COMMIT: [_PARTITIONS],
    keys.TXN_OFFSET_COMMIT: [_PARTITIONS],
    keys.OFFSET_FETCH: [("groups", "groups")],
    keys.FIND_COORDINATOR: [("coordinator_keys", "coordinators")],
    keys.CREATE_TOPICS: [("topics", "topics")],
    keys.DELETE_TOPICS: [("topics", "responses"), ("topic_names", "responses")],
    keys.DELETE_GROUPS: [("groups_names", "results")],
    keys.INCREMENTAL_ALTER_CONFIGS: [("resources", "responses")],
}
"""The entries of a request, and the entries of the response that must have a result for each."""
_OF_SIMULATED: Final[dict[int, list[tuple[str, str]]]] = OF_ANY_KAFKA | {
    keys.FETCH: [("topics.partitions", "responses.partitions")],
    keys.METADATA: [("topics", "topics")],
    keys.DELETE_RECORDS: [_PARTITIONS],
    keys.OFFSET_FOR_LEADER_EPOCH: [_PARTITIONS],
    keys.OFFSET_DELETE: [_PARTITIONS],
    keys.OFFSET_FETCH: [
        ("topics.partition_indexes", "topics.partitions"),
        ("groups.topics.partition_indexes", "groups.topics.partitions"),
    ],
    keys.LEAVE_GROUP: [("members", "members")],
    keys.DESCRIBE_GROUPS: [("groups", "groups")],
    keys.CONSUMER_GROUP_DESCRIBE: [("group_ids", "groups")],
    keys.SHARE_GROUP_DESCRIBE: [("group_ids", "groups")],
    keys.ADD_PARTITIONS_TO_TXN: [
        ("v3_and_below_topics.partitions", "results_by_topic_v3_and_below.results_by_partition")
    ],
    keys.WRITE_TXN_MARKERS: [("markers.topics.partition_indexes", "markers.topics.partitions")],
    keys.DESCRIBE_TRANSACTIONS: [("transactional_ids", "transaction_states")],
    keys.DESCRIBE_PRODUCERS: [("topics.partition_indexes", "topics.partitions")],
    keys.CREATE_PARTITIONS: [("topics", "results")],
    keys.ALTER_PARTITION_REASSIGNMENTS: [("topics.partitions", "responses.partitions")],
    keys.ELECT_LEADERS: [("topic_partitions.partitions", "replica_election_results.partition_result")],
    keys.ALTER_CONFIGS: [("resources", "responses")],
    keys.DESCRIBE_CONFIGS: [("resources", "results")],
    keys.SHARE_ACKNOWLEDGE: [("topics.partitions", "responses.partitions")],
    keys.ALTER_SHARE_GROUP_OFFSETS: [("topics.partitions", "responses.partitions")],
    keys.DELETE_SHARE_GROUP_OFFSETS: [("topics", "responses")],
}
"""The further rows have not been tried on each supported version of Apache Kafka."""
_NAMES: Final = (
    *("partition_index", "partition", "partition_id", "index", "name", "topic", "topic_name", "topic_id"),
    *("group_id", "key", "resource_name", "transactional_id", "producer_id", "member_id", "group_instance_id"),
)
"""The fields that can identify an entry. Which ones a response has depends on its version."""


def entries(message: Any, path: str) -> list[Any]:
    """The entries of nested lists, such as `topics.partitions`."""
    found = [message]
    for name in path.split("."):
        found = [entry for parent in found for entry in getattr(parent, name) or ()]
    return found


def without_result(request: Request, response: Any) -> str | None:
    """The first entry of a request to a simulated broker that has no result in the response."""
    if _first_missing(request.key, request.body, response) is None:
        return None
    # The body may have fields that its version lacks. Encoding it again is slow, so that waits for a suspicion.
    frame = b"".join(encode_request(request.key, request.version, 0, None, request.body))
    return _first_missing(request.key, decode_request(frame[SIZE_BYTES:])[-1], response)


def _first_missing(key: int, body: Any, response: Any) -> str | None:
    if key == keys.FETCH and (body.session_epoch > 0 or response.throttle_time_ms):
        return None  # an incremental fetch gets only the partitions that have changed, and a throttled one none
    missing = (
        entry
        for asked, results in _OF_SIMULATED.get(key, ())
        for entry in _missing(body, [response], asked.split("."), results.split("."))
    )
    return next(missing, None)


def _missing(entry: Any, results: Sequence[Any], asked: Sequence[str], answered: Sequence[str]) -> Iterator[str]:
    """An error of a whole response, or of a group or a topic in it, is the result of all their parts."""
    if not asked or any(getattr(result, "error_code", 0) for result in results):
        return
    parts = [part for result in results for part in getattr(result, answered[0]) or ()]
    for part in getattr(entry, asked[0]) or ():
        if asked[1:] and getattr(part, asked[1]) == []:  # such as a topic without partitions
            continue
        names = _names(part)
        matching = [result for result in parts if not names or names & _names(result)]
        texts = sorted(name.hex() if isinstance(name, bytes) else repr(name) for name in names)
        text = f"{asked[0]}[{', '.join(texts)}]"
        if not matching:
            yield text
        else:
            yield from (f"{text}.{inner}" for inner in _missing(part, matching, asked[1:], answered[1:]))


def _names(entry: Any) -> set[object]:
    values = [getattr(entry, field, None) for field in _NAMES] if isinstance(entry, Message) else [entry]
    return set(values) - {None, "", ZERO_UUID}
