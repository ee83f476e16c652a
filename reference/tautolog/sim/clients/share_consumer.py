"""A deterministic member of a share group (KIP-932): it acquires single records, and answers for each of them.

Heartbeats bring the partitions. The member has a share session with each of their leaders, and one request at a time in each session.
An answer goes to the broker that delivered the record. It is sent once: if it is lost, the lock of the record expires.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages.api_keys import FIND_COORDINATOR, SHARE_ACKNOWLEDGE, SHARE_FETCH, SHARE_GROUP_HEARTBEAT
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from tautolog.protocol.records.batch import batches, check
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.fetching import Consumed, unpack
from tautolog.sim.clients.link import Destination, Failure, Outcome

MAX_WAIT_MS: Final = 500
_LEAVE: Final = -1

Answers: TypeAlias = dict[int, dict[int, AcknowledgeType]]
"""Partition -> offset -> answer."""


class Acquired(NamedTuple):
    """A record that the member has, with its delivery count and the broker that delivered it."""

    record: Consumed
    deliveries: int
    broker: Destination


class Sent(NamedTuple):
    """A request has begun. It has answers, and asks for records of `partitions`."""

    broker: Destination
    partitions: Sequence[int]
    answers: Answers


class RequestEnded(NamedTuple):
    """A request has ended. `outcome` is `ok`, `fail` or `info`, and `answered` has this for the answers of each partition."""

    sent: Sent
    outcome: str
    records: list[Acquired]
    answered: dict[int, str]


@attrs.define
class _ShareSession:
    broker: Destination
    epoch: int = INITIAL_EPOCH
    busy: bool = False
    partitions: Sequence[int] = ()
    answers: Answers = attrs.field(factory=dict)

    @property
    def renews(self) -> bool:
        return any(AcknowledgeType.RENEW in answers.values() for answers in self.answers.values())


class ShareConsumer(ClusterClient):
    """A member that reads one topic. With `strict`, it never gets more than `max_records` records (KIP-1206)."""

    def __init__(
        self,
        chance: Chance,
        *,
        bootstrap: Sequence[tuple[str, int]],
        client_id: str,
        group_id: str,
        topic: str,
        max_records: int = 500,
        strict: bool = False,
        request_timeout_ms: int = 30_000,
    ) -> None:
        super().__init__(chance, bootstrap=bootstrap, client_id=client_id, request_timeout_ms=request_timeout_ms)
        self.group_id = group_id
        self.topic = topic
        self.max_records = max_records
        self._strict = strict
        self._member_id = chance.uuid().hex()
        self._member_epoch = 0
        self._coordinator: Destination | None = None
        self._has_left = False
        self._assigned: list[int] = []
        self._sessions: dict[Destination, _ShareSession] = {}
        self._events: list[Sent | RequestEnded] = []

    def take(self) -> list[Sent | RequestEnded]:
        """The events since the last time, in order."""
        events, self._events = self._events, []
        return events

    def poll(self, now: Instant) -> None:
        """Ask the leaders for records, and send the answers that wait. End the sessions with other brokers."""
        self.now = now
        leaders = {index: self.leader((self.topic, index)) for index in self._assigned}
        for leader in filter(None, leaders.values()):
            self._sessions.setdefault(leader, _ShareSession(leader))
        for session in self._sessions.values():
            wanted = [index for index, leader in leaders.items() if leader == session.broker]
            if not wanted or (session.renews and session.epoch != INITIAL_EPOCH):
                self._acknowledge(session, close=not wanted)
            elif not session.busy:
                self._fetch(session, wanted)

    def answer(self, acquired: Acquired, answer: AcknowledgeType) -> None:
        """Answer for a record. The next request to its broker has the answer."""
        record = acquired.record
        self._sessions[acquired.broker].answers.setdefault(record.partition, {})[record.offset] = answer

    def commit(self, now: Instant, *, close: bool = False) -> None:
        """Send the answers in all sessions without an open request. `close` ends these sessions, which releases their records."""
        self.now = now
        for session in self._sessions.values():
            if session.answers or close:
                self._acknowledge(session, close=close)

    def leave(self, now: Instant) -> None:
        """End the sessions and the heartbeats, and leave the group."""
        self.commit(now, close=True)
        self._has_left, self._assigned = True, []
        if self._coordinator is not None:
            body = ShareGroupHeartbeatRequest(self.group_id, self._member_id, _LEAVE)
            self.call(self._coordinator, SHARE_GROUP_HEARTBEAT, lambda _: body, lambda _: None)

    # membership

    def _begin(self) -> None:
        self.want(self.topic)
        self._find()

    def _find(self) -> None:
        body = FindCoordinatorRequest(coordinator_keys=[self.group_id])
        self.call(self.any_broker()._replace(lane="group"), FIND_COORDINATOR, lambda _: body, self._found)

    def _find_later(self) -> None:
        self._turn += 1
        self.after(self.backoff_ms(2), self._find)

    def _found(self, outcome: Outcome) -> None:
        if isinstance(outcome, FindCoordinatorResponse) and not (told := outcome.coordinators[0]).error_code:
            # with the subscription, the answer has the assignment: the last one may be lost
            self._beat(Destination(told.host, told.port, "group"), [self.topic])
        else:
            self._find_later()

    def _beat(self, coordinator: Destination, topics: list[str] | None = None) -> None:
        if self._has_left:
            return
        self._coordinator = coordinator
        body = ShareGroupHeartbeatRequest(self.group_id, self._member_id, self._member_epoch, None, topics)
        self.call(coordinator, SHARE_GROUP_HEARTBEAT, lambda _: body, partial(self._beat_answered, coordinator))

    def _beat_answered(self, coordinator: Destination, outcome: Outcome) -> None:
        if not isinstance(outcome, ShareGroupHeartbeatResponse):
            self._find_later()
        elif outcome.error_code:
            if outcome.error_code in _REMOVED:
                self._member_epoch, self._assigned = 0, []
            self._find_later()
        else:
            self._member_epoch = outcome.member_epoch
            if outcome.assignment is not None:
                self._assigned = [index for topic in outcome.assignment.topic_partitions for index in topic.partitions]
            self.after(outcome.heartbeat_interval_ms, partial(self._beat, coordinator))

    # share sessions

    def _fetch(self, session: _ShareSession, wanted: list[int]) -> None:
        sent = self._open(session, wanted)
        topic_id = self.topics[self.topic].topic_id
        parts = [
            fetching.FetchPartition(
                index, 0, [fetching.AcknowledgementBatch(*one) for one in _batches(sent.answers.get(index, {}))]
            )
            for index in sorted({*wanted, *sent.answers})
        ]
        forgotten = sorted({*session.partitions, *sent.answers} - set(wanted))
        session.partitions = wanted
        body = fetching.ShareFetchRequest(
            self.group_id,
            self._member_id,
            session.epoch,
            max_wait_ms=MAX_WAIT_MS,
            min_bytes=1,
            max_records=self.max_records,
            batch_size=self.max_records,
            share_acquire_mode=int(self._strict),
            topics=[fetching.FetchTopic(topic_id, parts)],
            forgotten_topics_data=[fetching.ForgottenTopic(topic_id, forgotten)] if forgotten else [],
        )
        self.call(session.broker, SHARE_FETCH, lambda _: body, partial(self._ended, sent))

    def _acknowledge(self, session: _ShareSession, *, close: bool) -> None:
        if session.busy or session.epoch == INITIAL_EPOCH:
            return
        renews = session.renews
        sent = self._open(session, [])
        if close:
            session.epoch = FINAL_EPOCH  # the next epoch is the initial one
        parts = [
            acknowledging.AcknowledgePartition(
                index, [acknowledging.AcknowledgementBatch(*one) for one in _batches(answers)]
            )
            for index, answers in sent.answers.items()
        ]
        topics = [acknowledging.AcknowledgeTopic(self.topics[self.topic].topic_id, parts)]
        body = acknowledging.ShareAcknowledgeRequest(self.group_id, self._member_id, session.epoch, renews, topics)
        self.call(session.broker, SHARE_ACKNOWLEDGE, lambda _: body, partial(self._ended, sent))

    def _open(self, session: _ShareSession, wanted: list[int]) -> Sent:
        """Begin a request. The first one of a session must not have answers."""
        answers: Answers = {}
        if session.epoch != INITIAL_EPOCH:
            answers, session.answers = session.answers, {}
        session.busy = True
        sent = Sent(session.broker, wanted, answers)
        self._events.append(sent)
        return sent

    def _ended(self, sent: Sent, outcome: Any) -> None:
        session = self._sessions[sent.broker]
        session.busy = False
        if isinstance(outcome, Failure) or outcome.error_code or (sent.partitions and _is_damaged(outcome)):
            session.epoch = INITIAL_EPOCH
            word = "fail" if isinstance(outcome, Failure) and not outcome.sent else "info"
            self._events.append(RequestEnded(sent, word, [], dict.fromkeys(sent.answers, word)))
            self.refresh_soon()
            return
        session.epoch += 1
        ended = RequestEnded(sent, "ok", [], {})
        for part in (part for topic in outcome.responses for part in topic.partitions):
            error = part.acknowledge_error_code if sent.partitions else part.error_code
            ended.answered[part.partition_index] = _OUTCOMES.get(error, "info")
            if sent.partitions and part.error_code:
                self.refresh_soon()
            elif sent.partitions:
                ended.records.extend(self._acquired(session, part))
                for offset in _acquired_markers(part):
                    session.answers.setdefault(part.partition_index, {})[offset] = AcknowledgeType.GAP
        self._events.append(ended)

    def _acquired(self, session: _ShareSession, part: fetching.PartitionData) -> list[Acquired]:
        """The batches can have more records than the member has acquired."""
        return [
            Acquired(record, one.delivery_count, session.broker)
            for _, records in unpack(self.topic, part.partition_index, part.records or b"", ())
            for record in records
            for one in part.acquired_records
            if one.first_offset <= record.offset <= one.last_offset
        ]


_REMOVED: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND)
_OUTCOMES: Final = {ErrorCode.NONE: "ok", ErrorCode.INVALID_RECORD_STATE: "fail", ErrorCode.INVALID_REQUEST: "fail"}


def _acquired_markers(part: fetching.PartitionData) -> list[int]:
    """The offsets of acquired transaction markers. The application never sees them, so the client must acknowledge them."""
    return [
        batch.base_offset
        for batch in batches(part.records or b"")
        for acquired in part.acquired_records
        if batch.is_control and acquired.first_offset <= batch.base_offset <= acquired.last_offset
    ]


def _is_damaged(answer: fetching.ShareFetchResponse) -> bool:
    """Whether a batch has a wrong checksum. The consumer drops such an answer, and gets the records again when their locks expire."""
    parts = (part.records or b"" for topic in answer.responses for part in topic.partitions)
    return not all(check(records, batch.position, batch) for records in parts for batch in batches(records))


def _batches(answers: dict[int, AcknowledgeType]) -> list[tuple[int, int, list[int]]]:
    """The first offset, the last offset and the answers of neighbouring records."""
    found: list[tuple[int, int, list[int]]] = []
    for offset, answer in sorted(answers.items()):
        first, _, before = found.pop() if found and found[-1][1] == offset - 1 else (offset, offset, [])
        found.append((first, offset, [*before, answer.value]))
    return found
