"""A deterministic consumer, with assigned partitions or in a group. It uses no socket and no clock.

`poll` returns records, and takes part in rebalances. `take_events` returns the events since the last call, in order. The consumer
delivers the records of a partition in offset order without gaps, starting at its position. The position comes from `seek`, else
from the group's committed offset, else from `auto_offset_reset`. `commit` commits the position after the last polled record, or the
given offsets. Each commit has one result: `ok`, `fail` or `info`, as in a history.

The consumer sends one commit at a time, so a later commit replaces an earlier one as long as the connection lasts.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypeAlias, cast

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.offset_commit import OffsetCommitResponse
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.consumer_membership import ConsumerMembership, Wishes
from tautolog.sim.clients.errors import COORDINATOR_LOST, INDEFINITE, RETRIABLE
from tautolog.sim.clients.fetching import Consumed, Fetcher, Position
from tautolog.sim.clients.group import Membership
from tautolog.sim.clients.link import Destination, Failure, Outcome
from tautolog.sim.clients.offsets import OffsetCalls
from tautolog.sim.clients.streams_membership import StreamsMembership

EARLIEST, LATEST = -2, -1


class Assigned(NamedTuple):
    """The group assigned these partitions to this member. `held` has all partitions that it owns now."""

    partitions: list[TopicPartition]
    held: list[TopicPartition]
    generation: int


class Revoked(NamedTuple):
    """This member revoked these partitions. If `lost`, the group removed the member, and others may already own them."""

    partitions: list[TopicPartition]
    held: list[TopicPartition]
    lost: bool = False


class Looking(NamedTuple):
    """The consumer has requested the group's committed offsets of these partitions."""

    ticket: int
    partitions: list[TopicPartition]


class Found(NamedTuple):
    """The committed offsets. Partitions without one are absent. None: the request failed, and the consumer will repeat it."""

    ticket: int
    offsets: dict[TopicPartition, int] | None


class Committing(NamedTuple):
    """A commit begins. The application called `commit`, or it is an automatic commit."""

    ticket: int
    offsets: dict[TopicPartition, int]
    generation: int


class Committed(NamedTuple):
    """The result of a commit: `ok`, `fail` (certainly not committed) or `info` (unknown)."""

    ticket: int
    outcome: str
    error: int
    offsets: dict[TopicPartition, int]
    generation: int
    unanswered: bool = False
    """Whether an attempt got no answer. It can still arrive, and replace a later commit: commits have no sequence numbers."""


class Trouble(NamedTuple):
    """A problem with a partition: its position is out of range or missing, or a batch is corrupt."""

    partition: TopicPartition
    error: int
    text: str


ConsumerEvent: TypeAlias = Assigned | Revoked | Looking | Found | Committing | Committed | Trouble


class _Commit:
    __slots__ = ("attempts", "deadline_ms", "generation", "maybe", "member_id", "offsets", "ticket", "unanswered")

    def __init__(self, ticket: int, offsets: dict[TopicPartition, int], deadline_ms: int) -> None:
        self.ticket = ticket
        self.offsets = offsets
        self.deadline_ms = deadline_ms
        self.member_id = ""
        self.generation = -1
        self.attempts = 0
        self.maybe = False
        """Whether an attempt may have been written. Then a later refusal is no certainty."""
        self.unanswered = False


