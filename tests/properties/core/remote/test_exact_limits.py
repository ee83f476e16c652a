"""In a tiered log, each size and each age has its effect exactly at its value, and no age while the clock is in doubt."""

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.log_history import IDEMPOTENT, newest_ms
from support.tiered.tiered_broker import TieredBroker
from tautolog.core.runtime.store_calls import Put

PLAIN = (-1, IDEMPOTENT)
SETTLED_MS = 2500
"""Enough for some uploads, the next claim and a check of the copies."""


class Broker(TieredBroker):
    """Each step begins and ends without limits, and with an empty active segment."""

    def __init__(self, draws):
        super().__init__(draws.noise)
        self.draws = draws

    def configure(self, **configs):
        """The metadata tells of a change but keeps its values, because a new description for each limit would double the cost."""
        self.log_config = self.log_config._replace(**configs)
        super().configure(remote_storage_enable=True)

    def _write(self, count):
        """Return the ends of some new segments. Each is later than all records before it."""
        ends = []
        for _ in range(count):
            self.set_wall(self.now.wall_ms + 1000)
            self.fill(1, 2, PLAIN)
            ends.append(self.history.end)
        self.stabilize()
        return ends

    def _size(self, start):
        return sum(len(one.data) for one in self.history.between(start, self.history.end))

    def _age_ms(self, start, end):
        return self.now.wall_ms - max(map(newest_ms, self.history.between(start, end)))

    def _expect_start(self, offset, **configs):
        self.draws.detail(f"with {configs}, the log must begin at offset {offset}")
        self.allowed_start = offset
        self.configure(**configs)
        self.run(600)
        assert self.partition.log_start_offset == offset, f"the start with {configs}"

    def _expect_local(self, offset, **configs):
        self.draws.detail(f"with {configs}, the local log must begin at offset {offset}")
        self.configure(**configs)
        self.run(SETTLED_MS)
        assert self.log.start_offset == offset, f"the local start with {configs}"

    def limit_the_size(self):
        """Records that are both local and remote count once, and those that are only local count, too."""
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self.append(-1)
        self.stabilize()
        self._expect_start(self.remote.start_offset, retention_bytes=0, cleanup_policy=())
        self._expect_start(base, retention_bytes=self._size(end) + 1, cleanup_policy=("delete",))
        self._expect_start(end, retention_bytes=self._size(end))
        self.log.local.roll(self.now)

    def limit_the_age(self):
        """The periodic round notices the age."""
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self._expect_start(base, retention_ms=self._age_ms(base, end))
        self.allowed_start = end
        self.set_wall(self.now.wall_ms + 1)
        self.skip()
        self._expect_start(end)

    def limit_both_while_uploads_fail(self):
        """Retention needs no store, but keeps what is not committed."""
        self.strike(Put, ".data")
        base, (end, last) = self.history.end, self._write(2)
        self._expect_start(base, retention_ms=self._age_ms(base, end))
        self._expect_start(end, retention_ms=self._age_ms(base, end) - 1)
        self.fill(1, 1, PLAIN)
        self._expect_start(last, retention_bytes=0)

    def limit_the_local_size(self):
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self.elect(self.draws.choose("leader", [1, 2]))
        self._expect_local(base, local_retention_bytes=self._size(end) + 1)
        self._expect_local(end, local_retention_bytes=self._size(end))
        self.elect()

    def limit_the_local_age(self):
        base, end = self.history.end, self._write(2)[0]
        self._expect_local(base, local_retention_ms=self._age_ms(base, end))
        self._expect_local(end, local_retention_ms=self._age_ms(base, end) - 1)

    def doubt_the_clock(self):
        """Neither records nor producers expire."""
        self.clock.held, before = True, self.log_config.producer_id_expiration_ms
        self.append(IDEMPOTENT)
        self._write(1)
        self.set_wall(self.now.wall_ms + 1000)
        self._expect_local(self.log.start_offset, retention_ms=1, local_retention_ms=1, producer_id_expiration_ms=1)
        self.configure(producer_id_expiration_ms=before)
        self.clock.held = False

    def delay_the_uploads(self):
        base, (first, second, _) = self.history.end, self._write(3)
        age_ms, later_bytes = self._age_ms(base, first), self._size(second)
        for lag_ms, lag_bytes, end in (
            (age_ms + 1, -1, base),
            (age_ms, -1, first),
            (-1, later_bytes + 1, first),
            (10**6, later_bytes, second),
        ):
            self.configure(remote_copy_lag_ms=lag_ms, remote_copy_lag_bytes=lag_bytes)
            self.run(600)
            what = f"the remote end with a lag of {lag_ms} ms or {lag_bytes} bytes"
            assert self.remote.end_offset == end, what
        self.skip()
        assert self.kinds() == [], "the problems while an upload is not due"
        self.configure(remote_copy_lag_ms=self.draws.pick([0, -1]), remote_copy_lag_bytes=-1)
        self.rest()
        self.configure(remote_copy_lag_ms=0)


@pytest.mark.slow
@drawn(size(10, 300))
def test_limit_removes_or_uploads_a_segment_exactly_at_its_value(draws):
    broker, unlimited = (
        Broker(draws),
        dict.fromkeys(["retention_ms", "retention_bytes", "local_retention_ms", "local_retention_bytes"], -1),
    )
    steps = [
        broker.limit_the_size,
        broker.limit_the_age,
        broker.limit_both_while_uploads_fail,
        broker.limit_the_local_size,
    ]
    steps += [broker.limit_the_local_age, broker.doubt_the_clock, broker.delay_the_uploads]
    broker.configure(**unlimited)
    broker.fill(1, 2, PLAIN)
    for step in draws.steps(5, steps):
        broker.rest()
        step()
        broker.configure(**unlimited)
    broker.finish()
