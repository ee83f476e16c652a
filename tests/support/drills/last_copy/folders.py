"""The drill of the folders: the replicas of one broker move away and back, are deleted and reloaded, and the broker restarts.

* A folder stays until its topic is deleted or its leader has its records. Then it goes, also after a restart, and leaves nothing behind.
* If the metadata does not know a folder, or the leader lacks its records, the problems name it. It is used again when its replica returns.
* A log that cannot be opened is tried again, each time. A leader does not go on in its epoch with a log that has become shorter,
  but reports the loss.
"""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import attrs

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.log import aside
from tautolog.core.metadata import data_version, records
from tautolog.core.metadata.doubts import DoubtfulElection
from tautolog.core.metadata.image import Image
from tautolog.core.partition.folders import folder_of
from tautolog.core.partition.replicas import OPEN_AGAIN_MS, Replicas
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import CONTROLLERS, Answer, Call, Outcome
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import offset_for_leader_epoch as asking
from tautolog.protocol.messages.report_logs import ReportLogsRequest
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_REST_MS: Final = 500
_same = partial(expect, guarantee=Guarantee.LAST_COPY)


@attrs.define
class _Topic:
    """It has one partition. `leader` is empty while it is on broker 1, or says what the next leader knows of its records."""

    name: str
    topic_id: bytes
    end_offset: int = 0
    leader: str = ""

    @property
    def folder(self) -> str:
        return folder_of(self.name, self.topic_id, 0)


