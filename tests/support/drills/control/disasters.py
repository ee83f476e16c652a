"""The drill of the disasters: what one node does with its metadata log when a majority has lost or swapped its disks.

* It knows its commits after a restart, and refuses each snapshot that lacks one of them. It notices a node with later commits.
* A recovery is refused while a majority remains. Afterwards only replicas that remain can lead, and no epoch or id is used again.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.common.steps import finish
from tautolog.core.controller.recovery import ClusterRecovery, NotRecoverable
from tautolog.core.metadata import data_version, records
from tautolog.core.quorum import snapshots, state
from tautolog.core.quorum.committed import SAVE_MS, Committed
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.records import FirstBatch, Voter, VoterEndpoint
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import directory_id, host_of

_FAR: Final = 100
"""More than the lost changes may have used."""
_LAST_EPOCH: Final = 50_000
"""The elections have gone on without a record."""
_same = partial(expect, guarantee=Guarantee.METADATA_SURVIVES)


def drill_disasters(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _keep_commits(stream)
    _recover(FakeRuntime(stream, {}))


class _LogWithChecksums(MetadataLog):
    """Only the first batch of a real leader has a checksum of its epoch, and this drill has no leader."""

    def checksum_of_epoch(self, epoch: int) -> str:
        return str(epoch)


def _keep_commits(stream: Stream) -> None:
    runtime = FakeRuntime(stream, {})
    log = _LogWithChecksums(runtime, Voters([]))
    log.open()
    for epoch in (1, 1, 3, 3, 3):
        log.append([(None, b"value")], epoch)
    committed = Committed(runtime, log)
    for position in ((1, 2), (3, 4)):
        committed.advance(position[1])
        committed.advance(1)  # the high watermark begins again after a start
        runtime.run(SAVE_MS)
        later = Committed(runtime, log)
        later.load()
        _same("the end of the commits after a restart", later.position, position)
    first, own = FirstBatch(1, 0, ""), FirstBatch(3, 2, log.checksum_of_epoch(3))
    for snapshot, epochs, lacks in (
        (SnapshotId(4, 3), [first, own], False),
        (SnapshotId(3, 3), [first, own], True),
        (SnapshotId(9, 2), [], True),
        (SnapshotId(9, 4), [own, FirstBatch(4, 3, "")], True),
        (SnapshotId(9, 4), [], False),
        (SnapshotId(9, 4), [first, own, FirstBatch(4, 4, "")], False),
        (SnapshotId(9, 4), [first, own, FirstBatch(4, 3, "")], True),
        (SnapshotId(9, 4), [first, FirstBatch(4, 6, "")], True),
        (SnapshotId(9, 4), [FirstBatch(4, 6, "")], False),
        (SnapshotId(9, 3), [first, own._replace(checksum="other")], True),
    ):
        found = committed.lacked_from(snapshot, epochs) is not None
        _same(f"whether {snapshot} with {epochs} lacks commits up to offset 4 of epoch 3", found, lacks)
    for position, is_ahead in (((3, 5), False), ((3, 6), True), ((2, 9), False), ((4, 4), True)):
        committed.elsewhere = {(host_of(2), 1): position}
        _same(f"whether a node with commits up to {position} is ahead", committed.ahead() is not None, is_ahead)
    committed.declined, disk = True, runtime.storage
    assert isinstance(disk, SimDisk)
    disk.capacity = 0
    committed.advance(5)
    runtime.run(SAVE_MS)
    disk.capacity = None
    committed.save()
    later.load()
    _same(
        "the end of the commits after a failed write, and whether it still declines,",
        (later.position, committed.declined),
        ((3, 5), False),
    )
    for epochs_left, most in (((1, 1, 3), (3, 3)), ((1, 1, 4, 4, 4), (0, 0))):
        other = MetadataLog(FakeRuntime(stream, {}), Voters([]))
        other.open()
        for epoch in epochs_left:
            other.append([(None, b"value")], epoch)
        later = Committed(runtime, other)
        later.load()
        _same(f"the end of the commits in a log that has only the epochs {epochs_left}", later.position, most)


def _recover(runtime: FakeRuntime) -> None:
    voters = Voters(Voter(one, directory_id(one), [VoterEndpoint(CONTROLLERS, host_of(one), 1)]) for one in (1, 2, 3))
    voters = Voters(
        voters, [Voter(4, directory_id(4), [VoterEndpoint(CONTROLLERS, host_of(4), 1)])], [5], [directory_id(6)]
    )
    topic_id, states = (
        bytes(range(16)),
        [([2, 1], [2, 1]), ([2, 3, 1], [2, 3]), ([2, 3], [2, 3]), ([1], [1]), ([2, 5, 1], [2])],
    )
    known: list[records.MetadataRecord] = [records.TopicRecord("events", topic_id), records.ProducerIdsRecord(1, 1, 10)]
    known += [records.PartitionRecord(at, topic_id, *one, one[1][0], 5, 5) for at, one in enumerate(states)]
    features = [records.SupportedFeature(data_version.FEATURE, 1, data_version.CURRENT)]
    for one in (1, 2, 3):  # the last one has registered with a new disk, and so has no vote
        known.append(
            records.RegisterBrokerRecord(
                one, bytes(16), one, [], features, None, fenced=False, log_dirs=[directory_id(one, one // 3)]
            )
        )
    data = snapshots.encode(list(map(records.encode, known)), voters, epoch=2, wall_ms=0)
    runtime.storage.replace(SnapshotId(20, 2).path, data)
    log = MetadataLog(runtime, Voters([]))
    log.open()
    log.append([(None, records.encode(records.PartitionChangeRecord(4, topic_id, eligible_leader_replicas=[1])))], 2)
    state.save(runtime.storage, state.ElectionState(_LAST_EPOCH))
    runtime.storage.sync_all()
    ClusterRecovery(runtime, 1, directory_id(1), [2])
    for lost in ([3], [1, 2], [2, 3, 9]):
        try:
            ClusterRecovery(runtime, 1, directory_id(1), lost)
        except NotRecoverable:
            continue
        fail(f"node 1 of three voters recovers without the nodes {lost}", Guarantee.ONE_CONTROLLER)
    recovery = ClusterRecovery(runtime, 1, directory_id(1, 1), [2, 3])
    found = recovery.in_sync, recovery.behind, recovery.gone
    expect(
        "the partitions that are in sync, behind and gone",
        found,
        tuple([("events", at) for at in some] for some in ((0, 4), (1,), (2,))),
        Guarantee.NO_SILENT_LOSS,
    )
    recovery.write()
    assert isinstance(runtime.storage, SimDisk)
    runtime.storage.power_cut()
    log = MetadataLog(runtime, Voters([]))
    finish(runtime.metadata.restoring(log.open().values, log.snapshot.offset))
    committed = Committed(runtime, log)
    committed.load()
    _same("the end of the commits in a snapshot", committed.position, (log.last_epoch, log.end_offset))
    _same("the disk of the only voter", [one.voter_directory_id for one in log.voters.latest], [directory_id(1, 1)])
    image, voters = runtime.metadata.image, log.voters.latest
    partitions = image.topics["events"].partitions
    _same(
        "the voters, the vacant places, the removed nodes and the lost disks",
        (voters.ids, [*voters.vacant], voters.removed, set(voters.lost)),
        ([1], [2, 3, 4], (5,), {*map(directory_id, (2, 3, 6)), directory_id(3, 1)}),
    )
    _same("the brokers that are not fenced", [one.node_id for one in image.brokers.values() if not one.fenced], [])
    expected: object = [(-1, [], [1], [1]), (-1, [], [], [1]), (-1, [], [], [2]), *[(-1, [], [1], [1])] * 2]
    _same(
        "the replicas that may lead",
        [(one.leader, one.isr, one.elr, one.last_known_elr) for one in partitions],
        expected,
    )
    numbers = [log.end_offset, log.last_epoch - _LAST_EPOCH, image.next_producer_id]
    numbers += [
        epoch for one in partitions for epoch in (one.leader_epoch, one.partition_epoch, one.remote.unknown_below_epoch)
    ]
    if min(numbers) < _FAR:
        fail(f"a recovery continues with offsets, epochs or ids that may be used: {numbers}", Guarantee.UNIQUE_IDS)
