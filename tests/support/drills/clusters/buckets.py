"""The drill of the bucket: one broker meets one rare event of tiered storage, such as a lost claim, a lost object or lost metadata.

No record leaves the disk unless the store has it, and no object goes that may be needed. Each trouble is reported, and the report ends
with its cause. Afterwards the uploads and the deletions catch up, and a consumer gets all records.

The drills in `remote` have many more such events. This one shows that requests, configs and a real start reach the same code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from support.checked_cluster import CheckedCluster
from support.drills.clusters.writer import Writer
from support.drills.expecting import expect, fail
from tautolog.core.configs.definitions import Resource
from tautolog.core.log import aside
from tautolog.core.metadata.records import PartitionChangeRecord, RemoteLogRecord
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import claims, damage, keys, restores
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import StoreOutcome
from tautolog.invariants.log.tiering import objects_of
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.record import Record
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.object_store import URL
from tautolog.sim.stepped.cluster import SteppedProcess

_TOPIC: Final = "events"
_TIERED: Final = {"remote.storage.enable": "true", "internal.segment.bytes": "1024", "retention.ms": "-1"}
_LOCAL: Final = "local.retention.bytes"
_INTERVAL_MS: Final = 1000
_DELAY_MS: Final = 6000


class BucketDrill(CheckedCluster):
    """One drill. It has none of the costly checks of `swarm`, so that a seed can have several."""

    def __init__(self, stream: Stream) -> None:
        scripts: list[Callable[[], None]] = [self._lose_claim, self._lose_object, self._restore, self._search]
        scripts += [self._lose_marker, self._lose_records, self._lose_metadata, self._delay_uploads]
        self._script = stream.pick(scripts)
        settings = {"remote.storage.url": URL, "remote.log.manager.task.interval.ms": _INTERVAL_MS}
        super().__init__(stream, [1], settings, checked=False, look_ms=60_000)
        self._writer = Writer(self, _TOPIC)
        self._expected: set[str] = set()
        """The problems that only an operator can end."""
        self._held: list[Callable[[], None]] | None = None
        """While it is a list, the store is silent, and the requests wait here."""

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops the broker."""
        self.start()
        self.create(_TOPIC, [[1]], _TIERED | {_LOCAL: 0})
        self._write(3)
        self._catch_up()
        self._script()
        self._write(1)
        self._catch_up()
        offsets, start = self._writer.read_all(), self._partition.log_start_offset
        lost = [one for one in self._writer.acknowledged if one >= start and one not in offsets]
        expect("the list of unreadable offsets", lost, [], Guarantee.REMOTE_RECORDS)

    def call_store(self, sender: SteppedProcess, call: StoreCall, answer: Callable[[StoreOutcome], None]) -> None:
        """See `SteppedCluster.call_store`."""
        if self._held is None:
            super().call_store(sender, call, answer)
        else:
            self._held.append(lambda: self.call_store(sender, call, answer))

    @property
    def _partition(self) -> Partition:
        partition = self.leading(self._writer.topic)
        assert partition is not None
        return partition

    @property
    def _folder(self) -> str:
        return keys.partition_folder(self.cluster_id, self._writer.topic, self._partition.topic_id, 0)

    def _write(self, segments: int) -> None:
        for _ in range(segments):
            end = self._partition.log.end_offset
            while not (found := self._partition.log.segments) or found[-1].base_offset <= end:
                expect("the error of a write", self._writer.write(), 0, Guarantee.PROGRESS)

    def _configure(self, configs: dict[str, object]) -> None:
        (result,) = self.admin(requests.alter_configs(_TOPIC, configs)).responses
        expect(f"the refusal of {configs}", result.error_code and result.error_message, 0, Guarantee.ADMIN_CHANGES)

    def _catch_up(self, within_ms: int = 15_000) -> None:
        def unfinished() -> Iterator[str]:
            yield from self.unsettled()
            log, remote = self._partition.log, self._partition.remote
            if remote.end_offset < log.segments[-1].base_offset:
                yield f"the records from offset {remote.end_offset} on are not uploaded"
            if any(keys.published_key(self._folder, one) not in self.store.data for one in remote.segments):
                yield "a remote segment has no mark"
            if any(key not in self.store.data for one in remote.segments for key in objects_of(self._folder, one)):
                yield "a remote segment lacks an object"
            if not log.config.local.retention_bytes and len(log.segments) > 1:
                yield f"the copied segment at offset {log.start_offset} stays on the disk"
            yield from (f"the broker reports {kind}" for kind in sorted(self.problems() - self._expected))

        self.wait(unfinished, within_ms)

    def _reported(self, text: str, within_ms: int = 8000) -> None:
        def texts() -> str:
            return " ".join(f"{one.kind} {one.text}" for one in self.up[1].node.problems.now())

        self.wait(lambda: [] if text in texts() else [f"health does not say: {text}"], within_ms)

    # the claim

    def _lose_claim(self) -> None:
        data = self.store.data
        (key,) = self.store.keys(claims.folder(self.cluster_id))
        own = data.pop(key)
        if self.stream.below(2):
            data[key] = own.replace(b'"holder": "', b'"holder": "00')
        self._reported(claims.READ_ONLY)
        before = dict(data), self._partition.log.start_offset
        self._write(1)
        self.run(2 * _INTERVAL_MS)
        if (data, self._partition.log.start_offset) != before:
            fail("a broker without the claim changes the store, or deletes records", Guarantee.LAST_COPY)
        if self.stream.below(2):
            data[key] = own
        else:
            self.admin(requests.alter_configs("", {claims.ADOPT: "true"}, Resource.BROKER))

    # objects

    def _lose_object(self) -> None:
        """One wrong read is no damage. A second one is, until the object is back or its records are deleted."""
        data, segment = self.store.data, self._partition.remote.segments[0]
        key = self.stream.pick([keys.part_key(self._folder, segment, 0), keys.index_key(self._folder, segment)])
        content = data.pop(key)
        if self.stream.below(2):
            data[key] = content[:30] + bytes([content[30] ^ 1]) + content[31:]
        part, found = self.read(_TOPIC, 0, 0)
        expected = ErrorCode.KAFKA_STORAGE_ERROR, 0
        expect("a read of a damaged object", (part.error_code, len(found)), expected, Guarantee.READS)
        lasts = self.stream.below(4) > 0
        if lasts:
            self._reported(key)
        if lasts and self.stream.below(2):
            self.ask(1, requests.delete_records(_TOPIC, segment.end_offset), 2)
        else:
            data[key] = content
            self.run(0 if lasts else damage.AGAIN_MS[0] + 100)
            expect("whether damage is reported", bool(self.said("cannot read the")), lasts, Guarantee.DESCRIPTIONS)
            self._catch_up(damage.AGAIN_MS[1] + 1000)

    # metadata

    def _lose_metadata(self) -> None:
        """As after `tautolog recover`, the cluster has forgotten segments that are no longer on the disk."""
        partition = self._partition
        topic_id, segments = partition.topic_id, list(partition.remote.segments)
        known = segments[: self.stream.below(len(segments))]
        records = [PartitionChangeRecord(0, topic_id, 1), RemoteLogRecord(topic_id, 0, -1, [])]
        records.append(RemoteLogRecord(topic_id, 0, 0 if known else -1, known, 0, partition.leader_epoch + 1))
        self.up[1].node.controller.write(records)
        self.run(50)
        self._catch_up()
        expect("the remote segments", self._partition.remote.segments, segments, Guarantee.LAST_COPY)

    def _restore(self) -> None:
        """A topic is created from copies of the objects, but not from a list that does not fit."""
        old, data, topic_id = self._partition, self.store.data, self.stream.uuid()
        segments, end = old.remote.segments, old.remote.end_offset
        start, folder = self.stream.below(segments[0].end_offset), keys.topic_folder(self.cluster_id, "new", topic_id)
        data |= {key.replace(self._folder, f"{folder}/0"): data[key] for key in self.store.keys(self._folder)}
        whole = RemoteLog(start, segments)
        good, configs = restores.encode_list(topic_id, [whole]), _TIERED | {restores.CONFIG: topic_id.hex()}

        def create(content: bytes, name: str = "new", *, validate_only: bool = False) -> tuple[int, bool]:
            data[f"{folder}/{restores.LIST}"] = content
            (result,) = self.admin(requests.create_topic(name, 1, configs, validate_only=validate_only)).topics
            return result.error_code, name in self.image.topics

        wrong = [RemoteLog(0, [segments[0], *segments[2:]])], [RemoteLog(0, segments[1:])], [whole, whole]
        bad = [restores.encode_list(topic_id, logs) for logs in wrong]
        for content in (*bad, restores.encode_list(old.topic_id, [whole]), good[:-1] + bytes([good[-1] ^ 1])):
            refused = ErrorCode.KAFKA_STORAGE_ERROR, False
            expect("a restore from a wrong list", create(content), refused, Guarantee.ADMIN_CHANGES)
        found = [create(good, validate_only=True), create(good), create(good), create(good, "other")]
        expected = [(0, False), (0, True), (0, True), (ErrorCode.INCONSISTENT_TOPIC_ID, False)]
        expect("a validation, a restore, a retry and a used id", found, expected, Guarantee.ADMIN_CHANGES)
        self._refuse_restores(old.topic_id)
        # The restored log knows the producer, so one that began again with its id would seem to repeat old batches.
        writer, has_gap = self._writer, max(self._writer.acknowledged) >= end
        writer.topic, writer.acknowledged = "new", {at: one for at, one in writer.acknowledged.items() if at < end}
        self.wait(self.unsettled)
        new = self._partition
        offsets = new.log_start_offset, new.log_end_offset, new.leader_epoch > old.leader_epoch
        expect("the restored offsets, and whether the epoch is new", offsets, (start, end, True), Guarantee.RESTORED)
        error = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER if has_gap else ErrorCode.NONE
        expect("the error of the first write after a restore", writer.write(), error, Guarantee.RESTORED)

    def _refuse_restores(self, removed: bytes) -> None:
        """The removal of a deleted topic would take the restored objects, and a topic without tiered storage could not read them."""
        self.admin(requests.delete_topic(_TOPIC))
        for configs, error in (
            (_TIERED | {restores.CONFIG: removed.hex()}, ErrorCode.INCONSISTENT_TOPIC_ID),
            ({restores.CONFIG: self.stream.uuid().hex()}, ErrorCode.INVALID_CONFIG),
        ):
            (result,) = self.admin(requests.create_topic("other", 1, configs)).topics
            expect(f"the error of a restore with {configs}", result.error_code, error, Guarantee.ADMIN_CHANGES)

    def _next_epoch(self) -> None:
        self.up[1].node.controller.write([PartitionChangeRecord(0, self._partition.topic_id, 1)])
        self.run(200)

    # a leader with an old log, as after an unclean election

    def _copy_log(self) -> Callable[[], None]:
        """Return a function that starts the broker again with the files that its log has now."""
        process, folder, end = self.processes[1], self._partition.log.folder, self._partition.log_end_offset
        disk = process.disk

        def paths() -> list[str]:
            return [f"{folder}/{name}" for name in disk.list(folder)]

        files = {path: bytes(disk.read(path, 0, disk.size(path))) for path in paths()}

        def go_back() -> None:
            kept = max(end, self._partition.remote.end_offset)
            process.stop()
            disk.open()
            for path in paths():
                disk.remove(path)
            for path, content in files.items():
                disk.append(path, content)
            disk.sync_all()
            disk.close()
            self.start()
            self.wait(self.unsettled)
            self._writer.acknowledged = {at: one for at, one in self._writer.acknowledged.items() if at < kept}

        return go_back

    def _lose_marker(self) -> None:
        """No coordinator sends the marker again, so the leader takes the decision from the remote index."""
        self.admin(FindCoordinatorRequest(_TOPIC, 1, [_TOPIC]))
        self.run(300)
        begun, first = self.ask(1, InitProducerIdRequest(_TOPIC, 60_000), 4), self._partition.log_end_offset
        producer = {"producer_id": begun.producer_id, "producer_epoch": begun.producer_epoch, "base_sequence": 0}
        self.write(_TOPIC, 0, [Record(0, self.instant().wall_ms, None, b"")], 12, transactional=True, **producer)
        self._write(1)
        go_back, commits = self._copy_log(), self.stream.below(2) == 0
        self.ask(1, EndTxnRequest(_TOPIC, begun.producer_id, begun.producer_epoch, commits), 5)
        self._catch_up()
        go_back()
        partition = self._partition
        expect("the stable offset", partition.last_stable_offset, partition.log_end_offset, Guarantee.PROGRESS)
        aborted = partition.log.producers.aborted_between(first, partition.log_end_offset)
        expect("whether the transaction is committed", not aborted, commits, Guarantee.ATOMIC_TRANSACTIONS)

    def _lose_records(self) -> None:
        """The leader continues at the remote end. It sets its old records aside if the store lacks their copy."""
        go_back, data, first = self._copy_log(), self.store.data, self._partition.log.start_offset
        self._write(2)
        self._catch_up()
        end, segment = self._partition.remote.end_offset, self._partition.remote.segment_at(first)
        assert segment is not None
        lost = {key: data.pop(key) for key in [keys.part_key(self._folder, segment, 0)][: self.stream.below(2)]}
        go_back()
        data |= lost
        expect("the end of the log", self._partition.log_end_offset, end, Guarantee.OFFSETS_GROW)
        expect(
            "whether it knows the producer", bool(self._partition.log.producers.producers), True, Guarantee.RESTORED
        )  # a result
        cuts = [one.first_offset for one in aside.entries(self.processes[1].disk)]
        expect("the offsets that are set aside", cuts, [first] * len(lost), Guarantee.LAST_COPY)
        self._expected = self.problems() - {damage.KIND} if lost else set()
        self._writer.write()  # its last batches are lost, so it begins a new epoch

    # times

    def _delay_uploads(self) -> None:
        """An upload waits for `remote.copy.lag.ms`, or for enough later bytes."""
        end = self._partition.remote.end_offset
        self._configure({_LOCAL: -1, "remote.copy.lag.ms": _DELAY_MS, "remote.copy.lag.bytes": 3000})
        self._write(1)
        self.run(_DELAY_MS // 2)
        expect("the remote end during the lag", self._partition.remote.end_offset, end, Guarantee.NO_EARLY_EXPIRY)
        if self.stream.below(2):
            while sum(one.size for one in self._partition.log.segments if one.base_offset > end) < 3000:
                self._write(1)
            self.wait(lambda: ["enough bytes do not end the lag"] * (self._partition.remote.end_offset == end), 1500)
        self._catch_up(_DELAY_MS + 2 * _INTERVAL_MS)

    def _search(self) -> None:
        """A search in a silent store ends with its timeout or its leader epoch, and never returns a deleted record."""
        found: list[tuple[int, int]] = []

        def note(answer: Any) -> None:
            found.extend((one.error_code, one.offset) for one in answer.topics[0].partitions)

        def search(count: int, timeout_ms: int) -> None:
            found.clear()
            for _ in range(count):
                self.send(1, requests.list_offsets(_TOPIC, 1, timeout_ms=timeout_ms), 11, note)
            self.run(200)

        held = self._held = []
        search(10, 100)
        expect("searches without a store", found, [(ErrorCode.REQUEST_TIMED_OUT, -1)] * 10, Guarantee.ANSWERED)
        search(2, 5000)
        self._next_epoch()
        expect("searches of an old leader", found, [(ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)] * 2, Guarantee.ANSWERED)
        search(10, 5000)
        start = self.stream.between(1, self._partition.remote.end_offset - 1)
        self.ask(1, requests.delete_records(_TOPIC, start), 2)
        self._held = None
        for send in held:
            send()
        self.run(1000)
        expect("searches during a deletion", found, [(0, start)] * 10, Guarantee.READS)