class FolderDrill:
    """One drill. It runs on broker 1."""

    def __init__(self, stream: Stream) -> None:
        self._limits = NodeLimits(slice_cost=stream.pick([10_000, 60]))
        self._stream, self._disk, self._image = stream, SimDisk(), Image()
        self._topics: dict[str, _Topic] = {}
        features = [records.SupportedFeature(data_version.FEATURE, 1, data_version.CURRENT)]
        self._image.apply(
            records.RegisterBrokerRecord(2, bytes(16), 1, [records.Endpoint(CONTROLLERS, "node-2", 1)], features, None)
        )
        self._image.apply(records.RegisterBrokerRecord(1, bytes(16), 2, [], features, None))
        self._start(self._image)

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream = self._stream
        for name in "abc":
            self._create(name)
        self._return_early(self._topics["a"])
        for _ in range(8):
            self._rest()
            if is_down := stream.below(4) == 0:
                self._end()
            for topic in stream.some(list(self._topics.values()), 600_000):
                stream.pick([self._move, self._move, self._move, self._replace])(topic)
            if is_down or stream.below(5) == 0:
                self._end()
                self._start(self._image)
        self._rest()
        self._forget()
        self._reload()
        self._leave_behind()

    # the broker

    def _start(self, image: Image, *, kept_data: bool = True) -> None:
        self._runtime = runtime = FakeRuntime(self._stream, {})
        runtime.storage, runtime.metadata.image, runtime.timers.limits = self._disk, image, self._limits
        runtime.callee, runtime.answer_ms, self._is_up = self._answer, 20, True
        self._sent: list[object] = []
        played: Any = SimpleNamespace(send=lambda _key, _versions, body, *_, **__: self._sent.append(body))
        self._replicas = Replicas(runtime, runtime.metadata, runtime.config, played, played, node_id=1)
        self._replicas.watch.kept_data = kept_data
        runtime.metadata.subscribe(self._replicas.changed)
        runtime.metadata.publish()

    def _end(self) -> None:
        if self._is_up and self._stream.below(2):
            self._replicas.close()
        self._disk.close()
        self._is_up = False

    def _apply(self, record: records.MetadataRecord) -> None:
        if self._is_up:
            self._runtime.metadata.apply([record], 0)
            self._runtime.run(self._stream.pick([0, 0, 3]))
        else:
            self._image.apply(record)

    def _answer(self, call: Call) -> Outcome | None:
        if not isinstance(call.body, asking.OffsetForLeaderEpochRequest):
            return None
        results = []
        for asked in call.body.topics:
            topic = self._topics[asked.topic]
            error, end_offset = (
                ErrorCode.NOT_LEADER_OR_FOLLOWER * (topic.leader == "nothing"),
                topic.end_offset - (topic.leader == "less"),
            )
            results.append(
                asking.OffsetForLeaderTopicResult(
                    topic.name, [asking.EpochEndOffset(error, 0, asked.partitions[0].leader_epoch, end_offset)]
                )
            )
        return Answer(4, asking.OffsetForLeaderEpochResponse(0, results))

    # events

    def _create(self, name: str) -> None:
        topic = self._topics[name] = _Topic(
            name, (len(self._image.by_id) + len(self._image.deleted_topics) + 1).to_bytes(16)
        )
        self._apply(records.TopicRecord(name, topic.topic_id))
        self._apply(records.PartitionRecord(0, topic.topic_id, [1], [1], 1, 0, 0))

    def _replace(self, topic: _Topic) -> None:
        self._apply(records.RemoveTopicRecord(topic.topic_id))
        self._create(topic.name)

    def _place(self, topic: _Topic, *replicas: int) -> None:
        self._apply(records.PartitionChangeRecord(0, topic.topic_id, replicas[0], [*replicas], [*replicas]))

    def _move(self, topic: _Topic) -> None:
        """It may return at once, before the answer of the leader."""
        leader = self._stream.pick(["", "all"] if topic.leader else ["", "nothing", "less", "all"])
        topic.leader = leader or "nothing"  # an answer to an earlier question may come meanwhile
        self._place(topic, 2)
        topic.leader = leader
        if not leader:
            self._place(topic, 1)

    def _return_early(self, topic: _Topic) -> None:
        """An empty replica returns and gets a record, while the deletion of its folder still waits for a slice."""
        runtime = self._runtime
        runtime.run(_REST_MS)
        runtime.slices.start("other work", (self._limits.slice_cost for _ in range(2)))
        for node_id in (2, 1):
            runtime.metadata.apply([records.PartitionChangeRecord(0, topic.topic_id, node_id, [node_id], [node_id])], 0)
        if (partition := self._replicas.open_now(topic.name, 0)) is not None:
            partition.append_internal([(None, b"value")], runtime.now)
            topic.end_offset += 1
        self._check([])

    # checks

    def _check(self, named: list[str]) -> None:
        self._runtime.run(_REST_MS)
        folders = [name[:-1] for name in self._disk.list("") if name.endswith("/") and self._disk.list(name[:-1])]
        empty = {one.folder for one in self._topics.values() if not one.end_offset and one.leader != "all"}
        expected = [one.folder for one in self._topics.values() if one.end_offset]
        _same(f"the folders of {[*self._topics.values()]}", [one for one in folders if one not in empty], expected)
        found = sorted(
            key[0] for one in self._runtime.problems.now() if one.kind == "records-set-aside" for key in one.partitions
        )
        expect(
            f"the topics with records that are set aside, of {[*self._topics.values()]},",
            found,
            named,
            Guarantee.NO_SILENT_LOSS,
        )

    def _rest(self) -> None:
        self._runtime.run(_REST_MS)
        for topic in self._topics.values():
            topic.end_offset *= topic.leader != "all"
            partition = self._replicas.get(topic.name, 0)
            _same(
                f"the end of the open log of {topic}",
                partition and partition.log_end_offset,
                None if topic.leader else topic.end_offset,
            )
            if partition is not None:
                partition.append_internal([(None, b"value")], self._runtime.now)
                topic.end_offset += 1
        self._check([one.name for one in self._topics.values() if one.leader == "less"])

    def _forget(self) -> None:
        """One start has metadata from before all topics."""
        self._end()
        self._start(Image())
        self._check([one.name for one in self._topics.values() if one.end_offset])
        self._end()
        self._start(self._image)
        self._replace(self._topics["a"])
        self._rest()

    def _reload(self) -> None:
        def expect_log(when: str, duration_ms: int, expected: tuple[int, int] | None) -> None:
            self._runtime.run(duration_ms)
            one = self._replicas.get("a", 0)
            found = one and (one.high_watermark, one.log_end_offset), bool(self._replicas.set_aside)
            expect(
                f"the offsets of a log {when}, and whether it is set aside,",
                found,
                (expected, not expected),
                Guarantee.RESTORED,
            )

        topic, key = self._topics["a"], ("a", 0)
        for _ in range(2):
            self._disk.fail("read", f"{topic.folder}/*", times=99)
            self._replicas.reload(self._replicas.partitions[key])
            expect_log("that cannot be read", _REST_MS, None)
            self._disk.heal()
            expect_log("that can be read again", OPEN_AGAIN_MS, (1, 1))
        self._place(topic, 1, 2)
        partition = self._replicas.partitions[key]
        path, size = partition.log.segments[-1].log_path, partition.log.size_bytes
        partition.append_internal([(None, b"value")], self._runtime.now)
        self._replicas.reload(partition)
        expect_log("after a reload", _REST_MS, (1, 2))
        self._disk.truncate(path, size)
        self._replicas.reload(partition)
        expect_log("that has lost records of its leader's epoch", _REST_MS, (1, 1))
        partition = self._replicas.partitions[key]
        _same("whether its broker goes on leading in that epoch", partition.leads, expected=False)
        logs = [log for body in self._sent if isinstance(body, ReportLogsRequest) for log in body.logs]
        _same("the lost end that it reports", {log.lost_end for log in logs if log.lost_end}, {2})
        self._sent.clear()
        election = DoubtfulElection(partition.leader_epoch + 1, 0, 1)
        self._apply(records.PartitionDoubtsRecord(topic.topic_id, 0, partition.doubts.after(election, [])))
        self._place(topic, 1)
        expect_log("in the next epoch", _REST_MS, (1, 1))
        logs = [log for body in self._sent if isinstance(body, ReportLogsRequest) for log in body.logs]
        _same(
            "the synced end that a new only replica tells",
            {log.end_offset for log in logs if log.topic_id == topic.topic_id},
            {1},
        )
        for kept_data, note in ((True, (1, 1)), (False, (-1, 0))):
            self._end()
            self._start(self._image, kept_data=kept_data)
            self._runtime.run(_REST_MS)
            _same("the note of a former leader after a restart", self._replicas.partitions[key].led, note)

    def _leave_behind(self) -> None:
        """A follower loses one of two uncommitted records, and is moved away out of sync. Another log loses all its files."""
        for topic in list(self._topics.values()):
            self._replace(topic)
        self._rest()
        moved, emptied, cut = self._topics.values()
        self._place(moved, 1, 2)
        partition = self._replicas.partitions["a", 0]
        for _ in range(2):
            size = partition.log.size_bytes
            partition.append_internal([(None, b"value")], self._runtime.now)
        self._apply(records.PartitionChangeRecord(0, moved.topic_id, 2, [2]))
        self._disk.truncate(partition.log.segments[-1].log_path, size)
        self._replicas.reload(partition)
        _same("whether a follower that has lost records vouches for its log", partition.was_in_sync, expected=False)
        moved.leader, moved.end_offset = "less", 2
        self._place(moved, 2, 3)
        self._check([])
        self._replicas.close()
        self._disk.sync_all()
        self._disk.remove(*aside.files(self._disk, emptied.folder))
        self._disk.rename(cut.folder, entry := aside.new_folder(self._disk, cut.folder, 1))
        self._disk.close()
        self._start(Image())
        self._runtime.run(_REST_MS)
        _same(
            "the folders that a start without metadata names",
            sorted(self._replicas.aside.entries),
            [moved.folder, emptied.folder, entry],
        )
