"""The consumers of a `Cluster`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from tautolog.core.runtime.node import Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.api_keys import OFFSET_COMMIT
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from tautolog.protocol.records.batch import batches
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients import consumer as events
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.fetching import Consumed
from tautolog.sim.clients.link import Outcome
from tautolog.testing.stateful.checks.history import Operation, key_of
from tautolog.testing.stateful.clients.base import POLL_MS, RETRY_MS, SESSION_MS, RecordedClient, Surroundings
from tautolog.testing.stateful.clients.error_log import BrokerError
from tautolog.testing.stateful.clients.presence import Presence
from tautolog.testing.stateful.contents import Content
from tautolog.testing.stateful.model.groups import Claim, Commit, Owner
from tautolog.testing.stateful.model.tombstones import Fetch, FetchedValues
from tautolog.testing.stateful.model.violations import Sighting, Violation
from tautolog.testing.stateful.results import STATUS_OF, CallResult, NumberedRecord, Status, error_name

_OF_FORMER_OWNERS: Final = (
    *(ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS),
    *(ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.FENCED_INSTANCE_ID),
)
_STALE_LIMITS: Final = 2
"""Apache Kafka notes the high watermark and the last stable offset before it reads, and another thread can advance them in between.
So this many responses in a row may have records beyond them."""
_LONGER_SESSIONS_MS: Final = (10_000, 20_000, 30_000, 45_000, 60_000)
"""What a member tries if the coordinator refuses its session timeout. A longer session could outlast the waits of the test."""


def content_read(consumed: Consumed) -> Content:
    """The content of a fetched record. It is a copy, because a decoded field can be a view of the response."""
    headers = tuple((name, _copy(value)) for name, value in consumed.headers)
    return Content(_copy(consumed.key), _copy(consumed.value), headers, consumed.timestamp_ms)


def _copy(data: bytes | None) -> bytes | None:
    return None if data is None else bytes(data)


class Polled(NamedTuple):
    """The offsets after the polled records, and who the member was when it polled them."""

    offsets: dict[Owner, int]
    generation: int
    member_id: str


class RecordedConsumer(RecordedClient):
    """A consumer that begins at the first offset. Without a group, it reads the partitions of `assign`.

    It has `read_committed`, unless `committed_only` is False. Then the history lacks its polls, because the checkers expect that level.
    """

    def __init__(
        self, around: Surroundings, name: str, group: str | None = None, protocol: str = "classic", **options: Any
    ) -> None:
        self.group, self.protocol = group, protocol
        self.instance_id: str | None = options.get("instance_id")
        self._committed_only: bool = options.setdefault("committed_only", True)
        self.process = around.history.new_process(name)
        self.topics: Sequence[str] = ()
        self.started = CallResult()
        self.has_left = False
        self.in_transaction = False
        """An application does not poll until the transaction with its offsets has ended, so it takes part in no rebalance."""
        self.owned: dict[TopicPartition, Owner] = {}
        self._unstable_from: dict[TopicPartition, int | None] = {}
        """The last stable offset in the last response, if it was below the high watermark."""
        self._began = around.model.moment()
        self._next: dict[TopicPartition, int | None] = {}
        """The offset after the last polled record. None while the consumer asks for the first offset."""
        self._uncommitted: dict[TopicPartition, int] = {}
        """The position before the records that were polled after the last commit."""
        self._responded: dict[TopicPartition, int] = {}
        """The moment of the last fetch response. The next request is later."""
        self._requests: dict[int, tuple[int, int]] = {}
        """The moment and the time at which each request without a result has left, by its correlation id."""
        self._asked = 0, 0
        """The same for the response that the client is handling."""
        self._fetches: dict[TopicPartition, Sighting] = {}
        """The response that has brought the buffered records."""
        self._values: dict[TopicPartition, FetchedValues] = {}
        self._beyond: Counter[tuple[TopicPartition, str]] = Counter()
        self._restamped: set[TopicPartition] = set()
        self._lookups: dict[int, tuple[Operation, int]] = {}
        self._commits: dict[int, tuple[Operation, list[Commit]]] = {}
        self._results: dict[int, CallResult] = {}
        self._rebalance_ms: int | None = options.pop("rebalance_ms", None)
        """Replaces the rebalance timeout in its requests. With the usual one, a session mostly ends first."""
        session_ms = SESSION_MS * around.transport.time_scale
        super().__init__(
            around,
            name,
            Consumer,
            group_id=None if group is None else around.transport.prefix + group,
            group_protocol=protocol,
            session_timeout_ms=session_ms,
            max_poll_interval_ms=session_ms,
            api_timeout_ms=RETRY_MS,
            auto_offset_reset="earliest",
            **{"heartbeat_interval_ms": 500} | options,
        )
        self._node.fetcher.on_data = self._fetched
        self._node.before_request.append(self._sending)
        self._node.after_response.append(self._receiving)
        self._presence = Presence(
            self._model, str(group), self._began, min(session_ms, self._rebalance_ms or session_ms)
        )

    def assign(self, places: Sequence[TopicPartition]) -> None:
        """Read these partitions."""
        self._history.whole(self.process, "assign", [(place, None) for place in places])
        real_places = list(map(self._real, places))
        self._node.fetcher.markers = {real: set() for real in real_places}
        self._act(lambda now: self._node.assign(now, real_places))

    def fetch_from(self, followers: Mapping[TopicPartition, int]) -> None:
        """Fetch assigned partitions from these brokers (KIP-392). The leader takes over when a follower refuses, or has no more records."""

        def redirect(_: Instant) -> None:
            for place, follower in followers.items():
                self._node.positions[self._real(place)].replica = follower

        self._act(redirect)

    @property
    def markers(self) -> dict[TopicPartition, list[int]]:
        """The offsets of the transaction markers that it has passed in the partitions of `assign`."""
        return {self._place(real): sorted(offsets) for real, offsets in self._node.fetcher.markers.items()}

    def subscribe(self, topics: Sequence[str]) -> None:
        """Join the group. The member takes part in rebalances between its calls, too, as a running application does."""

        def stay() -> None:
            if not self.in_transaction and not self.is_stalled:
                self._node.poll(self._node.now, 0)
            if not self.has_left:
                self._node.after(POLL_MS, stay)

        def subscribe(now: Instant) -> None:
            self._node.subscribe(now, [self.prefix + topic for topic in topics])
            stay()

        self.topics = topics
        self._model.groups.joins(str(self.group), self.protocol, topics)
        self._act(subscribe)

    @property
    def is_member(self) -> bool:
        """Whether it runs, and has not left its group."""
        return self.is_alive and not self.has_left

    @property
    def waits_to_join(self) -> bool:
        """Whether the coordinator has yet to accept it, with or without partitions. A full group need not."""
        membership = self._node.membership
        return bool(membership.assigned_generation < 0 and membership.last_refusal != ErrorCode.GROUP_MAX_SIZE_REACHED)

    @property
    def is_idle(self) -> bool:
        """Whether each commit has ended."""
        return not self._results

    @property
    def has_records(self) -> bool:
        """Whether a poll would return records."""
        return any(position.buffered for position in self._node.positions.values())

    @property
    def has_uncommitted(self) -> bool:
        """Whether it has polled records since its last commit."""
        return bool(self._uncommitted)

    def has_reached(self, place: TopicPartition, offset: int) -> bool:
        """Whether the consumer owns the partition, and has no record below the offset left to read."""
        position = self._node.positions.get(self._real(place))
        return position is not None and position.next_offset >= offset

    def blocked_at(self, place: TopicPartition) -> int | None:
        """The last stable offset, if the consumer has read up to it, and a broker has reported later records."""
        offset = self._unstable_from.get(place)
        return offset if offset is not None and self.has_reached(place, offset) else None

    def poll(self, max_records: int, transform: Callable[[list[NumberedRecord]], object] | None = None) -> CallResult:
        """Take the records that have arrived. In a group, they count as processed. `transform` gets them before any rebalance."""
        result = CallResult()

        def poll(now: Instant) -> None:
            self._node.poll(now, 0)
            self._look()  # a rebalance comes before the records
            records = [self._take(consumed) for consumed in self._node.poll(now, max_records)]
            result.status, result.value = "ok", records
            parts = [((record.topic, record.partition), record) for record in records if self._committed_only]
            self._history.whole(self.process, "poll", parts, **({} if self.group is None else {"group": self.group}))
            for place, record in parts if self.group is not None else ():
                self._history.whole(self.process, "process", [(place, record.offset)], group=self.group)
            if records and transform is not None:
                transform(records)

        self._act(poll)
        return result

    def _take(self, consumed: Consumed) -> NumberedRecord:
        place = self._place((consumed.topic, consumed.partition))
        content = content_read(consumed)
        if place in self._restamped:
            content = content._replace(timestamp_ms=None)
        record, position = content.record(place, consumed.offset), self._next[place] or 0
        with self._model.violations.checking(self._fetches[place]):
            self._model.records.polled(record, content, position, committed_only=self._committed_only)
        self._uncommitted.setdefault(place, position)
        self._next[place] = consumed.offset + 1
        return record

    def polled(self, places: Collection[TopicPartition] | None = None) -> Polled:
        """The positions in the partitions with uncommitted records, or in those of `places` that it owns."""
        wanted = [place for place in self.owned if place in (self._uncommitted if places is None else places)]
        offsets = {self.owned[place]: offset for place in wanted if (offset := self._next.get(place)) is not None}
        membership = self._node.membership
        # A cooperative member keeps its partitions while it rejoins. It must not send generation -1, which any empty group accepts.
        generation = max([membership.assigned_generation, *(owner.generation for owner in offsets)])
        return Polled(offsets, generation, membership.member_id)

    def commit(self, places: Collection[TopicPartition] | None = None) -> CallResult:
        """Commit the offsets after the polled records, or the positions in `places`."""
        result = CallResult()

        def commit(now: Instant) -> None:
            chosen = {self._real(owner.place): offset for owner, offset in self.polled(places).offsets.items()}
            self._results[self._node.commit(now, None if places is None else chosen)] = result
            self._uncommitted.clear()

        self._act(commit)
        return result

    def commit_as(self, outdated: Claim) -> None:
        """Send one commit with the ids of a former owner, as if it had been delayed in the network. It must have no effect."""
        (topic, index), membership = self._real(outdated.owner.place), self._node.membership
        topics = [OffsetCommitRequestTopic(topic, ZERO_UUID, [OffsetCommitRequestPartition(index, 0)])]
        body = OffsetCommitRequest(membership.group_id, outdated.generation, outdated.member_id, topics=topics)

        def responded(outcome: Outcome) -> None:
            error = outcome.topics[0].partitions[0].error_code if isinstance(outcome, OffsetCommitResponse) else None
            if error in _OF_FORMER_OWNERS:
                self._model.groups.refused()
            elif error == ErrorCode.NONE:
                with self._seen_in("OffsetCommit"):
                    self._model.groups.accepted(outdated)

        def send(now: Instant) -> None:
            self._node.now = now
            if membership.coordinator is not None:
                # On the member's own connection, the request would wait behind a JoinGroup until the rebalance is over.
                address = membership.coordinator._replace(lane="zombie")
                self._node.call(address, OFFSET_COMMIT, lambda _: body, responded, highest=9)

        self._act(send)

    def transaction_ended(self, status: Status) -> None:
        """After an abort, read the records of the transaction again. If the outcome is unknown, only the group knows where to go on."""

        def go_on(now: Instant) -> None:
            self._node.now = now
            if status == "unknown":
                self._node.membership.leave()
                self._node.on_lost()
            for place, offset in self._uncommitted.items() if status == "refused" else ():
                self._history.whole(self.process, "seek", [(place, None)])
                self._node.seek(now, self._real(place), offset)
                self._next[place] = offset
            self._uncommitted.clear()
            self.in_transaction = False

        if self.is_alive:
            self.host.act(go_on)

    def close(self, *, for_good: bool = False) -> None:
        """Leave the group, and read no more. A static member keeps its place until its session ends, unless it leaves `for_good`."""
        self.has_left = True
        if for_good and self._node.membership is not None:
            self._node.membership.instance_id = self._node.membership.joined_as = None
        self._act(self._node.close)

    def _refused(self, error: BrokerError) -> None:
        membership = self._node.membership
        longer = [ms for ms in _LONGER_SESSIONS_MS if membership and ms > membership.session_timeout_ms]
        if error.code == ErrorCode.INVALID_SESSION_TIMEOUT and longer:
            self._around.refusals.skip("short sessions", error)
            membership.session_timeout_ms = longer[0]
        elif error.code == ErrorCode.GROUP_MAX_SIZE_REACHED and not self._around.refusals.is_optional:
            self._around.refusals.skip("larger groups", error)  # it goes on trying, because another member may leave
        else:
            super()._refused(error)

    def _place(self, real: TopicPartition) -> TopicPartition:
        return real[0].removeprefix(self.prefix), real[1]

    def _real(self, place: TopicPartition) -> TopicPartition:
        return self.prefix + place[0], place[1]

    def _sending(self, request: Request) -> None:
        self._requests[request.token] = self._model.moment(), self._model.now_ms()
        self._presence.sending(request, self._around.transport)
        body: Any = request.body
        if self._rebalance_ms is not None and getattr(body, "rebalance_timeout_ms", -1) > 0:
            body.rebalance_timeout_ms = self._rebalance_ms * self._around.transport.time_scale

    def _receiving(self, request: Request, outcome: Outcome) -> None:
        self._asked = self._requests.pop(request.token)
        self._presence.responded(request, outcome, self._asked[1])

    def _fetched(self, real: TopicPartition, data: PartitionData) -> None:
        place, position, broker = self._place(real), self._node.positions[real], self._node.fetcher.responder
        sighting = Sighting(self._around.transport.now_ns() / 1e6, self.name, "Fetch", broker)
        if place not in self._values:
            self._values[place] = FetchedValues(self._model, place)
        self._fetches[place] = sighting
        with self._model.violations.checking(sighting):
            self._check_fetch(real, data)
            if (first := self._next.get(place)) is not None:
                fetch, offsets = Fetch(broker, *self._asked), range(first, position.fetch_offset)
                records = ((record.offset, record.key, record.value is None) for record in position.buffered)
                self._values[place].fetched(fetch, offsets, records, self._model.now_ms())

    def _check_fetch(self, real: TopicPartition, data: PartitionData) -> None:
        place, records = self._place(real), self._node.positions[real].buffered
        self._responded[place] = self._model.moment()
        is_unstable = 0 <= data.last_stable_offset < data.high_watermark
        self._unstable_from[place] = data.last_stable_offset if is_unstable else None
        if (after := records[-1].offset + 1 if records else self._next.get(place)) is not None:
            # No later record may come that would show this gap.
            self._model.records.passed(place, after, self._node.positions[real].fetch_offset)
        if not records or self._node.fetcher.errors:
            return
        if any(batch.log_append_time for batch in batches(data.records or b"")):
            self._restamped.add(place)
        stable = [("last stable offset", data.last_stable_offset)] * self._committed_only
        for name, limit in (("high watermark", data.high_watermark), *stable):
            times = self._beyond[place, name] = (self._beyond[place, name] + 1) * (0 <= limit <= records[-1].offset)
            if times > _STALE_LIMITS * self._around.transport.is_real:
                text = f"a fetch returned offset {records[-1].offset} of {key_of(place)} with the {name} {limit}"
                self._model.violations.append(Violation("wrong-offset", text, place))

    def _look(self) -> None:
        for event in self._node.take_events():
            match event:
                case events.Assigned() | events.Revoked():
                    with self._seen_in("SyncGroup" if self.protocol == "classic" else "ConsumerGroupHeartbeat"):
                        self._rebalanced(event)
                case events.Looking():
                    asked = [(self._place(real), None) for real in event.partitions]
                    operation = self._history.begin(self.name, "committed", asked, group=self.group)
                    self._lookups[event.ticket] = operation, self._model.moment()
                case events.Found():
                    with self._seen_in("OffsetFetch"):
                        self._found(event)
                case events.Committing():
                    self._committing(event)
                case events.Committed():
                    with self._seen_in("OffsetCommit"):
                        self._committed(event)
                case events.Trouble():
                    with self._seen_in("Fetch"):
                        self._troubled(self._place(event.partition), event)
        if self.protocol == "consumer":
            membership = self._node.membership
            with self._seen_in("ConsumerGroupHeartbeat"):
                self._model.groups.has_epoch(self._began, membership.member_id, membership.assigned_generation)
        self._note_positions()

    def _note_positions(self) -> None:
        for real, position in self._node.positions.items():
            place = self._place(real)
            if position.resetting:
                self._next[place] = None
            elif position.fetch_offset >= 0 and self._next.get(place) is None:
                if place in self._next:
                    with self._seen_in("ListOffsets"):
                        self._model.records.begins_at(place, position.fetch_offset)
                self._next[place] = position.fetch_offset

    def _troubled(self, place: TopicPartition, event: events.Trouble) -> None:
        if event.error == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._history.whole(self.process, "seek", [(place, None)])
            position = self._node.positions.get(event.partition)  # it may have passed markers after the last record
            offset = max(self._next.get(place) or 0, position.fetch_offset if position else 0)
            self._model.records.out_of_range(place, offset, self._responded.get(place, self._began))
        elif event.error == ErrorCode.CORRUPT_MESSAGE:
            text = f"a fetch of {key_of(place)} returned a corrupt batch: {event.text}"
            self._model.violations.append(Violation("changed-record", text, place))

    def _rebalanced(self, event: events.Assigned | events.Revoked) -> None:
        fields = {"group": self.group, "member": self._node.membership.member_id}
        for place in map(self._place, event.partitions):
            self._next.pop(place, None)
            self._uncommitted.pop(place, None)
            if isinstance(event, events.Revoked):
                self._model.groups.revoked(self.owned.pop(place))
            else:
                self.owned[place] = Owner(
                    self.name,
                    str(self.group),
                    place,
                    -1,
                    self._began,
                    self._model.moment(),
                    instance_id=self.instance_id,
                )
        if isinstance(event, events.Assigned):
            self.started.status = "ok"
            self._model.groups.entered_generation(str(self.group), self._began, event.generation)
            fields |= self._generation(event.generation)
            for owner in self.owned.values():
                self._model.groups.assigned(owner, self._node.membership.member_id, event.generation)
        self._history.whole(self.process, "assigned", [(self._place(real), None) for real in event.held], **fields)

    def _generation(self, generation: int) -> dict[str, int]:
        """The checkers know only the generations of the classic protocol, and expect that they never start again or change their members."""
        is_comparable = (
            self.protocol == "classic"
            and self.instance_id is None
            and self._model.groups.has_comparable_generations(str(self.group))
        )
        return {"generation": generation} if is_comparable else {}

    def _found(self, event: events.Found) -> None:
        operation, asked = self._lookups.pop(event.ticket)
        if event.offsets is not None:
            offsets = {self._place(real): offset for real, offset in event.offsets.items()}
            operation.parts = [(place, offsets.get(place)) for place, _ in operation.parts]
            for place, offset in operation.parts:
                self._model.groups.fetched_offset(str(self.group), place, offset, asked)
        self._history.end(operation, "fail" if event.offsets is None else "ok")

    def _committing(self, event: events.Committing) -> None:
        parts = [(self._place(real), offset) for real, offset in event.offsets.items()]
        operation = self._history.begin(
            self.name, "commit", parts, group=self.group, **self._generation(event.generation)
        )
        commits = [self._model.groups.commit(self.owned[place], offset) for place, offset in parts]
        self._commits[event.ticket] = operation, commits

    def _committed(self, event: events.Committed) -> None:
        (operation, commits), result = self._commits.pop(event.ticket), self._results.pop(event.ticket)
        result.status, result.value = STATUS_OF[event.outcome], dict(operation.parts)
        result.error = "" if result.ok else error_name(event.error) or self._explain("no response")
        self._around.counts["commits"] += result.ok and bool(commits)
        for commit in commits:
            self._model.groups.committed(commit, result.status, may_arrive_again=event.unanswered)
        self._history.end(operation, event.outcome)
        if result.ok and event.unanswered:  # the first attempt is a commit of its own, whose result is unknown
            self._history.end(self._history.begin(self.name, "commit", operation.parts, **operation.fields), "info")
