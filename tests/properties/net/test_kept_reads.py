"""What a node keeps about reads in threads: their results, and how often each reader has tried.

* Results stay within their memory. None goes before its use or its protected time, and none goes early while there is room.
* A reader waits for the disk in its step only after `MOST_READS` reads in a row that have ended in time.
"""

from collections import Counter
from functools import partial

import pytest

from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.disk_reads import MOST_READS, DiskReads
from tautolog.core.runtime.ports import Extent, NotCached
from tautolog.net.disk.cold_reads import KEPT_BYTES, KEPT_MS, PROTECTED_MS, ColdRead, KeptReads

DATA = b"0123456789"


@pytest.mark.slow
@drawn(size(15, 2000))
def test_result_stays_until_its_use_and_within_the_memory(draws):
    """A result counts with the length that was asked for, so short files can fill the memory."""
    kept, ages_ms, unused = KeptReads(), {}, set()
    added, released = [], []
    for number in range(80):
        due = set()
        act = draws.pick(["add"] * 9 + ["find"] * 6 + ["age"] * 4 + ["forget"])
        if act == "add" and sum(one.size for one in unused) < KEPT_BYTES // 2:  # the queue of the reads sees to this
            extent = Extent(draws.pick("abc"), 100 * number, KEPT_BYTES // draws.pick([4, 8, 8]))
            (read := ColdRead(extent, len(DATA), lambda length: DATA[:length])).run()
            draws.step(f"keep {extent}")
            read.released = partial(released.append, read)
            kept.add(read)
            added.append(read)
            ages_ms[read] = 0
            unused.add(read)
        elif act == "find" and ages_ms:
            read, start, length = draws.pick(list(ages_ms)[-3:]), draws.pick([-1, 0, 0, 4, 10]), draws.pick([6, 20])
            draws.step(f"find {length} bytes at {start} in {read.extent}")
            found = bytes(kept.find(read.extent.path, read.extent.position + start, length))
            assert found == DATA[start : start + length] * (start >= 0), "a kept result"
            if not start or len(found) == length:  # the reader of only its end has not waited for it
                unused.discard(read)
        elif act == "age":
            kept.age(passed_ms := draws.pick([PROTECTED_MS // 2] * 3 + [KEPT_MS // 2]))
            draws.step(f"{passed_ms} ms pass")
            ages_ms = {one: age_ms + passed_ms for one, age_ms in ages_ms.items()}
            due = {one for one, age_ms in ages_ms.items() if age_ms >= KEPT_MS}
        elif act == "forget":
            kept.forget(path := draws.pick("abc"))
            draws.step(f"file {path} changes")
            due = {one for one in ages_ms if one.extent.path == path}
        present = {one for reads in kept.by_path.values() for one in reads}
        evicted, size = ages_ms.keys() - present - due, sum(one.size for one in present)
        assert not present & due, "the results of reads stay for too long, or exceed their memory"
        assert size <= KEPT_BYTES, "the results of reads stay for too long, or exceed their memory"
        assert not evicted & unused, "the result of a read goes before its use, or although there is room"
        assert not evicted or size + max(one.size for one in evicted) > KEPT_BYTES, (
            "the result of a read goes before its use, or although there is room"
        )
        ages_ms = {one: age_ms for one, age_ms in ages_ms.items() if one in present}
        unused = {one for one in unused & present if ages_ms[one] < PROTECTED_MS}
        assert Counter(released) == Counter(set(added) - unused), "each result gives its room back once"


class Cold:
    """A storage that has lost each result again."""

    def without_waiting(self, _attempt):
        raise NotCached(Extent("log", 0, 1))


@pytest.mark.slow
@drawn(size(15, 2000))
def test_event_loop_waits_only_for_a_disk_that_answers(draws):
    storage = Cold()
    sent, counts = [], Counter()
    reads = DiskReads(storage, sent.append)
    for _ in range(4 * MOST_READS):
        waiting, woken = [], []
        for offset in (draws.below(2) for _ in range(3)):
            try:
                reads.attempt(("log", offset), lambda: None)
            except NotCached as missing:
                reads.begin(missing).then.append(partial(woken.append, offset))
                waiting.append(offset)
                assert counts[offset] < MOST_READS, "a reader starves, because its results are always gone"
            else:
                assert counts.pop(offset, 0) == MOST_READS, "the number of reads before the event loop waits"
        timed_out = draws.below(5) == 4
        draws.step(f"the readers at {waiting} wait, and their read {'times out' if timed_out else 'ends'}")
        for action in reads.end(sent.pop().extent, timed_out=timed_out):
            action()
        assert woken == waiting, "the list of the readers that go on"
        counts.update(() if timed_out else set(waiting))
