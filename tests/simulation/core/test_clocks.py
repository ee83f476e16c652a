"""One wrong clock deletes nothing, and right clocks still let everything expire.

`test_unconfirmed_dates.py` has the jumps of over three days that last.
"""

import pytest

from support.clusters.sim_lab import DAY_MS, Lab, commit, files, kinds
from tautolog.core.runtime.clock import Clock
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.protections import Protection
from tautolog.sim.clients.transactions import TransactionalProducer

pytestmark = pytest.mark.slow

MONTH_MS = 30 * DAY_MS
OFTEN = {
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "offsets.retention.check.interval.ms": "500",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "500",
    "transaction.state.log.num.partitions": "1",
    "clock.settle.ms": "20000",
}
ONE_DAY = {"retention.ms": str(DAY_MS)}


def step(by_ms, *processes):
    for process in processes:
        process.machine.clock.step(by_ms)


def commit_offset(lab):
    """Commit an offset of the group `readers`, and return its coordinator."""
    consumer = lab.consumer(group_id="readers")
    consumer.act(lambda now: consumer.node.assign(now, [("orders", 0)]))
    assert not commit(lab, consumer, {("orders", 0): 1}).error
    consumer.kill()
    return lab.cluster.leader("__consumer_offsets")


def has_offset(lab):
    return "readers" in lab.cluster.leader("__consumer_offsets").node.groups.groups


@pytest.mark.parametrize(
    ("role", "without", "deleted"),
    [
        ("follower", [], 0),
        ("follower", [Protection.CLOCK_SUSPENDS_EXPIRY], 0),
        ("follower", [Protection.CLOCK_SUSPENDS_EXPIRY, Protection.RETENTION_FOLLOWS_LEADER], 5),
        ("leader", [], 0),
        ("leader", [Protection.CLOCK_SUSPENDS_EXPIRY], 5),
        ("controller", [], 0),
    ],
)
def test_jump_of_three_seconds_deletes_no_record(role, without, deleted):
    with Lab(3, OFTEN, without=without) as lab:
        lab.write(5)
        lab.fault("clock-jump", getattr(lab, role).name, for_ms=3000, amount=MONTH_MS)
        lab.run(5000)
        assert max(lab.starts()) == deleted


def test_wait_for_a_comparison_counts_from_the_start_of_the_node_and_not_of_the_machine():
    start = Instant(DAY_MS, MONTH_MS)
    clock = Clock(lambda: start)
    clock.start(start, max_difference_ms=1000, settle_ms=20_000)
    clock.expect([2])
    assert not clock.may_expire
    clock.read(Instant(DAY_MS + 20_000, MONTH_MS + 20_000))
    assert clock.may_expire


@pytest.mark.parametrize("count", [2, 3])
def test_wrong_clock_is_reported_until_it_is_set_right(count):
    with Lab(count, OFTEN, {"retention.ms": "60000"}) as lab:
        lab.write(5)
        wrong, right = lab.leader, lab.follower
        step(MONTH_MS, wrong)
        lab.run(70_000)  # longer than `clock.settle.ms`
        assert lab.starts() == [0] * count
        assert wrong.node.replicas.get("orders", 0).log.producers.producers
        assert kinds(wrong) == {"clock-differs"}
        assert lab.said(wrong, "s ahead of that of node")
        assert kinds(right) == ({"clock-differs"} if count == 2 else set())  # of two, nobody knows which one is wrong
        step(-MONTH_MS, wrong)
        assert lab.until(lambda: lab.is_healthy() and lab.starts() == [5] * count, 5000)


def test_leader_with_a_wrong_clock_deletes_nothing_while_the_others_are_down():
    with Lab(3, OFTEN) as lab:
        lab.write(5)
        leader = lab.leader
        for other in lab.brokers:
            if other is not leader:
                other.kill()
        step(MONTH_MS, leader)
        lab.run(30_000)
        assert leader.node.replicas.get("orders", 0).log.start_offset == 0


