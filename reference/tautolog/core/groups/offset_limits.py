"""Limits a committed offset to the records that have survived a power cut.

With `--fsync interval`, a commit can be durable while the records below it are not. After a power cut, new records get their offsets, and
a group that resumed from its commit would skip them. Many clients do not validate a committed offset (KIP-320), so the coordinator does:

* A commit stores the leader epoch in which the log has reached its offset (`stamped`). That needs no sync and no request.
* The metadata has the *unclean epochs*, whose leaders may have lacked committed records (`PartitionImage.unclean_epochs`).
* OffsetFetch returns at most the offset at which the next unclean epoch began (`limit`). The leader of the partition knows it.

The stored offset never changes. An ordinary election or restart limits nothing, and neither does a power cut that the records have survived.

A consumer that outlives the power cut may still commit records that it fetched before it. Only the client's leader epoch shows such a *late
commit*. But some clients always send 0, or the epoch that they once got from OffsetFetch, and their groups must not be rewound at each
rebalance. So the client's epoch counts only for a short time (`_late_since_ms`), and only if the log agrees with it (`OffsetCheck.apply`).

The metadata shows a power cut only when the next leader is elected. So a consumer also needs a response of the current leader, unless this
broker is in sync itself. Without it, the consumer must try again, but only for `WAIT_MS`, because it cannot read its other
partitions meanwhile. Then it gets the stored offset with a leader epoch, even if the commit had none. So it can validate the offset itself,
which librdkafka does when the next leader is elected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple, cast

from tautolog.core.channel import BrokerChannel
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.metadata.image import MOST_UNCLEAN_EPOCHS, PartitionImage
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.partition.tiered_epochs import end_offset_for_epoch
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
LATE_MS: Final = 60_000
"""How long a series of late commits can last. A consumer that checks epochs notices the truncation with its next fetch."""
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
    log_epoch: int
    client_epoch: int | None = None
    """The leader epoch of a late commit, if this check relies on it."""

    def apply(self, last_epoch: int, end_offset: int) -> None:
        """Limit the offset to the surviving records, which end at `end_offset` with a record of `last_epoch`."""
        # Epochs only rise in a log, so no record beyond these can have had an earlier epoch.
        is_disproved = self.client_epoch is not None and end_offset > 0 and self.client_epoch < last_epoch
        if not is_disproved:
            _lower(self.result, last_epoch, end_offset)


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
        """Return a `new` commit with its `log_epoch` and `late_since_ms`. It replaces the `last` one."""
        state = self._metadata.image.partition(topic, index)
        if state is None:
            return new
        own = self._replicas.get(topic, index)
        if own is None or not own.leads or new.offset <= own.log_end_offset:
            log_epoch = state.leader_epoch
        elif last is not None and _lossy_epoch(state, last.log_epoch) is not None:
            log_epoch = last.log_epoch  # the offset is beyond the log, and the group has read before a power cut
        elif _lossy_epoch(state, new.leader_epoch) is not None:
            log_epoch = state.unclean_epochs[-1] - 1
        else:
            return new  # no consumer has read this far, so somebody wants exactly this offset
        late_since_ms = _late_since_ms(state, new, last) if state.unclean_epochs else None
        offset, leader_epoch, note, timestamp_ms, expires_ms, topic_id, _, _ = new  # `_replace` is much slower
        return CommittedOffset(offset, leader_epoch, note, timestamp_ms, expires_ms, topic_id, log_epoch, late_since_ms)

    def limit(
        self,
        group_id: str,
        topic: str,
        committed: CommittedOffset,
        result: OffsetFetchResponsePartitions,
        *,
        resumes: bool,
    ) -> list[OffsetCheck]:
        """Limit the offset in `result`, or return checks for `ask`. A consumer `resumes` from it, while a tool only shows it."""
        if Protection.COMMITTED_OFFSET_LIMIT in self._runtime.without:
            return []
        index = result.partition_index
        if committed.log_epoch < 0 or (state := self._metadata.image.partition(topic, index)) is None:
            return []
        own = self._replicas.get(topic, index)
        ends: list[tuple[int | None, int | None]] = []
        if state.unclean_epochs:
            ends += _epochs_to_check(state, committed)
        if not ends:
            is_in_sync = own is not None and (own.node_id in state.isr or own.node_id in state.elr)
            if is_in_sync or not resumes or committed.offset <= state.doubts.synced_end:
                return []
            ends = [(None, None)]  # the leader only confirms that it still leads
        checks = []
        for epoch, client_epoch in ends:
            query = EpochQuery(topic, index, state.leader, state.leader_epoch, epoch)
            check = OffsetCheck(group_id, result, query, resumes, committed.log_epoch, client_epoch)
            if epoch is not None and own is not None and own.leads:
                check.apply(*end_offset_for_epoch(own, epoch))
            else:
                checks.append(check)
        return checks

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
            resuming = [check for check in checks if check.resumes]
            for check in resuming:
                if check.result.committed_leader_epoch < 0:
                    check.result.committed_leader_epoch = check.log_epoch
            return [check.group_id for check in resuming if self._waits(query)]
        self._deadlines.get(query.topic, {}).pop(query.partition, None)
        if query.epoch is not None:
            for check in checks:
                check.apply(end.leader_epoch, end.end_offset)
        return []

    def _waits(self, query: EpochQuery) -> bool:
        """Whether consumers still wait for a leader that has not responded. Each leader epoch has its own wait."""
        deadlines, index = self._deadlines.setdefault(query.topic, {}), query.partition
        now_ms = self._runtime.now.monotonic_ms
        if index not in deadlines or deadlines[index][0] < query.leader_epoch:
            deadlines[index] = query.leader_epoch, now_ms + WAIT_MS
        return now_ms < deadlines[index][1]


def _late_since_ms(state: PartitionImage, new: CommittedOffset, last: CommittedOffset | None) -> int | None:
    """Return the time of the first late commit in the series that `new` belongs to, or None if it does not count as late."""
    lossy = _lossy_epoch(state, new.leader_epoch)
    if lossy is None:
        return None
    if last is None or 0 <= last.leader_epoch < new.leader_epoch:
        return new.timestamp_ms
    if last.late_since_ms is None:
        return new.timestamp_ms if 0 <= last.log_epoch <= lossy else None
    # Clients that know no epochs often send 0, so their series ends with its first offset.
    continues = new.leader_epoch > 0 and new.timestamp_ms - last.late_since_ms < LATE_MS
    return last.late_since_ms if continues or new.offset == last.offset else None


def _epochs_to_check(state: PartitionImage, committed: CommittedOffset) -> Iterator[tuple[int, int | None]]:
    """Yield each leader epoch whose end limits a commit, with `OffsetCheck.client_epoch`."""
    log_epoch, client_epoch = committed.log_epoch, committed.leader_epoch
    # The coordinator's metadata may have lagged at the commit. But an epoch that still does not exist comes from another topic or cluster.
    if log_epoch < client_epoch <= state.leader_epoch:
        log_epoch = client_epoch
    if (lossy := _lossy_epoch(state, log_epoch)) is not None:
        yield lossy, None
    if committed.late_since_ms is not None and (lossy := _lossy_epoch(state, client_epoch)) is not None:
        yield lossy, client_epoch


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
