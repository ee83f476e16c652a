"""No read of a log holds up the event loop, and each reader gets the right records, although the page cache keeps nothing."""

from types import SimpleNamespace

import pytest

from support.clusters.sim_lab import Lab
from support.groups.share_members import acquired
from tautolog.common.steps import finish
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.remote import policy
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.runtime.disk_reads import MOST_READS
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.node import METADATA_FOLDER, Peer, Request
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.net.disk import cold_reads
from tautolog.net.server.read_threads import MOST_THREADS, TIMEOUT_S
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import share_fetch
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests, server_process
from tautolog.sim.clients.scripts import key_of
from tautolog.sim.object_store import URL
from tautolog.sim.page_cache import PageCache

READ_MS = 500
STUCK_MS = 10**7
LARGE = 400_000
"""Three such records are more than one read of a thread."""
SETTINGS = {
    "log.scrub.bytes.per.second": "0",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "200",
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
}


@pytest.fixture(autouse=True)
def usual_descriptors(monkeypatch):
    """With the fewest, only one file can have threads."""
    monkeypatch.setattr(server_process, "DESCRIPTORS", (256,))


class ColdCluster(Lab):
    """`orders` and `other` have one partition each. `times_ms` has the time of a read for each topic."""

    def __init__(self, count=1, settings=(), configs=()):
        super().__init__(count, SETTINGS | dict(settings), configs)
        self.times_ms = {"orders": READ_MS}
        self.ask(requests.create_topic("other"), 7)
        self.cluster.wait(lambda: self.cluster.serving("other", 0), "the topic is open")

    def evict(self, process=None, *, restart=True, **options):
        """From now on, the page cache has nothing. A new process does not have the newest records or any index in its memory."""
        process = process or self.leader
        if restart:
            process.stop()
            self.cluster.wait(lambda: not process.is_alive, "the broker stops")
            process.start()
            self.cluster.wait(self.cluster.is_ready, "the broker serves")
        self.cache = process.disk.system.page_cache = PageCache(
            SimpleNamespace(below=lambda _bound: 0),
            100,
            1,
            fixed_ms=lambda path: self.times_ms.get(path.partition("-")[0], 1),
            **options,
        )

    @property
    def waits(self):
        """The files of partitions for which the event loop has waited."""
        return [path for path in self.cache.waits if "/" in path and not path.startswith(METADATA_FOLDER)]

    def post(self, body, version, connection=1000, to=None):
        """Send a request. Return the list that gets its answer."""
        answers, process = [], to or self.brokers[0]
        token = SimpleNamespace(answer=answers.append, decide=lambda _message: None)
        request, peer = Request(key_of(type(body)), version, "test", body, token), Peer(connection, "/test")
        process.loop.call_soon(process.server.driver.step, lambda now: process.node.receive(now, peer, request))
        return answers

    def ask(self, body, version, limit_ms=20_000, **options):
        answers = self.post(body, version, **options)
        assert self.world.run_for(limit_ms, lambda: answers), "no answer"
        return answers[0]

    def produce(self, *pairs, topic="orders", timestamp=None, limit_ms=20_000):
        leader = self.cluster.leader(topic)
        for pair in pairs:
            batch = bytearray(build([pair], timestamp=timestamp or leader.instant().wall_ms))
            answer = self.ask(requests.produce(topic, batch), 9, limit_ms, connection=1001, to=leader)
            assert not answer.responses[0].partition_responses[0].error_code

    def fetch(self, offset=0, topic="orders", limit_ms=20_000, **fields):
        return values(self.ask(requests.fetch(topic, offset, **fields), 12, limit_ms, connection=1002))[0]

    def log(self, process=None):
        return (process or self.leader).node.replicas.get("orders", 0).log

    def roll(self):
        self.leader.loop.call_soon(self.leader.server.driver.step, self.log().local.roll)
        self.run(1)


def values(answer):
    """The error or the values of each partition."""
    parts = [data for topic in answer.responses for data in topic.partitions]
    return [data.error_code or [bytes(record.value) for record in records(data.records or b"")] for data in parts]


def pairs(*found):
    return [(None, value) for value in found]


