"""Bugs of the coordinators and of share-partitions that only clients with bad habits meet.

The `profile` of each edit names the operator of `swarm` that must find it alone, on one broker.
"""

from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.joining import Joining
from tautolog.core.groups.classic.membership import Membership
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.consumer.classic_members import ClassicMembers
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.exclusive_steps import ExclusiveSteps
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.core.groups.share.offsets import ShareOffsets
from tautolog.core.groups.streams.heartbeats import StreamsHeartbeats
from tautolog.core.share.coordinator import ShareCoordinator
from tautolog.core.share.dead_letters import DeadLetters
from tautolog.core.share.fetches import ShareFetches
from tautolog.core.share.in_flight import InFlight
from tautolog.core.share.leader import ShareLeader
from tautolog.core.share.sessions import ShareSessions
from tautolog.core.transactions import coordinator
from tautolog.core.transactions.coordinator import TransactionCoordinator

from .loading import Edit

QUICK = {
    "empty_group_is_not_stored_again": Edit(
        Rebalances.complete_join, "self._emptied.add_later(group)", "pass", "crowd", "nothing repeats"
    ),
    "new_leader_epoch_is_ignored": Edit(
        Journal._follows, " and self.epochs[index] == partition.leader_epoch", "", "crowd", "new leader epoch"
    ),
    "thread_is_not_told_its_tasks_again": Edit(
        StreamsHeartbeats._beat, "joins or moved or behind", "joins or moved", "crowd", "not told its tasks"
    ),
    "old_generation_may_beat": Edit(
        Membership._check,
        "generation == group.generation",
        "generation <= group.generation",
        "crowd",
        "ILLEGAL|current",
    ),
    "left_member_starts_no_rebalance": Edit(
        Membership._rebalance_after_leaving,
        "self._rebalances.prepare(group)",
        "pass",
        "crowd",
        "without a rebalance|has 0",
    ),
    "kept_partition_gets_the_new_epoch": Edit(
        ExclusiveGroup._next,
        "{**kept, **free}",
        "dict.fromkeys(kept | free, self.assignment_epoch)",
        "crowd",
        "for commits",
    ),
    "replaced_producer_takes_its_id_back": Edit(
        coordinator._is_current,
        "epoch in {transaction.epoch, transaction.last_epoch}",
        "epoch <= transaction.epoch",
        "transactors",
        "must get PRODUCER_FENCED",
    ),
    "renewed_lock_keeps_its_deadline": Edit(
        InFlight.acknowledge, "renewed += runs", "pass", "sharers", "after an acknowledgement"
    ),
}
MORE = {
    "refused_dead_letter_counts_as_written": Edit(
        DeadLetters.write, "None if error and error not in _PERMANENT else offset", "offset", "sharers", "gives up dead"
    ),
    "failed_deletion_of_states_is_forgotten": Edit(
        ShareOffsets.delete, "in results.items() if not error}", "in results.items()}", "sharers", "for done after"
    ),
    "static_member_forgets_its_rebalance": Edit(
        ClassicGroup.owes_rebalance, "return bool(given_up)", "return False", "crowd", "nobody gets them"
    ),
    "refused_share_partitions_stay": Edit(
        ShareHeartbeats.set_partitions, "group.undo()", "pass", "sharers", "has changed its share-partitions"
    ),
    "initialized_partitions_are_not_assigned": Edit(
        ShareHeartbeats.set_partitions, "self._checked.discard(group.group_id)", "pass", "sharers", "that have a state"
    ),
    "failed_write_of_a_share_partition_is_not_repeated": Edit(
        ShareLeader._repeat_if_failed, "if not shared.owed:", "if False:", "sharers", "repeats a failed write"
    ),
    "former_group_coordinator_initializes": Edit(
        ShareCoordinator.initialize, "error = ErrorCode.FENCED_STATE_EPOCH", "pass", "sharers", "an initialization"
    ),
    "deleted_records_stay_in_flight": Edit(
        ShareLeader.find,
        "known.in_flight.delete_records(leading.log_start_offset)",
        "pass",
        "sharers",
        "former log start",
    ),
    "classic_member_need_not_sync": Edit(
        ClassicMembers.join,
        "self._heartbeats.steps.expect(group.group_id, member_id, member.rebalance_timeout_ms)",
        "pass",
        "crowd",
        "no rebalance timeout",
    ),
    "old_epoch_fetches_offsets": Edit(
        Offsets.check_fetch, "epoch == current.epoch", "epoch <= current.epoch", "crowd", "the OffsetFetch of"
    ),
    "previous_epoch_may_own_anything": Edit(
        ExclusiveSteps._find_member,
        " and owned is not None and owned <= current.assigned.keys()",
        "",
        "crowd",
        "FENCED_MEMBER",
    ),
    "static_member_is_replaced_while_it_runs": Edit(
        ExclusiveSteps.replace, "current.epoch != LEFT_FOR_A_MOMENT", "False", "crowd", "UNRELEASED_INSTANCE_ID"
    ),
    "commit_before_the_assignment": Edit(
        Offsets._check_generation,
        "GroupState.COMPLETING_REBALANCE",
        "GroupState.DEAD",
        "crowd",
        "REBALANCE_IN_PROGRESS",
    ),
    "leader_cannot_ask_for_a_rebalance": Edit(
        Joining._known, " and member_id != group.leader_id", "", "crowd", "gets no new generation"
    ),
    "new_subscription_starts_no_rebalance": Edit(
        Joining._known, "member.protocols == applicant.protocols", "True", "crowd", "starts no rebalance"
    ),
    "earlier_join_gets_no_answer": Edit(
        Rebalances.park_join, "self.answer_join(member, ", "(member, ", "crowd", "drops a request"
    ),
    "removed_member_keeps_its_protocols": Edit(
        ClassicGroup.remove, "self._count(member.protocols, -1)", "pass", "crowd", "counts of protocols"
    ),
    "classic_member_is_not_told_to_revoke": Edit(
        ClassicMembers.heartbeat,
        "current.epoch == group.assignment_epoch",
        "True",
        "crowd",
        "must get REBALANCE_IN_PROGRESS",
    ),
    "subscription_keeps_the_targets": Edit(
        HeartbeatSteps._change, "member.wants() != wanted or ", "", "crowd", "target"
    ),
    "classic_group_drops_earlier_offsets": Edit(
        Joining._create, "group.offsets = before.offsets", "pass", "crowd", "offsets"
    ),
    "failed_removal_is_not_repeated": Edit(
        HeartbeatSteps._expired,
        "self._sessions.expect(group_id, member_id, RETRY_MS)",
        "pass",
        "crowd",
        "no timer ends",
    ),
    "commit_does_not_replace_an_open_offset": Edit(
        Offsets.commit, "self._replace(key for key, _ in offsets)", "pass", "transactors", "offset"
    ),
    "open_offsets_stay_after_a_move": Edit(
        GroupCoordinator._unload, "yield from self.offsets.open.unload(index)", "pass", "transactors", "keeps a state"
    ),
    "older_transaction_wins": Edit(OpenOffsets.end, "self.replace(key, log_offset)", "pass", "transactors", "offset"),
    "repeated_end_is_fenced": Edit(
        TransactionCoordinator.end, "if new_epoch and ended and", "if False and", "transactors", "EndTxn of"
    ),
    "share_session_takes_any_epoch": Edit(
        ShareSessions.find, "epoch != session.epoch", "False", "sharers", "that expects"
    ),
    "ended_session_keeps_its_records": Edit(
        ShareFetches._end, "session.member_id, last", '"", last', "sharers", "without a session"
    ),
}
