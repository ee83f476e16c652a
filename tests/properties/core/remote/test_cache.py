"""Each reader of remote ranges gets its bytes in time, within the limits of the memory and of the reads."""

from collections import Counter
from functools import partial

import pytest

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.remote import cache
from tautolog.core.runtime.store_calls import NotFound, StoreFailure

WEIGHT = 100
ANSWER_MS = 30
STUCK_MS = 30_000


class Readers:
    """A cache, its readers and its store. Only the ranges of `sick` have trouble."""

    def __init__(self, draws):
        self.draws = draws
        self.room, self.at_once = (
            draws.choose("room for ranges", [1, 2, 4, 40]),
            draws.choose("reads at once", [1, 2, 4]),
        )
        self.per_second = draws.choose("bytes per second", [1 << 40, 1 << 40, 2000])
        settings = {cache.SIZE: self.room * WEIGHT, cache.AT_ONCE: self.at_once}
        settings |= {"remote.log.manager.fetch.max.bytes.per.second": self.per_second}
        self.runtime = FakeRuntime(draws, settings | {"remote.log.manager.fetch.quota.window.num": 1})
        self.cache = cache.Cache(self.runtime, self.runtime.config, self)
        self.trouble = draws.choose("trouble", ["none", "none", "fails", "stuck"])
        self.gets_stuck = self.trouble == "stuck"
        self.needs = draws.choose("a range needs an index", [False, True])
        self.reading = []
        self.reads = Counter()
        self.read_ms = []
        self.failed_ms = {}
        self.waiting = {}

    def entry(self, key, needs=None):
        return cache.CachedRange(cache.Range(key, 0, WEIGHT), bytes, lambda *_: None, WEIGHT, needs)

    def read(self, reader, *, keeps, woken=None):
        """As a fetch does: first the index, which the chunk needs. A reader that `keeps` its range never says that it is done."""
        key, index = self.waiting[reader], None
        try:
            if self.needs:
                self.cache.used(index := self.cache.get(self.entry(f"{key[:-1]}index"), reader % 3))
            entry = self.cache.get(self.entry(key, index), reader % 3)
        except cache.NotLoaded as missing:
            is_gone = woken is not None and woken.range == missing.entry.range
            assert not is_gone or self.room < 40, f"the range {key} is gone before its reader has got it"
            missing.entry.then.append(partial(self.read, reader, keeps=keeps, woken=missing.entry))
        except cache.Unreadable:
            failed_ms = max(self.failed_ms.get(one, -(1 << 40)) for one in (key, f"{key[:-1]}index"))
            assert self.runtime.now_ms - failed_ms <= cache.FAILED_MS + 1, (
                f"the range {key} is unreadable, although no read has just failed"
            )
            self.runtime.after(700, partial(self.read, reader, keeps=keeps))
        else:
            assert entry.value == key.encode(), f"the content of the range {key}"
            del self.waiting[reader]
            if not keeps:
                self.cache.used(entry)

    def get(self, key, _start, _length, then):

        runtime, trouble = self.runtime, self.trouble if key.startswith("sick") else "none"
        assert key not in self.reading, f"the range {key} is read again too early"
        assert runtime.now_ms - self.failed_ms.get(key, -(1 << 40)) >= cache.FAILED_MS, (
            f"the range {key} is read again too early"
        )
        self.reading.append(key)
        self.reads[key] += 1
        self.read_ms.append(runtime.now_ms)
        assert len(self.reading) <= self.at_once * (4 if self.gets_stuck else 1), (
            f"{len(self.reading)} ranges are read at once, but the limit is {self.at_once}"
        )
        assert self.cache.size <= self.room * WEIGHT, (
            f"the cache has {self.cache.size} bytes, but room for {self.room * WEIGHT}"
        )
        recent = sum(one > runtime.now_ms - 500 for one in self.read_ms)
        assert (recent - 2) * WEIGHT <= 1.5 * self.per_second, (
            f"{recent} ranges are read in half a second, against the limit of the rate"
        )

        def answer():
            self.reading.remove(key)
            if trouble == "none":
                then(key.encode())
            else:
                self.failed_ms[key] = runtime.now_ms
                then(self.draws.noise.pick([NotFound(), StoreFailure("it has failed")]))

        runtime.after(STUCK_MS if trouble == "stuck" else self.draws.noise.between(1, ANSWER_MS), answer)


@pytest.mark.slow
@drawn(size(20, 2000))
def test_each_reader_gets_its_range_within_the_limits(draws):
    readers = Readers(draws)

    runtime, abandoned = readers.runtime, 0
    for reader in range(40):
        key = f"{draws.pick(['a', 'b', 'sick'])}/{draws.below(5)}"
        if draws.below(5) < 4:
            keeps = draws.below(6) == 5
            draws.step(f"read {key}" + ", and keep it" * keeps)
            abandoned += keeps
            readers.waiting[reader] = key
            readers.read(reader, keeps=keeps)
        else:
            draws.step(f"read {key} ahead")
            readers.cache.read_ahead(readers.entry(key))
            abandoned += 1
        runtime.run(draws.choose("ms that pass", [0, 0, 0, 10, 100, 2500]))
    runtime.run(40 * (ANSWER_MS + 50) + abandoned * cache.PROTECTED_MS * (readers.room < 40))
    assert readers.trouble == "stuck" or not (late := [key for key in readers.waiting.values() if key[0] != "s"]), (
        f"a reader still waits for the range {late[0]}"
    )
    if readers.trouble == "none" and readers.room == 40 and runtime.now_ms - readers.read_ms[0] < cache.IDLE_MS:
        assert max(readers.reads.values()) == 1, "how often a range that fits is read"
    readers.trouble = "none"
    runtime.run(6 * STUCK_MS + 3 * cache.IDLE_MS)
    assert readers.waiting == {}, "the readers that still wait"
    assert (readers.cache.size, readers.cache.queued) == (0, 0), "the size and the queue of an idle cache"
    assert readers.cache.room.held == {}, "what still counts for the connections"
