"""The rebalances of classic groups, from one generation to the next.

Only this module changes the state of a group and sets its timers. All timers use the monotonic clock:

    session        removes a member that sent no request during its session timeout, unless it waits for the others
    join           ends the wait for members after the largest rebalance timeout; the first members of a group wait
                   `group.initial.rebalance.delay.ms` for others, and again as long as more members join
    sync           removes a member that did not send SyncGroup within the rebalance timeout
    pending join   forgets a new member id that was not used (MEMBER_ID_REQUIRED)

When a member is removed, its waiting requests get an answer first. So each request gets an answer.
"""

from __future__ import annotations

from typing import Final

from tautolog.common.steps import RECORD
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import RETRY_MS, Attempt, Backlog
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.answers import in_version, join_refused, joined, sync_refused, synchronized
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember, Parked
from tautolog.core.groups.classic.records import group_value
from tautolog.core.groups.records import group_key
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.join_group import JoinGroupResponse
from tautolog.protocol.messages.sync_group import SyncGroupResponse

RELOAD_AFTER_EXCEPTION = Part.GROUPS

NEW_MEMBER_WAIT_MS: Final = 300_000
"""The session timeout of a new member in its first join, as in Kafka. The member's client may have stopped, and sends
no heartbeats yet."""


class Rebalances:
    """The rebalances of all groups of this broker."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, journal: Journal) -> None:
        self._runtime = runtime
        self._config = config
        self._journal = journal
        self._emptied = Backlog(runtime, "the record of an empty group", self._store_again, journal.reload)

    # -- gathering members

    def rebalance(self, group: ClassicGroup) -> None:
        """The members have changed: start a rebalance, or check whether the current one is complete."""
        if group.can_rebalance():
            self.prepare(group)
        else:
            self.complete_if_joined(group)

    def prepare(self, group: ClassicGroup, error: ErrorCode = ErrorCode.REBALANCE_IN_PROGRESS) -> None:
        """Start a rebalance: all members must join again. Those that wait for their assignment get `error`."""
        group.leader_id = group.leader_id or next(iter(group.members), None)  # a converted group has none yet
        if group.state is GroupState.COMPLETING_REBALANCE:
            for member in group.members.values():
                member.assignment = b""
                if member.sync is not None:  # a waiting member had no session timeout; now it has one again
                    self.answer_sync(member, sync_refused(error))
                    self.expect(group, member, member.session_timeout_ms)
        group.pending_syncs.clear()
        _cancel_sync(group)
        group.become(GroupState.PREPARING_REBALANCE, self._runtime.now.wall_ms)
        if group.initial:
            delay_ms = self._config.get_int("group.initial.rebalance.delay.ms")
            self._gather(group, delay_ms, max(group.rebalance_timeout_ms() - delay_ms, 0))
        elif group.all_joined():
            self.complete_join(group)
        else:
            if Protection.REBALANCE_TIMEOUT in self._runtime.without:
                return
            # A member whose processing hangs still sends heartbeats, so its session does not end the wait for it (KIP-62).
            self._set_join_timer(group, group.rebalance_timeout_ms())

    def complete_if_joined(self, group: ClassicGroup) -> None:
        """End the rebalance if all members have joined. The first members of a group wait for others."""
        if group.state is GroupState.PREPARING_REBALANCE and not group.initial and group.all_joined():
            self.complete_join(group)

    def complete_join(self, group: ClassicGroup) -> None:
        """End the wait for members: remove dynamic members that did not join, and start a new generation with the others.

        In the model, each removal is an `expire_rebalance`. Static members stay in the group until their session ends
        (`miss_rebalance`). If only such members are left, the group continues to wait.
        """
        _cancel_join(group)
        for member in [member for member in group.members.values() if member.join is None]:
            if member.instance_id is None:
                self._runtime.reached.add(Situation.ABSENT_MEMBER)
                self.remove(group, member)
        if not group.elect_joined_leader() and group.members:
            # without a pause, a timeout of 0 would repeat this forever in one step
            self._set_join_timer(group, max(group.rebalance_timeout_ms(), RETRY_MS))
            return
        group.next_generation(self._runtime.now.wall_ms)
        if group.state is GroupState.EMPTY:
            if self._store(group):  # else the next load would bring the old members back
                self._emptied.add_later(group)
            return
        for member in group.members.values():
            self.answer_join(member, joined(group, member))
            self.expect(group, member, member.session_timeout_ms)
            member.is_new = False
            group.pending_syncs[member.member_id] = None
        generation = group.generation
        group.sync_timer = self._after(group.rebalance_timeout_ms(), lambda: self._sync_overdue(group, generation))

    def _store(self, group: ClassicGroup) -> ErrorCode:
        return self._journal.write(group.group_id, [(group_key(group.group_id), group_value(group))])

    def _store_again(self, group: ClassicGroup) -> Attempt:
        yield 10 * RECORD
        return self._store(group) if group.state is GroupState.EMPTY else ErrorCode.NONE

    def _gather(self, group: ClassicGroup, delay_ms: int, remaining_ms: int) -> None:
        """Wait for the first members of a group. If more have joined after the delay, wait again while there is time left."""

        def over() -> None:
            if not group.grew or remaining_ms == 0:
                self.complete_join(group)
                return
            longest_ms = self._config.get_int("group.initial.rebalance.delay.ms")
            self._gather(group, min(longest_ms, remaining_ms), max(remaining_ms - delay_ms, 0))

        group.grew = False
        _cancel_join(group)
        group.join_timer = self._after(delay_ms, over)

    def _set_join_timer(self, group: ClassicGroup, delay_ms: int) -> None:
        _cancel_join(group)
        group.join_timer = self._after(delay_ms, lambda: self.complete_join(group))

    # -- waiting for the assignment

    def synced(self, group: ClassicGroup, member_id: str) -> None:
        """Record that a member of this generation has sent SyncGroup. All members must do this."""
        group.pending_syncs.pop(member_id, None)
        if not group.pending_syncs:
            _cancel_sync(group)

    def assign(self, group: ClassicGroup, assignments: dict[str, bytes]) -> None:
        """Send the assignments to all members, after they were written to the log. The group is then Stable."""
        for member in group.members.values():
            member.assignment = assignments.get(member.member_id, b"")
        group.become(GroupState.STABLE, self._runtime.now.wall_ms)
        for member in group.members.values():
            if member.sync is not None:
                self.answer_sync(member, synchronized(group, member))
                self.expect(group, member, member.session_timeout_ms)

    def _sync_overdue(self, group: ClassicGroup, generation: int) -> None:
        if generation != group.generation or not group.pending_syncs:
            return
        # These members never learn their assignment, so their partitions would have no consumer.
        for member_id in list(group.pending_syncs):
            self.remove(group, group.members[member_id])
        self.prepare(group)

    # -- sessions

    def expect(self, group: ClassicGroup, member: ClassicGroupMember, within_ms: int) -> None:
        """Remove the member if it sends no request within `within_ms`.

        Heartbeats are frequent, so they do not move the timer. It compares the deadline when it runs.
        """
        deadline_ms = member.session_deadline_ms = self._runtime.now.monotonic_ms + within_ms
        timer = member.session_timer
        if timer is None or timer.deadline_ms > deadline_ms:
            if timer is not None:
                timer.cancel()
            member.session_timer = self._runtime.timers.at(deadline_ms, lambda: self._expire_session(group, member))

    def _expire_session(self, group: ClassicGroup, member: ClassicGroupMember) -> None:
        member.session_timer = None
        if group.members.get(member.member_id) is not member:
            return
        if member.session_deadline_ms > self._runtime.now.monotonic_ms:
            self.expect(group, member, member.session_deadline_ms - self._runtime.now.monotonic_ms)
        elif not member.excused():
            self._runtime.reached.add(Situation.EXPIRED_SESSION)
            self.remove(group, member)
            self._after_removal(group)

    def reserve(self, group: ClassicGroup, member_id: str, within_ms: int) -> None:
        """Reserve a place for a new member id. The group waits for this member during a rebalance."""
        group.pending_joins[member_id] = self._after(within_ms, lambda: self._reservation_over(group, member_id))

    def _reservation_over(self, group: ClassicGroup, member_id: str) -> None:
        if group.pending_joins.pop(member_id, None) is not None:
            self._after_removal(group, rebalance=False)

    def forget_reservation(self, group: ClassicGroup, member_id: str) -> None:
        """Remove the reservation, because the member has joined or was refused."""
        timer = group.pending_joins.pop(member_id, None)
        if timer is not None:
            timer.cancel()

    def _after_removal(self, group: ClassicGroup, *, rebalance: bool = True) -> None:
        if group.state is GroupState.PREPARING_REBALANCE:
            if group.all_joined():
                self.complete_join(group)
        elif rebalance and group.can_rebalance():
            self.prepare(group)

    # -- leaving

    def remove(
        self, group: ClassicGroup, member: ClassicGroupMember, error: ErrorCode = ErrorCode.UNKNOWN_MEMBER_ID
    ) -> None:
        """Remove a member, and answer its waiting requests with an error. The caller decides about a rebalance."""
        self.dismiss(member, error)
        group.remove(member.member_id)

    def dismiss(self, member: ClassicGroupMember, error: ErrorCode) -> None:
        """Answer the waiting requests of a member with an error, and cancel its session timeout."""
        # After REBALANCE_IN_PROGRESS it is a member of the converted group, and may not know its id yet.
        member_id = member.member_id if error in {ErrorCode.FENCED_INSTANCE_ID, ErrorCode.REBALANCE_IN_PROGRESS} else ""
        self.answer_join(member, join_refused(error, member_id))
        self.answer_sync(member, sync_refused(error))
        if member.session_timer is not None:
            member.session_timer.cancel()
            member.session_timer = None

    def close(self, group: ClassicGroup, error: ErrorCode) -> None:
        """End a group that was deleted or has moved: answer its waiting members and cancel its timers."""
        for member in group.members.values():
            self.dismiss(member, error)
        for timer in group.pending_joins.values():
            timer.cancel()
        _cancel_join(group)
        _cancel_sync(group)
        group.become(GroupState.DEAD, self._runtime.now.wall_ms)

    # -- answering

    def answer_join(self, member: ClassicGroupMember, answer: JoinGroupResponse) -> None:
        """Answer the waiting JoinGroup of a member, if there is one."""
        parked, member.join = member.join, None
        if parked is not None:
            self._journal.reply([parked.group_id], parked.token, in_version(answer, parked.version))

    def answer_sync(self, member: ClassicGroupMember, answer: SyncGroupResponse) -> None:
        """Answer the waiting SyncGroup of a member, if there is one."""
        parked, member.sync = member.sync, None
        if parked is not None:
            self._journal.reply([parked.group_id], parked.token, answer)

    def park_join(self, member: ClassicGroupMember, parked: Parked) -> None:
        """Let a JoinGroup wait. An earlier JoinGroup of the same member gets an error, so that it does not wait forever."""
        self.answer_join(member, join_refused(ErrorCode.REBALANCE_IN_PROGRESS, member.member_id))
        member.join = parked

    def park_sync(self, member: ClassicGroupMember, parked: Parked) -> None:
        """Let a SyncGroup wait. An earlier SyncGroup of the same member gets an error."""
        self.answer_sync(member, sync_refused(ErrorCode.REBALANCE_IN_PROGRESS))
        member.sync = parked

    def _after(self, delay_ms: int, action: Action) -> Timer:
        return self._runtime.timers.at(self._runtime.now.monotonic_ms + delay_ms, action)


def _cancel_join(group: ClassicGroup) -> None:
    if group.join_timer is not None:
        group.join_timer.cancel()
        group.join_timer = None


def _cancel_sync(group: ClassicGroup) -> None:
    if group.sync_timer is not None:
        group.sync_timer.cancel()
        group.sync_timer = None
