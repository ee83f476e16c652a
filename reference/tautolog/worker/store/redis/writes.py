"""Notices that Redis has returned at the same address with less: a snapshot, a lagging replica, or nothing.

With "inbox", such a state lacks the writes of handlers, but it may still have the worker's lease. The worker would go
on, and its next save would call the lost messages finished. A broken connection is no sign of this: a clean restart
breaks it too, redis-py replaces an idle one in silence, and a proxy keeps it. Neither is `run_id`, which each restart
changes.

So Redis counts the writes of each partition in the key `writes:PARTITION`, and the owner remembers how many were
acknowledged. `save.lua` compares the two before each save, before each transaction and at each renewal of the lease.
That needs one number, however many gaps the finished offsets have. A lower count stays low until the worker opens the
partition again.

Opening a partition counts as a write, so the comparison also covers what earlier owners wrote.
"""

from __future__ import annotations


class Writes:
    """The writes of one partition that Redis must have. `is_lost` is set once it has had fewer.

    Responses arrive in any order, and some never do:

    >>> writes = Writes(10)
    >>> writes.acknowledge(13)
    >>> writes.acknowledge(11)
    >>> writes.expected
    13

    A write that was under way during a failover can get the number of a lost one:

    >>> writes = Writes(10)
    >>> writes.acknowledge(11)
    >>> writes.acknowledge(11)
    >>> writes.expected
    12
    """

    def __init__(self, count: int) -> None:
        self.is_lost = False
        self._highest = count
        self._acknowledged = count

    @property
    def expected(self) -> int:
        """The lowest count that a complete Redis can have."""
        return max(self._highest, self._acknowledged)

    def see(self, count: int) -> None:
        """Note a count that Redis has reported."""
        self._highest = max(self._highest, count)

    def acknowledge(self, count: int) -> None:
        """Note a write, after which Redis had this count."""
        self.see(count)
        self._acknowledged += 1
