"""The simulator's group members of both protocols, changed to run in the background as librdkafka's do.

`Group` calls `poll` in each step in which a rebalance may go on, and checks `max.poll.interval.ms` itself.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.consumer_membership import ConsumerMembership
from tautolog.sim.clients.group import Membership, Phase
from tautolog.sim.clients.link import Outcome

GRACE_MS: Final = 3000
"""What librdkafka adds to the time that the coordinator may take for JoinGroup and SyncGroup."""


class ClassicMember(Membership):
    """A member with `group.protocol=classic`."""

    _is_leaving = False

    @property
    def must_join(self) -> bool:
        """Whether the next `poll` joins the group."""
        has_changed = self._rejoin or self._counts() != self._seen
        return self.phase is Phase.UNJOINED or (self.phase is Phase.STABLE and has_changed)

    @property
    def has_revoked(self) -> bool:
        """Whether the next request may hand partitions over. Their commits must have ended before."""
        return self._rejoin

    def look_for_coordinator(self) -> None:
        """Ask for the coordinator, unless it is known or the last attempt has just failed."""
        if self.client.now.monotonic_ms >= self._not_before_ms:
            self.find_coordinator()

    def check_session(self) -> None:
        """Give up the partitions if no heartbeat was answered for `session.timeout.ms`."""
        if self.phase is Phase.STABLE and self.client.now.monotonic_ms - self._heard_ms >= self.session_timeout_ms:
            self._to_unjoined()
            self._thrown_out(forget_member=True)
            if self.coordinator is not None:
                self.client.hang_up(self.coordinator, "timed out")
            self.coordinator_lost()

    def drop_out(self) -> None:
        """Leave the group, because the application does not poll."""
        self.leave()
        self.owner.on_lost()

    def leave(self, finish: Callable[[Outcome], None] = lambda _: None) -> None:
        """Leave the group. It keeps a generation, so even an empty group refuses later commits."""
        generation = self.generation
        super().leave(finish)
        self.generation = generation if self.numbered else min(generation, 0)

    def leave_once(self, finish: Callable[[], None]) -> None:
        """Leave the group, and call `finish` after the answer. While it waits for that, this has no effect."""

        def left(_: object = None) -> None:
            self._is_leaving = False
            finish()

        if not self._is_leaving:
            if self.phase in {Phase.JOINING, Phase.SYNCING} and self.coordinator is not None:
                coordinator = self.coordinator
                self._to_unjoined()
                self.client.hang_up(coordinator)  # its answer could take minutes, and later requests would wait for it
            requests = len(self.client.outbox)
            self._is_leaving = True
            self.leave(left)
            if len(self.client.outbox) == requests:
                left()

    def _join_timeout_ms(self) -> int:
        return self.max_poll_interval_ms + GRACE_MS

    def _sync_timeout_ms(self) -> int:
        return self.session_timeout_ms + GRACE_MS

    def _pause(self) -> None:
        super()._pause()
        self.client.advance_in(self._not_before_ms - self.client.now.monotonic_ms)

    def _thrown_out(self, *, forget_member: bool) -> None:
        generation = self.generation
        super()._thrown_out(forget_member=forget_member)
        if forget_member:  # without a generation, an empty group would accept its commits
            self.generation = generation

    def _beat(self, epoch: int) -> None:
        self._polled_ms = self.client.now.monotonic_ms
        self.check_session()
        super()._beat(epoch)


class ConsumerMember(ClassicMember, ConsumerMembership):
    """A member with `group.protocol=consumer`. It confirms an assignment when the application has served its events."""

    _unconfirmed: tuple[TopicPartition, ...] | None = None
    _has_assignment = False

    @property
    def has_revoked(self) -> bool:
        """Whether the next heartbeat may hand partitions over."""
        return self._unconfirmed is not None

    def check_session(self) -> None:
        """Only the broker ends the session."""

    def commit_refused(self, error: int, member_id: str, generation: int) -> None:
        """Only a heartbeat ends the membership."""

    def drop_out(self) -> None:
        """Leave the group, because the application does not poll. As with librdkafka, an empty group accepts later commits."""
        super().drop_out()
        self.generation = -1

    def poll(self) -> None:
        """Confirm an assignment, join the group, or announce a new assignment."""
        if self._unconfirmed is not None and self.phase is Phase.STABLE:
            self._owned, self._unconfirmed = self._unconfirmed, None
            self._send()
        super().poll()

    def _begin(self) -> None:
        self._unconfirmed, self._has_assignment = None, False
        super()._begin()

    def _own(self, partitions: list[TopicPartition]) -> None:
        if not self._has_assignment or set(partitions) != set(self._owned):  # an answer can repeat the assignment
            self._has_assignment = True
            self.owner.on_assigned(partitions)
            self._unconfirmed = tuple(partitions)

    def _assignment(self, answer: Any) -> Any:
        self.heartbeat_interval_ms = answer.heartbeat_interval_ms
        return answer.assignment
