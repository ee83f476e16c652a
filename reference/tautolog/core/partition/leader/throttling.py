"""The leader's side of a replication throttle: it withholds records from followers that are catching up (`throttles.py` has the rate).

An in-sync follower is never throttled: commits wait for it, so that would throttle the producers.
"""

from __future__ import annotations

import attrs

from tautolog.core.partition.partition import Partition, ReplicaFollower
from tautolog.core.partition.throttles import Throttle
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.messages._base import Buffer


@attrs.define(eq=False)
class ThrottledReader:
    """Reads the records for all followers of one broker."""

    _runtime: Runtime
    _throttle: Throttle
    held: dict[tuple[ReplicaFollower, Partition], None] = attrs.Factory(dict)
    """The replicas that wait for the throttle. They take turns in this order."""
    _timer: Timer | None = None

    def read(self, session: ReplicaFollower, partition: Partition, offset: int, max_bytes: int) -> Buffer:
        """Return the next records for a follower, or none if it must wait for the throttle."""
        log, throttle = partition.log, self._throttle
        if not throttle.covers(partition):
            return log.reader.read_cached(offset, max_bytes, log.local.end_offset, at_least_one=True)
        if self._must_wait(session, partition):
            self.held[session, partition] = None
            self._schedule_release()
            return b""
        self.held.pop((session, partition), None)
        in_sync = _is_in_sync(session, partition)
        limit = max_bytes if in_sync else min(max_bytes, throttle.free_bytes())
        records = log.reader.read_cached(offset, limit, log.local.end_offset, at_least_one=True)
        throttle.count(len(records), in_sync=in_sync)
        return records

    def keeps_waiting(self, session: ReplicaFollower, partition: Partition) -> bool:
        """Whether a replica waits for the throttle, so that new records need not end its fetch."""
        return (session, partition) in self.held and self._must_wait(session, partition)

    def _must_wait(self, session: ReplicaFollower, partition: Partition) -> bool:
        if partition not in session.positions:
            return False
        return self._throttle.wait_ms() > 0 and self._throttle.covers(partition) and not _is_in_sync(session, partition)

    def _schedule_release(self) -> None:
        if self.held and self._timer is None:
            self._timer = self._runtime.after(self._throttle.wait_ms(), self._release)

    def _release(self) -> None:
        """Wake the replicas that may read again, beginning with the one that has waited longest."""
        try:
            for session, partition in list(self.held):
                if partition not in session.positions:
                    self.held.pop((session, partition), None)
                elif not self._must_wait(session, partition):
                    self.held.pop((session, partition), None)
                    session.notify(partition)
        finally:
            self._timer = None
            self._schedule_release()


def _is_in_sync(session: ReplicaFollower, partition: Partition) -> bool:
    """Whether commits wait for this follower, or may do so at any moment because it has all committed records."""
    if session.positions[partition].fetch_offset >= partition.high_watermark:
        return True
    return partition.in_sync is not None and session.node_id in partition.in_sync.maximal
