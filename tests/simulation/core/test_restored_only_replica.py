"""The only replica of a partition does not give offsets out again after it is restored from an older copy."""

from contextlib import suppress

import pytest

from support.clusters.sim_lab import Lab, files, kinds, restart_with
from tautolog.net.disk.system import write_file
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.sim import directories
from tautolog.sim.clients.admin import Admin
from tautolog.sim.disk import ROOT

pytestmark = pytest.mark.slow

INTERVAL_MS = 3000
SETTINGS = {"default.replication.factor": "1", "log.flush.offset.checkpoint.interval.ms": str(INTERVAL_MS)}


def stop(lab, process):
    process.stop()
    assert lab.until(lambda: process.node is None)


def crash_later(lab, process):
    lab.run(INTERVAL_MS)
    process.machine.power_off()


def crash_and_start(lab, process):
    process.kill()
    process.start()
    assert lab.until(lambda: process.is_serving)
    lab.run(300)


def replica(process):
    return process.node.replicas.get("orders", 0)


def restored(lab, end):
    """Return the broker, which runs with one of three records, and the directory with all of them."""
    owner = lab.leader
    lab.write(1)
    copy = owner.disk.directory()
    lab.write(2)
    end(lab, owner)
    newest = restart_with({owner: copy})[owner]
    assert lab.until(lambda: owner.is_serving, 20_000)
    lab.run(1000)
    assert (replica(owner).leads, kinds(owner)) == (False, {"replica-lost"})
    return owner, newest


@pytest.mark.parametrize(
    ("end", "interval_ms"), [(stop, 60_000), (crash_and_start, 60_000), (crash_later, INTERVAL_MS)]
)
def test_partition_waits_for_the_newer_directory(end, interval_ms):
    with Lab(3, SETTINGS | {"log.flush.offset.checkpoint.interval.ms": str(interval_ms)}) as lab:
        owner, newest = restored(lab, end)
        restart_with({owner: newest})
        assert lab.until(lab.is_healthy, 20_000)
        assert (replica(owner).leads, replica(owner).log_end_offset) == (True, 3)


def test_operator_gives_up_the_newer_records():
    with Lab(3, SETTINGS) as lab:
        owner, _ = restored(lab, stop)
        admin = lab.client("operator", Admin)
        assert lab.until(lambda: admin.node.any_broker() is not None)
        admin.act(
            lambda _: admin.node.call(
                admin.node.any_broker(), api_keys.ELECT_LEADERS, lambda _: ElectLeadersRequest(1, None), lambda _: None
            )
        )
        assert lab.until(lab.is_healthy)
        crash_and_start(lab, owner)
        assert (replica(owner).leads, replica(owner).log_end_offset, kinds(owner)) == (True, 1, set())


def test_single_broker_notices_the_older_copy_of_one_folder():
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(1)
        stop(lab, only)
        older = files(only, "orders-0@*")
        only.start()
        assert lab.until(lab.is_healthy)
        lab.write(2)
        stop(lab, only)
        directories.remove(only.machine, "orders-0@*")
        for path, content in older.items():
            with suppress(FileExistsError):
                only.disk.system.mkdir(f"{ROOT}/{path.partition('/')[0]}")
            write_file(only.disk.system, f"{ROOT}/{path}", content)
        only.start()
        assert lab.until(lambda: only.is_serving)
        assert (replica(only).leads, kinds(only)) == (False, {"replica-lost"})