@pytest.mark.parametrize("has_nowait", [True, False])
def test_fetch_that_never_waits_gets_its_records_from_a_thread(has_nowait):
    with ColdCluster() as lab:
        lab.produce(*pairs(b"a" * 5000, b"b" * 5000, b"c" * 5000))
        lab.roll()
        lab.produce(*pairs(b"d"))
        lab.evict(has_nowait=has_nowait)
        assert lab.fetch(2) == [b"c" * 5000]  # after both indexes
        assert not lab.waits


def test_cached_partition_does_not_wait_for_a_cold_one_of_the_same_fetch():
    with ColdCluster() as lab:
        lab.produce(*pairs(b"cold"))
        lab.evict(has_nowait=False)
        lab.produce(*pairs(b"cached"), topic="other")
        body = requests.fetch("orders", max_wait_ms=1000, min_bytes=1)
        body.topics += requests.fetch("other").topics
        assert values(lab.ask(body, 12, limit_ms=5)) == [[], [b"cached"]]
        lab.run(READ_MS + 5)
        assert values(lab.ask(body, 12, limit_ms=5)) == [[b"cold"], [b"cached"]]


def test_topic_that_is_replaced_during_a_read_gives_none_of_its_records():
    with ColdCluster() as lab:
        lab.produce(*pairs(b"old"))
        lab.evict()
        waiting = lab.post(requests.fetch("orders"), 12)
        lab.ask(requests.delete_topic("orders"), 5, connection=1003)
        lab.ask(requests.create_topic("orders"), 7, connection=1003)
        lab.run(20)
        lab.produce(*pairs(b"new"))
        assert lab.fetch() == [b"new"]
        assert values(waiting[0]) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


def test_error_of_a_thread_reaches_the_consumer_and_the_next_fetch_succeeds():
    with ColdCluster() as lab:
        lab.produce(*pairs(b"a"))
        lab.evict()
        lab.leader.disk.fail("read", "orders-*.log")
        assert [lab.fetch(), lab.fetch()] == [ErrorCode.KAFKA_STORAGE_ERROR, [b"a"]]


def test_reader_whose_results_never_stay_waits_in_its_step_in_the_end(monkeypatch):
    monkeypatch.setattr(cold_reads.KeptReads, "add", lambda _self, _read: None)
    with ColdCluster() as lab:
        lab.produce(*pairs(b"a"), timestamp=7)
        lab.evict()
        lab.times_ms["orders"] = 10
        assert lab.fetch(limit_ms=11 * MOST_READS) == [b"a"]
        assert lab.ask(requests.list_offsets("orders", 7), 7).topics[0].partitions[0].offset == 0


def test_stuck_file_holds_neither_other_reads_nor_the_stop():
    with ColdCluster() as lab:
        lab.produce(*pairs(*[b"a" * 100] * 3))
        lab.produce(*pairs(b"b"), topic="other")
        lab.evict()
        lab.times_ms["orders"] = STUCK_MS
        for number in range(2 * MOST_THREADS):
            lab.post(requests.fetch("orders", limit=number + 1), 12, connection=2000 + number)
        lab.run(5)
        assert lab.fetch(topic="other", limit_ms=20) == [b"b"]
        assert lab.fetch() == []
        (broker,) = lab.brokers
        assert not broker.node.problems.now()
        lab.run(1000 * TIMEOUT_S)
        (problem,) = broker.node.problems.now()
        assert (problem.kind, "4 of its 32 read threads" in problem.text) == ("reads-stalled", True)
        broker.stop()
        assert lab.until(lambda: not broker.is_alive, 1000)
        assert not lab.waits


def test_search_by_time_leaves_the_line_of_long_requests_while_it_waits():
    with ColdCluster() as lab:
        for timestamp in (10, 20, 30):
            lab.produce(*pairs(bytes(5000)), timestamp=timestamp)
            lab.produce(*pairs(b"x"), topic="other", timestamp=timestamp)
        lab.roll()
        lab.evict()
        slow = [lab.post(requests.list_offsets("orders", timestamp), 7) for timestamp in (15, -3)]
        lab.run(5)
        slow.append(lab.post(requests.list_offsets("orders", -1), 7))
        quick = lab.ask(requests.list_offsets("other", 25), 7, limit_ms=50, connection=1003)
        assert (quick.topics[0].partitions[0].offset, slow) == (2, [[], [], []])
        assert lab.until(lambda: all(slow), 10_000)
        assert [answers[0].topics[0].partitions[0].offset for answers in slow] == [1, 2, 3]
        assert not lab.waits


