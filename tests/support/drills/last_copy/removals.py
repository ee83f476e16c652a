"""The drill of the removals: a broker deletes the folder of a former replica only with a proof.

* The folder of a replica that was moved away goes if the leader has all its records, or if an in-sync replica had more that were never
  committed. Otherwise it is set aside from the first offset that the leader lacks, also after a restart and after errors of the leader.
* That is an error, unless the metadata or the notes of a former leader show that these records were not committed.
* Many folders without a leader hold up no other one.
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.configs import effective
from tautolog.core.log import aside
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.metadata import data_version, records
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.partition.aside_records import AsideRecords
from tautolog.core.partition.folders import Folders, folder_of
from tautolog.core.partition.leftovers import AT_ONCE, Leftovers
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import CONTROLLERS, Answer, Call, Failure, FailureKind, Outcome
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as asking
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_TOPIC_ID: Final = bytes(range(16))
_EPOCH: Final = 9
_DOUBTS: Final = Doubts(elections=[DoubtfulElection(_EPOCH, 0, 1, seemed_complete=True)])


def _batch(offset: int, epoch: int) -> bytearray:
    return build([(None, b"value")], timestamp=1, base_offset=offset, leader_epoch=epoch)


class RemovalDrill:
    """One drill. It runs on broker 1, and broker 2 leads."""

    def __init__(self, stream: Stream) -> None:
        self._has_many = stream.below(8) == 3
        self._stream, self._runtime = stream, FakeRuntime(stream, {})
        runtime, image = self._runtime, self._runtime.metadata.image
        features = [records.SupportedFeature(data_version.FEATURE, 1, data_version.CURRENT)]
        image.apply(
            records.RegisterBrokerRecord(2, bytes(16), 1, [records.Endpoint(CONTROLLERS, "node-2", 1)], features, None)
        )
        image.apply(records.TopicRecord("events", _TOPIC_ID))
        self._config, folders = effective.log_config(runtime.config, {}), Folders(runtime)
        self._note = -1, 0
        notes: Any = SimpleNamespace(of=lambda _: self._note, forget=lambda _: None)
        self._aside = AsideRecords(runtime, runtime.metadata, folders, {})
        self._leftovers = Leftovers(
            runtime, runtime.metadata, folders, self._aside, Watch(), lambda _: self._config, notes, 1
        )
        self._leader, self._errors, runtime.callee = EpochCache(), 0, self._answer
        self._leader_end = 0

    def run(self) -> None:
        """Raises `CheckFailed`."""
        for _ in range(14):
            self._move_away()
        self._compacted()
        self._return_while_read()
        if self._has_many:
            self._many()

    def _open(self, epochs: Sequence[int], replicas: list[int], doubts: Doubts) -> Partition:
        runtime, image = self._runtime, self._runtime.metadata.image
        index = image.partition_count
        image.apply(records.PartitionRecord(index, _TOPIC_ID, replicas, replicas, 2, _EPOCH, 0))
        image.apply(records.PartitionDoubtsRecord(_TOPIC_ID, index, doubts))
        log = Log(
            runtime.storage, folder_of("events", _TOPIC_ID, index), self._config, runtime.report, runtime.when_durable
        )
        log.open(runtime.now)
        partition = Partition("events", _TOPIC_ID, index, log, node_id=1, report=runtime.report)
        partition.update(image.topics["events"].partitions[index], runtime.now, frozenset())
        partition.append_fetched(b"".join(_batch(*one) for one in enumerate(epochs)), runtime.now)
        return partition

    def _move_away(self) -> None:
        stream, runtime = self._stream, self._runtime
        own = sorted(stream.pick([1, 3, 5]) for _ in range(5))
        theirs = own[: stream.pick([1, 2, 3, 4, 5, 5])]
        theirs += sorted(theirs[-1] + stream.pick([1, 3]) for _ in range(stream.below(4)))
        self._lead(theirs)
        alone = stream.below(3) == 0
        in_doubt, in_sync, restarts = stream.below(3) == 0, stream.below(3) > 0, stream.below(4) == 0
        log, shared = (
            self._open(own, [2] if alone else [2, 3], _DOUBTS if in_doubt else NO_DOUBTS).log,
            max(end for end in range(6) if own[:end] == theirs[:end]),
        )
        log.high_watermark = 0 if restarts else min(shared + stream.below(2), 5)
        self._note = stream.pick([(-1, 0), (own[-1], shared), (own[-1], shared + 1)])
        log.abandon()
        if restarts and isinstance(runtime.storage, SimDisk):
            runtime.storage.fail("read", f"{log.folder}/*")
        self._leftovers.add(log.folder, None if restarts else log, in_sync=in_sync)
        runtime.run(3000)
        in_sync, committed = in_sync and not restarts, log.high_watermark > shared
        stays = shared < 5 and (in_doubt or committed or not in_sync)
        maybe_committed = committed or ((in_doubt or alone) and self._note != (own[-1], shared))
        entry = self._aside.entries.get(log.folder)
        found = bool(runtime.storage.list(log.folder)), entry and (entry.first_offset, entry.acknowledged)
        what = f"whether a former replica with the epochs {own} stays, and what it sets aside, when the leader has {theirs},"
        expect(what, found, (True, (shared, maybe_committed)) if stays else (False, None), Guarantee.LAST_COPY)
        self._leftovers.remove(log.folder)
        expect(
            "the entry of a folder that is in use again",
            self._aside.entries.get(log.folder),
            None,
            Guarantee.NO_OPERATOR,
        )

    def _lead(self, epochs: list[int]) -> None:
        self._leader, self._leader_end, self._errors = EpochCache(), len(epochs), self._stream.below(3)
        for offset, epoch in enumerate([*epochs, _EPOCH]):
            self._leader.assign(epoch, offset)

    def _compacted(self) -> None:
        """The leader has copied a compacted log, so it does not know the last epoch."""
        log = self._open([1, 3], [2, 3], NO_DOUBTS).log
        log.config = effective.log_config(self._runtime.config, {"cleanup.policy": "compact"})
        self._lead([1, 1])
        self._leftovers.add(log.folder, log)
        self._runtime.run(1000)
        expect(
            "the files of a compacted log that its leader has",
            self._runtime.storage.list(log.folder),
            [],
            Guarantee.NO_OPERATOR,
        )

    def _return_while_read(self) -> None:
        runtime, folder, limits = self._runtime, self._open([1, 1], [2, 3], NO_DOUBTS).log.folder, self._runtime.limits
        runtime.timers.limits, runtime.answer_ms = NodeLimits(slice_cost=1), 100
        for slices in range(1, 4):
            self._leftovers.add(folder)
            runtime.run(slices)
            self._leftovers.remove(folder)
            runtime.run(1000)
            expect(
                "the segments of a replica that returns while it is read",
                len(aside.files(runtime.storage, folder)),
                1,
                Guarantee.LAST_COPY,
            )
        runtime.timers.limits, runtime.answer_ms = limits, 1

    def _many(self) -> None:
        image, log = self._runtime.metadata.image, self._open([1], [2, 3], NO_DOUBTS).log
        for index in range(image.partition_count, image.partition_count + AT_ONCE):
            image.apply(records.PartitionRecord(index, _TOPIC_ID, [3], [], -1, _EPOCH, 0))
            self._leftovers.add(folder_of("events", _TOPIC_ID, index), log)
        self._leftovers.add(log.folder, log)
        self._runtime.run(500)
        expect(
            "the files of a folder behind many without a leader",
            self._runtime.storage.list(log.folder),
            [],
            Guarantee.PROGRESS,
        )

    def _answer(self, call: Call) -> Outcome:
        assert isinstance(call.body, asking.OffsetForLeaderEpochRequest)
        wanted, self._errors = call.body.topics[0].partitions[0], self._errors - 1
        if self._errors > 0:
            return Failure(FailureKind.RESET)
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER if self._errors == 0 else ErrorCode.NONE
        end = (-1, -1) if error else self._leader.end_offset_for(wanted.leader_epoch, self._leader_end)
        result = asking.OffsetForLeaderTopicResult("events", [asking.EpochEndOffset(error, wanted.partition, *end)])
        return Answer(4, asking.OffsetForLeaderEpochResponse(0, [result]))
