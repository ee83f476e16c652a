"""Takes the acknowledgements in a request, and waits until they are stored. ShareFetch and ShareAcknowledge both have them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.runtime.reloading import Part
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType
from tautolog.core.share.leader import ShareLeader
from tautolog.core.share.records import Key
from tautolog.core.share.sessions import ShareSession
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.SHARE


class Result(NamedTuple):
    """The result for one partition, with a message for the client."""

    error: ErrorCode = ErrorCode.NONE
    text: str | None = None


Results: TypeAlias = dict[TopicIdPartition, Result]

_TEXTS: Final = {
    ErrorCode.INVALID_RECORD_STATE: "The member does not have these records. Their lock may have expired.",
    ErrorCode.INVALID_REQUEST: "The group has not acquired some of these records.",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "The group has not fetched from this partition.",
    ErrorCode.COORDINATOR_NOT_AVAILABLE: "The acknowledgement could not be stored.",
}


def acknowledge(
    leader: ShareLeader,
    session: ShareSession,
    topics: Sequence[Any],
    *,
    renews: bool,
    forbidden: Callable[[bytes], bool],
    then: Callable[[Results], None],
) -> None:
    """Take the acknowledgements of a member. `topics` are those of the request. `then` gets the results when all are stored.

    Without `renews`, no lock can be renewed. `forbidden` says whether the member may not read the topic with an id.
    """
    partitions = {
        (topic.topic_id, partition.partition_index): partition.acknowledgement_batches
        for topic in topics
        for partition in topic.partitions
    }
    results: Results = {}

    def finish(topic_partition: TopicIdPartition, result: Result) -> None:
        results[topic_partition] = result
        if len(results) == len(partitions):
            then(results)

    def stored(topic_partition: TopicIdPartition, error: ErrorCode) -> None:
        if error is ErrorCode.FENCED_STATE_EPOCH:  # clients do not know this error of the share coordinator
            error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        finish(topic_partition, Result(error, _TEXTS.get(error)))

    if not any(partitions.values()):
        then(results)
        return
    for topic_partition, raw in partitions.items():
        if forbidden(topic_partition[0]):
            finish(topic_partition, Result(ErrorCode.TOPIC_AUTHORIZATION_FAILED))
            continue
        key = Key(session.group_id, *topic_partition)
        batches = [Acknowledged(batch.first_offset, batch.last_offset, batch.acknowledge_types) for batch in raw]
        error = leader.check(key) or (ErrorCode.NONE if _valid(batches, renews=renews) else ErrorCode.INVALID_REQUEST)
        if error or not batches:
            finish(topic_partition, Result(error))
        else:
            leader.acknowledge(key, session.member_id, batches, partial(stored, topic_partition))


def _valid(batches: Sequence[Acknowledged], *, renews: bool) -> bool:
    """Whether the batches have one answer for each record, or one for all, and are in order."""
    last = -1
    known = {answer.value for answer in AcknowledgeType if renews or answer is not AcknowledgeType.RENEW}
    for batch in batches:
        size = batch.last_offset - batch.first_offset + 1
        if (
            size < 1
            or batch.first_offset < last
            or len(batch.answers) not in {1, size}
            or not known.issuperset(batch.answers)
        ):
            return False
        last = batch.last_offset
    return True
