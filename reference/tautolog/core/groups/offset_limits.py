"""Limits a committed offset to the records that have survived a power cut.

With `--fsync interval`, a commit can be durable while the records below it are not. After a power cut, new records get their offsets, and
a group that resumed from its commit would skip them. Many clients do not validate a committed offset (KIP-320), so the coordinator does:

* A commit stores the leader epoch in which the log has reached its offset (`stamped`). That needs no sync and no request.
* The metadata has the *unclean epochs*, whose leaders may have lacked committed records (`PartitionImage.unclean_epochs`).
* OffsetFetch returns at most the offset at which the next unclean epoch began (`limit`). The leader of the partition knows it.

The stored offset never changes. An ordinary election or restart limits nothing, and neither does a power cut that the records have survived.

The metadata shows a power cut only when the next leader is elected. So a consumer also needs a response of the current leader, unless this
broker is in sync itself. Without it, the consumer must try again, but only for `WAIT_MS`, because it cannot read its other
partitions meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple, cast

from tautolog.core.channel import BrokerChannel
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.metadata.image import MOST_UNCLEAN_EPOCHS, PartitionImage
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.offset_fetch import OffsetFetchResponsePartitions
from tautolog.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

CHANGES = Part.GROUPS

ASK: Final = api_keys.OFFSET_FOR_LEADER_EPOCH, (4, 4)
CHANNEL: Final = "epoch-ends"
TIMEOUT_MS: Final = 1000
WAIT_MS: Final = 15_000
"""How long consumers wait for the leader of a partition. Then they get the stored offset."""
_LEADS: Final = frozenset({ErrorCode.NONE, ErrorCode.OFFSET_NOT_AVAILABLE})
"""The responses of a leader. Before release 0.7, it takes the coordinator for a former replica, and checks its log first."""


class EpochQuery(NamedTuple):
    """Asks the leader of a partition where an `epoch` ends. Without one, it only confirms that it still leads."""

    topic: str
    partition: int
    leader: int
    leader_epoch: int
    epoch: int | None


class OffsetCheck(NamedTuple):
    """An offset in a response that only the leader of its partition can check."""

    group_id: str
    result: OffsetFetchResponsePartitions
    query: EpochQuery
    resumes: bool


class OffsetLimits:
    """The limits of the offsets of all groups of this broker."""

    def __init__(self, runtime: Runtime, metadata: Metadata, replicas: Replicas, channel: BrokerChannel) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._replicas = replicas
        self._channel = channel
        self._deadlines: dict[str, dict[int, tuple[int, int]]] = {}
        """By topic and partition: the leader epoch in which a check has failed, and the end of the wait."""

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata."""
        for topic in changes.deleted:
            self._deadlines.pop(topic.name, None)

    def stamped(self, topic: str, index: int, new: CommittedOffset, last: CommittedOffset | None) -> CommittedOffset:
        """Return a `new` commit with its `log_epoch`. It replaces the `last` one.

        Usually that is the current epoch. But a consumer that has outlived a power cut may still commit a position from before it.
        The client's epoch alone does not prove this, because some clients always send 0, and their groups would go back for ever.
        """
        state = self._metadata.image.partition(topic, index)
        if state is None:
            return new
        own = self._replicas.get(topic, index)
        is_beyond = own is not None and own.leads and new.offset > own.log_end_offset
        read_in = new.leader_epoch if new.leader_epoch >= 0 or last is None else last.log_epoch
        if (lossy := _lossy_epoch(state, read_in)) is not None:
            is_first = last is None or (
                0 <= last.log_epoch <= lossy and (not last.is_late or last.offset == new.offset)
            )
            if is_beyond or (is_first and new.leader_epoch >= 0):
                return new._replace(log_epoch=read_in, is_late=True)
        if is_beyond:  # no consumer has read this far, so somebody wants exactly this offset
            return new
        return new._replace(log_epoch=max(state.leader_epoch, new.leader_epoch))  # the metadata here may lag

    def limit(
        self, group_id: str, topic: str, log_epoch: int, result: OffsetFetchResponsePartitions, *, resumes: bool
    ) -> OffsetCheck | None:
        """Limit the offset in `result`, or return a check for `ask`. A consumer `resumes` from it, while a tool only shows it."""
        if Protection.COMMITTED_OFFSET_LIMIT in self._runtime.without:
            return None
        state = self._metadata.image.partition(topic, result.partition_index)
        if log_epoch < 0 or state is None:
            return None
        own, epoch = self._replicas.get(topic, result.partition_index), _lossy_epoch(state, log_epoch)
        if epoch is None:
            is_in_sync = own is not None and own.node_id in (*state.isr, *state.elr)
            if is_in_sync or not resumes or result.committed_offset <= state.doubts.synced_end:
                return None
        elif own is not None and own.leads:
            _lower(result, *own.end_offset_for_epoch(epoch))
            return None
        query = EpochQuery(topic, result.partition_index, state.leader, state.leader_epoch, epoch)
        return OffsetCheck(group_id, result, query, resumes)

    def ask(self, checks: Iterable[OffsetCheck], then: Callable[[set[str]], None]) -> None:
        """Ask each leader once, and limit the offsets. `then` gets the groups that must try again. There must be a check."""
        by_leader: dict[int, dict[EpochQuery, list[OffsetCheck]]] = {}
        for check in checks:
            by_leader.setdefault(check.query.leader, {}).setdefault(check.query, []).append(check)
        waiting: set[str] = set()

        def answered(leader: int, outcome: Outcome) -> None:
            topics = cast("OffsetForLeaderEpochResponse", outcome.message).topics if isinstance(outcome, Answer) else []
            ends = (end for topic in topics for end in topic.partitions)  # in the order of the request
            for query, of_query in by_leader.pop(leader).items():
                waiting.update(self._apply(query, of_query, next(ends, None)))
            if not by_leader:
                then(waiting)

        for leader, queries in list(by_leader.items()):
            self._channel.send(
                leader, CHANNEL, *ASK, _request(queries), partial(answered, leader), timeout_ms=TIMEOUT_MS
            )

    def _apply(self, query: EpochQuery, checks: list[OffsetCheck], end: EpochEndOffset | None) -> list[str]:
        """Use the response of a leader, if there is one. Return the groups that must try again."""
        if end is None or end.error_code not in (_LEADS if query.epoch is None else {ErrorCode.NONE}):
            return [check.group_id for check in checks if check.resumes and self._waits(query)]
        self._deadlines.get(query.topic, {}).pop(query.partition, None)
        if query.epoch is not None:
            for check in checks:
                _lower(check.result, end.leader_epoch, end.end_offset)
        return []

    def _waits(self, query: EpochQuery) -> bool:
        """Whether consumers still wait for a leader that has not responded. Each leader epoch has its own wait."""
        deadlines, index = self._deadlines.setdefault(query.topic, {}), query.partition
        now_ms = self._runtime.now.monotonic_ms
        if index not in deadlines or deadlines[index][0] < query.leader_epoch:
            deadlines[index] = query.leader_epoch, now_ms + WAIT_MS
        return now_ms < deadlines[index][1]


