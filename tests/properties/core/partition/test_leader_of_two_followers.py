"""The leader's side of replication, with two followers that the test plays.

* An answer continues at the follower's position, within its limits, and within the throttle unless the follower is in sync.
* No fetch waits while it may have records, and a follower soon learns each high watermark and start offset.
* A request of an older session or broker epoch is refused.
"""

import pytest

from support.broker.placed_partitions import Placed, place
from support.broker.token_bucket import Bucket
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.throttles import LEADER_RATE, LEADER_REPLICAS
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.leader.followers import EXPECTED_MS, Followers
from tautolog.core.partition.throttles import LOOK_AGAIN_MS, PORTION_MS, Throttle
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Durable
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch
from tautolog.protocol.records.batch import batches

WAIT_MS = 300
WINDOW_MS = 1000
LARGEST_BATCH = 500
ROUNDING_MS = 3


class Follower:
    """`named` is what its session knows. `due_ms` is the end of its open fetch, if it has one."""

    def __init__(self, node_id, partitions):
        self.node_id = node_id
        self.broker_epoch, self.session_epoch = 1, 0
        self.starts, self.ends, self.watermarks = (dict.fromkeys(partitions, 0) for _ in range(3))
        self.named = {}
        self.due_ms = None
        self.excused_ms = {}


