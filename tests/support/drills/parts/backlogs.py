"""The drills of the backlogs and of the outages: producers are throttled or refused, and the store is called down, exactly by the rules."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.core.remote import backpressure, outages
from tautolog.core.remote.backpressure import Unsent
from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import Get, Put, StoreFailure
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_KEYS: Final = (("a", 0), ("a", 1), ("b", 0))
_LIMIT: Final = 5000

_same = partial(expect, guarantee=Guarantee.LIMITS)


class BacklogDrill:
    """Partitions report their unsent bytes, while the disk fills and the uploads stop and go. The drill is also the `Outages`."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._runtime = FakeRuntime(stream, {backpressure.LIMIT: _LIMIT})
        self._told: list[bool] = []
        its_outages: Any = self
        self._part = backpressure.Backpressure(
            self._runtime, self._runtime.config, its_outages, lambda: self._told.append(self._part.disk_is_short)
        )
        self._size = stream.pick([0, 16_000, 80_000])
        self._space, self._free = (self._size, self._size), self._size
        self._part.space = lambda: self._space
        self._unsent: dict[TopicPartition, Unsent] = {}
        self._moved_ms: dict[str, int] = {}
        """For each topic with segments that are due, the time of its last progress."""
        self._stopped: list[str] = []

    def stops_uploads_of(self, topic: str) -> bool:
        """See `Outages.stops_uploads_of`."""
        return topic in self._stopped

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream = self._stream
        for _ in range(120):
            key = stream.pick(_KEYS)
            stream.pick([self._look, self._look, self._produce, self._produce, self._upload, self._measure])(key)
            self._runtime.run(stream.pick([0, 0, 200, 1500]))
            room, name = self._room(), key[0]
            _same("whether the disk is short", (self._part.disk_is_short, any(self._told[-1:])), (room < 1,) * 2)
            _same("whether a follower may copy", self._part.may_copy(key), room >= 1 / 4)
            _same(f"whether topic {name} is refused", self._part.refuses(name), self._is_refused(name))
            full = [one for one in self._runtime.problems.now() if one.kind == "remote-backlog-full"]
            _same("whether a full backlog is reported", bool(full), room < 1 / 4 or any(map(self._is_refused, "ab")))
        for key in _KEYS:
            self._part.note(key, None)
        _same("the problems without a tiered partition", self._runtime.problems.now(), [])
        self._report_late()
        self._throttle()

    def _report_late(self) -> None:
        """A small backlog is reported only when it is old, and throttles only on a short disk. Only own partitions are named."""
        part, key, self._space, self._stopped = self._part, _KEYS[0], (0, 0), []
        part.note(key, Unsent(4000, 2000, 1000))
        for duration_ms, kinds in ((backpressure.LATE_MS - 1, []), (1, ["remote-backlog"])):
            self._runtime.run(duration_ms)
            _same("the problems of a small backlog", [one.kind for one in self._runtime.problems.now()], kinds)
        part.uploaded(key[0], 1)
        self._space = 1 << 20, 0
        _same("the wait on a short disk", part.count(key, 100), backpressure.LONGEST_WAIT_MS)
        part.may_copy(_KEYS[1])
        part.note(_KEYS[1], None)
        _same("the reported partitions", [list(one.partitions) for one in self._runtime.problems.now()], [[key]])
        part.note(key, None)

    def _room(self) -> float:
        needed = min(self._size // 8, sum(one.local for one in self._unsent.values()) // 4)
        return self._free / needed if needed else 1e9

    def _is_refused(self, name: str) -> bool:
        if name not in self._moved_ms:
            return False
        return self._room() < (1 if self._runtime.now_ms - self._moved_ms[name] >= backpressure.STILL_MS else 1 / 2)

    def _look(self, key: TopicPartition) -> None:
        backlog = self._stream.pick([0, 0, 1000, _LIMIT, 2 * _LIMIT])
        due = backlog + self._stream.pick([1000] if backlog else [0, 0, 1000])
        self._unsent[key] = Unsent(due + self._stream.below(9000), due, backlog)
        if self._stream.below(8) == 0:
            del self._unsent[key]
        self._part.note(key, self._unsent.get(key))
        if any(one.due for (name, _), one in self._unsent.items() if name == key[0]):
            self._moved_ms.setdefault(key[0], self._runtime.now_ms)
        else:
            self._moved_ms.pop(key[0], None)

    def _produce(self, key: TopicPartition) -> None:
        size = self._stream.below(900)
        self._free -= size
        if key in self._unsent:
            self._unsent[key] = self._unsent[key]._replace(local=self._unsent[key].local + size)
        wait_ms = self._part.count(key, size)
        backlog = sum(one.backlog for (name, _), one in self._unsent.items() if name == key[0])
        may_wait = backlog > (0 if self._room() < 1 else _LIMIT) and key[0] not in self._stopped
        if wait_ms > backpressure.LONGEST_WAIT_MS * may_wait:
            fail(f"a producer waits for {wait_ms} ms, at a backlog of {backlog} bytes", Guarantee.LIMITS)

    def _upload(self, key: TopicPartition) -> None:
        self._stopped = self._stream.some("ab", 200_000)
        if key[0] in self._stopped:
            self._part.failed(key[0])
        else:
            self._part.uploaded(key[0], 300)
            if key[0] in self._moved_ms:
                self._moved_ms[key[0]] = self._runtime.now_ms

    def _measure(self, key: TopicPartition) -> None:
        self._free = self._stream.below(self._size // self._stream.pick([1, 6, 20]) + 1)
        self._space = self._size, self._free
        self._look(key)

    def _throttle(self) -> None:
        """A producer that waits as long as it is told writes a little less than the uploads take, also after an outage."""
        part, runtime, key = self._part, self._runtime, _KEYS[0]
        self._space = 0, 0
        part.note(key, Unsent(1 << 20, 1 << 20, _LIMIT + 1))
        if self._stream.below(2):
            self._stopped = [key[0]]
            part.uploaded(key[0], 1 << 20)
            part.failed(key[0])
            runtime.run(60_000)
        self._stopped, size, written, next_ms = [], self._stream.pick([500, 2000]), 0, 0
        for turn in range(200):
            part.uploaded(key[0], size)
            runtime.run(100)
            while turn >= 50 and runtime.now_ms >= next_ms and written < 1000 * size:
                next_ms = runtime.now_ms + part.count(key, size // 2)
                written += size // 2
        if not 0.85 < written / (160 * size) < 0.96:  # it may also use the second before its first record
            fail(f"a throttled producer writes {written} bytes, while {150 * size} are uploaded", Guarantee.LIMITS)


def drill_outages(stream: Stream) -> None:
    """One kind of request fails for one topic. It is down after `DOWN_AFTER_MS` without a success, and nothing else is."""
    runtime = FakeRuntime(stream, {})
    part, kind = outages.Outages(runtime, "s3://drill"), stream.pick([Put, Get])
    since_ms, is_down = None, False

    def request(of_kind: Any, topic: str) -> Any:
        key = f"cluster/{topic}/{'0' * 32}/0/object"
        return Put(key, b"") if of_kind is Put else Get(key)

    def run(duration_ms: int, failure: StoreFailure | None = None) -> None:
        runtime.run(duration_ms)
        for call in [one for one in runtime.outbox if isinstance(one, StoreCall)]:
            runtime.store_answered(runtime.now, call.number, failure or [])
        runtime.outbox.clear()

    failing_ppm = stream.pick([500_000, 900_000])
    for _ in range(40):
        fails, began_ms, ended = stream.happens(failing_ppm), runtime.now_ms, part.begin(request(kind, "sick"))
        run(stream.pick([10, 400, 1000]))
        ended(StoreFailure("refused") if fails else None)
        since_ms = (began_ms if since_ms is None else since_ms) if fails else None
        is_down = since_ms is not None and runtime.now_ms - since_ms >= outages.DOWN_AFTER_MS
        part.begin(stream.pick([request(kind, "well"), request(Get if kind is Put else Put, "sick")]))(None)
        named = [list(one.partitions) for one in runtime.problems.now()]
        expect("the partitions whose store is down", named, [[("sick", 0)]] * is_down, Guarantee.DESCRIPTIONS)
        stopped = [one for one in ("sick", "well") if part.stops_uploads_of(one)]
        _same("the topics whose uploads have stopped", stopped, ["sick"] * (is_down and kind is Put))
    for _ in range(2):  # the whole store is silent, and returns although nobody repeats the request
        ended = part.begin(request(Get, "other"))
        for _ in range((outages.SILENCE_MS + outages.DOWN_AFTER_MS) // outages.PROBE_MS + 3):
            run(outages.PROBE_MS, StoreFailure("no answer"))
        ended(StoreFailure("no answer"))
        states = [part.stops_uploads_of("well")]
        run(outages.PROBE_MS)
        _same("whether a silent store is down, and after its return", [*states, bool(part.reason)], [True, False])
    part.begin(request(kind, "sick"))(StoreFailure("refused"))
    for _ in range(outages.FORGET_MS // outages.PROBE_MS + 2):
        run(outages.PROBE_MS)
    expect("the problems, long after the last request,", runtime.problems.now(), [], Guarantee.DESCRIPTIONS)
    expect("the next timer of an idle store", runtime.next_wake(), None, Guarantee.LIMITS)
