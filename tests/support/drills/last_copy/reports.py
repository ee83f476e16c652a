"""The drill of the reports: what a broker tells a played controller about its logs, and what it notes about its commits.

* Each log without a leader reaches each controller in each broker epoch, also after errors. It names a lost folder and a lost synced end.
* The only replica tells how far it is synced: after a sync, in each interval, and before a stop.
* The notes of a leader cover its commits after a short pause. After a power cut that may have taken some, none is used.
* No report is lost among many, or by a change while it is under way. A note is current or missing, also after a failed or torn write.
"""

from __future__ import annotations

from copy import copy
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, cast

from support.drills.expecting import expect
from support.drills.last_copy.lazy import LazilySynced
from tautolog.core.configs import effective
from tautolog.core.log.log import Log
from tautolog.core.metadata import data_version
from tautolog.core.metadata.doubts import NO_DOUBTS, Doubts, Loss, LostReplica
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import RegisterBrokerRecord, SupportedFeature
from tautolog.core.partition import commit_notes, synced_ends
from tautolog.core.partition.folders import folder_of
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.reports import AT_ONCE, MOST_EPOCHS, LogReports
from tautolog.core.runtime.node import Answer, Failure, FailureKind, Outcome
from tautolog.core.runtime.runtime import Then
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest, ReportLogsResponse
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_INTERVAL_MS: Final = 5000
_same = partial(expect, guarantee=Guarantee.NO_SILENT_LOSS)


