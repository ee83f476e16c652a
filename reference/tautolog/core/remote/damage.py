"""Tells the operator about objects that are missing or damaged.

A broker whose metadata is behind may read a segment that retention has just removed, and a network may change bytes. So damage counts
only if a second read finds it, too, while the metadata still has the segment. Later reads notice when the operator has restored it.

A read stops at the first missing object. So the leader also lists the folder, and the advice passes all missing segments that follow it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import attrs

from tautolog.core.metadata.publisher import Metadata
from tautolog.core.remote.cache import CachedRange, Range
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.runtime.problems import OwnProblem, deletion
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import NotFound, StoreFailure
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition

KIND: Final = "remote-data-missing"
AGAIN_MS: Final = 5000, 30_000
"""The time until the second read of a damaged object, and the time between the later reads."""
MOST_OBJECTS: Final = 32


@attrs.define(eq=False)
class _DamagedObject:
    partition: TopicIdPartition
    segment: RemoteSegment
    entry: CachedRange[Any]
    why: str
    confirmed: bool = False


class RemoteDamage:
    """The damaged objects that this broker has met. `found` counts them since its start."""

    def __init__(self, runtime: Runtime, metadata: Metadata, store: ObjectStore) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._store = store
        self._cases: dict[str, _DamagedObject] = {}
        self.found = 0
        self.sweep: Callable[[TopicPartition], None] = lambda _partition: None
        self.gaps: Callable[[TopicPartition], Sequence[range]] = lambda _partition: ()
        """Returns what the last sweep has found (`Findings.gaps`)."""
        runtime.problems.watch(self._problems)

    def checked(self, partition: TopicIdPartition, segment: RemoteSegment, entry: CachedRange[Any], why: str) -> None:
        """A range of this segment was read. `why` says what is wrong with it, or is empty."""
        if not why:
            self._intact(entry.range)
        elif entry.range.key not in self._cases and len(self._cases) < MOST_OBJECTS:
            case = self._cases[entry.range.key] = _DamagedObject(partition, segment, entry, why)
            self._runtime.after(AGAIN_MS[0], partial(self._read_again, case))
            if (topic := self._topic(case)) is not None:
                self.sweep((topic, partition[1]))

    def is_confirmed(self, key: str) -> bool:
        """Whether two reads have found this object missing or damaged."""
        return key in self._cases and self._cases[key].confirmed

    def _intact(self, read: Range) -> None:
        case = self._cases.get(read.key)
        if case is not None and case.entry.range == read:
            del self._cases[read.key]
            if case.confirmed:
                self._runtime.report("info", f"the remote object {read.key} can be read again")

    def _topic(self, case: _DamagedObject) -> str | None:
        """The name of the topic, if it still has the segment."""
        topic_id, index = case.partition
        topic = self._metadata.image.by_id.get(topic_id)
        if topic is None or topic.partitions[index].remote.segment_at(case.segment.base_offset) != case.segment:
            return None
        return topic.name

    def _is_open(self, case: _DamagedObject) -> bool:
        if self._cases.get(case.entry.range.key) is not case:
            return False
        if self._topic(case) is None:
            del self._cases[case.entry.range.key]
            return False
        return True

    def _read_again(self, case: _DamagedObject) -> None:
        if self._is_open(case):
            self._store.get(*case.entry.range, partial(self._answered, case))

    def _answered(self, case: _DamagedObject, outcome: bytes | NotFound | StoreFailure) -> None:
        if not self._is_open(case):
            return
        if not isinstance(outcome, (NotFound, StoreFailure)):
            try:
                case.entry.decode(outcome)
            except RecordsError as error:
                case.why = str(error)
            else:
                self._intact(case.entry.range)
                return
        if not (case.confirmed or isinstance(outcome, StoreFailure)) and (topic := self._topic(case)) is not None:
            case.confirmed = True
            self.found += 1
            self._runtime.report("error", f"this broker {_text(case)}. {self._advice(case, topic)}")
        self._runtime.after(AGAIN_MS[case.confirmed], partial(self._read_again, case))

    def _problems(self) -> Iterator[OwnProblem]:
        for case in self._cases.values():
            if case.confirmed and (topic := self._topic(case)) is not None:
                yield OwnProblem(KIND, _text(case), self._advice(case, topic), ((topic, case.partition[1]),))

    def _advice(self, case: _DamagedObject, topic: str) -> str:
        partition, end = (topic, case.partition[1]), case.segment.end_offset
        end = next((gap.stop for gap in self.gaps(partition) if end in gap), end)
        more = "" if end == case.segment.end_offset else f" and those of the next segments up to offset {end - 1}"
        return (
            f"Restore the object{more}, for example from an earlier version in the bucket. "
            f"If that is not possible, move the consumers to offset {end}, "
            f"or to delete all records before it, including the readable ones, run: {deletion(partition, end)}"
        )


def _text(case: _DamagedObject) -> str:
    offsets = f"{case.segment.base_offset} to {case.segment.end_offset - 1}"
    return f"cannot read the remote segment with the offsets {offsets}: {case.entry.range.key}: {case.why}"
