"""The drill of the follower's side of replication, with two leaders that the drill plays.

* After each failure, of a call, a partition or the disk, the copy goes on. At rest, each leader knows exactly the follower's positions.
* A fetch names only records that are as durable as `flush.messages` demands.
* A replica that lags fetches only when the throttle has had room, and the leaders share this room. No other replica waits for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import cache, partial
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.requests.placed import Placed, place
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.fetcher import ANSWER_MS, Fetcher
from tautolog.core.partition.flushes import NEVER, Flushes
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import failed
from tautolog.core.partition.shortening import Shortening
from tautolog.core.partition.throttles import Throttle
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Address, Answer, Failure, FailureKind
from tautolog.core.runtime.runtime import Then
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_WAIT_MS: Final = 400
_RATE: Final = 500
_FAILURES: Final = (FailureKind.RESET, FailureKind.REFUSED, FailureKind.TIMED_OUT, FailureKind.TIMED_OUT, None)


@cache
def _batch(offset: int) -> bytes:
    """Each has two records, so a log can start inside of one."""
    return bytes(build([(None, b"value")] * 2, timestamp=1, base_offset=offset, leader_epoch=0))


class _SeenThrottle(Throttle):
    counted, room_ms = 0, -1

    def last_room_ms(self) -> int:
        if not self.wait_ms():
            self.room_ms = self._runtime.now.monotonic_ms
        return self.room_ms

    def count(self, size: int, *, in_sync: bool) -> None:
        if in_sync:  # these leaders send only committed records
            fail("a throttle limits the debt of a replica that lags", Guarantee.LIMITS)
        self.last_room_ms()
        self.counted += size
        super().count(size, in_sync=in_sync)


class _Leader:
    """`news` are the partitions whose position it has not answered with records yet."""

    def __init__(self, node_id: int, fetcher: Fetcher) -> None:
        self.node_id, self.fetcher = node_id, fetcher
        self.session: dict[Partition, fetch.FetchPartition] = {}
        self.news: dict[Partition, None] = {}
        self.epoch = self.asked_ms = 0
        self.is_asked = self.timed_out = False


class FetcherDrill(Placed):
    """One drill. The throttle lists the topic `slow`, and `free` is tiered. The drill also plays its back-pressure."""

    def __init__(self, stream: Stream) -> None:
        limits = stream.pick([NodeLimits(slice_cost=60, fetched_batches_at_once=1), SHIPPED])
        settings = {"replica.fetch.wait.max.ms": _WAIT_MS, "replica.fetch.backoff.ms": 100}
        super().__init__(stream, settings | {"replication.quota.window.num": 1}, limits)
        self.config.change(for_all={FOLLOWER_RATE: str(_RATE)}, for_this={})
        self.sync_ms = 4
        config = LogConfig(flush_messages=stream.pick([3, 7, NEVER]))
        self._all = self.create("slow", 3, config, {FOLLOWER_REPLICAS: "*"})
        self._all += self.create("free", 1, LogConfig(remote_storage_enable=True), {})
        self._throttle = _SeenThrottle(self, self.metadata, self.config, FOLLOWER_RATE, FOLLOWER_REPLICAS, node_id=1)
        played: Any = self
        parts = self, self.metadata, self.config, self._throttle, played, Shortening(self, self.metadata, played)
        self._leaders = {
            one: _Leader(one, Fetcher(*parts, backpressure=played, node_id=1, leader_id=one)) for one in (2, 3)
        }
        self._starts, self._ends = dict.fromkeys(self._all, 0), dict.fromkeys(self._all, 0)
        self._told_ends = dict(self._ends)
        self._missed_turns: Counter[Partition] = Counter()
        self._faults_ppm = self._tiered_bytes = 0
        self._is_calm = self._disk_has_room = True

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        for number, partition in enumerate(self._all):
            partition.flushes = Flushes(self, 0, lambda: None)
            self._elect(partition, 2 + number % 2)
        self._calm_copy()
        changes = [self._write] * 4 + [self._elect, self._elect, self._change_isr, self._delete, self._fill_disk]
        for _ in range(3):
            self._faults_ppm, self._is_calm = 150_000, False
            for _ in range(9):
                stream.pick(changes)(stream.pick(self._all))
                self.run(stream.pick([0, 3, 8, 60, _WAIT_MS]))
            self._faults_ppm, self._disk_has_room = 0, True
            self.disk.heal()
            self._rest()
        self._calm_copy()

    def _calm_copy(self) -> None:
        """Without faults, each partition that is not in a session waits for the throttle."""
        self._is_calm, self.lines, self._throttle.counted, self._tiered_bytes = True, [], 0, 0
        for partition in self._all:
            place(partition, self.now, [2, 3])
            self._ends[partition] += 20
        self.run(self.stream.pick([0, 2 * _WAIT_MS]))
        self._change_isr(self._all[0])
        self._rest()
        found, size = (self._throttle.counted, self._tiered_bytes), 10 * len(_batch(0))
        expect("what the throttle and the uploads count", found, (3 * size, size), Guarantee.LIMITS)
        expect("the log of a follower without faults", self.lines, [], Guarantee.REPLICAS_AGREE)

    def _rest(self) -> None:
        for _ in range(300):
            if not any(self._unfinished()):
                return
            self.run(_WAIT_MS // 2)
        fail(next(self._unfinished(), "the copy takes a minute"), Guarantee.PROGRESS)

    def _unfinished(self) -> Iterator[str]:
        for one in self._all:
            wanted = self._leaders[one.leader].session.get(one)
            found = wanted and (wanted.current_leader_epoch, wanted.log_start_offset, wanted.fetch_offset)
            right = one.leader_epoch, self._starts[one], self._ends[one]
            if found != right or one.high_watermark != self._ends[one]:
                yield f"the copy of {one.log.folder} stands still at the epoch, start and end {found}, before {right}"

    # changes

    def _write(self, partition: Partition) -> None:
        self._ends[partition] += 2 * self.stream.between(1, 4)

    def _delete(self, partition: Partition) -> None:
        self._write(partition)
        self._starts[partition] = max(self._starts[partition], self._ends[partition] - self.stream.below(6))

    def _elect(self, partition: Partition, node_id: int = 0) -> None:
        if not partition.leads:
            self._leaders[partition.leader].fetcher.leave(partition)
        place(partition, self.now, partition.isr, node_id or self.stream.between(2, 3))
        self._leaders[partition.leader].fetcher.follow(partition)

    def _change_isr(self, partition: Partition) -> None:
        place(partition, self.now, self.stream.pick([[1, 2, 3], [2, 3]]))
        if 1 in partition.isr:
            self._leaders[partition.leader].fetcher.resume(partition)

    def _fill_disk(self, partition: Partition) -> None:
        self._write(partition)
        if partition.topic == "free":
            self._disk_has_room = False
        else:
            self.disk.fail("append", f"{partition.log.folder}/*.log", times=2)

    def may_copy(self, _name: object) -> bool:
        """As `Backpressure.may_copy`."""
        return self._disk_has_room

    def appended(self, _name: object, size: int) -> None:
        """As `Backpressure.appended`."""
        self._tiered_bytes += size
        if not self._disk_has_room:
            fail("a follower fills its disk with records that wait for their upload", Guarantee.LIMITS)

    # the leaders

    def call(self, to: Address, *arguments: Any, timeout_ms: int) -> None:  # type: ignore[override]  # a fetcher needs no more
        """Check a fetch in the state in which the follower has made it."""
        leader, (*_, body, then) = self._leaders[to[1]], arguments
        if leader.is_asked or body.session_epoch != leader.epoch:
            fail("a follower has two open fetches, or continues a session that has ended", Guarantee.REPLICAS_AGREE)
        if (timeout_ms > _WAIT_MS + ANSWER_MS) != leader.timed_out:
            fail(f"a fetch has {timeout_ms} ms, but only one after a timeout may wait long", Guarantee.PROGRESS)
        if not leader.epoch:
            leader.session.clear()
        for topic in body.forgotten_topics_data:
            for index in topic.partitions:
                leader.session.pop(self.by_id(topic.topic_id, index), None)
        for topic in body.topics:
            for wanted in topic.partitions:
                partition = self.by_id(topic.topic_id, wanted.partition)
                if wanted.fetch_offset > partition.flushed_offset:
                    fail(f"a fetch confirms records of {partition.log.folder} before their sync", Guarantee.DURABLE)
                leader.session[partition], leader.news[partition] = wanted, None
        if any(one.leader != leader.node_id for one in leader.session):
            fail("a partition stays in the session of its former leader", Guarantee.REPLICAS_AGREE)
        if self._is_calm:
            self._check_throttle(leader)
        leader.is_asked, leader.asked_ms, leader.epoch = True, self.now_ms, leader.epoch + 1
        has_news = any(at.fetch_offset < self._ends[one] and one in leader.news for one, at in leader.session.items())
        self.after(self.stream.between(3, 9) if has_news else _WAIT_MS, partial(self._respond, leader, then))

    def _check_throttle(self, leader: _Leader) -> None:
        had_room = self._throttle.last_room_ms() >= leader.asked_ms
        for one in (one for one in self._all if one.leader == leader.node_id):
            lags = one.topic == "slow" and 1 not in one.isr and one.log_end_offset < self._ends[one]
            if one in leader.session:
                del self._missed_turns[one]
                if lags and one.log_end_offset < self._told_ends[one] and not had_room:
                    fail(f"{one.log.folder} is fetched, although its throttle has no room", Guarantee.LIMITS)
                continue
            # The other leader can be first by a millisecond, but not each time.
            self._missed_turns[one] += self._throttle.room_ms > leader.asked_ms
            if not lags or self._missed_turns[one] > 2:
                fail(f"{one.log.folder} waits for the throttle without a need", Guarantee.LIMITS)

    def _respond(self, leader: _Leader, then: Then) -> None:
        leader.is_asked = leader.timed_out = False
        if self.stream.happens(self._faults_ppm):
            kind = self.stream.pick(_FAILURES)
            leader.epoch, leader.timed_out = 0, kind is FailureKind.TIMED_OUT
            refusal = fetch.FetchResponse(0, ErrorCode.INVALID_FETCH_SESSION_EPOCH)
            then(Answer(17, refusal) if kind is None else Failure(kind))
            return
        parts = {one: self._part(leader, one) for one in list(leader.session) if one in leader.news}
        buffers = [data.records for data in parts.values() if isinstance(data.records, memoryview)]
        topics = [fetch.FetchableTopicResponse("", one.topic_id, [data]) for one, data in parts.items()]
        then(Answer(17, fetch.FetchResponse(0, 0, 1, topics)))
        for buffer in buffers:  # a server reads the next answer into it
            buffer[:] = bytes(len(buffer))

    def _part(self, leader: _Leader, partition: Partition) -> fetch.PartitionData:
        offset, start, end = leader.session[partition].fetch_offset, self._starts[partition], self._ends[partition]
        data = failed(partition.index, ErrorCode.NONE)
        data.log_start_offset = start
        if offset < start or self.stream.happens(self._faults_ppm):
            data.error_code = ErrorCode.OFFSET_OUT_OF_RANGE if offset < start else ErrorCode.UNKNOWN_LEADER_EPOCH
            del leader.session[partition]
            return data
        data.high_watermark = self._told_ends[partition] = end
        if records := bytearray().join(map(_batch, range(offset - offset % 2, end, 2)[:2])):
            records[-1] ^= self.stream.happens(self._faults_ppm)
            data.records = memoryview(records)
            del leader.news[partition]
        return data
