"""Membership in a consumer group with the protocol of KIP-848: one request, the heartbeat, does everything.

The broker assigns the partitions. Each answer to a heartbeat can change the assignment. The next `poll` revokes and adds partitions, and then
a heartbeat confirms this at once. So the other partitions never stop.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatRequestTopicPartitions,
)
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.group import Membership, Phase
from tautolog.sim.clients.link import Failure, Outcome

_LEAVE, _LEAVE_FOR_A_MOMENT = -1, -2


class Wishes(NamedTuple):
    """What a member tells the coordinator. With `by_pattern`, its subscription is a regular expression."""

    rack: str | None = None
    assignor: str | None = None
    by_pattern: bool = False


class ConsumerMembership(Membership):
    """One member. `generation` is its member epoch."""

    numbered = False
    wishes = Wishes()
    key = api_keys.CONSUMER_GROUP_HEARTBEAT
    """The API key of the heartbeat."""
    _given: Any = None
    """An assignment that `poll` must take over."""
    _owned: tuple[TopicPartition, ...] = ()
    _complete = True
    """Whether the next heartbeat must contain all fields, because the broker may not know them."""
    _unanswered = False
    _told: list[str] | None = None
    """The subscription in the last heartbeat with all fields."""

    @property
    def cooperative(self) -> bool:
        """The member always keeps the partitions that do not move."""
        return True

    def poll(self) -> None:
        """Join the group if necessary, and take over a new assignment."""
        now_ms = self.client.now.monotonic_ms
        self._polled_ms = now_ms
        if self._given is not None and self._take(self._given):
            self._given = None
            self._send()
        if self._rejoin:
            self._rejoin = False
            self._complete = True
        if self.phase is Phase.UNJOINED and self.topics and now_ms >= self._not_before_ms:
            if self.coordinator is None:
                self.find_coordinator()
            else:
                self._begin()

    def _begin(self) -> None:
        if not self.member_id:
            self.member_id = self.client.chance.uuid().hex()
        self.joined_as = self.instance_id
        self.generation = 0
        self.assigned_generation = -1
        self._given, self._owned, self._complete = None, (), True
        self.phase = Phase.JOINING
        self._send()

    def _take(self, given: Any) -> bool:
        """Revoke and add partitions. Return False while the client does not know the names of all topics."""
        names = {view.topic_id: name for name, view in self.client.topics.items()}
        if any(part.topic_id not in names for part in given.topic_partitions):
            self.client.refresh_soon()
            return False
        self._own([(names[part.topic_id], index) for part in given.topic_partitions for index in part.partitions])
        return True

    def _own(self, partitions: list[TopicPartition]) -> None:
        self.owner.before_join()
        self.owner.on_assigned(partitions)
        self._owned = tuple(partitions)

    # heartbeats

    def _send(self) -> None:
        """Send a heartbeat now.

        Answers to earlier heartbeats are ignored, so this heartbeat asks again for the assignment that they may have
        had.
        """
        self._complete |= self._unanswered
        if self._complete:
            self._told = self.topics
        self._unanswered = True
        self._epoch += 1
        epoch = self._epoch
        if self._heartbeat_timer is not None:
            self._heartbeat_timer.cancel()
        if self.coordinator is None:
            self.find_coordinator()
            self._beat_later()
            return
        body = self._request()  # now, because the member may leave while the request waits for its connection
        self.client.call(self.coordinator, self.key, lambda _: body, lambda outcome: self._answered(epoch, outcome))

    def _heartbeat(self, member_id: str, epoch: int) -> Any:
        """A request that has only the identity of the member."""
        return ConsumerGroupHeartbeatRequest(self.group_id, member_id, epoch, self.instance_id)

    def _assignment(self, answer: Any) -> Any:
        """The new assignment in an answer, or None."""
        return answer.assignment

    def _request(self) -> Message:
        owned: dict[bytes, list[int]] = {}
        for topic, index in self._owned:
            owned.setdefault(self.client.topics[topic].topic_id, []).append(index)
        request: ConsumerGroupHeartbeatRequest = self._heartbeat(self.member_id, self.generation)
        request.topic_partitions = [ConsumerGroupHeartbeatRequestTopicPartitions(*item) for item in owned.items()]
        if self._complete:
            request.rack_id, request.server_assignor, by_pattern = self.wishes
            request.subscribed_topic_names = [] if by_pattern else self.topics
            request.subscribed_topic_regex = "|".join(self.topics) if by_pattern else None
            request.rebalance_timeout_ms = self.max_poll_interval_ms
        return request

    def _beat(self, epoch: int) -> None:
        if epoch != self._epoch or self.phase is Phase.UNJOINED:
            return
        if self.client.now.monotonic_ms - self._polled_ms > self.max_poll_interval_ms:
            self.leave()
            self.owner.on_lost()
            return
        self._send()

    def _answered(self, epoch: int, outcome: Any) -> None:
        if epoch != self._epoch:
            return
        self._unanswered = False
        if isinstance(outcome, Failure):
            self._complete = True  # the broker may have changed the assignment
            self.coordinator_lost()
            self._beat_later()
        elif outcome.error_code != ErrorCode.NONE:
            self.last_refusal = outcome.error_code
            self._refused(outcome.error_code)
        else:
            self.phase = Phase.STABLE
            self._complete = self._told != self.topics  # the subscription may have changed meanwhile
            self._attempt = 0
            self.generation = self.assigned_generation = outcome.member_epoch
            self._given = self._assignment(outcome) or self._given
            self._beat_later()

    def _refused(self, error: int) -> None:
        self._complete = True
        if error in {ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND}:
            self._to_unjoined()
            self._thrown_out(forget_member=False)
        elif error == ErrorCode.FENCED_INSTANCE_ID:
            self._thrown_out(forget_member=True)
            self.phase = Phase.FENCED
        else:
            if error in {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE}:
                self.coordinator_lost()
            if self.phase is Phase.JOINING:
                self._to_unjoined()
            self._pause()
            self._beat_later()

    def _thrown_out(self, *, forget_member: bool) -> None:
        self._given = None
        super()._thrown_out(forget_member=forget_member)

    def commit_refused(self, error: int, member_id: str, generation: int) -> None:
        """A commit was refused. If the epoch is old, the next heartbeat has the new one."""
        if (member_id, generation) == (self.member_id, self.generation) and error == ErrorCode.UNKNOWN_MEMBER_ID:
            self._refused(error)

    def leave(self, finish: Callable[[Outcome], None] = lambda _: None) -> None:
        """Leave the group. A static member leaves for a moment, and keeps its partitions until its session expires."""
        coordinator, member_id, joined = self.coordinator, self.member_id, self.generation > 0
        self._to_unjoined()
        self.generation = self.assigned_generation = -1
        self._given = None
        if coordinator is None or not joined:
            return
        epoch = _LEAVE if self.instance_id is None else _LEAVE_FOR_A_MOMENT
        self.client.call(coordinator, self.key, lambda _: self._heartbeat(member_id, epoch), finish)
