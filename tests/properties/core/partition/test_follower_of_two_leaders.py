"""The follower's side of replication, with two leaders that the test plays.

* After each failure, of a call, a partition or the disk, the copy goes on. At rest, each leader knows exactly the follower's positions.
* A fetch names only records that are as durable as `flush.messages` demands.
* A replica that lags fetches only when the throttle has had room, and the leaders share this room. No other replica waits for it.
"""

from collections import Counter
from functools import cache, partial

import pytest

from support.broker.placed_partitions import Placed, place
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.follower.leader_health import RESPONSE_MS
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.partition.losses.truncation_guard import TruncationGuard
from tautolog.core.partition.produce.flushes import NEVER, Flushes
from tautolog.core.partition.results import failed
from tautolog.core.partition.throttles import Throttle
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch
from tautolog.protocol.records.record import build

WAIT_MS = 400
RATE = 500
FAILURES = (FailureKind.RESET, FailureKind.REFUSED, FailureKind.TIMED_OUT, FailureKind.TIMED_OUT, None)


@cache
def batch(offset):
    """Each has two records, so a log can start inside of one."""
    return bytes(build([(None, b"value")] * 2, timestamp=1, base_offset=offset, leader_epoch=0))


class SeenThrottle(Throttle):
    counted, room_ms = 0, -1

    def last_room_ms(self):
        if not self.wait_ms():
            self.room_ms = self._runtime.now.monotonic_ms
        return self.room_ms

    def count(self, size, *, in_sync):
        assert not in_sync, "a throttle limits the debt of a replica that lags"
        self.last_room_ms()
        self.counted += size
        super().count(size, in_sync=in_sync)


class Leader:
    """`news` are the partitions whose position it has not answered with records yet."""

    def __init__(self, node_id, fetcher):
        self.node_id, self.fetcher = node_id, fetcher
        self.session = {}
        self.news = {}
        self.epoch = self.asked_ms = 0
        self.is_asked = self.timed_out = False


