"""A jump of over three days that no other node confirms makes nothing older, until an operator confirms the date."""

import pytest

from support.clusters.sim_lab import DAY_MS, Lab, commit, files, kinds, restart_with
from tautolog.core import last_time
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.quorum import notes
from tautolog.core.runtime.clock import CONFIRMED
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.sim.object_store import URL

pytestmark = pytest.mark.slow

YEAR_MS = 365 * DAY_MS
SETTINGS = {
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "offsets.retention.check.interval.ms": "500",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "500",
    "transaction.state.log.num.partitions": "1",
    "clock.settle.ms": "4000",
}
SETTLED_MS = 12_000
WARNING = {"date-unconfirmed"}


def jump(lab, by_ms, *, while_down=False, brokers=None):
    """Move the clocks, and wait until the brokers have accepted the new time."""
    brokers = brokers or lab.brokers
    if while_down:
        for broker in brokers:
            broker.machine.power_off()
    for broker in brokers:
        broker.machine.clock.step(by_ms)
    if while_down:
        for broker in brokers:
            broker.start()
    lab.run(SETTLED_MS)
    assert all(broker.node.clock.may_expire for broker in brokers)


def confirm(lab):
    lab.admin("alter_config", "", {CONFIRMED: str(lab.controller.node.now.wall_ms)}, Resource.BROKER)
    lab.run(6000)


def log_of(lab):
    return lab.leader.node.replicas.get("orders", 0).log


@pytest.mark.quick("True-1")
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("while_down", [True, False])
def test_nothing_expires_until_the_date_is_confirmed(count, while_down):
    """The three brokers share a machine. The confirmation sets `clock.confirmed.ms`."""

    def remains():
        return {
            "records": max(lab.starts()) == 0,
            "producer ids": bool(log_of(lab).producers.producers),
            "offsets": "readers" in lab.cluster.leader("__consumer_offsets").node.groups.groups,
            "transactional ids": "writer" in lab.cluster.leader("__transaction_state").node.transactions.transactions,
        }

    with Lab(count, SETTINGS) as lab:
        lab.write(5)
        writer = lab.client("writer", TransactionalProducer, transactional_id="writer")
        writer.act(lambda now: writer.node.initialise(now))  # noqa: PLW0108  # it has no node before its start
        consumer = lab.consumer(group_id="readers")
        consumer.act(lambda now: consumer.node.assign(now, [("orders", 0)]))
        assert not commit(lab, consumer, {("orders", 0): 1}).error
        consumer.kill()
        lab.run(2000)
        jump(lab, YEAR_MS, while_down=while_down)
        assert all(remains().values()), remains()
        jump(lab, 0, while_down=True)
        assert all(remains().values()), remains()
        problems = [problem for broker in lab.brokers for problem in broker.node.problems.now()]
        assert {problem.kind for problem in problems} == WARNING
        for subject in remains():
            assert any(subject in problem.text for problem in problems)
        assert problems[0].advice.endswith("tautolog cluster confirm-date YYYY-MM-DD")
        confirm(lab)
        assert not any(remains().values()), remains()
        assert not any(map(kinds, lab.brokers))


