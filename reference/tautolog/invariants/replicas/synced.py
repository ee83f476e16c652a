"""With `--fsync always`, no consumer gets a record that a power cut can take, and no offset beyond such a record.

It would keep its position, and skip the next records at these offsets. Only a power cut in the next milliseconds shows
that, so these checks ask the disk when the response leaves.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Replica, Rule
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse
from tautolog.protocol.messages.list_offsets import ListOffsetsRequest, ListOffsetsResponse
from tautolog.protocol.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from tautolog.sim.guarantees import Guarantee

_CONSUMER = -1


class SyncedReads(Rule):
    """Checks the responses to consumers, and the commits of leaders whose followers may sync first."""

    requests = (FetchRequest, ShareFetchRequest, ListOffsetsRequest)

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """All records below the offsets that a consumer learns are durable when it gets the response.

        The high watermark for a follower counts too, because consumers may read there.
        """
        if not node.broker.syncs_always:
            return
        for replica, end_offset in _named_ends(node, asked, answer):
            if replica is not None and (entry := _last_before(replica, end_offset)) is not None:
                asked.leaving.append(partial(_require_durable, replica, entry, "a consumer learns of"))

    def advanced(self, replica: Replica, before: int) -> None:
        """A leader with followers commits only what it has synced, because it may be elected again after a power cut."""
        is_commit = replica.leads and replica.high_watermark > before and not replica.recovered
        if is_commit and replica.node.broker.syncs_always and len(replica.partition.replicas) > 1:
            entry = _last_before(replica, replica.high_watermark)
            if entry is not None and entry.end > before:
                _require_durable(replica, entry, "a leader with followers commits")


def _named_ends(node: Node, asked: Asked, response: Any) -> list[tuple[Replica | None, int]]:
    """Return each partition of a response, with the offset below which the consumer now knows that records exist."""
    if isinstance(response, FetchResponse):
        return [
            (node.replica(topic.topic, part.partition_index, topic.topic_id), part.high_watermark)
            for topic in response.responses
            for part in topic.partitions
        ]
    if isinstance(response, ShareFetchResponse):
        return [
            (node.replica("", part.partition_index, topic.topic_id), acquired.last_offset + 1)
            for topic in response.responses
            for part in topic.partitions
            for acquired in part.acquired_records
        ]
    assert isinstance(response, ListOffsetsResponse)
    if asked.body.replica_id != _CONSUMER:
        return []
    return [
        (node.replica(topic.name, part.partition_index), part.offset)
        for topic in response.topics
        for part in topic.partitions
    ]


def _last_before(replica: Replica, end_offset: int) -> Entry | None:
    index = replica.index(end_offset)
    return replica.entries[index - 1] if index else None


def _require_durable(replica: Replica, entry: Entry, what: str) -> None:
    if not replica.closed and replica.has(entry) and not replica.is_durable(entry.end):
        replica.fail(f"{what} the record at offset {entry.end - 1} before it is synced", Guarantee.DURABLE)