class Leader(Placed):
    """The throttle lists the topic `slow`."""

    def __init__(self, draws):
        limits = NodeLimits(follower_partitions_at_once=draws.choose("partitions at once", [1000, 2]))
        super().__init__(draws, {"replication.quota.window.num": 1}, limits)
        self.part_bytes, self.answer_bytes = draws.choose(
            "bytes of a part and of an answer", [(300, 300), (300, 5000), (5000, 5000)]
        )
        self.all = self.create("slow", 2, LogConfig(), {LEADER_REPLICAS: draws.pick(["*", "0:1, 01:1"])})
        self.all += self.create("free", 1, LogConfig(), {LEADER_REPLICAS: draws.pick(["", "0:2,1:1"])})
        self.throttle = Throttle(self, self.metadata, self.config, LEADER_RATE, LEADER_REPLICAS, node_id=1)
        self._leader = Followers(self, self.metadata, self.config, self.partitions, lambda *_: None, self.throttle)
        self.followers = [Follower(node_id, self.all) for node_id in (2, 3)]
        self.bucket = None
        self.old_timer_ms = 0
        """Until this time, the leader may look at the throttle only when an earlier rate would have room."""

    # the leader's changes

    def _append(self, _follower, partition):
        for _ in range(self.draws.pick([1, 1, 3])):
            partition.append_internal([(None, bytes(self.draws.choose("bytes", [10, 10, 10, 400])))], self.now)
        for follower in self.followers:
            if partition in follower.named and not self.is_throttled(follower, partition):
                follower.excused_ms.pop(partition, None)  # commits may wait for it

    def pause(self, *_):
        self.run(self.draws.choose("ms", [1, 20, 100, 400]))

    def change_isr(self, follower, partition):
        self.excuse()
        place(partition, self.now, [1, *self.draws.some([2, 3], 300_000)])
        self.draws.detail(f"in sync: {partition.isr}")
        if partition.in_sync is not None and self.draws.choose("the follower is proposed", [False, True]):
            partition.in_sync.proposal = {follower.node_id: follower.broker_epoch}

    def _elect(self, _follower, partition):
        for follower in self.followers:
            follower.named.pop(partition, None)
        place(partition, self.now, partition.isr, 1)
        self._leader.expect(partition)
        assert not any(one.due_ms is not None for one in self.followers), (
            "a fetch goes on waiting, so its follower cannot ask for a new partition"
        )
        for follower in self.draws.some(self.followers, 500_000):
            self._send(follower, partition, EXPECTED_MS)

    def delete(self, _follower, partition):
        """DeleteRecords tells the followers, and retention does not."""
        if partition.high_watermark > partition.log_start_offset:
            offset = self.draws.between(partition.log_start_offset + 1, partition.high_watermark)
            (partition.start_at if self.draws.below(2) else partition.log.retention.delete_before)(offset)

    def set_rate(self, rate):
        self.excuse()
        self.draws.step(f"the rate of the throttle is {rate}")
        self.old_timer_ms = self.now_ms + LOOK_AGAIN_MS + ROUNDING_MS
        self.config.change(for_all={LEADER_RATE: str(rate)} if rate else {}, for_this={})
        assert self.throttle.active == (rate > 0), "whether the throttle is active"
        self.bucket = Bucket(self, rate, WINDOW_MS, PORTION_MS) if rate else None

    def excuse(self):
        """A replica that waits for the throttle notices a change only at its next look."""
        for follower in self.followers:
            for partition in follower.named:
                if self.is_throttled(follower, partition):
                    follower.excused_ms[partition] = self.now_ms + LOOK_AGAIN_MS + ROUNDING_MS

    # the followers

    def _restart(self, follower, _partition):
        if follower.due_ms is None:
            follower.broker_epoch += self.draws.below(2)
            follower.session_epoch = 0
            self._send(follower, self.draws.pick([None, *self.all]))

    def send_stale(self, follower, _partition):
        if epoch := follower.session_epoch:
            ahead, epoch = self.draws.pick([(-1, 0), (-1, epoch), (1, epoch), (0, epoch + 1), (0, epoch - 1 or 9)])
            state = fetch.ReplicaState(follower.node_id, follower.broker_epoch + ahead)
            answer = self._leader.fetch(fetch.FetchRequest(replica_state=state, session_epoch=epoch), follower)
            assert answer is not None, "a fetch of another session or broker epoch is accepted"
            assert answer.error_code, "a fetch of another session or broker epoch is accepted"

    def fetch(self, follower, partition):
        if follower.due_ms is None:
            self._send(follower, partition if self.draws.below(15) == 14 else None)

    def _send(self, follower, without=None, wait_ms=WAIT_MS):
        body = fetch.FetchRequest(
            replica_state=fetch.ReplicaState(follower.node_id, follower.broker_epoch),
            max_wait_ms=WAIT_MS,
            max_bytes=self.answer_bytes,
            session_epoch=follower.session_epoch,
        )
        if not follower.session_epoch:
            follower.named.clear()
        for one in self.all:
            offsets = follower.ends[one], -1, follower.starts[one]
            wanted = fetch.FetchPartition(one.index, one.leader_epoch, *offsets, self.part_bytes)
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

    def reply(self, token, message, after=Durable.DATA):  # nothing syncs
        """Check an answer in the state in which the leader has made it."""
        assert token.due_ms is not None, "the right fetch of a follower is refused, or answered twice"
        assert not message.error_code, "the right fetch of a follower is refused, or answered twice"
        token.due_ms, left = None, self.answer_bytes
        for topic in message.responses:
            for data in topic.partitions:
                self.take(token, self.by_id(topic.topic_id, data.partition_index), data, left)
                left -= len(data.records or b"")

    def take(self, follower, partition, data, left):
        what, start = f"the answer for {partition.log.folder}", partition.log_start_offset
        assert partition in follower.named, f"a follower gets {what}, which is not in its session"
        error = ErrorCode.OFFSET_OUT_OF_RANGE if follower.ends[partition] < start else 0
        found = data.error_code, data.log_start_offset
        assert found == (error, start), f"the error and the start in {what}"
        if error:
            follower.starts[partition] = follower.ends[partition] = start
            del follower.named[partition]
            return
        assert data.high_watermark == partition.high_watermark, f"the high watermark in {what}"
        follower.starts[partition], follower.watermarks[partition] = start, data.high_watermark
        if not data.records:
            return
        found_batches, size, most = list(batches(data.records)), len(data.records), min(left, self.part_bytes)
        first = found_batches[0].base_offset
        assert first == follower.ends[partition], f"the first offset in {what}"
        if self.bucket is not None and self.is_throttled(follower, partition):
            most = min(most, round(self.bucket.tokens))
            self.bucket.take(size)
        elif self.bucket is not None and partition.topic == "slow":
            self.bucket.take(size, WINDOW_MS)
        assert most > 0, f"{what} has {size} bytes, when the limits and the throttle allow {most}"
        assert size <= most or len(found_batches) <= 1, (
            f"{what} has {size} bytes, when the limits and the throttle allow {most}"
        )
        follower.ends[partition] = found_batches[-1].next_offset
        assert follower.ends[partition] >= partition.log_end_offset or size + LARGEST_BATCH >= most, (
            f"{what} has only {size} bytes, when the limits and the throttle allow {most}"
        )

    # what must not wait

    def is_throttled(self, follower, partition):
        assert partition.in_sync is not None
        may_join = follower.named[partition].fetch_offset >= partition.high_watermark
        return partition.topic == "slow" and not may_join and follower.node_id not in partition.in_sync.maximal

    def check_waiting(self):
        has_room = self.bucket is None or self.bucket.debt_ms < -PORTION_MS - ROUNDING_MS
        has_room = has_room and self.now_ms >= self.old_timer_ms
        for follower in self.followers:
            if follower.due_ms is None:
                continue
            assert follower.due_ms >= self.now_ms, "the fetch of a follower waits for too long"
            for one in follower.named:
                is_owed = follower.ends[one] < one.log_end_offset and follower.excused_ms.get(one, 0) <= self.now_ms
                assert not is_owed or (not has_room and self.is_throttled(follower, one)), (
                    f"a follower waits, although it may have records of {one.log.folder}"
                )

    def beside_a_busy_partition(self):
        """No fetch waits until its end, because one partition always has news."""
        *idle, busy = self.all
        self.draws.step("one partition is busy")

        def unknown():
            for follower in self.followers:
                for one in idle:
                    if (follower.starts[one], follower.watermarks[one]) != (one.log_start_offset, one.log_end_offset):
                        yield one.log.folder

        for one in idle:
            place(one, self.now, [1, 2, 3])
        for change in (self._append, self.delete):
            for one in idle:
                change(self.followers[0], one)
            for _ in range(300):
                if not any(unknown()):
                    break
                busy.append_internal([(None, b"")], self.now)
                for follower in self.followers:
                    if follower.due_ms is None:
                        self._send(follower)
                self.run(WAIT_MS // 3)
            assert list(unknown()) == [], "the list of the borders that a follower never learns"


@pytest.mark.slow
@drawn(size(10, 500))
def test_follower_gets_its_records_as_soon_as_its_limits_allow(draws):
    leader = Leader(draws)

    rare = [leader.change_isr, leader.change_isr, leader._elect, leader.delete, leader._restart, leader.send_stale]
    usual = [leader._append] * 4 + [leader.fetch] * 10 + [leader.pause] * 4
    for partition in leader.all:
        leader.change_isr(leader.followers[0], partition)
    for rate in (150, 2000, 0):
        leader.set_rate(rate)
        for act in draws.steps(100 if rate else 30, [*usual * 2, *rare]):
            follower, partition = draws.pick(leader.followers), draws.pick(leader.all)
            draws.detail(f"follower {follower.node_id}, {partition.log.folder}")
            act(follower, partition)
            leader.check_waiting()
    leader.beside_a_busy_partition()