def test_laptop_that_was_off_twice_expires_its_records_by_the_days_that_it_has_seen():
    with Lab(1, SETTINGS) as lab:
        lab.write(5)
        for days in (7, 3 - 0.1, 10, 2, 2):
            jump(lab, int(days * DAY_MS), while_down=True)
            assert (lab.starts(), kinds(lab.broker)) == ([0], WARNING)
        jump(lab, DAY_MS // 5)
        assert (lab.starts(), kinds(lab.broker)) == ([5], set())


def test_jump_that_holds_nothing_back_is_no_problem_and_new_records_expire():
    with Lab(1, SETTINGS, {"message.timestamp.type": "LogAppendTime", "retention.ms": "5000"}) as lab:
        jump(lab, YEAR_MS, while_down=True)
        lab.write(5)
        assert lab.until(lambda: lab.starts() == [5], 6000)
        assert not lab.said(lab.broker, "confirm-date")


def test_records_of_a_producer_with_the_right_date_stay_and_retention_by_size_goes_on():
    with Lab(1, SETTINGS, {"segment.ms": "500", "retention.bytes": "100"}) as lab:
        jump(lab, YEAR_MS)
        for _ in range(5):
            lab.write(1)
        assert (lab.starts(), kinds(lab.broker)) == ([3], WARNING)


@pytest.mark.parametrize("while_down", [True, False])
def test_corrected_date_needs_no_confirmation(while_down):
    with Lab(1, SETTINGS, {"retention.ms": str(DAY_MS)}) as lab:
        lab.write(5)
        jump(lab, YEAR_MS)
        jump(lab, -300 * DAY_MS, while_down=while_down)
        assert (lab.starts(), kinds(lab.broker)) == ([0], WARNING)
        jump(lab, -65 * DAY_MS, while_down=while_down)
        assert (lab.starts(), kinds(lab.broker)) == ([0], set())
        jump(lab, DAY_MS)
        assert lab.starts() == [5]


@pytest.mark.parametrize("back_ms", [0, 2 * YEAR_MS])
def test_confirmation_covers_no_later_jump(back_ms):
    with Lab(1, SETTINGS, {"message.timestamp.type": "LogAppendTime"}) as lab:
        jump(lab, 2 * YEAR_MS)
        confirm(lab)
        jump(lab, -back_ms)
        lab.write(5)
        jump(lab, YEAR_MS)
        assert lab.starts() == [0]


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_nodes_that_have_run_meanwhile_confirm_the_date_of_one_that_returns(is_cut_off, monkeypatch):
    with Lab(3, SETTINGS) as lab:
        absent = lab.follower
        absent.kill()
        for _ in range(2):
            absent.machine.clock.step(2 * DAY_MS)
            jump(lab, 2 * DAY_MS, brokers=[broker for broker in lab.brokers if broker is not absent])
        with monkeypatch.context() as patch:
            if is_cut_off:
                patch.setattr("tautolog.core.peers.Peers._ask", lambda *_: None)
            absent.start()
            lab.run(SETTLED_MS)
            assert bool(absent.node.clock.jumps) == is_cut_off
        lab.run(5000)
        assert not any(broker.node.clock.jumps for broker in lab.brokers)


def test_others_confirm_the_correction_of_a_clock_from_before_the_cluster_began():
    with Lab(3, SETTINGS) as lab:
        for _ in range(2):
            jump(lab, 2 * DAY_MS)
        wrong = lab.follower
        wrong.machine.clock.step(-YEAR_MS)
        lab.run(SETTLED_MS)
        jump(lab, YEAR_MS, brokers=[wrong])
        assert not any(broker.node.clock.jumps for broker in lab.brokers)


def test_node_with_a_new_disk_confirms_nothing_and_adopts_the_jump():
    with Lab(3, SETTINGS) as lab:
        lab.write(5)
        new = lab.follower
        new.kill()
        for broker in lab.brokers:
            broker.machine.clock.step(YEAR_MS)
        restart_with({new: None})
        lab.run(2 * SETTLED_MS)
        assert lab.starts() == [0, 0, 0]
        assert [len(broker.node.clock.jumps) for broker in lab.brokers] == [1, 1, 1]


def test_remote_segments_stay_and_their_local_copies_go():
    settings = SETTINGS | {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": "500"}
    configs = {"remote.storage.enable": "true", "segment.ms": "2000", "local.retention.ms": str(DAY_MS)}
    with Lab(1, settings, configs) as lab:
        lab.write(5)
        replica = lab.broker.node.replicas.get("orders", 0)
        jump(lab, YEAR_MS)
        assert lab.until(lambda: lab.starts() == [5])
        assert (replica.log_start_offset, kinds(lab.broker)) == (0, WARNING)
        confirm(lab)
        assert replica.log_start_offset == 5


@pytest.mark.parametrize("config", ["delete.retention.ms", "min.compaction.lag.ms"])
def test_compaction_keeps_a_tombstone(config):
    def write(*pairs):
        for key, value in pairs:
            producer.act(lambda now, key=key, value=value: producer.node.send(now, "orders", value, key=key))
            lab.run(1000)

    def has_tombstone():
        write(*[(b"other", b"value")] * 4)
        return any(record.value is None for record in log_of(lab).reader.records(0))

    configs = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0.01"}
    with Lab(1, SETTINGS, configs | {"delete.retention.ms": "0", config: str(DAY_MS)}) as lab:
        producer = lab.producer()
        write((b"gone", None))
        assert has_tombstone()
        jump(lab, YEAR_MS)
        assert has_tombstone()
        confirm(lab)
        assert not has_tombstone()


@pytest.mark.parametrize("is_damaged", [False, True])
def test_recovery_with_a_wrong_date_does_not_hide_the_jump_from_a_node_without_a_note(is_damaged):
    """A backup has no note if it is from an old release, or from the first minutes of a cluster."""
    with Lab(1, SETTINGS) as lab:
        lab.write(5)
        broker = lab.broker
        broker.stop()
        assert lab.until(lambda: not broker.is_alive)
        assert not files(broker, f"*{last_time.FILE}")
        if is_damaged:  # in the first batch, so that a start can use none
            (path,) = files(broker, f"{METADATA_FOLDER}/*.log")
            data = bytearray(broker.disk.read(path, 0, broker.disk.size(path)))
            data[70] ^= 1
            broker.disk.replace(path, bytes(data))
            broker.disk.sync_all()
        broker.machine.clock.step(YEAR_MS)
        runtime = Runtime(broker.disk, lab.world.choices.stream("recovery"))
        runtime.now = broker.machine.clock.instant(lab.world.now_ns)
        ClusterRecovery(runtime, 1, bytes([*bytes(14), broker.disk.number, 1]), [], restored=True).write()
        broker.start()
        lab.run(SETTLED_MS)
        lab.admin("alter_config", "", {"log.removals.paused": "false"}, Resource.BROKER)
        lab.run(6000)
        assert (lab.starts(), kinds(broker)) == ([0], WARNING)
        confirm(lab)
        assert lab.starts() == [5]


def test_start_after_0_14_counts_from_the_last_time_of_that_release():
    with Lab(1, SETTINGS) as lab:
        jump(lab, DAY_MS)
        lab.broker.stop()
        assert lab.until(lambda: not lab.broker.is_alive)
        disk, clock = lab.broker.disk, lab.broker.machine.clock
        notes.save(disk, last_time.FILE_OF_0_14, str(clock.instant(lab.world.now_ns).wall_ms + 20 * DAY_MS))
        clock.step(30 * DAY_MS)
        lab.broker.start()
        lab.run(SETTLED_MS)
        assert [round(jump.length_ms / DAY_MS) for jump in lab.broker.node.clock.jumps] == [10]
        assert not files(lab.broker, f"*{last_time.FILE_OF_0_14}")


@pytest.mark.parametrize("setting", [{CONFIRMED: "-1"}, {"clock.settle.ms": "0"}])
def test_settings_of_users_tests_need_no_confirmation(setting):
    with Lab(1, SETTINGS | setting) as lab:
        lab.write(5)
        jump(lab, YEAR_MS, while_down=True)
        assert lab.starts() == [5]