@pytest.mark.quick
def test_node_that_starts_with_a_wrong_clock_deletes_nothing_before_it_has_compared(monkeypatch):
    with Lab(1, OFTEN, controller="controller") as lab:
        lab.write(5)
        (broker,) = lab.brokers
        broker.kill()
        step(MONTH_MS, broker)
        with monkeypatch.context() as patch:
            patch.setattr("tautolog.core.peers.Peers._ask", lambda *_: None)
            broker.start()
            lab.run(15_000)
            assert broker.is_serving
            assert (lab.starts(), kinds(broker)) == ([0], {"clock-unconfirmed"})
        lab.run(15_000)
        assert (lab.starts(), kinds(broker)) == ([0], {"clock-differs"})


def test_broker_reports_the_clock_of_a_separate_controller():
    with Lab(3, OFTEN, controller="controller") as lab:
        step(MONTH_MS, lab.controller)
        lab.run(5000)
        (problem,) = [problem for one in lab.brokers for problem in one.node.problems.now()]
        assert problem.text.startswith("reports that node 100 has a clock that is 259")


def test_followers_of_an_idle_partition_delete_the_files_that_the_leader_has_deleted():
    with Lab(3, OFTEN, {"retention.ms": "3000"}) as lab:
        lab.write(5)
        lab.run(6000)
        assert lab.starts() == [5, 5, 5]
        assert not any(b"record" in content for one in lab.brokers for content in files(one, "orders-0*").values())


@pytest.mark.parametrize("count", [1, 3])
def test_jump_of_all_clocks_counts_when_it_has_lasted(count):
    """The nodes may share one machine, which may have slept."""
    with Lab(count, OFTEN | {"clock.settle.ms": "16000"}, ONE_DAY) as lab:
        lab.write(5)
        step(2 * DAY_MS, *lab.brokers)
        lab.run(15_000)
        assert (lab.starts(), kinds(lab.leader)) == ([0] * count, {"clock-unconfirmed"})
        assert lab.until(lambda: lab.starts() == [5] * count and lab.is_healthy(), 8000)


def restart_after(lab, gap_ms, *processes):
    for process in processes:
        process.stop()
    assert lab.until(lambda: not any(process.is_alive for process in processes))
    step(gap_ms, *processes)
    for process in processes:
        process.start()
    assert lab.until(lab.cluster.is_ready)


@pytest.mark.parametrize("count", [1, 3])
def test_start_after_a_long_gap_counts_when_it_has_lasted(count):
    with Lab(count, OFTEN | {"clock.settle.ms": "30000"}, ONE_DAY) as lab:
        lab.write(5)
        restart_after(lab, 2 * DAY_MS, *lab.brokers)
        lab.run(5000)
        assert (lab.starts(), kinds(lab.leader)) == ([0] * count, {"clock-unconfirmed"})
        assert lab.said(lab.leader, "ahead of its last known activity")
        assert lab.until(lambda: lab.starts() == [5] * count and lab.is_healthy(), 35_000)
        restart_after(lab, 0, *lab.brokers)
        assert not any(map(kinds, lab.brokers))


@pytest.mark.quick("at a start")
@pytest.mark.parametrize("when", ["at a start", "while it runs"])
def test_wrong_date_deletes_nothing_however_often_the_broker_restarts_with_it(when):
    with Lab(1, OFTEN) as lab:
        lab.write(5)
        if when == "at a start":
            restart_after(lab, MONTH_MS, lab.broker)
        else:
            step(MONTH_MS, lab.broker)
        for gap_ms in (0, 0, -MONTH_MS):
            lab.run(3000)
            restart_after(lab, gap_ms, lab.broker)
        lab.run(3000)
        assert (lab.starts(), kinds(lab.broker)) == ([0], set())


def test_short_stop_delays_no_expiry_although_the_broker_was_idle_for_long():
    with Lab(1, OFTEN) as lab:
        step(DAY_MS, lab.broker)
        lab.run(25_000)
        restart_after(lab, 1_800_000, lab.broker)
        assert lab.broker.node.clock.may_expire


def test_running_nodes_confirm_the_clock_of_one_that_starts_after_a_long_gap():
    with Lab(3, OFTEN) as lab:
        absent = lab.follower
        absent.kill()
        step(DAY_MS, *lab.brokers)
        lab.run(25_000)
        absent.start()
        assert lab.until(lambda: absent.is_serving and absent.node.clock.may_expire, 10_000)


def test_small_difference_is_no_problem():
    with Lab(3, OFTEN | {"clock.max.difference.ms": "100000"}, {"retention.ms": "60000"}) as lab:
        lab.write(5)
        step(90_000, lab.leader)
        assert lab.until(lambda: lab.starts() == [5, 5, 5], 3000)


