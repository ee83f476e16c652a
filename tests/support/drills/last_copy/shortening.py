"""The drill of the shortening: a played leader lacks records of a follower with a real log.

* The follower cuts records only if nothing says that they may be committed. Otherwise it disputes the leader, and keeps its log.
* It gives them up only after other commits, a comparison of its log, or an unclean election. Then exactly these records are set aside,
  as an error unless they are the uncommitted tail of a former leader.
* If the disk fails or the leader changes meanwhile, nothing is cut. In each case the follower fetches again, once.
* After each step, each record is in the log or durable in an entry. The broker hears of each entry.
* Before its log begins again, it sets aside all that any doubtful leader has lacked. It disputes a leader with an epoch that it has seen end.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.drills.last_copy.lazy import LazilySynced
from support.runtime import FakeRuntime
from tautolog.core.configs import effective
from tautolog.core.log import aside
from tautolog.core.log.log import Log
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.metadata.records import RegisterBrokerRecord
from tautolog.core.partition.cuts import AGAIN_MS, cut_aside
from tautolog.core.partition.folders import folder_of
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.shortening import Shortening
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.disk import Operation, SimDisk
from tautolog.sim.guarantees import Guarantee

_END: Final = 5
_EPOCH, _LEADER_EPOCH, _BROKER_EPOCH = 3, 9, 70
_SHARED_TO: Final = {
    (-1, 0): 0,
    (_EPOCH - 1, 4): 1,
    (_EPOCH, 2): 2,
    (_EPOCH, 4): 4,
    (_EPOCH, _END): _END,
    (_EPOCH + 1, 3): _END,
}
"""For the end of a leader's log: the offset from which it has surely lacked the records of the follower."""