def _lossy_epoch(state: PartitionImage, log_epoch: int) -> int | None:
    """Return the first leader epoch from `log_epoch` on whose last records may be lost, if there is one."""
    unclean = state.unclean_epochs
    if not unclean or not 0 <= log_epoch < unclean[-1]:
        return None
    if len(unclean) == MOST_UNCLEAN_EPOCHS and log_epoch < unclean[0]:  # the metadata has forgotten earlier ones
        return log_epoch
    return next(epoch for epoch in unclean if epoch > log_epoch) - 1


def _request(queries: Iterable[EpochQuery]) -> OffsetForLeaderEpochRequest:
    def wanted(query: EpochQuery) -> OffsetForLeaderPartition:
        epoch = query.leader_epoch if query.epoch is None else query.epoch
        return OffsetForLeaderPartition(query.partition, query.leader_epoch, epoch)

    by_topic = groupby(queries, lambda query: query.topic)
    return OffsetForLeaderEpochRequest(
        -1, [OffsetForLeaderTopic(name, list(map(wanted, run))) for name, run in by_topic]
    )


def _lower(result: OffsetFetchResponsePartitions, epoch: int, end_offset: int) -> None:
    if 0 <= end_offset < result.committed_offset:
        result.committed_offset = end_offset
        if result.committed_leader_epoch >= 0:  # a client that validates the offset must find no truncation
            result.committed_leader_epoch = epoch
