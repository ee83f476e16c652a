"""Finds out whether this broker still leads a partition, without writing a record.

A broker whose metadata is behind takes itself for the leader after another one was elected. A write shows this, because it is never
committed, but a response from memory does not. So the leader waits for new fetches of all in-sync replicas: each replica that can be elected
is among them, and a new leader no longer fetches. Raft confirms its reads in the same way (ReadIndex).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.core.partition.partition import Partition, ReplicaFollower
from tautolog.core.partition.purgatory import Committed
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode

_FETCHES: Final = 2
"""The number of fetches by which a follower confirms its leader. The first fetch may have been sent before the check
began, but the second fetch follows the response to the first."""
_LONGEST_PAUSE_MS: Final = 100


def has_followers(partition: Partition) -> bool:
    """Whether this broker leads, and another replica could have been elected in its place."""
    return partition.in_sync is not None and len(partition.in_sync.maximal) > 1


def confirm(runtime: Runtime, partition: Partition, wanted: Callable[[], bool], then: Committed) -> None:
    """Call `then` when this broker is known to have led after this call, or with an error in a new epoch.

    A former leader may never learn either. So the caller needs a timeout, after which `wanted` is False.
    """
    in_sync, end_offset = partition.in_sync, partition.log_end_offset
    first_epochs: dict[ReplicaFollower, int] = {}

    def has_fetched(node_id: int) -> bool:
        # A follower that syncs a busy log is seldom in its session. But it acknowledges records that are newer than this check.
        progress = None if in_sync is None else in_sync.progress.get(node_id)
        if progress is not None and progress.end_offset > end_offset:
            return True
        session = partition.sessions.get(node_id)
        if session is None:
            return False
        if session.epoch >= first_epochs.setdefault(session, session.epoch) + _FETCHES:
            return True
        session.notify(partition)  # ends a fetch that waits for records
        return False

    def has_ended() -> bool:
        if not wanted():
            return True
        if in_sync is None or partition.in_sync is not in_sync:
            then(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif [node_id for node_id in in_sync.maximal if node_id != partition.node_id and not has_fetched(node_id)]:
            return False
        else:
            then(ErrorCode.NONE)
        return True

    _poll(runtime, has_ended, 2)


def _poll(runtime: Runtime, has_ended: Callable[[], bool], pause_ms: int) -> None:
    if not has_ended():
        runtime.after(pause_ms, partial(_poll, runtime, has_ended, min(2 * pause_ms, _LONGEST_PAUSE_MS)))
