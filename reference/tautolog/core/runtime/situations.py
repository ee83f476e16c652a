"""Rare situations. A test campaign must reach each of them at least once, or it does not test the code that handles them.

The core adds a situation to `Runtime.reached` when it happens. Nothing in the core reads this set. In the simulator, each
situation can trigger a fault.
"""

from __future__ import annotations

from enum import StrEnum


class Situation(StrEnum):
    """A situation that needs a fault, or a rare order of events."""

    TRUNCATION = "truncation"
    """A follower removes records that its leader does not have."""
    ELIGIBLE_LEADER = "eligible-leader"
    """No in-sync replica can lead, so an eligible replica becomes the leader (KIP-966)."""
    OUTDATED_ISR = "outdated-isr"
    """The controller refuses in-sync replicas, because the partition has changed in the meantime."""
    UNCLEAN_SHUTDOWN = "unclean-shutdown"
    """A broker comes back and may have lost records."""
    REPEATED_ELECTION = "repeated-election"
    """No controller is elected at first, so a voter tries again."""
    LOST_MAJORITY = "lost-majority"
    """The active controller resigns, because it does not reach a majority."""
    ABSENT_MEMBER = "absent-member"
    """A member does not join a rebalance in time."""
    MOVED_REBALANCE = "moved-rebalance"
    """The coordinator of a group moves to another broker during a rebalance."""
    OLD_GENERATION = "old-generation"
    """A member commits offsets with an older generation."""
    LAST_KNOWN_LEADER = "last-known-leader"
    """No replica is known to have all committed records, so the last leader leads again, or any replica if the topic permits it."""
    LAGGING_FOLLOWER = "lagging-follower"
    """A leader proposes to remove a follower that has not caught up in time."""
    BEHIND_LOG_START = "behind-log-start"
    """A follower drops its log, because its leader has deleted the records that come next."""
    REMOTE_RESTART = "remote-restart"
    """A replica drops its log, and continues at the end of the remote segments."""
    UNOPENED_LOG = "unopened-log"
    """A log cannot be opened, so this broker does not serve its partition."""
    METADATA_TRUNCATION = "metadata-truncation"
    """A node removes metadata that the controller does not have."""
    FETCHED_SNAPSHOT = "fetched-snapshot"
    """A node replaces its metadata by a snapshot of the controller."""
    EXPIRED_SESSION = "expired-session"
    """A member of a classic group is removed, because it sends no heartbeats."""
    TRANSACTION_TIMEOUT = "transaction-timeout"
    """A transaction is aborted, because it is open for too long."""
    INHERITED_DECISION = "inherited-decision"
    """A coordinator loads a transaction whose end is decided, and writes its markers."""