@pytest.mark.parametrize("without", [[], [Protection.CLOCK_SUSPENDS_EXPIRY]])
def test_wrong_clock_expires_no_offset_and_no_transactional_id(without):
    with Lab(3, OFTEN, without=without) as lab:
        producer = lab.client("writer", TransactionalProducer, transactional_id="writer")
        producer.act(lambda now: producer.node.initialise(now))  # noqa: PLW0108  # it has no node before its start
        lab.run(2000)
        coordinator = lab.cluster.leader("__transaction_state")
        assert "writer" in coordinator.node.transactions.transactions
        for wrong in commit_offset(lab), coordinator:
            lab.fault("clock-jump", wrong.name, for_ms=3000, amount=MONTH_MS)
            lab.run(6000)
        assert has_offset(lab) == ("writer" in coordinator.node.transactions.transactions) == (not without)


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("without", [[], [Protection.CLOCK_SUSPENDS_EXPIRY]])
def test_clock_in_the_past_stamps_nothing_that_expires_when_it_is_set_right(count, without):
    with Lab(count, OFTEN, {"message.timestamp.type": "LogAppendTime"}, without=without) as lab:
        wrong = commit_offset(lab)
        step(-MONTH_MS, wrong)
        consumer = lab.consumer("consumer-2", group_id="readers")
        consumer.act(lambda now: consumer.node.assign(now, [("orders", 0)]))
        assert not commit(lab, consumer, {("orders", 0): 2}).error
        step(MONTH_MS, wrong)
        lab.run(3000)
        assert has_offset(lab) == (not without)


def test_leader_in_the_past_stamps_records_with_the_time_of_the_others():
    with Lab(3, OFTEN, {"message.timestamp.type": "LogAppendTime"}) as lab:
        wrong = lab.leader
        step(-MONTH_MS, wrong)
        lab.run(30_000)
        lab.write(5)
        step(MONTH_MS, wrong)
        lab.run(5000)
        assert lab.is_healthy()
        assert lab.starts() == [0, 0, 0]


COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0.01"}


def write_keys(lab, *pairs):
    """Write records, so that the cleaner runs after each of them."""
    producer = lab.producer(f"producer-{lab.now_ms}")
    for key, value in pairs:
        producer.act(lambda now, key=key, value=value: producer.node.send(now, "orders", value, key=key, partition=0))
        lab.run(1000)


def have_tombstone(lab):
    logs = [one.node.replicas.get("orders", 0).log for one in lab.brokers]
    return [any(record.value is None for record in log.reader.records(0)) for log in logs]


@pytest.mark.parametrize(
    ("role", "without", "removed"),
    [
        ("leader", [], False),
        ("leader", [Protection.CLOCK_SUSPENDS_EXPIRY], True),
        ("follower", [Protection.CLOCK_SUSPENDS_EXPIRY], False),
        ("follower", [Protection.CLOCK_SUSPENDS_EXPIRY, Protection.RETENTION_FOLLOWS_LEADER], True),
    ],
)
def test_wrong_clock_removes_no_tombstone(role, without, removed):
    with Lab(3, OFTEN, COMPACTED, without=without) as lab:
        write_keys(lab, (b"gone", None), *[(b"other", b"value")] * 3)
        step(MONTH_MS, getattr(lab, role))
        write_keys(lab, *[(b"other", b"value")] * 3)
        assert all(have_tombstone(lab)) != removed


def test_followers_remove_a_tombstone_after_their_leader():
    with Lab(3, OFTEN, COMPACTED | {"delete.retention.ms": "1000"}) as lab:
        write_keys(lab, (b"gone", None))
        assert have_tombstone(lab) == [True] * 3
        write_keys(lab, *[(b"other", b"value")] * 6)
        assert have_tombstone(lab) == [False] * 3


def test_wrong_clock_does_not_end_the_compaction_lag():
    with Lab(3, OFTEN, COMPACTED | {"min.compaction.lag.ms": str(DAY_MS)}) as lab:
        write_keys(lab, *[(b"key", b"value")] * 3)
        step(MONTH_MS, lab.leader)
        lab.run(3000)
        assert len(list(lab.leader.node.replicas.get("orders", 0).log.reader.records(0))) == 3
