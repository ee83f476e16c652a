"""An append is held exactly if it reaches `flush.messages`, and no record waits longer than `flush.ms` for its sync."""

from collections import deque

import pytest

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.produce.flushes import NEVER, Flushes, wants_flushes


class SlowDisk(FakeRuntime):
    """The test ends its syncs. `asked` are those that it has not seen yet."""

    def sync_folder(self, folder, then):
        assert folder == "orders-0"
        self.asked.append(then)


@pytest.mark.slow
@drawn(size(10, 1000))
def test_append_waits_for_the_sync_that_its_topic_demands(draws):

    runtime, end = SlowDisk(draws, {}), 100
    runtime.asked = []
    told = []
    flushes = Flushes(runtime, "orders-0", end, lambda: told.append(list(flushes.held)))
    deadlines_ms = []  # of each record that no sync covers
    syncs = deque()  # each with the offset that it holds

    def take_syncs(offset):

        for action in runtime.asked:
            syncs.append((action, offset))
            deadlines_ms.clear()
        runtime.asked.clear()

    for number in range(64):
        if number % 8 == 0:
            values = draws.pick([1, 4, 7, NEVER]), draws.pick([0, 10, 50, NEVER])
            draws.step(f"flush.messages is {values[0]}, and flush.ms is {values[1]}")
            config = LogConfig(flush_messages=values[0], flush_ms=values[1])
            assert wants_flushes(config) == (min(values) < NEVER), "whether a topic flushes"
        if draws.below(10) == 9:
            end -= (cut := draws.between(1, 5))
            draws.step(f"truncate to offset {end}")
            del deadlines_ms[-cut:]
        first, end = end, end + draws.between(1, 3)
        deadlines_ms += [runtime.now_ms + config.flush_ms] * (end - first)
        draws.step(f"at {runtime.now_ms} ms, append the offsets {first} to {end - 1}")
        flushes.appended(first, end, config)
        is_due = len(deadlines_ms) >= config.flush_messages
        assert len(runtime.asked) == is_due, f"the number of syncs for {len(deadlines_ms)} records"
        take_syncs(first)
        runtime.run(draws.pick([0, 5, 10]))
        take_syncs(None)
        assert min(deadlines_ms, default=NEVER) > runtime.now_ms, "a record has no sync after flush.ms"
        while syncs and draws.below(2):
            mark, offset = syncs.popleft()
            draws.step("a sync ends")
            mark()
            held = [one for _, one in syncs if one is not None]
            assert told == [held] * (offset is not None), "what a partition learns after a sync"
            told.clear()
        held = [one for _, one in syncs if one is not None]
        assert list(flushes.held) == held, "the list of the appends that wait for a sync"
