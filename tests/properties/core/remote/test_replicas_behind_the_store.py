"""The log of a replica is behind the remote segments, or has other records there.

It continues at the end of a remote segment with the right producers, also after a failure or a power cut at any step. As a leader, it ends
each open transaction as its coordinator has. It sets aside what the store lacks, and keeps a log that continues the remote one.
"""

from copy import copy

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.log_history import IDEMPOTENT
from support.tiered.remote_contents import check_producers
from support.tiered.tiered_broker import TOPIC, TieredBroker
from tautolog.core.log.corruption import aside
from tautolog.core.log.log import Log
from tautolog.core.remote import keys
from tautolog.core.runtime.store_calls import Get, ListObjects
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import build


class Broker(TieredBroker):
    """It first uploads a history, and then returns again and again with another log."""

    def __init__(self, draws):
        super().__init__(draws.noise)
        self.draws = draws
        for _ in range(2):
            self.append(IDEMPOTENT)
            self.fill(1, 3)
            self.elect()

    def upload_more(self):
        self.append(1, 2, 1, 2, *self.history.open)
        self._end_segment()
        self.rest()
        self.draws.step(
            f"the remote segments end at {[one.end_offset for one in self.remote.segments]}, and the log at {self.history.end}"
        )

    def _end_segment(self):
        """The next segment begins with a marker, or some records before one."""
        written, history = len(self.history.entries), self.history
        while history.open or len(history.entries) == written:
            producer_id, epoch = self.stream.pick([*history.open] or [1]), self.partition.leader_epoch
            history.write(self.stream, producer_id, offset=history.end, epoch=epoch, now_ms=self.now.wall_ms)
        tail = history.entries[written:]
        first = self.stream.pick([tail[0], *(one for one in tail * 2 if one.batch.is_control)])
        for entry in tail:
            if entry is first:
                self.log.local.roll(self.now)
            self.partition.append_fetched(entry.data, self.now)

    def install(self, entries):
        """Be a follower with these batches, and with other borders of its segments."""
        self.elect(2)
        self.close()
        self.run(10)
        self.disk.files.clear()
        self.watch.manifest.forget(self.log.folder)  # it was on the same disk
        self.log_config = self.log_config._replace(segment_bytes=1 << 20)
        self.metadata.repeat(self.topic_id, 0)
        for entry in entries:
            if entry.base == self.remote.end_offset and not self.history.has(entry):
                self.log.local.roll(self.now)  # this file has the name of the first one after a restart
            self.partition.append_fetched(entry.data, self.now)
        self.disk.sync_all()

    def _diverged(self):
        """The first leader has gone on alone, to below or above the remote end."""
        other = self.history.until(self.remote.segments[0].end_offset)
        missing = self.remote.end_offset - other.end
        for count in self.draws.pick([[1], [missing], [missing, 1], [missing, 1], [missing + 1]]):
            data = build([(None, b"")] * count, timestamp=self.now.wall_ms)
            assign(data, parse(data), other.entries[-1].end, 0)
            other.add(Entry(parse(data), data, "", 0))
        return other.entries

    def come_back(self):
        stream, history, remote, data = self.draws, self.history, self.remote, self.objects.data
        diverges, leads, end = stream.happens(330_000), not stream.happens(330_000), remote.end_offset
        own_end = stream.pick([0, end - 1, end, stream.below(end), stream.between(end, history.end)])
        self.install(self._diverged() if diverges else history.between(0, own_end))
        own_end, leader_start = self.log.end_offset, -1
        stream.step(
            f"it returns as a {'leader' if leads else 'follower'}, with {own_end} {'other' if diverges else 'right'} records"
        )
        restarts = diverges or own_end < end
        if diverges or (0 < own_end < end and stream.below(2) == 0):
            self._keep_records(own_end if diverges else 0)
        if not restarts:
            end = own_end
        elif not leads and own_end < end:
            segment = stream.pick([one for one in remote.segments if one.end_offset > own_end])
            leader_start, end = (
                stream.choose(
                    "the log of its leader begins at", [max(segment.base_offset, own_end) + 1, segment.end_offset]
                ),
                segment.end_offset,
            )
        key = keys.part_key(self.folder, stream.pick(remote.segments), 0)
        lost = {key: data.pop(key)} if stream.happens(330_000) else {}
        for key in lost:
            stream.detail(f"the store lacks {key}")
        self._continue(leader_start, end if restarts else 0, leads=leads, may_crash=not lost)
        data |= lost
        is_last_copy = restarts and any(key < keys.before(self.folder, own_end) for key in lost)
        # A power cut before the end of the truncation leaves a second copy of what the log still had.
        copies = sorted((entry.first_offset, entry.end_offset) for entry in aside.entries(self.disk))
        cuts = list(dict(copies).items())
        expected = [(remote.segments[0].end_offset, own_end)] if diverges else []
        assert cuts == ([(0, own_end)] if is_last_copy else expected), "the offsets that are set aside"
        self._check_log(end, leads=leads)

    def _keep_records(self, high_watermark):
        """Records of another history have no copy in the store, and those above the high watermark may be such ones."""
        self.partition.log.local.set_high_watermark(high_watermark)
        self.log.local.roll(self.now)
        self.configure(local_retention_bytes=0)
        self.run(1500)
        assert self.log.start_offset == 0, "the start of a log that may have another history"
        self.configure(local_retention_bytes=-1)
        self.disk.sync_all()  # no election is recorded here, so only the checkpoint says that the records are committed

    def _continue(self, leader_start, start, *, leads, may_crash):
        def unfinished():
            if not leads and self.log.start_offset < start:
                self.restarts.begin(self.partition, leader_start)  # as after each fetch
            if (self.log.start_offset, self.partition.leads, self.partition.truncating) != (start, leads, False):
                yield f"the replica does not continue at offset {start}, but begins at {self.log.start_offset}"

        trouble = self.draws.choose(
            "trouble",
            ["none", "the store fails", "a write fails", *["a power cut", "power cuts of copies"] * may_crash],
        )
        if leads:
            self.partition.leader = self.stream.pick([1, 2])  # a snapshot may skip the epoch of the other leader
            self.elect()
        else:
            self.restarts.begin(self.partition, leader_start)
        if trouble == "the store fails":
            self.strike(self.draws.pick([Get, ListObjects]), TOPIC)
        elif trouble == "a write fails":
            self.disk.fails_in = self.draws.choose("it is number", range(1, 6 if may_crash else 3))
        elif trouble == "a power cut":
            self.run(50, lambda: self.partition.truncating)
            self.run(self.draws.choose("ms after the cut begins", range(8)))
            self.disk.power_cut(self.stream)
            self.start()
        elif trouble == "power cuts of copies" and start:
            self._try_power_cuts(start)
        self.run(100)
        self.release()
        self.wait(unfinished, 15_000)
        self.disk.fails_in = 0

    def _try_power_cuts(self, start):
        """Before each sync, a copy of the disk has a part of the old log, or the new one with its producers."""
        self.run(50, lambda: self.partition.truncating)
        for _ in range(6):
            for _ in range(3 * self.partition.truncating):
                disk = copy(self.disk)
                disk.power_cut(self.stream)
                log = Log(disk, self.log.folder, self.log_config, lambda *_: None, lambda _: None)
                log.open(self.now)
                if log.start_offset:
                    assert log.end_offset == start, "the end of a new log after a power cut"
                    check_producers(self.history.between(0, start), log.producers, "a new log after a power cut")
            self.run(2)

    def _check_log(self, end, *, leads):
        history = self.history
        markers = [Entry(*found, "", 0) for found in self.log.reader.batches(end)]
        unended = [
            one
            for one in history.transactions
            if leads and one.first.base < self.remote.end_offset and one.is_open(end)
        ]
        found = sorted((one.batch.producer_id, one.commits, one.epoch) for one in markers)
        expected = sorted(
            (one.first.batch.producer_id, not one.aborted, self.partition.leader_epoch) for one in unended
        )
        assert found == expected, "the list of the new markers (producer, commits, epoch)"
        assert self.log.end_offset == (end + len(markers)), "the end of the log"
        check_producers(history.between(0, end) + markers, self.log.producers, "the new log")

    def lose_indexes(self):
        """A follower takes a later segment or waits for one. A leader goes on without the producers."""
        first, *_, last = self.remote.segments
        for segment in (first, last):
            self.install([])
            self.start()
            del self.objects.data[keys.index_key(self.folder, segment)]
            for _ in range(7):
                self.restarts.begin(self.partition, segment.end_offset)
                self.run(1000)
            self._check_log(last.end_offset if segment is first else 0, leads=False)
        self._continue(-1, last.end_offset, leads=True, may_crash=False)


@pytest.mark.slow
@drawn(size(10, 300))
def test_replica_continues_at_a_remote_end_with_the_right_producers(draws):
    broker = Broker(draws)
    for _ in range(3):
        broker.upload_more()
        for _ in range(3):
            broker.come_back()
        broker.install(broker.history.entries)
        broker.elect()
    draws.step("the store loses the first index, and then the last one")
    broker.lose_indexes()