class Consumer(ClusterClient):
    """One consumer. The options have the names and defaults of Kafka's consumer. Times are in milliseconds.

    Without `group_id` only `assign` works. `group_protocol` is `classic`, `consumer` or `streams`.
    `auto_offset_reset` is `earliest`, `latest` or `none`. `committed_only` is the isolation level `read_committed`. `rack` is
    `client.rack`. With the protocol `consumer`, a member can choose a `server_assignor`, and name its topics `by_pattern`.
    """

    def __init__(
        self,
        chance: Chance,
        *,
        bootstrap: Sequence[tuple[str, int]],
        client_id: str = "consumer",
        group_id: str | None = None,
        group_protocol: str = "classic",
        assignors: Sequence[str] = ("range",),
        session_timeout_ms: int = 45_000,
        heartbeat_interval_ms: int = 3_000,
        max_poll_interval_ms: int = 300_000,
        instance_id: str | None = None,
        auto_commit: bool = False,
        auto_commit_interval_ms: int = 5_000,
        auto_offset_reset: str = "latest",
        min_bytes: int = 1,
        max_wait_ms: int = 500,
        max_partition_bytes: int = 1_048_576,
        fetch_sessions: bool = True,
        committed_only: bool = False,
        request_timeout_ms: int = 30_000,
        api_timeout_ms: int = 60_000,
        rack: str = "",
        server_assignor: str | None = None,
        by_pattern: bool = False,
        speaks: Mapping[int, tuple[int, int]] | None = None,
    ) -> None:
        super().__init__(
            chance,
            bootstrap=bootstrap,
            client_id=client_id,
            request_timeout_ms=request_timeout_ms,
            speaks=speaks,
        )
        self.group_id = group_id
        self.auto_commit = auto_commit
        self.auto_commit_interval_ms = auto_commit_interval_ms
        self.auto_offset_reset = auto_offset_reset
        self.api_timeout_ms = api_timeout_ms
        self.fetcher = Fetcher(
            self,
            min_bytes=min_bytes,
            max_wait_ms=max_wait_ms,
            max_partition_bytes=max_partition_bytes,
            sessions=fetch_sessions,
            committed_only=committed_only,
        )
        self.fetcher.rack = rack
        self.membership: Membership | None = None
        if group_id is not None:
            kinds = {"classic": Membership, "consumer": ConsumerMembership, "streams": StreamsMembership}
            self.membership = kinds[group_protocol](
                self,
                self,
                group_id=group_id,
                assignors=assignors,
                session_timeout_ms=session_timeout_ms,
                heartbeat_interval_ms=heartbeat_interval_ms,
                max_poll_interval_ms=max_poll_interval_ms,
                instance_id=instance_id,
            )
        if isinstance(self.membership, ConsumerMembership):
            self.membership.wishes = Wishes(rack or None, server_assignor, by_pattern)
        self._offsets = OffsetCalls(self, self.membership, stable=committed_only)
        self._events: list[ConsumerEvent] = []
        self._commits: deque[_Commit] = deque()
        self._committing = False
        self._ticket = 0
        self._before_loss = 0  # the last ticket before this member has lost its partitions, or has left
        self._auto_commit_at_ms = 0
        self._reached: dict[TopicPartition, int] = {}
        self._asking: dict[TopicPartition, None] = {}
        self._look_at_ms = 0
        self._subscribed = False
        self.closed = False

    # for the application

    @property
    def positions(self) -> dict[TopicPartition, Position]:
        """The assigned partitions and their positions."""
        return self.fetcher.positions

    def assign(self, now: Instant, partitions: Sequence[TopicPartition]) -> None:
        """Read these partitions without a group. Partitions that were already assigned keep their position."""
        self.now = now
        kept = self.fetcher.positions
        self.fetcher.positions = {partition: kept.get(partition) or Position() for partition in partitions}
        for topic, _ in partitions:
            self.want(topic)
        self._advance()

    def subscribe(self, now: Instant, topics: Sequence[str]) -> None:
        """Read these topics as a member of the group."""
        self.now = now
        if self.membership is None:
            raise ValueError("subscribing needs a group id")
        self._subscribed = True
        self.membership.subscribe(topics)
        self._advance()

    def seek(self, now: Instant, partition: TopicPartition, offset: int) -> None:
        """Continue at `offset`, and drop the fetched records that were not polled."""
        self.now = now
        if partition in self.fetcher.positions:
            self.fetcher.positions[partition].move(offset)
            self._reached[partition] = offset
        self._advance()

    def rewind(self, now: Instant) -> None:
        """Continue at the committed offsets of the group, and drop the fetched records."""
        self.now = now
        for partition, position in self.positions.items():
            position.move(-1)
            self._reached.pop(partition, None)
        self._advance()

    def poll(self, now: Instant, max_records: int = 500) -> list[Consumed]:
        """Return the records that have arrived. The group removes a member that does not call this in time."""
        self.now = now
        if self.closed:
            return []
        if self._subscribed and self.membership is not None:
            if self.auto_commit and now.monotonic_ms >= self._auto_commit_at_ms:
                self._auto_commit_at_ms = now.monotonic_ms + self.auto_commit_interval_ms
                self._commit(dict(self._reached))
            self.membership.poll()
        records = self.fetcher.drain(max_records)
        for record in records:
            self._reached[record.topic, record.partition] = record.offset + 1
        for partition, position in self.positions.items() if self.fetcher.skipped else ():
            if position.next_offset > self._reached.get(partition, 0):
                self._reached[partition] = position.next_offset
        self._advance()
        return records

    def commit(self, now: Instant, offsets: Mapping[TopicPartition, int] | None = None) -> int:
        """Commit the position after the last polled records, or `offsets`. Return the ticket of the later `Committed` event."""
        self.now = now
        ticket = self._commit(dict(self._reached if offsets is None else offsets))
        self._advance()
        return ticket

    def take_events(self) -> list[ConsumerEvent]:
        """Return the events since the last call, in order."""
        events, self._events = self._events, []
        return events

    def close(self, now: Instant) -> None:
        """Stop fetching, commit if `auto_commit` is on, and leave the group."""
        self.now = now
        if self.closed:
            return
        self.closed = True
        if self._subscribed and self.membership is not None:
            if self.auto_commit:
                self._commit(dict(self._reached))
            self.membership.leave()
            self._give_up(list(self.positions), lost=False)
        self._advance()

    # the `Owner` of the membership

    def before_join(self) -> list[TopicPartition]:
        """Revoke all partitions, unless the assignor is cooperative. Return the partitions that the member keeps."""
        assert self.membership is not None
        if self.auto_commit:
            self._commit(dict(self._reached))
        if not self.membership.cooperative:
            self._give_up(list(self.positions), lost=False)
        return list(self.positions)

    def on_assigned(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        """Take the new partitions of an assignment, and revoke the partitions that the assignment lacks.

        Return the revoked partitions.
        """
        assert self.membership is not None
        given_up = [partition for partition in self.positions if partition not in partitions]
        if given_up:
            self._give_up(given_up, lost=False)
        gained = [partition for partition in partitions if partition not in self.positions]
        for partition in gained:
            self.want(partition[0])
            self.positions[partition] = Position()
        self._events.append(Assigned(gained, list(self.positions), self.membership.generation))
        return given_up

    def on_lost(self) -> None:
        """The group has removed this member: revoke all partitions."""
        self._give_up_all(lost=True)

    def _give_up_all(self, *, lost: bool) -> None:
        """The member is out of its group. The group may never hear of that, and then still accepts its earlier commits."""
        self._before_loss = self._ticket
        self._give_up(list(self.positions), lost=lost)

    def _give_up(self, partitions: list[TopicPartition], *, lost: bool) -> None:
        if not partitions:
            return
        for partition in partitions:
            del self.positions[partition]
            self._reached.pop(partition, None)
            self._asking.pop(partition, None)
        self._events.append(Revoked(partitions, list(self.positions), lost))

    # positions

    def _metadata_changed(self) -> None:
        self._look_at_ms = 0

    def _advance(self) -> None:
        if self.closed:
            return
        fetcher = self.fetcher
        if fetcher.out_of_range:
            self._reset_out_of_range()
        self._find_positions()
        fetcher.advance()
        if fetcher.errors:
            self._events += [Trouble(*error) for error in fetcher.errors]
            fetcher.errors.clear()

    def _reset_out_of_range(self) -> None:
        lost, self.fetcher.out_of_range = self.fetcher.out_of_range, []
        for partition in lost:
            if partition in self.positions:
                text = f"offset {self.positions[partition].fetch_offset} is out of range"
                self._events.append(Trouble(partition, int(ErrorCode.OFFSET_OUT_OF_RANGE), text))
        self._reset([partition for partition in lost if partition in self.positions])

    def _find_positions(self) -> None:
        """Request the group's committed offsets of partitions without a position. Without a group, reset them."""
        missing = [
            partition
            for partition, position in self.fetcher.positions.items()
            if position.fetch_offset < 0 and not position.resetting and partition not in self._asking
        ]
        if not missing or self.now.monotonic_ms < self._look_at_ms:
            return
        if self.membership is None:
            self._reset(missing)
            return
        self._ticket += 1
        ticket = self._ticket
        if not self._offsets.fetch(missing, lambda asked, found: self._offsets_found(ticket, asked, found)):
            self._look_again()
            return
        self._events.append(Looking(ticket, missing))
        self._asking.update(dict.fromkeys(missing))

    def _look_again(self) -> None:
        wait_ms = self.backoff_ms(0)
        self._look_at_ms = self.now.monotonic_ms + wait_ms
        self.advance_in(wait_ms)

    def _offsets_found(self, ticket: int, asked: list[TopicPartition], found: dict[TopicPartition, int] | None) -> None:
        self._events.append(Found(ticket, found))
        for partition in asked:
            self._asking.pop(partition, None)
        if found is None:
            self._look_again()
            return
        without = []
        for partition in asked:
            position = self.positions.get(partition)
            if position is None or position.fetch_offset >= 0:
                continue
            offset = found.get(partition, -1)
            if self._may_still_commit(partition, offset):
                self._look_again()
            elif offset >= 0:
                position.move(offset)
            else:
                without.append(partition)
        self._reset(without)

    def _may_still_commit(self, partition: TopicPartition, found: int) -> bool:
        """Whether a commit from before a loss can pass this offset. The group accepts it if it has never removed the member."""
        member_id = self.membership and self.membership.member_id
        return any(
            one.ticket <= self._before_loss and one.member_id == member_id and one.offsets.get(partition, -1) > found
            for one in self._commits
        )

    def _reset(self, partitions: list[TopicPartition]) -> None:
        """Set the positions as `auto_offset_reset` says."""
        if not partitions:
            return
        if self.auto_offset_reset == "none":
            for partition in partitions:
                self.positions[partition].resetting = True
                self._events.append(Trouble(partition, 0, "there is no position, and no policy to choose one"))
            return
        timestamp = EARLIEST if self.auto_offset_reset == "earliest" else LATEST
        by_leader: dict[Destination, list[TopicPartition]] = {}
        for partition in partitions:
            self.positions[partition].resetting = True
            leader = self.leader(partition)
            if leader is None:
                self.after(self.backoff_ms(0), lambda partition=partition: self._reset_again([partition]))  # type: ignore[misc]  # a default argument in a lambda has no type
            else:
                by_leader.setdefault(leader, []).append(partition)
        for leader, topic_partitions in by_leader.items():
            self._offsets.list_offsets(leader, topic_partitions, timestamp, self._reset_found)

    def _reset_again(self, partitions: list[TopicPartition]) -> None:
        self._reset(
            [
                partition
                for partition in partitions
                if partition in self.positions and self.positions[partition].resetting
            ]
        )

    def _reset_found(self, asked: list[TopicPartition], found: dict[TopicPartition, int]) -> None:
        again = []
        for partition in asked:
            position = self.positions.get(partition)
            if position is None or not position.resetting:
                continue
            if partition in found:
                position.move(found[partition])
                self._reached.pop(partition, None)
            else:
                again.append(partition)
        if again:
            self.refresh_soon()
            self.after(self.backoff_ms(1), lambda: self._reset_again(again))

    # commits

    def _commit(self, offsets: dict[TopicPartition, int]) -> int:
        self._ticket += 1
        commit = _Commit(self._ticket, offsets, self.now.monotonic_ms + self.api_timeout_ms)
        if self.membership is not None and self._subscribed:
            commit.member_id, commit.generation = self.membership.member_id, self.membership.assigned_generation
        self._events.append(Committing(self._ticket, offsets, commit.generation))
        if not offsets:
            self._events.append(Committed(self._ticket, "ok", 0, {}, commit.generation))
            return self._ticket
        self._commits.append(commit)
        self._send_commit()
        return self._ticket

    def _send_commit(self) -> None:
        while self._commits and not self._committing:
            commit = self._commits[0]
            if self.now.monotonic_ms >= commit.deadline_ms:
                self._end_commit("info" if commit.maybe else "fail", 0)
                continue
            if commit.generation < 0 and self._subscribed:
                self._end_commit("info" if commit.maybe else "fail", int(ErrorCode.UNKNOWN_MEMBER_ID))
                continue
            sent = self._offsets.commit(commit.offsets, commit.generation, commit.member_id, self._commit_answered)
            if not sent:
                self.after(self.backoff_ms(commit.attempts), self._send_commit)
                commit.attempts += 1
                self._committing = False
                return
            self._committing = True

    def _commit_answered(self, outcome: Outcome, error: int) -> None:
        self._committing = False
        if not self._commits:
            return
        commit = self._commits[0]
        commit.attempts += 1
        if isinstance(outcome, Failure):
            commit.maybe |= outcome.sent
            commit.unanswered |= outcome.sent
            if self.membership is not None:
                self.membership.coordinator_lost()
            self._committing = True
            self.after(self.backoff_ms(commit.attempts), self._commit_again)
        elif error == ErrorCode.NONE:
            self._end_commit("ok", 0)
        elif error in RETRIABLE:
            # A coordinator also asks for a retry when it has written the commit, or a part of it, and cannot confirm it.
            commit.maybe |= error != ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            if error in {*COORDINATOR_LOST, ErrorCode.REQUEST_TIMED_OUT} and self.membership is not None:
                self.membership.coordinator_lost()
            self._committing = True
            self.after(self.backoff_ms(commit.attempts), self._commit_again)
        else:
            if self.membership is not None and self._subscribed:
                self.membership.commit_refused(error, commit.member_id, commit.generation)
            parts = [part for topic in cast("OffsetCommitResponse", outcome).topics for part in topic.partitions]
            partly = not all(part.error_code for part in parts)  # a member that has lost some of its partitions
            self._end_commit("info" if commit.maybe or partly or error in INDEFINITE else "fail", error)
        self._send_commit()

    def _commit_again(self) -> None:
        self._committing = False
        self._send_commit()

    def _end_commit(self, outcome: str, error: int) -> None:
        commit = self._commits.popleft()
        self._events.append(
            Committed(commit.ticket, outcome, error, commit.offsets, commit.generation, commit.unanswered)
        )