class Follower(Placed):
    """The throttle lists the topic `slow`, and `free` is tiered. The test also plays its back-pressure."""

    def __init__(self, draws):
        limits = NodeLimits(**draws.choose("limits", [{"slice_cost": 60, "fetched_batches_at_once": 1}, {}]))
        settings = {"replica.fetch.wait.max.ms": WAIT_MS, "replica.fetch.backoff.ms": 100}
        super().__init__(draws, settings | {"replication.quota.window.num": 1}, limits)
        self.config.change(for_all={FOLLOWER_RATE: str(RATE)}, for_this={})
        self.sync_ms = 4
        config = LogConfig(flush_messages=draws.choose("flush.messages", [3, 7, NEVER]))
        self.all = self.create("slow", 3, config, {FOLLOWER_REPLICAS: "*"})
        self.all += self.create("free", 1, LogConfig(remote_storage_enable=True), {})
        self.throttle = SeenThrottle(self, self.metadata, self.config, FOLLOWER_RATE, FOLLOWER_REPLICAS, node_id=1)
        guard = TruncationGuard(self, self.metadata, LogReports(self, self.controller, self.metadata, 1))
        parts = self, self.metadata, self.config, self.throttle, self, guard
        self.leaders = {
            one: Leader(one, Fetcher(*parts, backpressure=self, node_id=1, leader_id=one)) for one in (2, 3)
        }
        self.starts, self.ends = dict.fromkeys(self.all, 0), dict.fromkeys(self.all, 0)
        self.told_ends = dict(self.ends)
        self.missed_turns = Counter()
        self.faults_ppm = self.tiered_bytes = 0
        self.is_calm = self.disk_has_room = True

    def calm_copy(self):
        """Without faults, each partition that is not in a session waits for the throttle."""
        self.draws.step("each partition gets 20 records, and no fault happens")
        self.is_calm, self.lines, self.throttle.counted, self.tiered_bytes = True, [], 0, 0
        for partition in self.all:
            place(partition, self.now, [2, 3])
            self.ends[partition] += 20
        self.run(self.draws.pick([0, 2 * WAIT_MS]))
        self.change_isr(self.all[0])
        self.rest()
        found, size = (self.throttle.counted, self.tiered_bytes), 10 * len(batch(0))
        assert found == (3 * size, size), "what the throttle and the uploads count"
        assert self.lines == [], "the log of a follower without faults"

    def rest(self):
        for _ in range(300):
            if not any(self.unfinished()):
                return
            self.run(WAIT_MS // 2)
        pytest.fail(next(self.unfinished(), "the copy takes a minute"))

    def unfinished(self):
        for one in self.all:
            wanted = self.leaders[one.leader].session.get(one)
            found = wanted and (wanted.current_leader_epoch, wanted.log_start_offset, wanted.fetch_offset)
            right = one.leader_epoch, self.starts[one], self.ends[one]
            if found != right or one.high_watermark != self.ends[one]:
                yield f"the copy of {one.log.folder} stands still at the epoch, start and end {found}, before {right}"

    # changes

    def _write(self, partition):
        self.ends[partition] += 2 * self.draws.between(1, 4)

    def delete(self, partition):
        self._write(partition)
        self.starts[partition] = max(self.starts[partition], self.ends[partition] - self.draws.below(6))

    def _elect(self, partition, node_id=0):
        if not partition.leads:
            self.leaders[partition.leader].fetcher.leave(partition)
        place(partition, self.now, partition.isr, node_id or self.draws.between(2, 3))
        self.leaders[partition.leader].fetcher.follow(partition)

    def change_isr(self, partition):
        place(partition, self.now, self.draws.pick([[1, 2, 3], [2, 3]]))
        if 1 in partition.isr:
            self.leaders[partition.leader].fetcher.resume(partition)

    def fill_disk(self, partition):
        self._write(partition)
        if partition.topic == "free":
            self.disk_has_room = False
        else:
            self.disk.fail("append", f"{partition.log.folder}/*.log", times=2)

    def may_copy(self, _name):

        return self.disk_has_room

    def appended(self, _name, size):

        self.tiered_bytes += size
        assert self.disk_has_room, "a follower fills its disk with records that wait for their upload"

    # the leaders

    def call(self, to, *arguments, timeout_ms):
        """Check a fetch in the state in which the follower has made it."""
        leader, (*_, body, then) = self.leaders[to[1]], arguments
        assert not leader.is_asked, "a follower has two open fetches, or continues a session that has ended"
        assert body.session_epoch == leader.epoch, (
            "a follower has two open fetches, or continues a session that has ended"
        )
        assert (timeout_ms > WAIT_MS + RESPONSE_MS) == leader.timed_out, (
            f"a fetch has {timeout_ms} ms, but only one after a timeout may wait long"
        )
        if not leader.epoch:
            leader.session.clear()
        for topic in body.forgotten_topics_data:
            for index in topic.partitions:
                leader.session.pop(self.by_id(topic.topic_id, index), None)
        for topic in body.topics:
            for wanted in topic.partitions:
                partition = self.by_id(topic.topic_id, wanted.partition)
                assert wanted.fetch_offset <= partition.flushed_offset, (
                    f"a fetch confirms records of {partition.log.folder} before their sync"
                )
                leader.session[partition], leader.news[partition] = wanted, None
        assert not any(one.leader != leader.node_id for one in leader.session), (
            "a partition stays in the session of its former leader"
        )
        if self.is_calm:
            self.check_throttle(leader)
        leader.is_asked, leader.asked_ms, leader.epoch = True, self.now_ms, leader.epoch + 1
        has_news = any(at.fetch_offset < self.ends[one] and one in leader.news for one, at in leader.session.items())
        self.after(self.draws.noise.between(3, 9) if has_news else WAIT_MS, partial(self.respond, leader, then))

    def check_throttle(self, leader):
        had_room = self.throttle.last_room_ms() >= leader.asked_ms
        for one in (one for one in self.all if one.leader == leader.node_id):
            lags = one.topic == "slow" and 1 not in one.isr and one.log_end_offset < self.ends[one]
            if one in leader.session:
                del self.missed_turns[one]
                assert not lags or one.log_end_offset >= self.told_ends[one] or had_room, (
                    f"{one.log.folder} is fetched, although its throttle has no room"
                )
                continue
            if one.flushing:
                continue
            # The other leader can be first by a millisecond, but not each time.
            self.missed_turns[one] += self.throttle.room_ms > leader.asked_ms
            assert lags, f"{one.log.folder} waits for the throttle without a need"
            assert self.missed_turns[one] <= 2, f"{one.log.folder} waits for the throttle without a need"

    def respond(self, leader, then):
        leader.is_asked = leader.timed_out = False
        if self.draws.happens(self.faults_ppm):
            kind = self.draws.pick(FAILURES)
            self.draws.detail(
                f"a fetch from {leader.node_id} fails: {kind.name if kind else 'it has lost the session'}"
            )
            leader.epoch, leader.timed_out = 0, kind is FailureKind.TIMED_OUT
            refusal = fetch.FetchResponse(0, ErrorCode.INVALID_FETCH_SESSION_EPOCH)
            then(Answer(17, refusal) if kind is None else Failure(kind))
            return
        parts = {one: self.part(leader, one) for one in list(leader.session) if one in leader.news}
        buffers = [data.records for data in parts.values() if isinstance(data.records, memoryview)]
        topics = [fetch.FetchableTopicResponse("", one.topic_id, [data]) for one, data in parts.items()]
        then(Answer(17, fetch.FetchResponse(0, 0, 1, topics)))
        for buffer in buffers:  # a server reads the next answer into it
            buffer[:] = bytes(len(buffer))

    def part(self, leader, partition):
        offset, start, end = leader.session[partition].fetch_offset, self.starts[partition], self.ends[partition]
        data = failed(partition.index, ErrorCode.NONE)
        data.log_start_offset = start
        if offset < start or self.draws.happens(self.faults_ppm):
            data.error_code = ErrorCode.OFFSET_OUT_OF_RANGE if offset < start else ErrorCode.UNKNOWN_LEADER_EPOCH
            self.draws.detail(f"{partition.log.folder} gets {data.error_code.name}")
            del leader.session[partition]
            return data
        data.high_watermark = self.told_ends[partition] = end
        if records := bytearray().join(map(batch, range(offset - offset % 2, end, 2)[:2])):
            if self.draws.happens(self.faults_ppm):
                self.draws.detail(f"{partition.log.folder} gets a damaged batch")
                records[-1] ^= 1
            data.records = memoryview(records)
            del leader.news[partition]
        return data


@drawn(size(8, 500))
def test_copy_goes_on_after_each_failure_and_keeps_to_its_throttle(draws):
    follower = Follower(draws)

    for number, partition in enumerate(follower.all):
        partition.flushes = Flushes(follower, partition.log.folder, 0, lambda: None)
        follower._elect(partition, 2 + number % 2)
    follower.calm_copy()
    changes = [follower._write] * 4 + [
        follower._elect,
        follower._elect,
        follower.change_isr,
        follower.delete,
        follower.fill_disk,
    ]
    for _ in range(3):
        follower.faults_ppm, follower.is_calm = 150_000, False
        for change in draws.steps(10, changes):
            partition = draws.pick(follower.all)
            draws.detail(partition.log.folder)
            change(partition)
            follower.run(draws.choose("ms that pass", [0, 3, 8, 60, WAIT_MS]))
        follower.faults_ppm, follower.disk_has_room = 0, True
        follower.disk.heal()
        follower.rest()
    follower.calm_copy()
