"""The drill of the limits of a tiered log: each size and each age has its effect exactly at its value, and no age while the clock is in doubt."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from support.drills.expecting import expect
from support.drills.remote.broker import TOPIC, TieredBroker
from support.drills.remote.node import Fate
from support.log_history import IDEMPOTENT, newest_ms
from tautolog.core.remote import policy
from tautolog.core.remote.backpressure import STILL_MS
from tautolog.core.runtime.store_calls import Put
from tautolog.core.runtime.timers import Action
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS

_PLAIN: Final = (-1, IDEMPOTENT)
_SETTLED_MS: Final = 2500
"""Enough for some uploads, the next claim and a check of the copies."""


class RetentionDrill(TieredBroker):
    """One drill. Each script begins and ends without limits, and with an empty active segment."""

    def __init__(self, stream: Stream) -> None:
        scripts: list[Action] = [
            self._total_size,
            self._total_age,
            self._local_size,
            self._local_age,
            self._doubt_clock,
        ]
        scripts += [self._lag, self._idle, self._fill_disk, self._backlog, self._without_uploads]
        scripts += [partial(self._odd_times, -1), partial(self._odd_times, 2 * EPOCH_WALL_MS), self._clock_goes_back]
        self._scripts = scripts[stream.below(4) :: 4]
        super().__init__(stream)

    def configure(self, **configs: Any) -> None:
        """The metadata tells of a change but keeps its values, because a new description for each limit would double the cost."""
        self.log_config = self.log_config._replace(**configs)
        super().configure(remote_storage_enable=True)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self.configure(local_retention_ms=-1, local_retention_bytes=-1)
        self.fill(1, 2, _PLAIN)
        for script in sorted(self._scripts, key=lambda _: self.stream.below(1000)):
            self.rest()
            script()
            self.configure(retention_ms=-1, retention_bytes=-1, local_retention_ms=-1, local_retention_bytes=-1)
        self.finish()

    def _write(self, count: int) -> list[int]:
        """Return the ends of some new segments. Each is later than all records before it."""
        ends = []
        for _ in range(count):
            self.set_wall(self.now.wall_ms + 1000)
            self.fill(1, 2, _PLAIN)
            ends.append(self.history.end)
        self.stabilize()
        return ends

    def _size(self, start: int) -> int:
        return sum(len(one.data) for one in self.history.between(start, self.history.end))

    def _age_ms(self, start: int, end: int) -> int:
        return self.now.wall_ms - max(map(newest_ms, self.history.between(start, end)))

    def _expect_start(self, offset: int, **configs: object) -> None:
        self.allowed_start = offset
        self.configure(**configs)
        self.run(600)
        expect(f"the start with {configs}", self.partition.log_start_offset, offset, Guarantee.RETENTION)

    def _expect_local(self, offset: int, **configs: int) -> None:
        self.configure(**configs)
        self.run(_SETTLED_MS)
        expect(f"the local start with {configs}", self.log.start_offset, offset, Guarantee.RETENTION)

    def _total_size(self) -> None:
        """Records that are both local and remote count once, and those that are only local count, too."""
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self.append(-1)
        self.stabilize()
        self._expect_start(self.remote.start_offset, retention_bytes=0, cleanup_policy=())
        self._expect_start(base, retention_bytes=self._size(end) + 1, cleanup_policy=("delete",))
        self._expect_start(end, retention_bytes=self._size(end))
        self.log.roll(self.now)

    def _total_age(self) -> None:
        """The periodic round notices the age."""
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self._expect_start(base, retention_ms=self._age_ms(base, end))
        self.allowed_start = end
        self.set_wall(self.now.wall_ms + 1)
        self.skip()
        self._expect_start(end)

    def _without_uploads(self) -> None:
        """Retention needs no store, but keeps what is not committed."""
        self.strike(Put, ".data")
        base, (end, last) = self.history.end, self._write(2)
        self._expect_start(base, retention_ms=self._age_ms(base, end))
        self._expect_start(end, retention_ms=self._age_ms(base, end) - 1)
        self.fill(1, 1, _PLAIN)
        self._expect_start(last, retention_bytes=0)

    def _local_size(self) -> None:
        base, end = self.history.end, self._write(2)[0]
        self.rest()
        self.elect(self.stream.pick([1, 2]))
        self._expect_local(base, local_retention_bytes=self._size(end) + 1)
        self._expect_local(end, local_retention_bytes=self._size(end))
        self.elect()

    def _local_age(self) -> None:
        base, end = self.history.end, self._write(2)[0]
        self._expect_local(base, local_retention_ms=self._age_ms(base, end))
        self._expect_local(end, local_retention_ms=self._age_ms(base, end) - 1)

    def _doubt_clock(self) -> None:
        """Neither records nor producers expire."""
        self.clock.held, before = True, self.log_config.producer_id_expiration_ms
        self.append(IDEMPOTENT)
        self._write(1)
        self.set_wall(self.now.wall_ms + 1000)
        self._expect_local(self.log.start_offset, retention_ms=1, local_retention_ms=1, producer_id_expiration_ms=1)
        self.configure(producer_id_expiration_ms=before)
        self.clock.held = False

    def _odd_times(self, timestamp: int) -> None:
        """A segment without timestamps is as old as its last append. One from the future does not stay on the disk."""
        base = self.history.end
        self.set_wall(self.now.wall_ms + 1000)
        self.configure(remote_copy_lag_ms=500)
        self.append_at(timestamp)
        self.log.roll(self.now)
        self.set_wall(self.now.wall_ms + 500)
        self.rest()
        self.configure(remote_copy_lag_ms=0)
        self._expect_local(base, local_retention_ms=500)
        self._expect_local(base + 1, local_retention_ms=499)
        self._expect_start(base, retention_ms=500)
        self._expect_start(base + (timestamp < 0), retention_ms=499)
        self.delete_records(base + 1)

    def _lag(self) -> None:
        base, (first, second, _) = self.history.end, self._write(3)
        age_ms, size = self._age_ms(base, first), self._size(second)
        for lag_ms, lag_bytes, end in (
            (age_ms + 1, -1, base),
            (age_ms, -1, first),
            (-1, size + 1, first),
            (10**6, size, second),
        ):
            self.configure(remote_copy_lag_ms=lag_ms, remote_copy_lag_bytes=lag_bytes)
            self.run(600)
            what = f"the remote end with a lag of {lag_ms} ms or {lag_bytes} bytes"
            expect(what, self.remote.end_offset, end, Guarantee.RETENTION)
        self.skip()
        expect("the problems while an upload is not due", self.kinds(), [], Guarantee.DESCRIPTIONS)
        self.configure(remote_copy_lag_ms=self.stream.pick([0, -1]), remote_copy_lag_bytes=-1)
        self.rest()
        self.configure(remote_copy_lag_ms=0)

    def _idle(self) -> None:
        """An idle segment ends at its age, also after a restart."""
        (base,), began_ms, before = self._write(1), self.now.wall_ms, self.log_config.segment_ms
        self.append(-1)
        self.rest()
        self.set_wall(began_ms + 5000)
        self.start()
        self.configure(**{self.stream.pick(["segment_ms", "local_retention_ms"]): 5000})
        self.rest()
        found = [self.log.segments[-1].base_offset]
        self.set_wall(began_ms + 5001)
        self.skip()
        found.append(self.log.segments[-1].base_offset)
        expect("the active segment at its age and after it", found, [base, self.history.end], Guarantee.RETENTION)
        self.configure(segment_ms=before)

    def _clock_goes_back(self) -> None:
        """A segment that began while the clock was far ahead still ends. Its age ends only one segment in each round."""
        right_ms = self.now.wall_ms
        self.set_wall(right_ms + 10**7)
        self.append_at(right_ms)
        self.log.roll(self.now)
        self.rest()
        self.set_wall(right_ms)
        self.skip()
        end = self.history.end + 1
        for _ in range(2):
            self.append_at(right_ms)
            self.set_wall(self.now.wall_ms + 1000)
            self.configure(local_retention_ms=500)
            self.run(20)
            expect("the active segment after its age", self.log.segments[-1].base_offset, end, Guarantee.RETENTION)
        self.log.roll(self.now)

    def _fill_disk(self) -> None:
        """Even the active segment leaves a full disk, but only while it is full."""
        self.append(-1)
        self.stabilize()
        self.run(1100)
        self.tiering.tell_disk(full=True)
        self.partition.cutting, segments = True, list(self.log.segments)
        self.run(100)
        expect("whether a log changes during its truncation", self.log.segments != segments, 0, Guarantee.LAST_COPY)
        self.partition.cutting = False
        self._expect_local(end := self.history.end)
        self.tiering.tell_disk(full=False)
        self._write(1)
        self._expect_local(end)

    def _backlog(self) -> None:
        """The next segment is no backlog, and neither is one that waits for a transaction. A follower has none."""
        self.strike(Put, ".data", Fate.HELD)
        base, ends = self.history.end, self._write(3)
        self.append(-1)
        local, pressure = self._size(base), self.tiering.backpressure
        due = local - self._size(ends[2])
        found = [policy.unsent(self.log, self.remote, self.now.wall_ms, stable) for stable in (None, ends[1])]
        expected = [(local, 0, 0), (local, due, self._size(ends[0]) - self._size(ends[1]))]
        expect("the unsent bytes of a follower and of a leader", found, expected, Guarantee.LIMITS)
        self.run(STILL_MS + 100)
        expect("the lag of the uploads", self.tiering.lag_bytes(), due, Guarantee.DESCRIPTIONS)
        pressure.space = lambda: (1 << 20, local // 4 - 1)
        refusals = [pressure.refuses(TOPIC)]
        self.release()
        self.run(1)
        refusals.append(pressure.refuses(TOPIC))
        expect("the refusals of a short disk before and after a put", refusals, [True, False], Guarantee.LIMITS)
        pressure.space = lambda: (0, 0)
        self.log.roll(self.now)
