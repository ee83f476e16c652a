"""A broker reports each log whose files somebody has removed, and no other one."""

import pytest

from support.clusters.sim_lab import Lab, files, kinds
from tautolog.net.disk.system import write_file
from tautolog.sim import directories
from tautolog.sim.clients.admin import Admin
from tautolog.sim.disk import ROOT

pytestmark = pytest.mark.slow


def stop(lab, process):
    process.stop()
    assert lab.until(lambda: process.node is None)


def start(lab, process):
    process.start()
    lab.run(10_000)


def test_only_replica_waits_if_its_folder_was_removed_while_the_broker_ran():
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(3)
        stop(lab, only)
        start(lab, only)
        for path in directories.files(only.machine, "orders-0@*"):
            only.disk.system.unlink(f"{ROOT}/{path}")
        only.disk.system.rmdir(f"{ROOT}/{directories.folders(only.machine, 'orders-0@*')[0]}")
        for _ in range(2):
            stop(lab, only)
            start(lab, only)
            assert kinds(only) == {"replica-lost"}


def remove_segments(broker, *, with_metadata):
    """All files of the metadata log go, because an only voter that knows of a loss there does not start."""
    directories.remove(broker.machine, "orders*/*.log")
    if with_metadata:
        directories.remove(broker.machine, "__cluster_metadata-0/*")
        directories.remove(broker.machine, "metadata-end*")


@pytest.mark.parametrize(("with_metadata", "kind"), [(False, "replica-lost"), (True, "records-set-aside")])
def test_removed_segments_are_reported_with_and_without_the_metadata(with_metadata, kind):
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(3)
        stop(lab, only)
        remove_segments(only, with_metadata=with_metadata)
        for _ in range(2):
            start(lab, only)
            assert kinds(only) == {kind}
            stop(lab, only)


@pytest.mark.parametrize("with_metadata", [False, True])
def test_log_that_retention_has_emptied_has_nothing_to_lose(with_metadata):
    with Lab(1, {"log.retention.check.interval.ms": "500"}, {"retention.ms": "1000"}) as lab:
        (only,) = lab.brokers
        lab.write(3)
        assert lab.until(lambda: lab.starts() == [3])
        stop(lab, only)
        remove_segments(only, with_metadata=with_metadata)
        start(lab, only)
        assert only.is_serving
        assert not kinds(only)


def test_loss_of_one_log_leaves_the_broker_eligible_for_the_others():
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(3)
        stop(lab, only)
        directories.remove(only.machine, "orders*/*.log")
        start(lab, only)
        assert (only.kept_data, kinds(only)) == (True, {"replica-lost"})


def test_topic_that_was_deleted_during_a_stop_is_not_missed():
    with Lab(3) as lab:
        lab.write(3)
        away, errors = lab.brokers[2], []
        stop(lab, away)
        admin = lab.client("operator", Admin)
        admin.act(admin.node.delete_topic, "orders")
        assert lab.until(admin.node.take)
        start(lab, away)
        stop(lab, away)
        assert not files(away, "orders*")
        lab.world.on_report = lambda _process, level, text: level == "error" and errors.append(text)
        start(lab, away)
        assert (away.kept_data, errors) == (True, [])


def test_copy_of_a_running_broker_says_what_it_lacks():
    """A tool that copies file by file gets an older folder than the manifest describes."""
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(1)
        older = files(only, "orders-0@*")
        lab.write(4)
        lab.run(5000)
        only.kill()
        directories.remove(only.machine, "orders-0@*/*")
        for path, content in older.items():
            write_file(only.disk.system, f"{ROOT}/{path}", content)
        start(lab, only)
        (problem,) = only.node.problems.now()
        assert "running broker; it is missing at least 4 records that it once had (4 of orders:0)" in problem.text
        assert problem.advice.endswith("run: tautolog cluster give-up --broker 1")
