"""Membership in a classic consumer group: find the coordinator, join, sync, send heartbeats, leave.

The states are those of Kafka's consumer:

    unjoined --poll--> joining --answer--> syncing --answer--> stable --heartbeat says so--> unjoined

A member joins only in `poll`. So a slow application delays a rebalance, as with Kafka's clients. Heartbeats continue meanwhile.
Before the member joins again, its owner revokes partitions: all with an eager assignor, none with a cooperative one. If the group
has removed the member, its partitions are *lost*: other members may already own them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Final, Protocol

from tautolog.core.groups.classic.subscription import read_assignment, write_assignment
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import HEARTBEAT, JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP
from tautolog.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.assignors import ASSIGNORS, COOPERATIVE
from tautolog.sim.clients.cluster import ClusterClient, coordinator_in
from tautolog.sim.clients.link import Destination, Failure, Outcome
from tautolog.sim.clients.protocol import VERSION, Subscription, read_subscription, write_subscription

JOIN_GRACE_MS: Final = 5000
"""The timeout of a JoinGroup request is the rebalance timeout and this time, as in Kafka's consumer."""
_SKIPS_ASSIGNMENT: Final = 9
"""From this version of JoinGroup on, a static leader that returns is told that it still leads (KIP-814)."""


class Phase(StrEnum):
    """The state of a member."""

    UNJOINED = "unjoined"
    JOINING = "joining"
    SYNCING = "syncing"
    STABLE = "stable"
    FENCED = "fenced"
    """Another member with the same instance id has replaced this one for good."""


