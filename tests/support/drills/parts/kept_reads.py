"""The drill of what a node keeps about reads in threads: their results, and how often each reader has tried.

* Results stay within their memory. None goes before its use or its protected time, and none goes early while there is room.
* A reader waits for the disk in its step only after `MOST_READS` reads in a row that have ended in time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from support.drills.expecting import expect, fail
from tautolog.core.runtime.disk_reads import MOST_READS, DiskReads
from tautolog.core.runtime.node import DiskRead
from tautolog.core.runtime.ports import Extent, NotCached, StorageError
from tautolog.net.disk.cold_reads import KEPT_BYTES, KEPT_MS, PROTECTED_MS, UNUSED_BYTES, ColdRead, KeptReads
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_DATA: Final = b"0123456789"
_same = partial(expect, guarantee=Guarantee.LIMITS)


def drill_kept_reads(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _results(stream)
    _failures()
    _attempts(stream)


def _results(stream: Stream) -> None:
    """A result counts with the length that was asked for, so short files can fill the memory."""
    kept, ages_ms, unused = KeptReads(), dict[ColdRead, int](), set[ColdRead]()
    for number in range(150):
        due: set[ColdRead] = set()
        act = stream.pick(["add"] * 9 + ["find"] * 6 + ["age"] * 4 + ["forget"])
        if act == "add" and kept.has_room:
            extent = Extent(stream.pick("abc"), 100 * number, KEPT_BYTES // stream.pick([4, 8, 8]))
            (read := ColdRead(extent, len(_DATA), lambda length: _DATA[:length])).run()
            kept.add(read)
            ages_ms[read] = 0
            unused.add(read)
        elif act == "find" and ages_ms:
            read, start, length = stream.pick(list(ages_ms)[-3:]), stream.pick([-1, 0, 0, 4, 10]), stream.pick([6, 20])
            found = bytes(kept.find(read.extent.path, read.extent.position + start, length))
            expect("a kept result", found, _DATA[start : start + length] * (start >= 0), Guarantee.READS)
            if not start or len(found) == length:  # the reader of only its end has not waited for it
                unused.discard(read)
        elif act == "age":
            kept.age(passed_ms := stream.pick([PROTECTED_MS // 2] * 3 + [KEPT_MS // 2]))
            ages_ms = {one: age_ms + passed_ms for one, age_ms in ages_ms.items()}
            due = {one for one, age_ms in ages_ms.items() if age_ms >= KEPT_MS}
        elif act == "forget":
            kept.forget(path := stream.pick("abc"))
            due = {one for one in ages_ms if one.extent.path == path}
        present = {one for reads in kept.by_path.values() for one in reads}
        evicted, size = ages_ms.keys() - present - due, sum(one.size for one in present)
        if present & due or size > KEPT_BYTES:
            fail("the results of reads stay for too long, or exceed their memory", Guarantee.LIMITS)
        if evicted & unused or (evicted and size + max(one.size for one in evicted) <= KEPT_BYTES):
            fail("the result of a read goes before its use, or although there is room", Guarantee.PROGRESS)
        ages_ms = {one: age_ms for one, age_ms in ages_ms.items() if one in present}
        unused = {one for one in unused & present if ages_ms[one] < PROTECTED_MS}
        _same("whether a read may begin", kept.has_room, sum(one.size for one in unused) < UNUSED_BYTES)


def _failures() -> None:
    """Only a reader that wants the bad bytes gets their error, and only once."""

    def read(length: int) -> bytes:
        if length > len(_DATA):
            raise StorageError("a bad sector")
        return _DATA[:length]

    for length, right in ((len(_DATA), [_DATA, _DATA]), (len(_DATA) + 1, [None, b""])):
        kept, result, found = KeptReads(), ColdRead(Extent("log", 0, length), 100, read), list[bytes | None]()
        result.run()
        kept.add(result)
        for _ in range(2):
            try:
                found.append(bytes(kept.find(*result.extent)))
            except StorageError:
                found.append(None)
        expect("what two readers get near a bad sector", found, right, Guarantee.READS)


class _Cold:
    """A storage that has lost each result again."""

    def without_waiting(self, _attempt: Callable[[], object]) -> None:
        raise NotCached(Extent("log", 0, 1))


def _attempts(stream: Stream) -> None:
    storage: Any = _Cold()
    sent, counts = list[DiskRead](), Counter[int]()
    reads = DiskReads(storage, sent.append)
    for _ in range(4 * MOST_READS):
        waiting, woken = list[int](), list[int]()
        for offset in (stream.below(2) for _ in range(3)):
            try:
                reads.attempt(("log", offset), lambda: None)
            except NotCached as missing:
                reads.begin(missing).then.append(partial(woken.append, offset))
                waiting.append(offset)
                if counts[offset] >= MOST_READS:
                    fail("a reader starves, because its results are always gone", Guarantee.PROGRESS)
            else:
                _same("the number of reads before the event loop waits", counts.pop(offset, 0), MOST_READS)
        _same("whether each new read goes first", [one.again for one in sent], [counts[at] > 0 for at in waiting[:1]])
        timed_out = stream.below(5) == 0
        for action in reads.end(sent.pop().extent, timed_out=timed_out):
            action()
        expect("the list of the readers that go on", woken, waiting, Guarantee.PROGRESS)
        counts.update(() if timed_out else set(waiting))
