"""The work that is due at the coordinators of transactions and groups: timeouts, and the expiry of their state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.group import Group
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.transactions.transaction import DECIDED, State, Transaction
from tautolog.invariants.observer import Due
from tautolog.invariants.progress.facts import Facts


def due(facts: Facts) -> Iterator[Due]:
    """The work of both coordinators of a broker. All of it needs a write to their logs."""
    broker = facts.node.broker
    for name, transaction in broker.transactions.transactions.items():
        if _can_write(broker.transactions.journal, name):
            yield from _open_transaction_ends(name, transaction)
            yield from _unused_transactional_id_expires(name, transaction, facts)
    for name, group in broker.groups.groups.items():
        if _can_write(broker.groups.journal, name):
            yield from _rebalance_waits_only_for_its_timeout(group, facts)
            yield from _empty_group_expires(name, group, facts)


def _can_write(journal: Any, name: str) -> bool:
    """Whether the coordinator leads the partition of this name, has read it, and has enough in-sync replicas."""
    partition = journal.partition(name)
    if not partition or not partition.leads:
        return False
    return bool(partition.has_min_isr()) and partition.index not in journal.unread


def _open_transaction_ends(name: str, transaction: Transaction) -> Iterator[Due]:
    """A transaction ends within its timeout, because it holds up each consumer with `read_committed`."""
    if transaction.state is State.ONGOING:
        yield f"{_described(name, transaction)} is open", transaction.timeout_ms + RETRY_MS


def _unused_transactional_id_expires(name: str, transaction: Transaction, facts: Facts) -> Iterator[Due]:
    """An id that has been unused for `transactional.id.expiration.ms` is removed by the next cleanup."""
    if transaction.state is State.ONGOING or transaction.state in DECIDED:
        return  # its transaction has not ended yet
    unused_ms = facts.node.broker.clock.expiry(ExpiryCheck.TRANSACTIONAL_IDS).age_ms(transaction.updated_ms)
    if unused_ms > facts.max_config("transactional.id.expiration.ms"):
        limit_ms = facts.max_config("transaction.remove.expired.transaction.cleanup.interval.ms")
        yield f"{_described(name, transaction)} does not expire", limit_ms


def _described(name: str, transaction: Transaction) -> str:
    return f"transaction {name} of epoch {transaction.epoch}, changed at {transaction.updated_ms},"


def _rebalance_waits_only_for_its_timeout(group: Group, facts: Facts) -> Iterator[Due]:
    """A classic group removes a member that does not join or sync in time, because all other members wait for it."""
    if not isinstance(group, ClassicGroup):
        return
    subject = f"group {group.group_id} in generation {group.generation}"
    timeout_ms = group.rebalance_timeout_ms()
    join_timeout_ms = max(timeout_ms, facts.join_timeouts_ms.get(group.group_id, 0))
    for member in group.members.values():
        must_join = group.state is GroupState.PREPARING_REBALANCE and member.join is None
        if must_join and member.instance_id is None:  # a static member stays until its session ends
            yield f"{subject} waits for the JoinGroup of {member.member_id}", join_timeout_ms
        elif member.member_id in group.pending_syncs:
            yield f"{subject} waits for the SyncGroup of {member.member_id}", timeout_ms


def _empty_group_expires(name: str, group: Group, facts: Facts) -> Iterator[Due]:
    """The next cleanup removes the expired offsets of an empty group, and a group that has no offsets left."""
    broker = facts.node.broker
    if not group.is_empty():
        return
    if isinstance(group, ShareGroup):
        return  # it has no committed offsets that could expire
    if broker.groups.offsets.open:
        return  # an open transaction may still commit offsets
    if isinstance(group, ClassicGroup) and group.pending_joins:
        return  # a member has got its id, and is about to join
    # A classic group knows when its state has changed, and the others know the time of their last assignment.
    empty_since_ms: int = getattr(group, "state_since_ms", None) or getattr(group, "assigned_ms", None) or 0
    retention_ms = 60_000 * facts.max_config("offsets.retention.minutes")
    offsets = [offset for of_topic in group.offsets.values() for offset in of_topic.values()]
    # A client of an old version may have chosen `expires_ms`.
    expiries_ms = [offset.expires_ms or max(empty_since_ms, offset.timestamp_ms) + retention_ms for offset in offsets]
    skipped_ms = sum(jump.length_ms for jump in broker.clock.jumps)
    if expiries_ms and min(expiries_ms) + skipped_ms > broker.clock.expiry_ms:
        return
    since = empty_since_ms or getattr(group, "epoch", 0)  # it only tells one empty period from the next
    limit_ms = facts.max_config("offsets.retention.check.interval.ms")
    yield f"group {name}, empty since {since}, keeps {len(offsets)} offsets and does not expire", limit_ms
