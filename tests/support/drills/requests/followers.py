"""The drill of the leader's side of replication, with two followers that the drill plays.

* An answer continues at the follower's position, within its limits, and within the throttle unless the follower is in sync.
* No fetch waits while it may have records, and a follower soon learns each high watermark and start offset.
* A request of an older session or broker epoch is refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.requests.placed import Placed, place
from support.token_bucket import Bucket
from tautolog.core.configs.throttles import LEADER_RATE, LEADER_REPLICAS
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.followers import EXPECTED_MS, Followers
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.throttles import LOOK_AGAIN_MS, PORTION_MS, Throttle
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Durable, Token
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch
from tautolog.protocol.records.batch import batches
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_WAIT_MS: Final = 300
_WINDOW_MS: Final = 1000
_LARGEST_BATCH: Final = 500
_ROUNDING_MS: Final = 3


class _Follower:
    """`named` is what its session knows. `due_ms` is the end of its open fetch, if it has one."""

    def __init__(self, node_id: int, partitions: list[Partition]) -> None:
        self.node_id = node_id
        self.broker_epoch, self.session_epoch = 1, 0
        self.starts, self.ends, self.watermarks = (dict.fromkeys(partitions, 0) for _ in range(3))
        self.named: dict[Partition, fetch.FetchPartition] = {}
        self.due_ms: int | None = None
        self.excused_ms: dict[Partition, int] = {}


class FollowerDrill(Placed):
    """One drill. The throttle lists the topic `slow`."""

    def __init__(self, stream: Stream) -> None:
        limits = NodeLimits(follower_partitions_at_once=stream.pick([1000, 2]))
        super().__init__(stream, {"replication.quota.window.num": 1}, limits)
        self._part_bytes, self._answer_bytes = stream.pick([(300, 300), (300, 5000), (5000, 5000)])
        self._all = self.create("slow", 2, LogConfig(), {LEADER_REPLICAS: stream.pick(["*", "0:1, 01:1"])})
        self._all += self.create("free", 1, LogConfig(), {LEADER_REPLICAS: stream.pick(["", "0:2,1:1"])})
        self._throttle = Throttle(self, self.metadata, self.config, LEADER_RATE, LEADER_REPLICAS, node_id=1)
        self._leader = Followers(self, self.metadata, self.config, self.partitions, lambda *_: None, self._throttle)
        self._followers = [_Follower(node_id, self._all) for node_id in (2, 3)]
        self._bucket: Bucket | None = None
        self._old_timer_ms = 0
        """Until this time, the leader may look at the throttle only when an earlier rate would have room."""

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        rare = [self._change_isr, self._change_isr, self._elect, self._delete, self._restart, self._send_stale]
        usual = [self._append] * 4 + [self._fetch] * 10 + [self._pause] * 4
        for partition in self._all:
            self._change_isr(self._followers[0], partition)
        for rate in (150, 2000, 0):
            self._set_rate(rate)
            for _ in range(110 if rate else 30):
                act = self.stream.pick(usual if self.stream.below(7) else rare)
                act(self.stream.pick(self._followers), self.stream.pick(self._all))
                self._check_waiting()
        self._beside_a_busy_partition()

    # the leader's changes

    def _append(self, _follower: _Follower, partition: Partition) -> None:
        for _ in range(self.stream.pick([1, 1, 3])):
            partition.append_internal([(None, bytes(self.stream.pick([10, 10, 10, 400])))], self.now)
        for follower in self._followers:
            if partition in follower.named and not self._is_throttled(follower, partition):
                follower.excused_ms.pop(partition, None)  # commits may wait for it

    def _pause(self, *_: object) -> None:
        self.run(self.stream.pick([1, 20, 100, 400]))

    def _change_isr(self, follower: _Follower, partition: Partition) -> None:
        self._excuse()
        place(partition, self.now, [1, *self.stream.some([2, 3], 300_000)])
        if partition.in_sync is not None and self.stream.below(2):
            partition.in_sync.proposal = {follower.node_id: follower.broker_epoch}

    def _elect(self, _follower: _Follower, partition: Partition) -> None:
        for follower in self._followers:
            follower.named.pop(partition, None)
        place(partition, self.now, partition.isr, 1)
        self._leader.expect(partition)
        if any(one.due_ms is not None for one in self._followers):
            fail("a fetch goes on waiting, so its follower cannot ask for a new partition", Guarantee.PROGRESS)
        for follower in self.stream.some(self._followers, 500_000):
            self._send(follower, partition, EXPECTED_MS)

    def _delete(self, _follower: _Follower, partition: Partition) -> None:
        """DeleteRecords tells the followers, and retention does not."""
        if partition.high_watermark > partition.log_start_offset:
            offset = self.stream.between(partition.log_start_offset + 1, partition.high_watermark)
            (partition.start_at if self.stream.below(2) else partition.log.delete_before)(offset)

    def _set_rate(self, rate: int) -> None:
        self._excuse()
        self._old_timer_ms = self.now_ms + LOOK_AGAIN_MS + _ROUNDING_MS
        self.config.change(for_all={LEADER_RATE: str(rate)} if rate else {}, for_this={})
        expect("whether the throttle is active", self._throttle.active, rate > 0, Guarantee.LIMITS)
        self._bucket = Bucket(self, rate, _WINDOW_MS, PORTION_MS) if rate else None

    def _excuse(self) -> None:
        """A replica that waits for the throttle notices a change only at its next look."""
        for follower in self._followers:
            for partition in follower.named:
                if self._is_throttled(follower, partition):
                    follower.excused_ms[partition] = self.now_ms + LOOK_AGAIN_MS + _ROUNDING_MS

    # the followers

    def _restart(self, follower: _Follower, _partition: Partition) -> None:
        if follower.due_ms is None:
            follower.broker_epoch += self.stream.below(2)
            follower.session_epoch = 0
            self._send(follower, self.stream.pick([None, *self._all]))

    def _send_stale(self, follower: _Follower, _partition: Partition) -> None:
        if epoch := follower.session_epoch:
            ahead, epoch = self.stream.pick([(-1, 0), (-1, epoch), (1, epoch), (0, epoch + 1), (0, epoch - 1 or 9)])
            state = fetch.ReplicaState(follower.node_id, follower.broker_epoch + ahead)
            answer = self._leader.fetch(fetch.FetchRequest(replica_state=state, session_epoch=epoch), follower)
            if answer is None or not answer.error_code:
                fail("a fetch of another session or broker epoch is accepted", Guarantee.FENCED_BROKER)

    def _fetch(self, follower: _Follower, partition: Partition) -> None:
        if follower.due_ms is None:
            self._send(follower, None if self.stream.below(15) else partition)

    def _send(self, follower: _Follower, without: Partition | None = None, wait_ms: int = _WAIT_MS) -> None:
        body = fetch.FetchRequest(
            replica_state=fetch.ReplicaState(follower.node_id, follower.broker_epoch),
            max_wait_ms=_WAIT_MS,
            max_bytes=self._answer_bytes,
            session_epoch=follower.session_epoch,
        )
        if not follower.session_epoch:
            follower.named.clear()
        for one in self._all:
            offsets = follower.ends[one], -1, follower.starts[one]
            wanted = fetch.FetchPartition(one.index, one.leader_epoch, *offsets, self._part_bytes)
            if one is without:
                if follower.named.pop(one, None) is not None:
                    body.forgotten_topics_data.append(fetch.ForgottenTopic("", one.topic_id, [one.index]))
            elif follower.named.get(one) != wanted:
                follower.named[one] = wanted
                body.topics.append(fetch.FetchTopic("", one.topic_id, [wanted]))
        follower.session_epoch += 1
        follower.due_ms = self.now_ms + wait_ms
        if (answer := self._leader.fetch(body, follower)) is not None:
            self.reply(follower, answer)

    def reply(self, token: Token, message: Any, after: Durable = Durable.DATA) -> None:  # nothing syncs
        """Check an answer in the state in which the leader has made it."""
        if token.due_ms is None or message.error_code:
            fail("the right fetch of a follower is refused, or answered twice", Guarantee.ANSWERED)
        token.due_ms, left = None, self._answer_bytes
        for topic in message.responses:
            for data in topic.partitions:
                self._take(token, self.by_id(topic.topic_id, data.partition_index), data, left)
                left -= len(data.records or b"")

    def _take(self, follower: _Follower, partition: Partition, data: fetch.PartitionData, left: int) -> None:
        what, start = f"the answer for {partition.log.folder}", partition.log_start_offset
        if partition not in follower.named:
            fail(f"a follower gets {what}, which is not in its session", Guarantee.REPLICAS_AGREE)
        error = ErrorCode.OFFSET_OUT_OF_RANGE if follower.ends[partition] < start else 0
        found = data.error_code, data.log_start_offset
        expect(f"the error and the start in {what}", found, (error, start), Guarantee.REPLICAS_AGREE)
        if error:
            follower.starts[partition] = follower.ends[partition] = start
            del follower.named[partition]
            return
        expect(f"the high watermark in {what}", data.high_watermark, partition.high_watermark, Guarantee.READS)
        follower.starts[partition], follower.watermarks[partition] = start, data.high_watermark
        if not data.records:
            return
        found_batches, size, most = list(batches(data.records)), len(data.records), min(left, self._part_bytes)
        first = found_batches[0].base_offset
        expect(f"the first offset in {what}", first, follower.ends[partition], Guarantee.REPLICAS_AGREE)
        if self._bucket is not None and self._is_throttled(follower, partition):
            most = min(most, round(self._bucket.tokens))
            self._bucket.take(size)
        elif self._bucket is not None and partition.topic == "slow":
            self._bucket.take(size, _WINDOW_MS)
        if most <= 0 or (size > most and len(found_batches) > 1):
            fail(f"{what} has {size} bytes, when the limits and the throttle allow {most}", Guarantee.LIMITS)
        follower.ends[partition] = found_batches[-1].next_offset
        if follower.ends[partition] < partition.log_end_offset and size + _LARGEST_BATCH < most:
            fail(f"{what} has only {size} bytes, when the limits and the throttle allow {most}", Guarantee.LIMITS)

    # what must not wait

    def _is_throttled(self, follower: _Follower, partition: Partition) -> bool:
        assert partition.in_sync is not None
        may_join = follower.named[partition].fetch_offset >= partition.high_watermark
        return partition.topic == "slow" and not may_join and follower.node_id not in partition.in_sync.maximal

    def _check_waiting(self) -> None:
        has_room = self._bucket is None or self._bucket.debt_ms < -PORTION_MS - _ROUNDING_MS
        has_room = has_room and self.now_ms >= self._old_timer_ms
        for follower in self._followers:
            if follower.due_ms is None:
                continue
            if follower.due_ms < self.now_ms:
                fail("the fetch of a follower waits for too long", Guarantee.ANSWERED)
            for one in follower.named:
                is_owed = follower.ends[one] < one.log_end_offset and follower.excused_ms.get(one, 0) <= self.now_ms
                if is_owed and (has_room or not self._is_throttled(follower, one)):
                    fail(f"a follower waits, although it may have records of {one.log.folder}", Guarantee.PROGRESS)

    def _beside_a_busy_partition(self) -> None:
        """No fetch waits until its end, because one partition always has news."""
        *idle, busy = self._all

        def unknown() -> Iterator[str]:
            for follower in self._followers:
                for one in idle:
                    if (follower.starts[one], follower.watermarks[one]) != (one.log_start_offset, one.log_end_offset):
                        yield one.log.folder

        for one in idle:
            place(one, self.now, [1, 2, 3])
        for change in (self._append, self._delete):
            for one in idle:
                change(self._followers[0], one)
            for _ in range(300):
                if not any(unknown()):
                    break
                busy.append_internal([(None, b"")], self.now)
                for follower in self._followers:
                    if follower.due_ms is None:
                        self._send(follower)
                self.run(_WAIT_MS // 3)
            expect("the list of the borders that a follower never learns", list(unknown()), [], Guarantee.PROGRESS)
