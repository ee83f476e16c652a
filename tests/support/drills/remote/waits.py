"""The drill of the reasons for which a remote read waits. Each reason is alone, so no other reader can hide a lost wake-up."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, cast

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.remote import cache
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_ROOM: Final = 1000


class RemoteWaitDrill(FakeRuntime):
    """One drill. It is also a waiting fetch, and a store that answers only when the drill says so."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {})
        self._open: dict[str, Callable[[Any], None]] = {}
        self._woken = 0

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        for script in (self._stuck_reads, self._room, self._rate, self._ahead, self._eviction):
            rate = _ROOM if script == self._rate else 1 << 40
            settings = {cache.SIZE: _ROOM, cache.AT_ONCE: 2, "remote.log.manager.fetch.max.bytes.per.second": rate}
            self._cache = cache.Cache(
                self, BrokerConfig({name: str(value) for name, value in settings.items()}), cast("Any", self)
            )
            for _ in range(2):
                script()
                self._answer(*self._open)
                self.run(3 * cache.IDLE_MS)
                found = self._cache.size, self._cache.queued, self.next_wake()
                expect("the size, the queue and the timer of an idle cache", found, (0, 0, None), Guarantee.LIMITS)

    def get(self, key: str, _start: int, _length: int, then: Callable[[Any], None]) -> None:
        """See `ObjectStore.get`."""
        self._open[key] = then

    def complete(self) -> None:
        """See `WaitingConsumer.complete`."""
        self._woken += 1

    def _entry(self, key: str, size: int = 1) -> Any:
        return cache.CachedRange(cache.Range(key, 0, size), bytes, lambda *_: None, size)

    def _ask(self, key: str, size: int = 1, *, urgent: bool = False) -> Any:
        try:
            return self._cache.get(self._entry(key, size), urgent=urgent)
        except cache.NotLoaded as missing:
            return missing.entry

    def _answer(self, *names: str) -> None:
        for key in names:
            self._open.pop(key)(b"")
        self.run(2)

    def _expect(self, when: str, *names: str) -> None:
        expect(f"{when}, the list of the open reads", tuple(self._open), names, Guarantee.PROGRESS)

    def _stuck_reads(self) -> None:
        self._woken = 0
        *_, fetched, searched = map(self._ask, ["a/1", "a/2", "a/given-up", "b/1", "a/3", "a/4"])
        fetched.waiting[self] = None
        searched.then.append(self.complete)
        self._ask("a/urgent", urgent=True)
        self._expect("at first", "a/1", "a/2", "a/urgent")
        self.run(cache.PROTECTED_MS)
        for key in ("a/3", "b/1"):
            self._ask(key)
        self._expect("beside stuck reads", "a/1", "a/2", "a/urgent", "b/1")
        self.run(cache.IDLE_MS)
        self._answer(*self._open)
        self._expect("after a long wait", "a/3", "a/4")
        self._open.pop("a/3")(StoreFailure("refused"))
        self._answer("a/4")
        expect("the number of woken readers", self._woken, 2, Guarantee.ANSWERED)

    def _room(self) -> None:
        first, *_ = [self._ask(key, _ROOM + 1) for key in "abc"]
        self._expect("with ranges above the size of the cache", "a")
        self._answer("a")
        self._expect("before the first range is used")
        self._cache.used(first)
        self.run(2)
        self._expect("after its use", "b")
        self._answer("b")
        self.run(cache.PROTECTED_MS - 10)
        self._expect("while an unused range is protected")
        self.run(20)
        self._expect("after its protection", "c")

    def _rate(self) -> None:
        first = self._ask("a", 20 * _ROOM)
        self._answer("a")
        self._cache.used(first)
        self._cache.read_ahead(self._entry("c"))
        self._ask("b")
        self.run(8000)
        self._expect("above the rate")
        self.run(13_000)
        self._expect("within the rate", "b")

    def _ahead(self) -> None:
        """Reading ahead leaves one read and half of the room to the readers that wait."""
        for key, size in (("a", _ROOM // 2 + 1), ("b", _ROOM // 4), ("c", 1)):
            self._cache.read_ahead(self._entry(key, size))
        self._expect("while reading ahead", "b")
        self._answer("b")
        self.run(cache.PROTECTED_MS)
        self._cache.read_ahead(self._entry("d", _ROOM // 2))
        self._expect("beside a range that nobody has used")

    def _eviction(self) -> None:
        """The range that nobody has asked for the longest goes first."""
        size = _ROOM // 2
        for key in "abac":
            entry = self._ask(key, size)
            self._answer(*self._open)
            self._cache.used(entry)
        for key in "ab":
            self._ask(key, size)
        self._expect("after an eviction", "b")