@pytest.mark.parametrize("timestamp", [5, -3])
def test_search_by_time_finds_a_record_that_is_committed_while_it_waits(timestamp):
    with ColdCluster() as lab:
        lab.produce(*pairs(b"a"), timestamp=10)
        lab.roll()
        lab.evict(restart=False)
        answers = lab.post(requests.list_offsets("orders", timestamp), 7)
        lab.run(5)
        lab.produce(*pairs(b"b"), timestamp=20)
        lab.ask(requests.delete_records("orders", 1), 2, connection=1003)
        assert not answers
        assert lab.until(lambda: answers, 10_000)
        assert answers[0].topics[0].partitions[0].offset == 1


def test_follower_catches_up_while_other_partitions_commit():
    with ColdCluster(3) as lab:
        leader, follower = lab.leader, next(one for one in lab.brokers if one is not lab.leader)
        follower.stop()
        lab.cluster.wait(lambda: not follower.is_alive, "the follower stops")
        lab.produce(*pairs(*[bytes(LARGE)] * 4))
        lab.roll()
        lab.evict(leader, restart=False, has_nowait=True)
        follower.start()
        lab.cluster.wait(lambda: follower.is_serving, "the follower serves")
        assert lab.log(follower).end_offset < 4
        lab.produce(*pairs(b"x"), topic="other", limit_ms=READ_MS // 2)
        assert lab.until(lambda: lab.log(follower).end_offset == 4, 5000)
        assert not lab.waits


def test_cleaner_continues_in_the_middle_of_a_segment():
    with ColdCluster() as lab:
        keys = b"abacdbe"
        lab.produce(*[(bytes([key]), b"%d" % number * LARGE) for number, key in enumerate(keys)])
        lab.roll()
        lab.evict()
        lab.ask(requests.alter_configs("orders", {"cleanup.policy": "compact"}), 1)
        assert lab.until(lambda: lab.log().local.cleaned_to == len(keys), 20_000)
        assert not lab.waits
        assert [record.offset for record in lab.log().reader.records(0)] == [2, 3, 4, 5, 6]


def test_scrubber_takes_a_stuck_file_for_no_damage_and_finds_that_in_the_next_log():
    with ColdCluster(settings={"log.scrub.interval.ms": "1000"}) as lab:
        lab.produce(*pairs(b"a"))
        lab.produce(*pairs(b"b", b"c"), topic="other")
        lab.evict()
        lab.times_ms["orders"] = STUCK_MS
        lab.run(5000)
        broker = lab.leader.node
        other = broker.replicas.get("other", 0).log
        lab.leader.disk.rot(other.segments[0].log_path, 67)
        lab.ask(requests.alter_configs("1", {"log.scrub.bytes.per.second": 10**7}, kind=4), 1)
        assert lab.until(lambda: broker.scrubber.passes, 1000 * TIMEOUT_S + 10_000)
        assert (len(lab.log().integrity.damages), len(other.integrity.damages)) == (0, 1)
        assert lab.said(lab.leader, f"a read in {TIMEOUT_S} s")
        assert not lab.waits


def test_repair_reads_in_threads_on_both_sides():
    with ColdCluster(2) as lab:
        lab.produce(*pairs(b"a", b"b"))
        lab.roll()
        lab.times_ms["orders"] = 20
        lab.evict(lab.follower, restart=False)
        of_follower = lab.cache
        lab.evict(restart=False)
        lab.leader.disk.rot(lab.log().segments[0].log_path, 67)
        lab.leader.loop.call_soon(lab.leader.server.driver.step, lambda _now: lab.log().integrity.suspect(0))
        assert lab.until(lambda: lab.leader.node.repairs.repaired, 5000)
        assert not [path for path in (*lab.waits, *of_follower.waits) if path.startswith("orders")]


def test_upload_reads_in_threads():
    settings = {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": "200"}
    with ColdCluster(settings=settings, configs={"remote.storage.enable": "true"}) as lab:
        lab.produce(*pairs(*[bytes(LARGE)] * 4))
        lab.evict(restart=False)
        lab.roll()
        assert lab.until(lambda: lab.leader.node.replicas.get("orders", 0).remote.end_offset == 4, 10_000)
        assert not lab.waits


def test_upload_finds_its_segment_in_threads_after_a_deletion_of_records():
    settings = {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": "200"}
    with ColdCluster(settings=settings) as lab:
        lab.produce(*pairs(*[bytes(5000)] * 4))
        lab.roll()
        lab.ask(requests.delete_records("orders", 2), 2)
        lab.evict()
        lab.ask(requests.alter_configs("orders", {"remote.storage.enable": "true"}), 1)
        assert lab.until(lambda: lab.leader.node.replicas.get("orders", 0).remote.end_offset == 4, 10_000)
        assert not lab.waits


@pytest.mark.parametrize(("retention_ms", "kept_from"), [(1, 1), (-1, -1)])
def test_retention_that_is_raised_during_a_read_counts(retention_ms, kept_from):
    with ColdCluster() as lab:
        lab.produce(*pairs(b"a"), timestamp=1)
        log = lab.log()
        log.local.config = log.config._replace(retention_ms=1)
        steps = policy.retained_from(log, RemoteLog(), Expiry(1000))
        next(steps)
        log.local.config = log.config._replace(retention_ms=retention_ms)
        assert finish(steps) == kept_from


def test_coordinator_loads_in_threads():
    with ColdCluster() as lab:
        (broker,) = lab.brokers
        broker.node.topic_creation.create([OFFSETS_TOPIC], lambda _errors: None)
        assert lab.until(
            lambda: not lab.ask(requests.commit_offset("g", "orders", 5), 8).topics[0].partitions[0].error_code
        )
        lab.times_ms[OFFSETS_TOPIC] = READ_MS
        lab.evict(restart=False)
        cache = lab.cache
        broker.stop()
        lab.cluster.wait(lambda: not broker.is_alive, "the broker stops")
        broker.start()
        lab.cluster.wait(lambda: broker.is_serving, "the broker serves")
        assert lab.ask(OffsetFetchRequest("g", None), 7).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        lab.run(2 * READ_MS)
        assert lab.ask(OffsetFetchRequest("g", None), 7).topics[0].partitions[0].committed_offset == 5
        assert not [path for path in cache.waits if path.startswith(OFFSETS_TOPIC) and path.endswith(".log")]


def test_share_group_finds_its_start_its_records_and_its_dead_letters_in_threads():
    with ColdCluster() as lab:
        lab.produce(*pairs(b"too old"), timestamp=1)
        lab.produce(*pairs(b"a"))
        lab.ask(requests.create_topic("dlq.g", configs={"errors.deadletterqueue.group.enable": "true"}), 7)
        configs = {"share.auto.offset.reset": "by_duration:PT1H", "errors.deadletterqueue.topic.name": "dlq.g"}
        lab.ask(requests.alter_configs("g", configs, kind=32), 1)
        lab.evict()
        broker = lab.leader.node
        broker.topic_creation.create([OFFSETS_TOPIC], lambda _errors: None)
        join = ShareGroupHeartbeatRequest("g", "m", 0, None, ["orders"])
        assert lab.until(lambda: not lab.ask(join, 1).error_code)
        lab.run(1000)
        topic = share_fetch.FetchTopic(broker.image.topics["orders"].topic_id, [share_fetch.FetchPartition(0)])
        limits = {"max_bytes": 1000, "min_bytes": 1, "max_records": 9, "batch_size": 9, "max_wait_ms": 9000}
        answer = lab.ask(share_fetch.ShareFetchRequest("g", "m", 0, topics=[topic], **limits), 2)
        assert acquired(answer) == [(1, b"a", 1)]
        lab.run(cold_reads.KEPT_MS + 1000)
        topic.partitions[0].acknowledgement_batches = [share_fetch.AcknowledgementBatch(1, 1, [AcknowledgeType.REJECT])]
        lab.post(share_fetch.ShareFetchRequest("g", "m", 1, topics=[topic], **limits), 2)
        assert lab.until(lambda: broker.replicas.get("dlq.g", 0).log.end_offset, 2 * READ_MS)
        assert not [path for path in lab.waits if path.startswith("orders")]
