"""The drill of tiered storage: records move to the store and back, while leaders change and the store refuses, loses and delays requests.

Whenever the troubles end, the uploads, the marks, the description and the deletions must catch up without the periodic round. A topic
that the store refuses holds up no other one, and nobody is throttled without a backlog.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from support.checked_cluster import CheckedCluster
from support.drills.clusters.writer import Writer
from support.drills.expecting import expect, fail
from tautolog.campaign.swarm import tiering
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.objects import decode_published, decode_state
from tautolog.core.runtime.node import Effect, Mute, StoreCall
from tautolog.core.runtime.store_calls import (
    Delete,
    Get,
    ListObjects,
    Put,
    StoreFailure,
    StoreOutcome,
    StoreRequest,
    Swap,
)
from tautolog.invariants.log.tiering import RemoteObjects, objects_of
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.object_store import URL
from tautolog.sim.stepped.cluster import SteppedProcess

_SHORT_MS, _DEFAULT_MS, _RARE_MS = 500, 30_000, 300_000
"""The intervals of the periodic round."""
_CALM_MS: Final = 20_000
"""The time for work that nothing has disturbed. Most of it is that of the claims which must follow a publication."""
_AFTER_TROUBLE_MS: Final = 70_000
"""It also covers the timeout of a lost request, the longest backoff, and a new controller that first only watches the claim."""
_REFUSED: Final[list[Callable[[StoreRequest], bool]]] = [
    lambda _request: True,
    lambda request: isinstance(request, Put),
    lambda request: isinstance(request, Put) and request.key.endswith(".data"),
    lambda request: isinstance(request, Put) and request.key.endswith(keys.INDEX),
    lambda request: isinstance(request, Put) and request.key.endswith(keys.PUBLISHED),
    lambda request: isinstance(request, Put) and request.key.endswith(".json"),
    lambda request: isinstance(request, Get),
    lambda request: isinstance(request, Delete),
    lambda request: isinstance(request, ListObjects),
]


def _path(request: StoreRequest) -> str:
    if isinstance(request, Delete):
        return request.keys[0]
    return request.key if isinstance(request, Put | Get | Swap) else request.folder


class TieringDrill(CheckedCluster):
    """One drill. The troubles of the store strike all topics, or only `sick`."""

    def __init__(self, stream: Stream) -> None:
        brokers = stream.pick([2, 2, 1, 2, 3])
        self._interval_ms = stream.pick([_SHORT_MS, _DEFAULT_MS, _RARE_MS, _RARE_MS])
        settings = {
            "remote.storage.url": URL,
            "remote.log.manager.task.interval.ms": self._interval_ms,
            "remote.read.cache.bytes": stream.pick([64 << 20, 6000, 1]),
            "remote.log.reader.threads": stream.pick([10, 1]),
            "replica.lag.time.max.ms": 4000,
        }
        super().__init__(stream, range(1, brokers + 1), settings, look_ms=1000)
        self.checks.append(RemoteObjects(self.store))
        self._writers = [Writer(self, "well"), Writer(self, "sick")]
        self._trouble: tuple[Callable[[StoreRequest], bool], str, int] | None = None
        self._only_sick = self._has_late_writes = self._is_short = False
        self._is_troubled = False
        self._silent_until_ms = 0
        """A read without an answer keeps its room in the cache until its timeout, and a tiny cache has no other room."""
        self._failed_once: set[tuple[type, str]] | None = None
        """While it is a set, the first request of each kind for each object fails. So each retry is needed."""
        self._published: set[str] = set()
        """The objects of all segments that were ever seen in the metadata."""

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        self.start()
        for writer in self._writers:
            self.create(writer.topic, [sorted(self.processes, key=lambda _: stream.below(9))], self._configs())
            writer.write(stream.between(4, 10))
        self._catch_up()
        acts: list[Callable[[Writer], object]] = [self._delete_records, self._move, self._restart, self._leave_behind]
        acts += [self._disturb, self._disturb, Writer.transact, self._read, self._search]
        acts += stream.some([self._switch_off, self._fill_disk, self._replace], 400_000)
        acts.sort(key=lambda _: stream.below(1000))
        for last, some in enumerate((acts[::2], acts[1::2])):
            for act in some:
                act(stream.pick(self._writers))
                self.run(stream.pick([0, 0, 5, 20, 60, 1200]))
                self._note_published()
            if self._trouble is not None and self._only_sick:
                self._write(self._writers[0])
                self._catch_up(self._writers[:1])
            self._trouble, self._failed_once = None, stream.pick([None, set()])
            self._write(stream.pick(self._writers))
            self._catch_up()
            for writer in self._writers if last else ():
                self._read_all(writer)
                self._search(writer)
            self._failed_once = None
        self._finish()

    def _configs(self) -> dict[str, object]:
        pick = self.stream.pick
        configs = {"remote.storage.enable": "true", "internal.segment.bytes": pick([1024, 1024, 2000])}
        configs |= {"local.retention.bytes": pick([0, 0, 1500]), "retention.bytes": pick([-1, -1, 3000, 6000])}
        by_time = pick(
            [{"retention.ms": -1}, {"retention.ms": -1}, {"retention.ms": 20_000, "local.retention.ms": 3000}]
        )
        return configs | by_time

    # the store

    def call_store(self, sender: SteppedProcess, call: StoreCall, answer: Callable[[StoreOutcome], None]) -> None:
        """A request travels for some milliseconds, and also arrives if its sender has ended."""
        stream, request, how = self.stream, call.request, "works"
        if self._trouble is not None and (not self._only_sick or "/sick/" in _path(request)):
            strikes, kind, per_million = self._trouble
            how = kind if strikes(request) and stream.happens(per_million) else how
        # A failed deletion is split. If each half failed again, the pauses would add up to minutes.
        subject = type(request), _path(request).rpartition("/")[0] if isinstance(request, Delete) else _path(request)
        if self._failed_once is not None and subject not in self._failed_once:
            self._failed_once.add(subject)
            how, self._is_troubled = stream.pick(["refuses", "fails afterwards"]), True
        if how == "is silent" and isinstance(request, Get):
            self._silent_until_ms = self.now_ms + call.timeout_ms
        is_late = how == "is late" and isinstance(request, Put | Delete | Swap)
        self._has_late_writes |= is_late

        def arrive() -> None:
            outcome = self.store.execute(request, self.instant().wall_ms, stream.pick([1000, 20, 5]))
            if how == "works":
                self.after(stream.between(1, 4), partial(answer, outcome))

        if is_late or how in {"works", "fails afterwards"}:
            self.after(stream.between(1, 3000 if is_late else 8), arrive)
        if how != "works":
            sender.later(
                call.timeout_ms if how == "is silent" else 10, partial(answer, StoreFailure(f"the store {how}"))
            )

    def effect_left(self, process: SteppedProcess, effect: Effect) -> None:
        """See `CheckedCluster.effect_left`."""
        super().effect_left(process, effect)
        if type(effect) is Mute and not self._is_short:
            fail("a producer is throttled, although the backlog is small and the disk has room", Guarantee.LIMITS)

    def _disturb(self, writer: Writer) -> None:
        stream = self.stream
        how = stream.pick(["refuses", "refuses", "fails afterwards", "is late", "is silent"])
        self._trouble = stream.pick(_REFUSED), how, stream.pick([300_000, 1_000_000])
        self._only_sick, self._is_troubled = stream.below(2) == 0, True
        self._write(writer)

    # clients

    def _write(self, writer: Writer) -> None:
        writer.write(self.stream.between(2, 8))

    def _offset(self, writer: Writer) -> int:
        leader = self.leading(writer.topic)
        return 0 if leader is None else self.stream.between(leader.log_start_offset, leader.high_watermark)

    def _read(self, writer: Writer) -> None:
        offset, pick = self._offset(writer), self.stream.pick
        for _ in range(3):
            _, found = self.read(
                writer.topic, 0, offset, limit=pick([1, 400, 9000]), isolation_level=pick([0, 1]), max_wait_ms=40
            )
            writer.compare(found)
            offset = found[-1].offset + 1 if found else offset

    def _read_all(self, writer: Writer) -> None:
        self.run(max(self._silent_until_ms - self.now_ms, 0))
        offsets, leader = writer.read_all(), self.leading(writer.topic)
        assert leader is not None
        if lost := [one for one in writer.acknowledged if one >= leader.log_start_offset and one not in offsets]:
            fail(f"{writer}: a consumer does not get the acknowledged offset {lost[0]}", Guarantee.REMOTE_RECORDS)

    def _search(self, writer: Writer) -> None:
        """The checks of the lookups know the answers."""
        times = [one.timestamp + self.stream.between(-1, 1) for one in writer.acknowledged.values()] or [0]
        for timestamp in (self.stream.pick(times), self.stream.pick(times), -3, self.stream.pick([-2, -4, -5, -6])):
            self.ask_leader(writer.topic, 0, requests.list_offsets(writer.topic, timestamp, timeout_ms=300), 11)

    # operators and faults

    def _delete_records(self, writer: Writer) -> None:
        self.ask_leader(writer.topic, 0, requests.delete_records(writer.topic, self._offset(writer), timeout_ms=300), 2)

    def _move(self, writer: Writer) -> None:
        self._write(writer)
        self.elect(writer.topic, 0, self.stream.pick(list(self.processes)))
        writer.repeat()

    def _restart(self, writer: Writer) -> None:
        self._write(writer)
        self.run(self.stream.below(40))
        self._is_troubled = True
        self.restart(self.stream.pick(list(self.processes)))
        self.wait(lambda: [] if all(one.ready for one in self.up.values()) else ["a broker does not serve"])
        writer.repeat()

    def _leave_behind(self, writer: Writer) -> None:
        """A new replica finds records only in the store, and soon has to lead."""
        if len(self.processes) > 1 and self._trouble is None:
            self._catch_up([writer])
            replicas = list(self.image.topics[writer.topic].partitions[0].replicas)
            self.admin(requests.reassign(writer.topic, 0, replicas[:-1]))
            writer.transact()
            self._catch_up([writer])
            self.admin(requests.reassign(writer.topic, 0, replicas))
            self.wait(self.unsettled)
            self.elect(writer.topic, 0, replicas[-1])
            writer.repeat()

    def _switch_off(self, writer: Writer) -> None:
        self._write(writer)
        self._note_published()
        off = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
        self.admin(requests.alter_configs(writer.topic, off))
        writer.write(self.stream.below(3))
        self.admin(requests.alter_configs(writer.topic, {"remote.storage.enable": "true"}))

    def _replace(self, writer: Writer) -> None:
        self._write(writer)
        self._note_published()
        self.admin(requests.delete_topic(writer.topic))
        self.create(writer.topic, [list(self.processes)], self._configs())
        self._writers[self._writers.index(writer)] = Writer(self, writer.topic)

    def _fill_disk(self, writer: Writer) -> None:
        """A leader whose uploads stand still refuses records before its disk is full, and takes them again afterwards."""
        self._trouble = None
        self._catch_up()
        leader = self.leading(writer.topic)
        assert leader is not None
        if leader.log.config.retention_bytes < 0 and leader.log.config.retention_ms < 0:
            disk = self.up[leader.node_id].node.disk
            self._trouble, self._only_sick, self._is_troubled = (_REFUSED[2], "refuses", 1_000_000), False, True
            while sum(one.size for one in leader.log.segments if one.base_offset >= leader.remote.end_offset) < 4000:
                expect("the error of a write, while only the store is down,", writer.write(), 0, Guarantee.LIMITS)
            self._is_short, disk.space = True, (1 << 20, 100)
            expect(
                "the error of a write to a short disk", writer.write(), ErrorCode.KAFKA_STORAGE_ERROR, Guarantee.LIMITS
            )
            self._trouble = None
            self._catch_up()
            expect("the error of a write, after the uploads,", writer.write(), 0, Guarantee.PROGRESS)
            disk.space = 0, 0

    # what must be done

    def _folder(self, partition: Partition) -> str:
        return keys.partition_folder(self.cluster_id, partition.topic, partition.topic_id, 0)

    def _objects(self) -> set[str]:
        leaders = (self.leading(one.topic) or next(iter(self.replicas(one.topic)), None) for one in self._writers)
        return {
            key
            for one in leaders
            if one
            for segment in one.remote.segments
            for key in objects_of(self._folder(one), segment)
        }

    def _note_published(self) -> None:
        self._published |= self._objects()

    def _catch_up(self, writers: list[Writer] | None = None) -> None:
        def unfinished() -> Iterator[str]:
            self._note_published()
            yield from self.unsettled()
            for writer in writers or self._writers:
                yield from (f"{writer}: {text}" for text in self._unfinished(writer))
            if writers is None and not self._has_late_writes:
                left = (self._published - self._objects()) & self.store.data.keys()
                yield from (f"the object {key} of a deleted segment stays" for key in sorted(left))

        self.wait(unfinished, _AFTER_TROUBLE_MS if self._is_troubled else _CALM_MS)

    def _unfinished(self, writer: Writer) -> Iterator[str]:
        leader = self.leading(writer.topic)
        assert leader is not None
        remote, config, folder, data = leader.remote, leader.log.config, self._folder(leader), self.store.data
        if (
            leader.log.segments
            and max(remote.end_offset, leader.log.start_offset) < leader.log.segments[-1].base_offset
        ):
            yield f"the records from offset {remote.end_offset} on are not uploaded"
        if remote.segments and 0 <= config.retention_bytes <= sum(one.size_bytes for one in remote.segments[1:]):
            yield f"the remote segments exceed retention.bytes, from offset {remote.start_offset} on"
        for segment in remote.segments:
            if (mark := data.get(keys.published_key(folder, segment))) is None:
                yield f"the remote segment at offset {segment.base_offset} has no mark"
            else:
                expect("the mark of a segment", decode_published(mark), segment, Guarantee.REMOTE_RECORDS)
        states = [key for key in self.store.keys(folder) if keys.state_of(key) is not None]
        state: Any = decode_state(data[states[-1]]) if states else None
        wanted = remote.start_offset, remote.end_offset, self.image.topics[writer.topic].configs
        if state is None or (state.start_offset, state.end_offset, state.configs) != wanted:
            yield f"the store has the description {state}, but the offsets are {wanted[:2]}"
        for replica in self.replicas(writer.topic):
            segments = replica.log.segments
            is_copied = len(segments) > 1 and segments[1].base_offset <= remote.end_offset
            if is_copied and sum(one.size for one in segments[1:-1]) >= config.local.retention_bytes:
                yield f"broker {replica.node_id} keeps the copied segment at offset {segments[0].base_offset}"

    def _finish(self) -> None:
        """The periodic round removes what nobody knows of, and applies the times."""
        if not self._is_troubled:
            expect("the problems after a time without troubles", self.problems(), set(), Guarantee.DESCRIPTIONS)
        if self._interval_ms != _SHORT_MS:
            return
        self.run(3000)
        self.wait(self._aged, 25_000 + 4 * self._interval_ms)
        for node_id in self.processes:  # a new leader sweeps at once
            self.restart(node_id)

        def unfinished() -> list[str]:
            return [*self.unsettled()] or tiering.differences(self.store, [one.node for one in self.up.values()])

        self.wait(unfinished, _AFTER_TROUBLE_MS + 2 * self._interval_ms)

    def _aged(self) -> Iterator[str]:
        for writer in self._writers:
            for replica in self.replicas(writer.topic):
                if replica.log.config.retention_ms >= 0 and (replica.log.size_bytes or replica.remote.segments):
                    yield f"{writer}: broker {replica.node_id} keeps records beyond their retention"
