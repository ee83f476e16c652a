"""A disk records what each fault has destroyed, and nothing else."""

import pytest

from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause

ORDERS, AUDIT = "orders/0.log", "audit/0.log"


def batch(offset):
    return bytes(build([(None, b"value")], base_offset=offset, leader_epoch=0))


@pytest.fixture
def disk():
    disk = SimDisk()
    for path in (ORDERS, AUDIT):
        disk.append(path, b"".join(map(batch, range(3))))
    disk.sync_all()
    return disk


def recorded(disk):
    """For each loss: its cause, its folder, the offsets of the destroyed batches, and those of the stranded ones."""
    return [
        (loss.cause, loss.folder, *({offset for offset, _ in places} for places in (loss.destroyed, loss.stranded)))
        for loss in disk.losses.ever(Cause.ANY)
    ]


@pytest.mark.parametrize("at", [0, 9, 15, 16, len(batch(0)) - 1], ids=["offset", "length", "epoch", "magic", "record"])
def test_flipped_bit_destroys_its_batch_and_strands_the_later_ones(disk, at):
    disk.rot(ORDERS, len(batch(0)) + at)
    assert recorded(disk) == [(Cause.CORRUPTION, "orders", {1}, {2})]
    assert (disk.is_damaged("orders"), disk.is_damaged("audit")) == (True, False)
    assert bool(disk.losses.misplaced("orders")) == (at in {0, 15})


def test_power_cut_takes_only_the_unsynced_batches(disk):
    disk.append(AUDIT, batch(3))
    disk.power_cut()
    assert recorded(disk) == [(Cause.POWER_CUT, "audit", {3}, set())]


def test_older_copy_takes_only_what_came_after_it(disk):
    older = disk.directory()
    disk.append(AUDIT, batch(3))
    disk.exchange(older)
    assert recorded(disk) == [(Cause.OLDER_COPY, "audit", {3}, set())]


def test_fault_that_waits_for_a_call_excuses_nothing_until_it_happens(disk):
    disk.rot_reads()
    disk.misdirect()
    assert recorded(disk) == []
    disk.read(AUDIT, 0, 10)
    disk.append(ORDERS, batch(3))  # it lands on the first batch
    assert recorded(disk) == [(Cause.WRONG_READ, "audit", set(), set()), (Cause.CORRUPTION, "orders", {0}, {1, 2, 3})]


def test_damage_of_a_replaced_disk_excuses_nothing_on_the_new_one(disk):
    disk.rot(ORDERS, 0)
    disk.wipe()
    assert not disk.is_damaged("orders")
    assert not disk.losses.took(Cause.OF_SYNCED_DATA, "orders", (0, 0))
