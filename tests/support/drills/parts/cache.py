"""The drill of the cache: each reader of remote ranges gets its bytes in time, within the limits of the memory and of the reads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.core.remote import cache
from tautolog.core.runtime.store_calls import NotFound, StoreFailure
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_WEIGHT: Final = 100
_ANSWER_MS: Final = 30
_STUCK_MS: Final = 30_000


class CacheDrill:
    """One drill. It is also the store."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._room, self._at_once = stream.pick([1, 2, 4, 40]), stream.pick([1, 2, 4])
        self._per_second = stream.pick([1 << 40, 1 << 40, 2000])
        settings = {cache.SIZE: self._room * _WEIGHT, cache.AT_ONCE: self._at_once}
        settings |= {"remote.log.manager.fetch.max.bytes.per.second": self._per_second}
        self._runtime = FakeRuntime(stream, settings | {"remote.log.manager.fetch.quota.window.num": 1})
        store: Any = self
        self._cache = cache.Cache(self._runtime, self._runtime.config, store)
        self._trouble = stream.pick(["none", "none", "fails", "stuck"])
        self._gets_stuck = self._trouble == "stuck"
        self._needs = stream.below(2) == 0
        self._reading: list[str] = []
        self._reads: Counter[str] = Counter()
        self._read_ms: list[int] = []
        self._failed_ms: dict[str, int] = {}
        self._waiting: dict[int, str] = {}

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream, runtime, abandoned = self._stream, self._runtime, 0
        for reader in range(40):
            key = f"{stream.pick(['a', 'b', 'sick'])}/{stream.below(5)}"
            if stream.below(5):
                keeps = stream.below(6) == 0
                abandoned += keeps
                self._waiting[reader] = key
                self._read(reader, keeps=keeps)
            else:
                self._cache.read_ahead(self._entry(key))
                abandoned += 1
            runtime.run(stream.pick([0, 0, 0, 10, 100, 2500]))
        runtime.run(40 * (_ANSWER_MS + 50) + abandoned * cache.PROTECTED_MS * (self._room < 40))
        if self._trouble != "stuck" and (late := [key for key in self._waiting.values() if key[0] != "s"]):
            fail(f"a reader still waits for the range {late[0]}", Guarantee.PROGRESS)
        if self._trouble == "none" and self._room == 40 and runtime.now_ms - self._read_ms[0] < cache.IDLE_MS:
            expect("how often a range that fits is read", max(self._reads.values()), 1, Guarantee.LIMITS)
        self._trouble = "none"
        runtime.run(6 * _STUCK_MS + 3 * cache.IDLE_MS)
        expect("the readers that still wait", self._waiting, {}, Guarantee.PROGRESS)
        expect(
            "the size and the queue of an idle cache", (self._cache.size, self._cache.queued), (0, 0), Guarantee.LIMITS
        )

    def _entry(self, key: str, needs: cache.CachedRange[Any] | None = None) -> cache.CachedRange[bytes]:
        return cache.CachedRange(cache.Range(key, 0, _WEIGHT), bytes, lambda *_: None, _WEIGHT, needs)

    def _read(self, reader: int, *, keeps: bool, woken: cache.CachedRange[Any] | None = None) -> None:
        """As a fetch does: first the index, which the chunk needs. A reader that `keeps` its range never says that it is done."""
        key, index = self._waiting[reader], None
        try:
            if self._needs:
                self._cache.used(index := self._cache.get(self._entry(f"{key[:-1]}index")))
            entry = self._cache.get(self._entry(key, index))
        except cache.NotLoaded as missing:
            if woken is not None and woken.range == missing.entry.range and self._room == 40:
                fail(f"the range {woken.range.key} is gone before its reader has got it", Guarantee.PROGRESS)
            missing.entry.then.append(partial(self._read, reader, keeps=keeps, woken=missing.entry))
        except cache.Unreadable:
            failed_ms = max(self._failed_ms.get(one, -(1 << 40)) for one in (key, f"{key[:-1]}index"))
            if self._runtime.now_ms - failed_ms > cache.FAILED_MS + 1:
                fail(f"the range {key} is unreadable, although no read has just failed", Guarantee.READS)
            self._runtime.after(700, partial(self._read, reader, keeps=keeps))
        else:
            expect(f"the content of the range {key}", entry.value, key.encode(), Guarantee.READS)
            del self._waiting[reader]
            if not keeps:
                self._cache.used(entry)

    def get(self, key: str, _start: int, _length: int, then: Callable[[Any], None]) -> None:
        """See `ObjectStore.get`."""
        runtime, trouble = self._runtime, self._trouble if key.startswith("sick") else "none"
        if key in self._reading or runtime.now_ms - self._failed_ms.get(key, -(1 << 40)) < cache.FAILED_MS:
            fail(f"the range {key} is read again too early", Guarantee.LIMITS)
        self._reading.append(key)
        self._reads[key] += 1
        self._read_ms.append(runtime.now_ms)
        if len(self._reading) > self._at_once * (4 if self._gets_stuck else 1):
            fail(f"{len(self._reading)} ranges are read at once, but the limit is {self._at_once}", Guarantee.LIMITS)
        if self._cache.size > self._room * _WEIGHT:
            fail(f"the cache has {self._cache.size} bytes, but room for {self._room * _WEIGHT}", Guarantee.LIMITS)
        recent = sum(one > runtime.now_ms - 500 for one in self._read_ms)
        if (recent - 2) * _WEIGHT > 1.5 * self._per_second:
            fail(f"{recent} ranges are read in half a second, against the limit of the rate", Guarantee.LIMITS)

        def answer() -> None:
            self._reading.remove(key)
            if trouble == "none":
                then(key.encode())
            else:
                self._failed_ms[key] = runtime.now_ms
                then(self._stream.pick([NotFound(), StoreFailure("it has failed")]))

        runtime.after(_STUCK_MS if trouble == "stuck" else self._stream.between(1, _ANSWER_MS), answer)
