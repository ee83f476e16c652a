"""The drill of the removals: a broker deletes records that are set aside, or the folder of a former replica, only with a proof.

* Records that are set aside go when the log has the same batches, committed and durable. If retention has removed those, they go only
  after clean elections. An operator can read all of them.
* The folder of a replica that was moved away goes if the leader has all its records, or if an in-sync replica had more that were never
  committed. Otherwise it is set aside from the first offset that the leader lacks, also after a restart and after errors of the leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.campaign.swarm.drills.expecting import expect
from tautolog.campaign.swarm.drills.parts.connected import Connected
from tautolog.core.configs import effective
from tautolog.core.log import aside
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.log.segment import LOG, file_name
from tautolog.core.metadata import data_version, records
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.partition.aside_records import LOOK_MS, AsideRecords
from tautolog.core.partition.commit_notes import CommitNotes
from tautolog.core.partition.folders import Folders, folder_of
from tautolog.core.partition.leftovers import Leftovers
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import CONTROLLERS, Answer, Call, Failure, FailureKind, Outcome
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as asking
from tautolog.protocol.records.record import build
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_TOPIC_ID: Final = bytes(range(16))
_EPOCH: Final = 9
_DOUBTS: Final = Doubts(elections=[DoubtfulElection(_EPOCH, 0, 1)])
_ENTRIES: Final = (
    "same",
    "first differs",
    "last differs",
    "uncommitted",
    "expired",
    "expired in doubt",
    "expired alone",
)


def _batch(offset: int, epoch: int, value: bytes = b"value") -> bytearray:
    return build([(None, value)], timestamp=1, base_offset=offset, leader_epoch=epoch)


class RemovalDrill:
    """One drill. It runs on broker 1, and broker 2 leads."""

    def __init__(self, stream: Stream) -> None:
        self._stream, self._runtime = stream, Connected(stream, {})
        runtime, image = self._runtime, self._runtime.metadata.image
        features = [records.SupportedFeature(data_version.FEATURE, 1, data_version.CURRENT)]
        image.apply(
            records.RegisterBrokerRecord(2, bytes(16), 1, [records.Endpoint(CONTROLLERS, "node-2", 1)], features, None)
        )
        image.apply(records.TopicRecord("events", _TOPIC_ID))
        self._config, folders = effective.log_config(runtime.config, {}), Folders(runtime)
        self._partitions: dict[TopicPartition, Partition] = {}
        self._aside = AsideRecords(runtime, runtime.metadata, folders, self._partitions)
        self._leftovers = Leftovers(
            runtime, runtime.metadata, folders, self._aside, Watch(), lambda _: self._config, CommitNotes(runtime), 1
        )
        self._leader, self._errors, runtime.callee = EpochCache(), 0, self._answer
        self._leader_end = 0

    def run(self) -> None:
        """Raises `CheckFailed`."""
        for kind in _ENTRIES:
            self._compare(kind)
        for _ in range(8):
            self._move_away()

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

    def _compare(self, kind: str) -> None:
        runtime, storage = self._runtime, self._runtime.storage
        partition = self._open(
            [1, 1, 1, 2],
            [1] if kind == "expired alone" else [2, 1],
            _DOUBTS if kind == "expired in doubt" else NO_DOUBTS,
        )
        log, other = partition.log, {"first differs": 1, "last differs": 2}.get(kind)
        self._partitions["events", partition.index], log.high_watermark = partition, 2 if kind == "uncommitted" else 4
        if kind.startswith("expired"):
            log.delete_before(3)
        folder = aside.new_folder(storage, log.folder, 1)
        data = b"".join(_batch(offset, 1, b"other" if offset == other else b"value") for offset in (1, 2))
        aside.describe(storage, folder, 1, 3, aside.Reason("a start has cut them", differs=False))
        storage.append(file_name(folder, 1, LOG), data)
        self._aside.start([folder])
        runtime.run(1)
        expect(
            "what an operator reads",
            self._aside.read(self._aside.entries[folder], 0, 0),
            (data, 1, 0, False),
            Guarantee.LAST_COPY,
        )
        runtime.sync_ms = LOOK_MS // 2
        runtime.run(LOOK_MS + 10)
        expect(
            "whether records stay until their copy is durable",
            folder in self._aside.entries,
            expected=True,
            guarantee=Guarantee.LAST_COPY,
        )  # a value
        runtime.run(3 * LOOK_MS)
        stays, entry = kind not in {"same", "expired"}, self._aside.entries.get(folder)
        found = entry is not None, bool(storage.list(folder))
        expect(
            f"whether records that are set aside stay, in the case {kind!r},",
            found,
            (stays, stays),
            Guarantee.LAST_COPY,
        )
        if entry is not None:
            is_error = kind in {"expired in doubt", "expired alone"}
            expect(
                f"whether they are an error, in the case {kind!r},",
                entry.acknowledged,
                is_error,
                Guarantee.NO_SILENT_LOSS,
            )
            expect("the stored description", aside.read_entry(storage, folder), entry, Guarantee.RESTORED)
            if kind == "uncommitted":
                log.high_watermark = 4
            else:
                self._aside.discard(folder)
            runtime.run(3 * LOOK_MS)
            expect("the files of records that are committed or discarded", storage.list(folder), [], Guarantee.PROGRESS)

    def _move_away(self) -> None:
        stream, runtime = self._stream, self._runtime
        own = sorted(stream.pick([1, 3, 5]) for _ in range(5))
        theirs = own[: stream.pick([1, 2, 3, 4, 5, 5])]
        theirs += sorted(theirs[-1] + stream.pick([1, 3]) for _ in range(stream.below(4)))
        self._leader, self._leader_end, self._errors = EpochCache(), len(theirs), stream.below(3)
        for offset, epoch in enumerate([*theirs, _EPOCH]):
            self._leader.assign(epoch, offset)
        in_doubt, in_sync, restarts = stream.below(4) == 0, stream.below(3) > 0, stream.below(4) == 0
        log, shared = (
            self._open(own, [2, 3], _DOUBTS if in_doubt else NO_DOUBTS).log,
            max(end for end in range(6) if own[:end] == theirs[:end]),
        )
        log.high_watermark = 0 if restarts else min(shared + stream.below(2), 5)
        log.abandon()
        self._leftovers.add(log.folder, None if restarts else log, in_sync=in_sync)
        runtime.run(3000)
        maybe_committed = in_doubt or log.high_watermark > shared
        stays = shared < 5 and (maybe_committed or restarts or not in_sync)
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

    def _answer(self, call: Call) -> Outcome:
        assert isinstance(call.body, asking.OffsetForLeaderEpochRequest)
        wanted, self._errors = call.body.topics[0].partitions[0], self._errors - 1
        if self._errors > 0:
            return Failure(FailureKind.RESET)
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER if self._errors == 0 else ErrorCode.NONE
        end = (-1, -1) if error else self._leader.end_offset_for(wanted.leader_epoch, self._leader_end)
        result = asking.OffsetForLeaderTopicResult("events", [asking.EpochEndOffset(error, wanted.partition, *end)])
        return Answer(4, asking.OffsetForLeaderEpochResponse(0, [result]))
