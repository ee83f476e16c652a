"""The drill of the remote reads: each offset, limit, time and epoch gives what the written batches say, also while the start moves."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from typing import Final

from support.drills.expecting import expect, fail
from support.drills.remote.broker import TOPIC, TieredBroker
from support.drills.remote.contents import check_aborted
from support.drills.remote.node import CLUSTER_ID, Fate
from support.log_history import newest_ms
from tautolog.common.steps import finish
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import cache, searching
from tautolog.core.remote.cache import NotLoaded, Unreadable
from tautolog.core.remote.reading import CHUNKS_AHEAD, Read, RemoteReads
from tautolog.core.remote.searching import Result, Search, Searches, candidates
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.remote.turns import RemoteTurns
from tautolog.core.runtime.store_calls import Get
from tautolog.invariants.log.tiering import objects_of
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS

_TRANSACTIONS: Final = ("3 4 3:abort 5 3 3:commit 6 6:abort 5:abort 3 3:abort 4", "4:abort")
"""Two segments, of which the first has several chunks. Each word is a record or a marker of the producer with this id.

Aborted transactions lie in the first, a middle and the last chunk, across chunks, and across the segments.
"""


class RemoteReadDrill(TieredBroker):
    """One drill."""

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        for _ in range(4):
            self.append(-1, stream.pick([1, 2]))
            for _ in range(stream.pick([0, 0, 2])):
                self.elect()
            if stream.below(2):  # of equal largest timestamps, the first counts
                self.append_at(EPOCH_WALL_MS + 400)
            self.fill(1, 5)
            if stream.below(2):
                self.elect()
            self.set_wall(self.now.wall_ms - stream.pick([0, 0, 60]))
        self.append_at(max(map(newest_ms, self.history.entries)) + stream.pick([-1, 0, 0, 0, 1]))
        self.rest()
        # A replica with other borders of its segments begins inside a remote one.
        last = self.remote.segments[-1]
        self._local_start = stream.pick(self.history.between(last.base_offset, last.end_offset)).end
        self.log.delete_before(self._local_start)
        reads, self._searches = self.reads, Searches(self, self.reads)
        self._read_ahead()
        self._take_turns()
        self._check_all()
        self._search_without_store()
        self.set_broker_configs({cache.SIZE: 1})  # each range must make room for the next one
        self.reads = RemoteReads(self, self.metadata, self.config, self.store, CLUSTER_ID)
        offset = self.remote.start_offset
        while offset < self.log.start_offset:
            offset = self._read(offset, 1 << 20, self.history.end).end_offset
        self.reads = reads
        self._check_all()
        self._read_transactions()

    def _check_all(self) -> None:
        stream, history, start = self.stream, self.history, self.remote.start_offset
        entries = history.between(start, self.remote.end_offset)
        for place, entry in enumerate(entries):
            some = entries[place : place + stream.between(1, 4)]
            offset, size = stream.between(max(entry.base, start), entry.end - 1), sum(len(one.data) for one in some)
            for limit, end in ((size, history.end), (size - 1, history.end), (1 << 20, some[-1].base)):
                self._check_read(offset, limit, end, at_least_one=stream.below(2) == 0)
            expect(f"the epoch at offset {offset}", self.partition.epoch_at(offset), entry.epoch, Guarantee.READS)
        for before, after in pairwise(history.between(start, history.end)):
            for epoch in range(before.epoch, after.epoch):
                found = self.partition.end_offset_for_epoch(epoch)
                expect(f"the end of epoch {epoch}", found, (before.epoch, after.base), Guarantee.REPLICAS_AGREE)
        times = [None, 0, *sorted({newest_ms(one) + stream.pick([0, 0, 1]) for one in history.entries})]
        self._expect_found(self._search(times), times)

    # fetches

    def _read(self, offset: int, limit: int, end: int, *, at_least_one: bool = True) -> Read:
        for _ in range(10):
            with suppress(NotLoaded):
                if (read := self.reads.read(self.partition, offset, limit, end, at_least_one=at_least_one)) is not None:
                    if at_least_one and read.end_offset <= offset and end == self.history.end:
                        break
                    return read
            self.run(10)
        raise CheckFailed(1, f"the remote offset {offset} cannot be read", Guarantee.READS)

    def _check_read(self, offset: int, limit: int, end: int, *, at_least_one: bool) -> None:
        read, left = self._read(offset, limit, end, at_least_one=at_least_one), self.history.between(offset, end)
        most = max(
            sum(size <= limit for size in accumulate(len(one.data) for one in left)), at_least_one and bool(left)
        )
        entries, what = self.history.between(offset, read.end_offset), f"a read from {offset} to {end} of {limit} bytes"
        if not min(most, 1) <= len(entries) <= most:
            fail(f"{what} has {len(entries)} batches, but {most} fit", Guarantee.READS)
        expect(what, bytes(read.records), b"".join(one.data for one in entries), Guarantee.READS)
        if entries:
            expect(f"the end of {what}", {read.end_offset, self.reads.read_end}, {entries[-1].end}, Guarantee.READS)
        check_aborted(self.history, entries, read.aborted)

    def _read_transactions(self) -> None:
        """Read from each batch to each later one. Drawn batches rarely have a whole aborted transaction in a read of several chunks."""
        start, sequences, now_ms = self.history.end, Counter[str](), self.now.wall_ms
        for segment in _TRANSACTIONS:
            self.log.roll(self.now)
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
        self.rest()
        for offset in reversed(range(start, self.remote.end_offset)):  # a read joins only chunks that are in memory
            for end in range(offset, self.remote.end_offset):
                self._check_read(offset, 1 << 20, end + 1, at_least_one=True)

    def _read_ahead(self) -> None:
        """A fast consumer waits for the store only once in each segment, and no range is read twice."""
        self.requests.clear()
        offset, bases = 0, [one.base_offset for one in self.remote.segments]
        while offset < self.log.start_offset:
            before, read = self.now, self._read(offset, 1, self.history.end)
            if self.now != before and offset not in bases:
                fail(f"the remote offset {offset} is not read ahead", Guarantee.PROGRESS)
            offset = read.end_offset
            self.run(10)
        gets = [one for one in self.requests if isinstance(one, Get) and TOPIC in one.key]
        expect("the number of reads from the store", len(gets), len(set(gets)), Guarantee.LIMITS)

    def _take_turns(self) -> None:
        """A wide fetch opens only a few partitions at once, and those with lost objects keep no other one waiting."""
        segment, data, lost = self.remote.segments[0], self.objects.data, self.stream.pick([0, CHUNKS_AHEAD])
        wide = [
            Partition(TOPIC, self.stream.uuid(), 0, self.log, node_id=1, report=self.report)
            for _ in range(CHUNKS_AHEAD + 2)
        ]
        for place, one in enumerate(wide):
            one.remote = RemoteLog(0, [segment])
            for key in objects_of(self.folder, segment) if place >= lost else ():
                data[key.replace(self.topic_id.hex(), one.topic_id.hex())] = data[key]
        offsets = dict.fromkeys(wide, 0)
        self.requests.clear()
        for number in range(60):
            positions = [one for one in offsets.items() if one[1] < segment.end_offset]
            if len(positions) == lost:
                return
            turns = RemoteTurns(self.reads, positions, 1)
            for one, offset in positions:
                with suppress(NotLoaded, Unreadable):
                    read = turns.read(one, offset, 400, segment.end_offset, at_least_one=True)
                    assert read is not None
                    offsets[one] = read.end_offset
            if number < 2:
                expect(
                    "the number of open partitions",
                    len(self.requests) + self.reads.cache.queued,
                    CHUNKS_AHEAD,
                    Guarantee.LIMITS,
                )
            else:
                self.run(10)
        fail("a partition of a wide fetch never gets its turn", Guarantee.PROGRESS)

    # searches

    def _search(self, times: Sequence[int | None], timeout_ms: int = 5000) -> list[list[Result]]:
        """Return a list for each time, which gets its results."""
        results: list[list[Result]] = [[] for _ in times]
        for timestamp, found in zip(times, results, strict=True):
            local = finish(self.log.searching(timestamp, self.partition.log_start_offset))
            if segments := candidates(self.partition, timestamp, local):
                self._searches.add(Search(self.partition, segments, timestamp, local, found.append), timeout_ms)
            else:
                found.append(local)
        return results

    def _expect_found(self, results: list[list[Result]], times: Sequence[int | None]) -> None:
        self.run(2000, lambda: all(results))
        start = self.partition.log_start_offset
        known = [
            (one.timestamp, one.offset, entry.epoch)
            for entry in self.history.entries
            for one in entry.records
            if one.offset >= start
        ]
        for timestamp, found in zip(times, results, strict=True):
            least = max(known)[0] if timestamp is None else timestamp
            expected = next((one for one in known if one[0] >= least), None)
            expect(f"the record for the time {timestamp}", found, [expected], Guarantee.READS)

    def _search_without_store(self) -> None:
        """Each search ends once: with the error of the store, at its timeout, with its leader epoch, or above a start that has moved."""
        self._searches = Searches(self, RemoteReads(self, self.metadata, self.config, self.store, CLUSTER_ID))
        times = [0] * (searching.AT_ONCE + 1)
        moved = Fate.HELD, 900, ErrorCode.NOT_LEADER_OR_FOLLOWER
        for fate, timeout_ms, error in (
            (Fate.REFUSED, 900, ErrorCode.KAFKA_STORAGE_ERROR),
            moved,
            (Fate.HELD, 50, ErrorCode.REQUEST_TIMED_OUT),
            moved,
        ):
            self.strike(Get, ".data", fate)
            results = self._search(times, timeout_ms)
            self.run(250)
            if error == moved[2]:
                self.elect()
            self.run(700)
            expect("the results of searches without a store", results, [[error]] * len(times), Guarantee.ANSWERED)
        results = self._search(times)
        self.run(20)
        self.delete_records(self.stream.between(1, self.stream.pick(self.remote.segments[:3]).end_offset))
        self.run(300)
        self.release()
        self._expect_found(results, times)
