"""The drill of a coordinator's log, with a coordinator that only keeps keys and values.

* Whenever the journal serves a partition, the memory has exactly its records: after elections, exceptions and failed reads and writes.
* Each partition that this node leads is served in the end, and the others leave the memory.
* An answer waits for the records of all its partitions. A final refusal is never sent while no follower confirms the leader.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.requests.placed import Placed, place
from tautolog.core.coordinator.journal import Journal, Replay, partition_of
from tautolog.core.log.config import LogConfig
from tautolog.core.metadata.publisher import Changes
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Durable, Token
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnResponse
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_TOPIC: Final = "journal"
_NAMES: Final = sorted("ab", key=lambda name: partition_of(name, 2))
_BATCH_BYTES: Final = 400
_TIMEOUT_MS: Final = 300


class _LoadFailed(Exception):  # noqa: N818  # the drill plays a bug with it
    pass


class JournalDrill(Placed):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        limits = NodeLimits(slice_cost=stream.pick([150, 150, 15_000]), journal_read_bytes=900)
        super().__init__(stream, {"offsets.commit.timeout.ms": _TIMEOUT_MS}, limits)
        self._all = self.create(_TOPIC, 2, LogConfig(max_message_bytes=_BATCH_BYTES), {})
        replicas: Any = self
        self._journal = Journal(
            self, self.metadata, self.config, replicas, topic=_TOPIC, load=self._load, unload=self._unload
        )
        self._memory: list[dict[bytes, Any]] = [{}, {}]
        self._stored: list[dict[bytes, Any]] = [{}, {}]
        self._open: dict[int, tuple[int, dict[Partition, tuple[int, int]]]] = {}
        """For each request: its time, and the leader epoch and the end of each of its partitions."""
        self._failures = self._count = 0

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        acts = [self._write, self._ask, self._copy, self._elect] * 3 + [self._reload, self._fail_a_load]
        for partition in self._all:
            self._elect(partition)
        for _ in range(6):
            for _ in range(12):
                stream.pick(acts)(stream.pick(self._all))
                self.run(stream.pick([0, 1, 2, 20]))
                self._compare(stream.pick(self._all))
            self.disk.heal()
            self._failures = 0
            self.run(15_000)
            expect("the number of requests without an answer", len(self._open), 0, Guarantee.ANSWERED)
            for one in self._all:
                right = ErrorCode.NONE if one.leads else ErrorCode.NOT_COORDINATOR
                expect("the state of a coordinator at rest", self._compare(one), right, Guarantee.PROGRESS)
                if not one.leads:
                    expect("the memory of a former coordinator", self._memory[one.index], {}, Guarantee.RESTORED)

    def _compare(self, partition: Partition) -> ErrorCode:
        if not (error := self._journal.check(_NAMES[partition.index])):
            found, right = (
                {key: value for key, value in one[partition.index].items() if value is not None}
                for one in (self._memory, self._stored)
            )
            expect("the memory of a coordinator", found, right, Guarantee.RESTORED)
        return error

    # the coordinator

    def contain(self, what: str, error: Exception) -> None:
        """Only the failures that the drill plays are contained."""
        if not isinstance(error, _LoadFailed):
            super().contain(what, error)

    def _load(self, index: int, replay: Replay) -> Work:
        expect("the memory before a load", self._memory[index], {}, Guarantee.RESTORED)
        for key, value in replay.latest.items():
            self._memory[index][key] = value
            yield 100
            if self._failures:
                self._failures -= 1
                raise _LoadFailed

    def _unload(self, index: int | None) -> Work:
        assert index is not None
        while self._memory[index]:
            self._memory[index].popitem()
            yield 100

    def _write(self, partition: Partition) -> None:
        stream, end, right = self.stream, partition.log_end_offset, self._compare(partition)
        self._count += 1
        values = [None, b"", b"%d" % self._count, b"%150d" % self._count, b"%250d" % self._count]
        records = [(b"%d" % stream.below(5), stream.pick(values)) for _ in range(stream.between(1, 4))]
        self.disk.heal()
        if may_fail := stream.below(4) == 0:
            self.disk.fail("append", "*.log", after=stream.below(2))
        error = self._journal.write_split(_NAMES[partition.index], records)
        if right or not may_fail:
            expect("the error of a write", error, right, Guarantee.NO_FATAL_ERRORS)
        if not error:
            self._memory[partition.index].update(records)
        self._stored[partition.index].update(records[: partition.log_end_offset - end])

    def _reload(self, partition: Partition) -> None:
        if not self._compare(partition):
            self._memory[partition.index][b"half changed"] = b""
        self._journal.reload()

    def _fail_a_load(self, partition: Partition) -> None:
        if self.stream.below(2):
            self._failures += 1
        else:
            self.disk.fail("read", "*.log", after=self.stream.below(2))
        self._elect(partition)

    # the cluster

    def _elect(self, partition: Partition) -> None:
        """Another leader may have written in between."""
        place(partition, self.now, [1, 2], self.stream.pick([1, 1, 1, 2]))
        record = b"%d" % self.stream.below(5), b"epoch %d" % partition.leader_epoch
        with suppress(StorageError):
            partition.append_internal([record], self.now)
            self._stored[partition.index].update([record])
        self._journal.changed(Changes(partitions={(partition.topic_id, partition.index): None}))

    def _copy(self, partition: Partition) -> None:
        partition.acknowledged(2, 1, partition.log_end_offset, self.now_ms)

    def _ask(self, first: Partition) -> None:
        partitions = [one for one in (first, self.stream.pick(self._all)) if one.leads]
        if partitions:
            self._count += 1
            self._open[self._count] = self.now_ms, {one: (one.leader_epoch, one.log_end_offset) for one in partitions}
            answer = EndTxnResponse(0, self.stream.pick([0, 0, 0, ErrorCode.PRODUCER_FENCED]))
            self._journal.reply([_NAMES[one.index] for one in partitions], self._count, answer)

    def reply(self, token: Token, message: Any, after: Durable = Durable.DATA) -> None:  # nothing syncs
        """Check an answer in the state in which the journal sends it."""
        if token not in self._open:
            fail("a coordinator answers a request twice", Guarantee.ANSWERED)
        asked_ms, needed = self._open.pop(token)
        if message.error_code == ErrorCode.NOT_COORDINATOR:
            has_moved = any(one.leader_epoch != epoch for one, (epoch, _) in needed.items())
            if not has_moved and self.now_ms < asked_ms + _TIMEOUT_MS:
                fail("a coordinator gives up a request before its timeout", Guarantee.NO_EARLY_EXPIRY)
        elif message.error_code or any(one.high_watermark < end for one, (_, end) in needed.items()):
            fail("a coordinator answers before its followers have confirmed it", Guarantee.CONFIRMED_IS_COMMITTED)
