"""For the remote records, each offset, limit, time and epoch gives what the written batches say, also while the start moves."""

from collections import Counter
from contextlib import suppress
from itertools import accumulate, pairwise

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.log_history import newest_ms
from support.tiered.remote_contents import check_aborted
from support.tiered.store_runtime import Fate
from support.tiered.tiered_broker import TieredBroker
from tautolog.common.steps import finish
from tautolog.core.partition.tiered_epochs import end_offset_for_epoch, epoch_at
from tautolog.core.remote import cache, searching
from tautolog.core.remote.cache import NotLoaded
from tautolog.core.remote.searching import Search, Searches, candidates
from tautolog.core.runtime.store_calls import Get
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build
from tautolog.sim.choices import SeededStream
from tautolog.sim.scheduler import EPOCH_WALL_MS

TRANSACTIONS = ("3 4 3:abort 5 3 3:commit 6 6:abort 5:abort 3 3:abort 4", "4:abort")
"""Two segments, of which the first has several chunks. Each word is a record or a marker of the producer with this id.

Aborted transactions lie in the first, a middle and the last chunk, across chunks, and across the segments.
"""


class Broker(TieredBroker):
    def write_history(self, draws):
        def append():
            self.append(draws.choose("producer", [-1, 0, 1, 2]))

        def append_at_a_fixed_time():
            """Of equal largest timestamps, the first counts."""
            self.append_at(EPOCH_WALL_MS + draws.choose("ms", [400, 399, 401]))

        def set_the_clock_back():
            self.set_wall(self.wall_ms - 60)

        def end_the_segment():
            self.fill(1, 2)

        self.fill()
        for step in draws.steps(
            25, {append: 6, self.elect: 2, end_the_segment: 2, append_at_a_fixed_time: 1, set_the_clock_back: 1}
        ):
            step()
        self.rest()
        # A replica with other borders of its segments begins inside a remote one.
        last = self.remote.segments[-1]
        ends = [one.end for one in self.history.between(last.base_offset, last.end_offset)]
        self._local_start = draws.choose("the local log begins at offset", ends)
        self.log.retention.delete_before(self._local_start)
        self._searches = Searches(self, self.reads)

    def check_all(self):
        stream, history, start = self.stream, self.history, self.remote.start_offset
        entries = history.between(start, self.remote.end_offset)
        for place, entry in enumerate(entries):
            some = entries[place : place + stream.between(1, 4)]
            offset, total = stream.between(max(entry.base, start), entry.end - 1), sum(len(one.data) for one in some)
            for limit, end in ((total, history.end), (total - 1, history.end), (1 << 20, some[-1].base)):
                self.check_read(offset, limit, end, at_least_one=stream.below(2) == 0)
            assert epoch_at(self.partition, offset) == entry.epoch, f"the epoch at offset {offset}"
        for before, after in pairwise(history.between(start, history.end)):
            for epoch in range(before.epoch, after.epoch):
                found = end_offset_for_epoch(self.partition, epoch)
                assert found == (before.epoch, after.base), f"the end of epoch {epoch}"
        times = [None, 0, *sorted({newest_ms(one) + stream.pick([0, 0, 1]) for one in history.entries})]
        self.expect_found(self.search(times), times)

    # fetches

    def _read(self, offset, limit, end, *, at_least_one=True):
        for _ in range(10):
            with suppress(NotLoaded):
                if (read := self.reads.read(self.partition, offset, limit, end, at_least_one=at_least_one)) is not None:
                    if at_least_one and read.end_offset <= offset and end == self.history.end:
                        break
                    return read
            self.run(10)
        raise AssertionError(f"the remote offset {offset} cannot be read")

    def check_read(self, offset, limit, end, *, at_least_one):
        read, left = self._read(offset, limit, end, at_least_one=at_least_one), self.history.between(offset, end)
        most = max(
            sum(total <= limit for total in accumulate(len(one.data) for one in left)), at_least_one and bool(left)
        )
        entries, what = self.history.between(offset, read.end_offset), f"a read from {offset} to {end} of {limit} bytes"
        assert min(most, 1) <= len(entries) <= most, f"{what} has {len(entries)} batches, but {most} fit"
        assert bytes(read.records) == b"".join(one.data for one in entries), what
        if entries:
            assert {read.end_offset, self.reads.read_end} == {entries[-1].end}, f"the end of {what}"
        check_aborted(self.history, entries, read.aborted)

    def write_transactions(self):
        sequences, now_ms = Counter(), self.now.wall_ms
        for segment in TRANSACTIONS:
            if self.log.segments:
                self.log.local.roll(self.now)
            for producer, _, outcome in (word.partition(":") for word in segment.split()):
                if outcome:
                    marker = EndMarker(ControlType[outcome.upper()], 0)
                    data = build_end_marker(marker, timestamp=now_ms, producer_id=int(producer), producer_epoch=0)
                else:
                    data = build(
                        [(None, b"")],
                        timestamp=now_ms,
                        producer_id=int(producer),
                        producer_epoch=0,
                        base_sequence=sequences[producer],
                        transactional=True,
                    )
                    sequences[producer] += 1
                self.append_batch(data)

    # searches

    def search(self, times, timeout_ms=5000):
        """Return a list for each time, which gets its results."""
        results = [[] for _ in times]
        for timestamp, found in zip(times, results, strict=True):
            local = finish(self.log.reader.searching(timestamp, self.partition.log_start_offset))
            if segments := candidates(self.partition, timestamp, local):
                self._searches.add(Search(self.partition, segments, timestamp, local, found.append), timeout_ms)
            else:
                found.append(local)
        return results

    def expect_found(self, results, times):
        self.run(2000, lambda: all(results))
        start = self.partition.log_start_offset
        known = [
            (one.timestamp, one.offset, entry.epoch)
            for entry in self.history.entries
            for one in entry.records
            if one.offset >= start
        ]
        for timestamp, found in zip(times, results, strict=True):
            least = max(known, default=[0])[0] if timestamp is None else timestamp
            expected = next((one for one in known if one[0] >= least), None)
            assert found == [expected], f"the record for the time {timestamp}"


@pytest.mark.slow
@pytest.mark.parametrize("cache_bytes", [64 << 20, 1])
@drawn(size(12, 500))
def test_reads_and_searches_find_what_was_written(cache_bytes, draws):
    broker = Broker(draws.noise, {cache.SIZE: cache_bytes})
    broker.write_history(draws)
    broker.check_all()


@drawn(size(8, 500))
def test_search_returns_no_record_that_is_deleted_while_it_waits_for_the_store(draws):
    broker = Broker(draws.noise)
    broker.write_history(draws)
    broker.strike(Get, ".data", Fate.HELD)
    times = [0] * (searching.AT_ONCE + 1)
    results = broker.search(times)
    broker.run(20)
    # If the first local record goes too, the client is told to repeat its request.
    broker.delete_records(draws.choose("delete the records below", range(1, broker.log.start_offset + 1)))
    broker.run(300)
    broker.release()
    broker.expect_found(results, times)
    broker.check_all()


def test_each_read_names_its_aborted_transactions_across_chunks_and_segments():
    """Drawn batches rarely have a whole aborted transaction in a read of several chunks."""
    broker = Broker(SeededStream(0, "broker"))
    broker.write_transactions()
    broker.log.local.roll(broker.now)
    broker.configure(local_retention_bytes=0)
    broker.rest()
    for offset in reversed(range(broker.remote.end_offset)):  # a read joins only chunks that are in memory
        for end in range(offset, broker.remote.end_offset):
            broker.check_read(offset, 1 << 20, end + 1, at_least_one=True)
