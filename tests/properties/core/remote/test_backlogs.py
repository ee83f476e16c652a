"""Records that wait for their upload slow their producers down, and are refused only before they fill the disk."""

import pytest

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.remote import backpressure
from tautolog.core.remote.backpressure import Unsent
from tautolog.sim.choices import SeededStream

KEY, OTHER = ("a", 0), ("b", 0)
LIMIT = 5000


class Broker(FakeRuntime):
    """`space` is the size and the free bytes of its disk. It is also the `Outages`: the uploads of the topics `stopped` fail."""

    def __init__(self):
        super().__init__(SeededStream(0, "broker"), {backpressure.LIMIT: LIMIT})
        self.space, self.stopped = (0, 0), []
        self.part = backpressure.Backpressure(self, self.config, self, lambda: None)
        self.part.space = lambda: self.space

    def stops_uploads_of(self, topic):
        return topic in self.stopped

    def kinds(self):
        return [one.kind for one in self.problems.now()]


class Topic:
    """A tiered topic that is alone on a disk, with a producer that waits when it is throttled, and retries when it is refused."""

    def __init__(self, broker, disk_bytes, batch_bytes):
        self._broker, self._disk_bytes, self._batch_bytes = broker, disk_bytes, batch_bytes
        self._next_ms = 0
        self.unsent = self.written = self.refusals = 0

    def run(self, seconds, upload_bytes):
        """The store takes `upload_bytes` in each tenth of a second."""
        broker, part = self._broker, self._broker.part
        broker.stopped, self.written, self.refusals = [] if upload_bytes else [KEY[0]], 0, 0
        for _ in range(10 * seconds):
            if taken := min(upload_bytes, self.unsent):
                part.uploaded(KEY[0], taken)
                self.unsent -= taken
            broker.space = self._disk_bytes, self._disk_bytes - self.unsent
            part.note(KEY, Unsent(self.unsent, self.unsent, self.unsent))
            if part.refuses(KEY[0]):
                self.refusals += 1
                assert "remote-backlog-full" in broker.kinds(), "health is silent about the refusal"
            elif broker.now_ms >= self._next_ms:
                self._next_ms = broker.now_ms + part.count(KEY, self._batch_bytes)
                self.unsent += self._batch_bytes
                self.written += self._batch_bytes
            assert self.unsent < self._disk_bytes, "the disk is full"
            assert not part.refuses(OTHER[0]), "a topic without due segments is refused"
            assert part.may_copy(KEY), "a follower with the same disk would leave the ISR"
            broker.run(100)


@pytest.mark.slow
@drawn(size(15, 1000))
def test_outage_of_the_store_fills_no_disk_and_the_producer_goes_on_with_the_uploads(draws):
    broker, disk_bytes = Broker(), draws.choose("bytes of the disk", [80_000, 200_000])
    batch_bytes = draws.choose("bytes of a batch", [disk_bytes // 400, disk_bytes // 100])
    topic = Topic(broker, disk_bytes, batch_bytes)
    broker.part.note(OTHER, Unsent(1000, 0, 0))
    draws.step("the uploads keep up")
    topic.run(draws.between(1, 5), batch_bytes)
    assert (topic.refusals, broker.kinds()) == (0, [])
    draws.step("the store is down")
    topic.run(60, 0)
    assert topic.unsent > 3 / 4 * disk_bytes, "the disk is the buffer for an outage"
    draws.step("the store is back, but slower than the producer")
    topic.run(20, batch_bytes // draws.pick([2, 10]))
    assert topic.written > 0
    assert topic.refusals == 0, "throttling would have saved the disk"
    draws.step("the store is fast")
    topic.run(60, 10 * batch_bytes)
    topic.run(1, 10 * batch_bytes)
    assert (topic.written, broker.kinds()) == (10 * batch_bytes, [])


def test_records_are_refused_although_the_uploads_move_if_the_disk_is_about_to_fill():
    broker = Broker()
    broker.space = 80_000, 1000
    broker.part.note(KEY, Unsent(60_000, 2000, 1000))
    broker.part.uploaded(KEY[0], 300)
    assert broker.part.refuses(KEY[0])


def test_follower_stops_copying_before_its_disk_is_full_and_says_so():
    broker, free = Broker(), 80_000
    while broker.part.may_copy(KEY):
        free -= 500
        assert free > 0
        broker.space = 80_000, free
        broker.part.note(KEY, Unsent(80_000 - free))
    assert broker.kinds() == ["remote-backlog-full"]
    broker.part.note(KEY, None)
    assert broker.kinds() == []


def test_small_backlog_is_reported_when_it_is_old_and_throttles_on_a_short_disk():
    broker = Broker()
    broker.part.note(KEY, Unsent(4000, 2000, 1000))
    assert broker.part.count(KEY, 100) == 0
    broker.run(backpressure.LATE_MS - 1)
    assert broker.kinds() == []
    broker.run(1)
    assert broker.kinds() == ["remote-backlog"]
    broker.part.uploaded(KEY[0], 1)
    broker.space = 1 << 20, 0
    assert broker.part.count(KEY, 100) == backpressure.LONGEST_WAIT_MS
    broker.part.may_copy(OTHER)
    broker.part.note(OTHER, None)
    assert [list(one.partitions) for one in broker.problems.now()] == [[KEY]]


@pytest.mark.parametrize("after_an_outage", [False, True])
@pytest.mark.parametrize("piece", [500, 2000])
def test_throttled_producer_writes_a_little_less_than_the_uploads_take(piece, after_an_outage):
    broker = Broker()
    broker.part.note(KEY, Unsent(1 << 20, 1 << 20, LIMIT + 1))
    if after_an_outage:
        broker.stopped = [KEY[0]]
        broker.part.uploaded(KEY[0], 1 << 20)
        broker.part.failed(KEY[0])
        broker.run(60_000)
    broker.stopped, written, next_ms = [], 0, 0
    for turn in range(200):
        broker.part.uploaded(KEY[0], piece)
        broker.run(100)
        while turn >= 50 and broker.now_ms >= next_ms and written < 1000 * piece:
            next_ms = broker.now_ms + broker.part.count(KEY, piece // 2)
            written += piece // 2
    assert 0.85 < written / (160 * piece) < 0.96  # it may also use the second before its first record