class ReportDrill:
    """One drill. It runs on broker 1, and is its channel to the controller."""

    def __init__(self, stream: Stream) -> None:
        self._count = stream.pick([3, AT_ONCE + 1, 3, 3])
        self._stream, self._runtime = stream, LazilySynced(stream, {synced_ends.INTERVAL: _INTERVAL_MS})
        self._channel: Any = self
        self._controller_epoch = self._broker_epoch = self._errors = 0
        self._known: dict[int, ReportedLog] = {}
        self._loses = self._is_old = False
        self._register()

    def run(self) -> None:
        """Raises `CheckFailed`."""
        self._report_logs()
        self._report_synced_ends()
        self._note_commits()
        self._report_changes()
        self._report_many()

    def send(self, _key: int, _versions: tuple[int, int], body: ReportLogsRequest, then: Then) -> None:
        """See `ControllerChannel.send`."""
        if self._loses:
            self._loses = False
            return
        self._errors -= 1
        refusals: list[Outcome] = [
            Failure(FailureKind.TIMED_OUT),
            Answer(0, ReportLogsResponse(ErrorCode.KAFKA_STORAGE_ERROR)),
        ]
        if self._is_old:
            self._runtime.after(2, partial(then, Failure(FailureKind.UNSUPPORTED)))
        elif self._errors >= 0 or body.broker_epoch != self._broker_epoch:
            self._runtime.after(2, partial(then, self._stream.pick(refusals)))
        else:
            self._known |= {log.partition_index: log for log in body.logs}
            self._runtime.after(2, partial(then, Answer(0, ReportLogsResponse(0, self._controller_epoch))))

    def _register(self) -> None:
        self._broker_epoch += 1
        features = [SupportedFeature(data_version.FEATURE, 1, data_version.CURRENT)]
        self._runtime.metadata.image.apply(RegisterBrokerRecord(1, bytes(16), self._broker_epoch, [], features, None))

    def _open(self, index: int, replicas: list[int], written: int) -> Partition:
        runtime = self._runtime
        config = effective.log_config(runtime.config, {})
        log = Log(runtime.storage, folder_of("events", bytes(16), index), config, runtime.report, runtime.when_durable)
        log.open(runtime.now)
        partition = Partition("events", bytes(16), index, log, node_id=1, report=runtime.report)
        partition.replicas = replicas
        self._elect(partition, 1)
        for _ in range(written):
            self._write(partition)
        return partition

    def _write(self, partition: Partition) -> None:
        partition.append_internal([(None, b"value")], self._runtime.now)

    def _elect(self, partition: Partition, leader: int, doubts: Doubts = NO_DOUBTS) -> None:
        epoch, replicas = partition.leader_epoch + 1, partition.replicas
        state = PartitionImage(replicas, replicas * (leader > 0), leader, epoch, epoch, doubts=doubts)
        partition.update(state, self._runtime.now, frozenset())

    def _report_logs(self) -> None:
        runtime = self._runtime
        partitions = [self._open(at, *one) for at, one in enumerate([([1, 2], 2), ([1, 2], 0), ([1], 2), ([1], 2)])]
        partitions[1].was_in_sync = False
        reports = LogReports(runtime, self._channel, runtime.metadata, [partitions[1].log.folder], 1)
        for change in ("leader", "controller", "broker", "leader", "controller"):
            self._known, self._errors = {}, self._stream.below(3)
            if change == "controller":
                self._controller_epoch += 1
            elif change == "broker":
                self._register()
            for partition, synced_end in zip(partitions, (0, 0, 2, 3), strict=True):
                if change == "leader":
                    self._elect(partition, -1, Doubts(synced_by=1, synced_end=synced_end))
                    reports.placed(partition)
            _same("whether reports are pending", reports.pending, change == "leader")
            runtime.run(1500)
            found = {
                at: (
                    log.leader_epoch,
                    log.high_watermark,
                    log.end_offset,
                    len(log.epochs),
                    log.was_in_sync,
                    log.lost_end,
                )
                for at, log in self._known.items()
            }
            epoch = partitions[0].leader_epoch
            expected = {0: (epoch, 0, 2, 1, True, 0), 1: (epoch, 0, 0, 0, False, 1), 3: (epoch, 2, 2, 1, True, 3)}
            _same(f"what the controller knows after a change of the {change}", found, expected)
        self._elect(partitions[1], -1, Doubts(lost=[LostReplica(1, bytes(16))]))
        self._elect(partitions[0], 1, Doubts(losses=[Loss(2, bytes(16), 5, 2)]))
        for partition in partitions:
            reports.placed(partition)
        _same("the problems", [one.kind for one in runtime.problems.now()], ["replica-lost", "records-lost"])
        for leader in (1, -1):
            self._elect(partitions[1], leader)
            reports.placed(partitions[1])
        runtime.run(100)
        _same("the loss of a replica that has been in sync since", self._known[1].lost_end, 0)
        for partition in partitions:
            reports.removed(partition)

    def _report_synced_ends(self) -> None:
        runtime, self._known = self._runtime, {}
        alone, shared = self._open(4, [1], 1), self._open(5, [1, 2], 1)
        partitions = {("events", one.index): one for one in (alone, shared)}
        ends = synced_ends.SyncedEnds(runtime, self._channel, runtime.metadata, runtime.config, partitions, 1)
        stops: list[int] = []
        runtime.sync_ms = 300
        ends.leads(alone)
        runtime.run(250)
        _same("the ends that are reported before their sync", self._known, {})
        for end_offset, duration_ms in enumerate([500, _INTERVAL_MS, _INTERVAL_MS, 500], 1):
            if end_offset == 4:
                ends.before_stop(lambda: stops.append(self._known[4].end_offset))
            runtime.run(duration_ms)
            _same("the synced ends", {at: log.end_offset for at, log in self._known.items()}, {4: end_offset})
            self._write(alone)
        runtime.run(synced_ends.STOP_MS)
        _same("the synced end at each call that allows the stop", stops, [4])
        for runtime.sync_ms, self._errors in ((2 * synced_ends.STOP_MS, 0), (1, 1)):
            stops.clear()
            ends.before_stop(partial(stops.append, 0))
            runtime.run(synced_ends.STOP_MS)
            expect("the calls that allow a stop without the disk or the controller", len(stops), 1, Guarantee.PROGRESS)
        for runtime.sync_ms in (50, 1):
            self._write(alone)
            ends.before_stop(lambda: None)
            runtime.run(0)
        runtime.run(100)
        _same("the synced end after a round has overtaken another", self._known[4].end_offset, alone.log_end_offset)
        partitions.clear()
        runtime.run(_INTERVAL_MS)

    def _note_commits(self) -> None:
        runtime, notes = self._runtime, commit_notes.CommitNotes(self._runtime)
        partitions = [self._open(index, [1, 2], 0) for index in (6, 7)]
        folders = [one.log.folder for one in partitions]
        for partition in partitions:
            notes.note(partition)
        for _ in range(4):
            partition = self._stream.pick(partitions)
            for pause_ms in (self._stream.pick([1, 500]), commit_notes.PAUSE_MS + 10):
                self._write(partition)
                partition.acknowledged(2, 1, partition.log_end_offset, runtime.now_ms)
                runtime.run(pause_ms)
            later = commit_notes.CommitNotes(runtime)
            later.load(folders, complete=True)
            _same(
                "the notes after a restart",
                list(map(later.of, folders)),
                [(0, one.high_watermark) for one in partitions],
            )
        _same("whether the notes ask for a sync", runtime.optional_syncs > 0, expected=True)
        self._spoil_notes(notes, partitions)
        for complete in (False, True):
            later.load(folders, complete=complete)
            _same("the epoch of a note that may be out of date", later.of(folders[0])[0], -1)

    def _spoil_notes(self, notes: commit_notes.CommitNotes, partitions: list[Partition]) -> None:
        def loaded() -> list[tuple[int, int]]:
            later = commit_notes.CommitNotes(runtime)
            later.load([one.log.folder for one in partitions], complete=True)
            return [later.of(one.log.folder) for one in partitions]

        runtime, disk, (first, second) = self._runtime, self._runtime.storage, partitions
        assert isinstance(disk, SimDisk)
        for trouble in ("", "rot", "failed write", "", "failed write", "", "torn write"):
            if trouble == "failed write":
                disk.fail("append", commit_notes.FILE)
            self._write(first)  # an earlier leader may have committed it
            self._elect(first, 1)
            notes.note(first)
            runtime.run(commit_notes.PAUSE_MS + 10)
            if trouble == "torn write":
                disk.append(commit_notes.FILE, b"1234")
            elif trouble == "rot":
                disk.rot(commit_notes.FILE, 0)
            current = [(first.leader_epoch, first.log_end_offset), (0, second.high_watermark)]
            _same("the notes in the memory", [first.led, second.led], current)
            _same(
                f"the notes after the trouble {trouble!r}",
                loaded(),
                [(-1, 0)] * 2 if trouble in {"rot", "failed write"} else current,
            )

    def _report_changes(self) -> None:
        def reported(one: Partition, doubts: Doubts = NO_DOUBTS, duration_ms: int = 300) -> int | None:
            self._known = {}
            self._elect(one, -1, doubts)
            reports.placed(one)
            runtime.run(duration_ms)
            return next((log.lost_end for log in self._known.values() if log.leader_epoch == one.leader_epoch), None)

        runtime, alone, shared = self._runtime, self._open(8, [1], 2), self._open(9, [1, 2], 2)
        reports, self._errors = LogReports(runtime, self._channel, runtime.metadata, [], 1), 0
        _same(
            "the loss of an only replica that has its log again",
            reported(alone, Doubts(lost=[LostReplica(1, bytes(16), 2)])),
            0,
        )
        alone.log.lost_end.note(3)
        _same("the loss that a start has noted", reported(alone), 3)
        epoch = alone.leader_epoch + 1
        alone.update(PartitionImage([1], [2], 2, epoch, epoch), runtime.now, frozenset())
        reports.placed(alone)
        _same("the loss of a replica that has had a leader, but has not caught up", reported(alone), 3)
        self._elect(alone, 1)
        reports.placed(alone)
        alone.log.lost_end.note(set_aside_to=3)
        _same(
            "the loss of an only replica whose end is set aside",
            reported(alone, Doubts(synced_by=1, synced_end=3)),
            None,
        )
        self._elect(alone, -1, Doubts(synced_by=1, synced_end=4))
        alone.remote = cast("Any", SimpleNamespace(end_offset=4))
        reports.placed(alone)
        _same("whether an only replica misses records that the object store has", reports.pending, expected=False)
        self._loses = True
        reported(shared)
        reports.reload()
        runtime.run(300)
        _same("the reports after an exception has lost a request", list(self._known), [shared.index])
        _same("the reports of two epochs in a row", [reported(shared, duration_ms=1), reported(shared)], [0, 0])
        for _ in range(min(self._count, MOST_EPOCHS)):
            self._elect(shared, 1)
            self._write(shared)
        self._elect(shared, 1)
        reported(shared)
        _same("the last epoch with records", self._known[shared.index].epochs[-1].epoch, shared.leader_epoch - 2)
        for self._is_old in (True, False):
            _same(
                "the report to a controller that may be too old, and the wait for it,",
                (reported(shared), reports.pending),
                (None if self._is_old else 0, False),
            )
        shared.cutting = True
        _same("the report of a log that is being cut", reported(shared), None)
        shared.cutting = False
        runtime.run(300)
        _same("the reports after a cut", list(self._known), [shared.index])
        runtime.metadata.image.apply(RegisterBrokerRecord(2, bytes(16), 1, [], [], None))
        _same(
            "the report and the wait for it beside an older release", (reported(shared), reports.pending), (None, False)
        )
        del runtime.metadata.image.brokers[2]
        runtime.run(300)
        _same("the reports after an upgrade", list(self._known), [shared.index])
        for disputes in (False, True):
            self._known, self._controller_epoch = {}, self._controller_epoch + 1
            reports.send(shared)  # after an election, this report would depose the leader
            self._elect(shared, 2)
            reports.placed(shared)
            if disputes:
                reports.send(shared)
            _same("whether a broker waits for the report of a partition with a leader", reports.pending, expected=False)
            runtime.run(600)
            _same("the reports of a follower", list(self._known), [shared.index] * disputes)

    def _report_many(self) -> None:
        runtime, first, self._known = self._runtime, self._open(0xFFFF, [1], 0), {}
        partitions = {("events", index): copy(first) for index in range(self._count)}
        for (_, index), one in partitions.items():
            one.index = index
        ends = synced_ends.SyncedEnds(runtime, self._channel, runtime.metadata, runtime.config, partitions, 1)
        ends.leads(first)
        self._write(first)
        ends.leads(first)
        runtime.run(synced_ends.SOON_MS + 50)
        _same("the number of synced ends", len(self._known), self._count)
        reports, self._known = LogReports(runtime, self._channel, runtime.metadata, [], 1), {}
        for one in partitions.values():
            one.replicas, one.leader = [1, 2], -1
            reports.placed(one)
        runtime.run(50)
        _same(
            "the number of reports, and whether some are pending,",
            (len(self._known), reports.pending),
            (self._count, False),
        )