def drill_shortening(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    runtime = LazilySynced(stream, {})
    runtime.metadata.image.apply(RegisterBrokerRecord(1, bytes(16), _BROKER_EPOCH, [], [], None))
    config = effective.log_config(runtime.config, {})
    for index in range(12):
        runtime.storage = SimDisk()
        log = Log(runtime.storage, folder_of("events", bytes(16), index), config, runtime.report, runtime.when_durable)
        log.open(runtime.now)
        partition, rolls_at = (
            Partition("events", bytes(16), index, log, node_id=1, report=runtime.report),
            stream.between(1, _END + 1),
        )
        for offset in range(_END):
            if offset == rolls_at:
                log.roll(runtime.now)
            epoch = _EPOCH if offset else _EPOCH - 1
            partition.append_fetched(
                build([(None, b"value")], timestamp=1, base_offset=offset, leader_epoch=epoch), runtime.now
            )
        if index > 9:
            _interrupt(runtime, stream, partition)
            continue
        for _ in range(4):
            if log.end_offset == _END:
                (_diverge if index > 2 else _begin_again)(runtime, stream, partition)


def _kept(disk: Storage) -> list[tuple[int, bool, list[int]]]:
    return [
        (one.first_offset, one.acknowledged, [batch.base_offset for batch, _ in aside.batches(disk, one)])
        for one in aside.entries(disk)
    ]


def _begin_again(runtime: FakeRuntime, stream: Stream, partition: Partition) -> None:
    log, disputes, fetches = partition.log, list[Partition](), list[bool]()
    reports: Any = SimpleNamespace(send=disputes.append)
    shortening, again = Shortening(runtime, runtime.metadata, reports), lambda: fetches.append(partition.cutting)
    for partition.leader_epoch in (_EPOCH - 1, _EPOCH):
        found = shortening.disputes_epoch(partition, again), len(disputes)
        expect(
            f"the dispute of the epoch {partition.leader_epoch}",
            found,
            (partition.leader_epoch < _EPOCH, 1),
            Guarantee.UNIQUE_IDS,
        )
    runtime.run(AGAIN_MS)
    ends = [stream.pick(list(_SHARED_TO)) for _ in range(2)]
    partition.doubts = Doubts(elections=[DoubtfulElection(_LEADER_EPOCH, *end, seemed_complete=True) for end in ends])
    first, partition.led = min(map(_SHARED_TO.__getitem__, ends)), stream.pick([(-1, 0), (_EPOCH, 0)])
    keeps = shortening.keeps_first(partition, again)
    runtime.run(100)
    expected = (
        (True, [(first, partition.led[0] < 0, list(range(first, _END)))], [False] * 2)
        if first < _END
        else (False, [], [False])
    )
    expect(
        f"what a log keeps before it begins again, after leaders with the ends {ends},",
        (keeps, _kept(runtime.storage), fetches),
        expected,
        Guarantee.LAST_COPY,
    )
    expect("the end of that log", log.end_offset, first, Guarantee.LAST_COPY)


def _interrupt(runtime: FakeRuntime, stream: Stream, partition: Partition) -> None:
    """The disk fails in the middle of the cut of a log that has a checkpoint at its end, or none."""
    log, disk, named = partition.log, runtime.storage, list[str]()
    assert isinstance(disk, SimDisk)
    log.integrity.watch.set_aside, log.high_watermark, offset = named.append, _END, stream.between(1, _END - 1)
    offset = stream.pick([offset, log.segments[-1].base_offset])
    if stream.below(3) == 0:
        log.prepare_close()
        disk.sync_all()
        log.close()
    operations: list[Operation] = ["truncate", "truncate", "remove", "rename", "replace"]
    disk.fail(stream.pick(operations), f"{log.folder}/*", after=stream.pick([0, 0, 1]))
    cut_aside(runtime, partition, offset, aside.Reason("the drill cuts them"), lambda: None)
    runtime.run(AGAIN_MS + 100)
    disk.heal()
    kept = {
        batch.base_offset for one in aside.entries(disk) if one.folder in named for batch, _ in aside.batches(disk, one)
    }
    found = sorted(kept.union(range(log.end_offset))), partition.cutting
    expect(
        "the records after an interrupted cut, and whether it goes on,",
        found,
        ([*range(_END)], False),
        Guarantee.LAST_COPY,
    )


def _finish_cut(runtime: FakeRuntime, disk: SimDisk, log: Log) -> None:
    """The copy of the rest of a segment must be durable in the step that cuts it. Whole segments are only renamed."""
    whole = [segment.base_offset for segment in log.segments]
    if runtime.run(AGAIN_MS + 100, lambda: log.end_offset < _END) and log.end_offset not in whole:
        durable = [offsets[:1] for _, _, offsets in _kept(disk.copy(durable=True))]
        expect(
            "the first durable record of the copy, when the log is cut,",
            durable,
            [[log.end_offset]],
            Guarantee.LAST_COPY,
        )


def _diverge(runtime: FakeRuntime, stream: Stream, partition: Partition) -> None:
    log, offset, disk = partition.log, stream.between(1, _END - 1), runtime.storage
    assert isinstance(disk, SimDisk)
    partition.leader, partition.leader_epoch, log.high_watermark = 2, _LEADER_EPOCH, offset + stream.pick([-1, 0, 0, 1])
    partition.led = stream.pick([(-1, 0), (_EPOCH, offset), (_EPOCH, offset), (_EPOCH, offset + 1), (_EPOCH - 1, 0)])
    log.integrity.watch.syncs_always = stream.below(2) == 0
    leader_committed, kind = (
        offset + stream.pick([-1, 0, 0, 1]),
        stream.pick(["clean", "shorter", "shorter", "between", "unclean"]),
    )
    election = DoubtfulElection(
        _LEADER_EPOCH - stream.pick([0, 0, 1]),
        _EPOCH + (kind == "between"),
        offset,
        leaders_between=kind == "between",
        trusted=[stream.between(1, 2)],
        seemed_complete=stream.below(3) > 0,
        after_crash=stream.below(2) == 0,
    )
    doubts = NO_DOUBTS if kind == "clean" else Doubts(elections=[election], heard=[_BROKER_EPOCH - stream.below(2)])
    # The first election gave the follower its records. The last one can add no doubt to the one before it.
    earlier, later = DoubtfulElection(_EPOCH, _EPOCH - 1, 1), election._replace(seemed_complete=True, after_crash=False)
    doubts = doubts._replace(elections=[earlier] if kind == "clean" else [earlier, election, later])
    partition.doubts = doubts._replace(unclean=election) if kind == "unclean" else doubts
    disputes, fetches = list[Partition](), list[bool]()
    reports: Any = SimpleNamespace(possible=stream.below(10) > 0, send=disputes.append)

    committed = log.high_watermark > offset
    compared = doubts.heard == [_BROKER_EPOCH] and election.leader_epoch == _LEADER_EPOCH
    yields = kind == "unclean" or leader_committed > offset or compared or not reports.possible
    action = "cut" if kind == "clean" and not committed else "set aside" if yields else "dispute"
    successor_has_all = election.seemed_complete and (log.integrity.watch.syncs_always or not election.after_crash)
    own_tail = partition.led == (_EPOCH, offset) and kind != "unclean" and successor_has_all
    is_error = committed or ((kind != "between" or 1 in election.trusted) and not own_tail)
    copies = all(segment.base_offset != offset for segment in log.segments)
    trouble = (
        stream.pick(["", "", "", "", "epoch", *["append", "rename", "late epoch"] * copies])
        if action == "set aside"
        else ""
    )
    what = f"a follower with the high watermark {log.high_watermark}, from offset {offset} on, when its leader has committed {leader_committed} after the election {kind!r} {trouble}"

    if trouble in {"append", "rename"}:
        disk.fail("append" if trouble == "append" else "rename", f"*{aside.COPYING}")
    named: list[str] = []
    log.integrity.watch.set_aside = named.append
    Shortening(runtime, runtime.metadata, reports).diverges(
        partition, offset, leader_committed, lambda: fetches.append(partition.cutting)
    )
    expect(f"whether the log is being cut by {what}", partition.cutting, action != "dispute", Guarantee.REPLICAS_AGREE)
    runtime.run(runtime.sync_ms * (trouble == "late epoch"))
    partition.leader_epoch += trouble.endswith("epoch")
    if action == "set aside":
        _finish_cut(runtime, disk, log)
    runtime.run(AGAIN_MS + 100)
    disk.heal()
    kept, folders = _kept(disk), {path.partition("/")[0] for path in disk.files()} - {log.folder}
    expect(f"the folders that are left by {what}", sorted(folders), named * len(kept), Guarantee.NO_SILENT_LOSS)
    expected = [(offset, is_error, list(range(offset, _END)))] * (action == "set aside" and not trouble)
    end_offset = _END if trouble or action == "dispute" else offset
    found = log.end_offset, kept, len(disputes)
    expect(
        f"the end, the set-aside records and the disputes of {what}",
        found,
        (end_offset, expected, action == "dispute"),
        Guarantee.LAST_COPY,
    )
    expect(f"whether the log is being cut at each next fetch of {what}", fetches, [False], Guarantee.PROGRESS)
    expect(f"the high watermark of {what}", log.high_watermark, min(log.high_watermark, end_offset), Guarantee.READS)