class Owner(Protocol):
    """The consumer that a membership belongs to."""

    def before_join(self) -> list[TopicPartition]:
        """Revoke partitions before joining, if the assignor requires it. Return the partitions that the member still owns."""

    def on_assigned(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        """Take over an assignment. Return the revoked partitions."""

    def on_lost(self) -> None:
        """All partitions are lost. Other members may already own them."""


class Membership:
    """One member of one group. The options have Kafka's names. Times are in milliseconds."""

    numbered = True
    """Whether all members have the same generation. Then a checker can compare them."""

    def __init__(
        self,
        client: ClusterClient,
        owner: Owner,
        *,
        group_id: str,
        assignors: Sequence[str] = ("range",),
        session_timeout_ms: int = 45_000,
        heartbeat_interval_ms: int = 3_000,
        max_poll_interval_ms: int = 300_000,
        instance_id: str | None = None,
    ) -> None:
        self.client = client
        self.owner = owner
        self.group_id = group_id
        self.assignors = list(assignors)
        self.session_timeout_ms = session_timeout_ms
        self.heartbeat_interval_ms = heartbeat_interval_ms
        self.max_poll_interval_ms = max_poll_interval_ms
        self.instance_id = instance_id
        self.topics: list[str] = []
        self.phase = Phase.UNJOINED
        self.member_id = ""
        self.joined_as: str | None = None
        """The instance id of the join request, or None if its version has no such field. Later requests use the same id."""
        self.generation = -1
        self.assigned_generation = -1
        """The generation of the member's last assignment, or -1 while it joins. The member can commit only with this
        generation, as in Kafka's consumer."""
        self.protocol = ""
        self.last_refusal = 0
        """The last error of the coordinator."""
        self.coordinator: Destination | None = None
        self._finding = False
        self._attempt = 0
        self._epoch = 0
        """The number of the current attempt to join. Answers to requests of earlier attempts are ignored."""
        self._not_before_ms = 0
        self._heartbeat_timer: Timer | None = None
        self._heard_ms = 0
        self._polled_ms = 0
        self._rejoin = False
        self._seen: dict[str, int] = {}
        """Partition counts at the last join. When they change, the group needs a rebalance."""
        self._unknown_topics: list[str] = []
        """The topics that it could not assign as the leader. It must watch them, even if only other members read them."""
        self._lazy_from: Mapping[str, int] | None = None
        self._watches_partitions = True

    def rely_on_leader(self, first_counts: Mapping[str, int]) -> None:
        """Join again for new partitions only as the leader, as Java's consumer does. Otherwise each member does, as with librdkafka.

        A static leader that returns cannot know which partitions the assignment covers. Java's consumer assumes all, and misses those
        that were added during its restart, whatever the broker does. So this member assumes the `first_counts` of its topics.
        """
        self._lazy_from = first_counts

    @property
    def cooperative(self) -> bool:
        """Whether the member keeps its partitions during a rebalance, which all its assignors must allow."""
        return all(name in COOPERATIVE for name in self.assignors)

    def subscribe(self, topics: Sequence[str]) -> None:
        """Replace the subscribed topics, and join again."""
        self.topics = list(topics)
        for topic in topics:
            self.client.want(topic)
        self._rejoin = True

    def poll(self) -> None:
        """Join the group if necessary. The application must call this within `max_poll_interval_ms`."""
        now_ms = self.client.now.monotonic_ms
        self._polled_ms = now_ms
        if self.phase is Phase.STABLE and (self._rejoin or (self._watches_partitions and self._counts() != self._seen)):
            self._to_unjoined()
        if self.phase is Phase.UNJOINED and self.topics and now_ms >= self._not_before_ms:
            if self.coordinator is None:
                self.find_coordinator()
            else:
                self._join(self.coordinator)

    # the coordinator

    def find_coordinator(self) -> None:
        """Ask a broker for the coordinator of this group."""
        if self._finding or self.coordinator is not None:
            return
        self._finding = True
        self.client.ask_for_coordinator(0, self.group_id, self._found)

    def _found(self, outcome: Outcome) -> None:
        self._finding = False
        if (found := coordinator_in(outcome)) is not None:
            self.coordinator = Destination(found.host, found.port, "group")
            self._attempt = 0
            return
        if isinstance(outcome, Failure) and self._attempt > 2:
            # this broker may never answer again, and the search for metadata finds another one
            self.client.refresh_soon()
        self._pause()

    def coordinator_lost(self) -> None:
        """Forget the coordinator, because it does not answer or is not the coordinator any more."""
        self.coordinator = None

    def _pause(self) -> None:
        """Wait with exponential backoff before the next attempt."""
        wait_ms = self.client.backoff_ms(self._attempt)
        self._attempt += 1
        self._not_before_ms = self.client.now.monotonic_ms + wait_ms

    # joining

    def _counts(self) -> dict[str, int]:
        topics = self.client.topics
        return {
            topic: len(topics[topic].leaders) if topic in topics and topics[topic].error == 0 else 0
            for topic in (*self.topics, *self._unknown_topics)
        }

    def _join_timeout_ms(self) -> int:
        return self.max_poll_interval_ms + JOIN_GRACE_MS

    def _sync_timeout_ms(self) -> int:
        return self._join_timeout_ms()

    def _to_unjoined(self) -> None:
        self._epoch += 1
        self.phase = Phase.UNJOINED

    def _join(self, coordinator: Destination) -> None:
        self._rejoin = False
        owned = self.owner.before_join()
        self.assigned_generation = -1
        self._unknown_topics = []
        self._seen = self._counts()
        self._epoch += 1
        epoch = self._epoch
        self.phase = Phase.JOINING
        subscription = Subscription(self.topics, owned, self.generation)
        protocols = [JoinGroupRequestProtocol(name, write_subscription(subscription)) for name in self.assignors]

        def request(version: int) -> Message:
            self.joined_as = self.instance_id if version >= 5 else None
            if self._lazy_from is not None:
                self._watches_partitions = self.joined_as is not None and version < _SKIPS_ASSIGNMENT
                if self.joined_as is not None and not self.member_id:
                    self._seen = {topic: self._lazy_from[topic] for topic in self.topics}
            return JoinGroupRequest(
                self.group_id,
                self.session_timeout_ms,
                self.max_poll_interval_ms,
                self.member_id,
                self.joined_as,
                "consumer",
                protocols,
            )

        self.client.call(
            coordinator,
            JOIN_GROUP,
            request,
            lambda outcome: self._joined(coordinator, epoch, outcome),
            timeout_ms=self._join_timeout_ms(),
        )

    def _joined(self, coordinator: Destination, epoch: int, outcome: Outcome) -> None:
        if epoch != self._epoch:
            return
        if not isinstance(outcome, JoinGroupResponse):
            self.coordinator_lost()
            self._to_unjoined()
            self._pause()
            return
        error = outcome.error_code
        if error == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = outcome.member_id
            self._join(coordinator)
        elif error != ErrorCode.NONE:
            self._refused(error)
        else:
            self.member_id = outcome.member_id
            self.generation = outcome.generation_id
            self.protocol = outcome.protocol_name or ""
            self._attempt = 0
            self._watches_partitions |= outcome.leader == outcome.member_id
            leads = outcome.leader == outcome.member_id and not outcome.skip_assignment
            if leads:
                self._lead(coordinator, epoch, outcome)
            else:
                self._sync(coordinator, [])

    def _lead(self, coordinator: Destination, epoch: int, joined: JoinGroupResponse) -> None:
        """A static leader first waits for the metadata of its topics. After a restart, it would not know that it must assign again."""
        if epoch != self._epoch:
            return
        if self.joined_as is not None and any(topic not in self.client.topics for topic in self.topics):
            self.client.after(self.client.backoff_ms(0), lambda: self._lead(coordinator, epoch, joined))
        else:
            self._sync(coordinator, self._assign(joined))

    def _assign(self, joined: JoinGroupResponse) -> list[SyncGroupRequestAssignment]:
        """Assign partitions to all members, as the leader of the group."""
        members = {member.member_id: read_subscription(member.metadata) for member in joined.members}
        topics = sorted({topic for subscription in members.values() for topic in subscription.topics})
        for topic in topics:
            self.client.want(topic)
        known = self.client.topics
        counts = {topic: len(known[topic].leaders) for topic in topics if topic in known and known[topic].error == 0}
        self._unknown_topics = [topic for topic in topics if topic not in counts]
        self._seen = dict.fromkeys(self._unknown_topics, 0) | self._seen
        if self._lazy_from is not None:
            self._seen |= {topic: count for topic, count in counts.items() if topic in self._seen}
        given = ASSIGNORS[self.protocol](members, counts)
        return [SyncGroupRequestAssignment(member, write_assignment(VERSION, given[member])) for member in members]

    def _sync(self, coordinator: Destination, assignments: list[SyncGroupRequestAssignment]) -> None:
        self.phase = Phase.SYNCING
        # The member may leave, and forget its id, while the request waits for its connection.
        epoch, generation, member_id = self._epoch, self.generation, self.member_id

        def request(version: int) -> Message:
            return SyncGroupRequest(
                self.group_id,
                generation,
                member_id,
                self.joined_as if version >= 3 else None,
                "consumer" if version >= 5 else None,
                self.protocol if version >= 5 else None,
                assignments,
            )

        wait_ms = self._sync_timeout_ms()
        self.client.call(
            coordinator, SYNC_GROUP, request, lambda outcome: self._synced(epoch, outcome), timeout_ms=wait_ms
        )

    def _synced(self, epoch: int, outcome: Outcome) -> None:
        if epoch != self._epoch:
            return
        if not isinstance(outcome, SyncGroupResponse):
            self.coordinator_lost()
            self._to_unjoined()
            self._pause()
            return
        if outcome.error_code != ErrorCode.NONE:
            self._refused(outcome.error_code)
            return
        self.phase = Phase.STABLE
        self.assigned_generation = self.generation
        self._heard_ms = self.client.now.monotonic_ms
        self._beat_later()
        given_up = self.owner.on_assigned(read_assignment(bytes(outcome.assignment)))
        if given_up:
            self._rejoin = True

    def _refused(self, error: int) -> None:
        """Handle an error of the coordinator: forget the state that it rejects, and prepare to join again."""
        self.last_refusal = error
        self._to_unjoined()
        if error == ErrorCode.REBALANCE_IN_PROGRESS:
            return
        if error == ErrorCode.UNKNOWN_MEMBER_ID:
            self._thrown_out(forget_member=True)
        elif error == ErrorCode.ILLEGAL_GENERATION:
            self._thrown_out(forget_member=False)
        elif error == ErrorCode.FENCED_INSTANCE_ID:
            self._thrown_out(forget_member=True)
            self.phase = Phase.FENCED
        else:
            if error in {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE}:
                self.coordinator_lost()
            self._pause()

    def _thrown_out(self, *, forget_member: bool) -> None:
        self.generation = self.assigned_generation = -1
        if forget_member:
            self.member_id = ""
        self.owner.on_lost()

    # staying

    def _beat_later(self) -> None:
        if self._heartbeat_timer is not None:
            self._heartbeat_timer.cancel()
        epoch = self._epoch
        self._heartbeat_timer = self.client.after(self.heartbeat_interval_ms, lambda: self._beat(epoch))

    def _beat(self, epoch: int) -> None:
        if epoch != self._epoch or self.phase is not Phase.STABLE:
            return
        now_ms = self.client.now.monotonic_ms
        if now_ms - self._polled_ms > self.max_poll_interval_ms:
            self.leave()
            self.owner.on_lost()
            return
        if now_ms - self._heard_ms > self.session_timeout_ms:
            self.coordinator_lost()
            self._heard_ms = now_ms
        if self.coordinator is None:
            self.find_coordinator()
            self._beat_later()
            return
        generation, member_id = self.generation, self.member_id  # as in `_sync`

        def request(version: int) -> Message:
            return HeartbeatRequest(self.group_id, generation, member_id, self.joined_as if version >= 3 else None)

        self.client.call(self.coordinator, HEARTBEAT, request, lambda outcome: self._beaten(epoch, outcome))

    def _beaten(self, epoch: int, outcome: Outcome) -> None:
        if epoch != self._epoch or self.phase is not Phase.STABLE:
            return
        if not isinstance(outcome, HeartbeatResponse):
            self.coordinator_lost()
            self._beat_later()
        elif outcome.error_code == ErrorCode.NONE:
            self._heard_ms = self.client.now.monotonic_ms
            self._beat_later()
        elif outcome.error_code == ErrorCode.REBALANCE_IN_PROGRESS:
            # still a member: heartbeats continue until the application calls `poll`
            self._rejoin = True
            self._heard_ms = self.client.now.monotonic_ms
            self._beat_later()
        elif outcome.error_code in {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE}:
            self.coordinator_lost()
            self._beat_later()
        elif outcome.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            self._beat_later()
        else:
            self._refused(outcome.error_code)

    def commit_refused(self, error: int, member_id: str, generation: int) -> None:
        """A commit that this member made in `generation` was refused.

        If the member has joined again since then, the error does not apply to the current generation.
        """
        if (member_id, generation) != (self.member_id, self.generation):
            return
        if self.phase in {Phase.STABLE, Phase.JOINING, Phase.SYNCING}:
            if error == ErrorCode.REBALANCE_IN_PROGRESS:
                self._rejoin = True
            elif self.phase is Phase.STABLE:
                self._refused(error)

    def leave(self, finish: Callable[[Outcome], None] = lambda _: None) -> None:
        """Leave the group, so that other members get the partitions. A static member sends no request."""
        coordinator, member_id = self.coordinator, self.member_id
        self._to_unjoined()
        self.generation = self.assigned_generation = -1
        self.member_id = ""
        if coordinator is None or not member_id or self.joined_as is not None:
            return

        def request(version: int) -> Message:
            if version >= 3:
                return LeaveGroupRequest(self.group_id, members=[MemberIdentity(member_id)])
            return LeaveGroupRequest(self.group_id, member_id)

        self.client.call(coordinator, LEAVE_GROUP, request, finish)
