"""A fault takes a record unless another disk has a copy that its broker can still serve, and it excuses only what it has taken."""

from unittest.mock import Mock

import pytest

from tautolog.campaign.healing.ledger import Kept, Ledger
from tautolog.core.partition.storage.folders import DELETED, Folders
from tautolog.invariants.logs import Entry
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.record import build
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause, Loss

FOLDER = "orders-0@" + "A" * 22
RECORD = Kept("orders", bytes(16), 0, 0, 1, b"the batch", 2**63, FOLDER, 0)


@pytest.mark.parametrize(
    ("folder", "torn", "is_copy"),
    [(FOLDER, False, True), (FOLDER + DELETED, False, False), (FOLDER + "-aside", True, False), (FOLDER, True, True)],
    ids=["log", "deleted before the fault", "torn and set aside", "torn and fetched again"],
)
def test_what_counts_as_a_copy_when_a_disk_is_wiped(folder, torn, is_copy):
    ledger, wiped, other = Ledger(Mock(), Mock()), SimDisk(), SimDisk()
    wiped.append(f"{FOLDER}/0.log", RECORD.data)
    other.append(f"{folder}/0.log", RECORD.data)
    ledger._committed[RECORD] = None
    ledger._torn = {wiped: set(), other: {RECORD} if torn else set()}
    if torn:  # the recovery does not take it into its log
        ledger.opened(Mock(disk=other, partition=Mock(topic_id=RECORD.topic_id, index=0), at=lambda _: None))
    wiped.wipe()
    ledger._lose(wiped, [Loss(Cause.WIPE, 2, FOLDER, frozenset(), destroyed=frozenset({RECORD.place}))])
    assert (RECORD not in ledger._taken) is is_copy


SEGMENT = f"{FOLDER}/0.log"


class Replicas:
    """Two replicas of one partition on simulated disks, and their ledger."""

    def __init__(self):
        self.ledger = Ledger(Mock(), Mock())
        self.leader, self.follower = self._replica(), self._replica()

    def _replica(self):
        disk, log = SimDisk(), Mock(folder=FOLDER, end_offset=0, config=Mock(retention_ms=-1))
        replica = Mock(disk=disk, log=log, partition=Mock(topic="orders", topic_id=bytes(16), index=0))
        replica.node = Mock(disk=disk, replicas={("orders", 0): replica})
        replica.node.broker.replicas.logs.folders = Folders(Mock(storage=disk))
        self.ledger.watch(replica.node)
        return replica

    def append(self, offset, *replicas, epoch=0):
        data = build([(None, b"value")], timestamp=0)
        assign(data, parse(data), offset, epoch)
        entry = Entry(parse(data), bytes(data), "", 0)
        for replica in replicas or (self.leader, self.follower):
            self.ledger.appending(replica, entry)
            replica.disk.append(SEGMENT, data)
            replica.disk.sync_all()
            replica.log.end_offset = offset + 1
        self.leader.between.return_value = [entry]
        self.ledger.advanced(self.leader, offset)
        return Kept.of(self.leader, entry)


@pytest.mark.parametrize("follower", ["keeps it", "truncates it", "fetches it again", "loses it", "is moved away"])
def test_restore_excuses_an_offset_only_if_no_other_replica_must_have_it(follower):
    replicas = Replicas()
    older, disk = replicas.append(0), replicas.follower.disk
    backup = replicas.leader.disk.directory()
    newer = replicas.append(1)
    if follower == "truncates it":
        disk.truncate(SEGMENT, len(older.data))
    if follower == "is moved away":
        folders = replicas.follower.node.broker.replicas.logs.folders
        folders.delete(FOLDER)
        folders.make_room(FOLDER)
    elif follower != "keeps it":
        disk.exchange(backup)
    if follower == "fetches it again":
        replicas.append(1, replicas.follower)
    replicas.leader.disk.exchange(backup)
    assert replicas.ledger.was_taken_everywhere(newer, Cause.OLDER_COPY) is (follower in {"loses it", "is moved away"})
    assert not replicas.ledger.was_taken_everywhere(older, Cause.ANY)


@pytest.mark.parametrize("repair", ["overwrite", "swap"])
def test_repaired_replica_must_keep_its_batches_again(repair):
    replicas = Replicas()
    batches, disk = [replicas.append(offset) for offset in range(3)], replicas.follower.disk
    intact = b"".join(batch.data for batch in batches)

    def last_copies():
        replicas.ledger.stepped(replicas.follower.node)
        return [replicas.ledger.had_last_copy(replicas.leader.disk, batch) for batch in batches]

    disk.rot(SEGMENT, 2 * len(batches[0].data) - 1)
    assert last_copies() == [False, True, True]
    assert replicas.ledger.looks_torn(disk, batches[2])
    if repair == "overwrite":
        disk.overwrite(SEGMENT, 0, intact)
    else:
        disk.append(f"{SEGMENT}.swap", intact)
        disk.rename(f"{SEGMENT}.swap", SEGMENT)
    assert not any(last_copies())
    disk.truncate(SEGMENT, 0)  # a bug of its broker
    assert not any(last_copies())
    assert not replicas.ledger.looks_torn(disk, batches[2])


def test_batch_that_returns_after_the_reuse_of_its_offset_could_not_prevent_that():
    replicas = Replicas()
    disk = replicas.leader.disk
    older = disk.directory()
    batch = replicas.append(0, replicas.leader)
    newer = disk.directory()
    disk.exchange(older)
    replicas.append(0, replicas.leader, epoch=1)
    disk.exchange(newer)
    assert replicas.ledger.reused == [batch]
    assert replicas.ledger.was_taken_everywhere(batch, Cause.OLDER_COPY)


def test_disk_that_is_mounted_again_has_only_the_batches_before_its_corruption():
    replicas = Replicas()
    batches, disk = [replicas.append(offset) for offset in range(3)], replicas.follower.disk
    disk.rot(SEGMENT, 2 * len(batches[0].data) - 1)
    directory = disk.directory()
    disk.exchange(None)
    disk.exchange(directory)
    assert [replicas.ledger.had_last_copy(replicas.leader.disk, batch) for batch in batches] == [False, True, True]


def test_warning_excuses_only_the_earlier_batches_of_its_own_partition():
    replicas = Replicas()
    earlier = replicas.append(0)
    replicas.ledger.warned(f"{FOLDER} ends at offset 0, but was synced up to 1")
    later = replicas.append(1)
    replicas.ledger.warned("old-orders-0: broker 1 leads, and may lack committed records")
    assert [replicas.ledger.was_reported(batch) for batch in (earlier, later)] == [True, False]


@pytest.mark.parametrize("start", [0, 1])
def test_empty_log_that_replaces_an_unmounted_disk_is_an_older_copy_only_if_it_starts_before_the_batch(start):
    replicas = Replicas()
    disk = replicas.leader.disk
    disk.append(f"{FOLDER}/{start}.log", b"")
    backup = disk.directory()
    batch = replicas.append(0, replicas.leader)
    disk.exchange(None)
    disk.exchange(backup)
    assert replicas.ledger.was_taken_everywhere(batch, Cause.OLDER_COPY) is (start == 0)
