"""Keeps the folder of a partition in order, for one leader epoch.

Four tasks do it, so that one refused request stops only its own:

* The *description* writes the state of the partition, and marks its published segments. A restore needs both.
* The *sweep* lists the folder, and finds garbage and missing objects.
* The *deletion* deletes the garbage.
* The *comparison* deals with the objects of another cluster with the same ids (`foreign`).

A restore is easiest if a new start is described before the segments below it go, and if the marks come in order after the state. So the
tasks wait for each other, but only for `PATIENCE_MS`: a full store takes no description until something is deleted. A restore then
reports a gap, and names the offsets that it can restore.

The leader lists the folder after an election, and then with growing pauses. An upload that its image does not have is *garbage* if the
image has a later leader epoch, or the same epoch and a later end. Both only grow, so the controller can never accept this upload. A later
epoch is never touched. Therefore an old image is as safe as a new one, and no rule depends on a clock. Garbage goes when the broker has
read its own claim again after the list, because the uploads of a later holder cannot be in that list.

A deleted topic leaves a record in the metadata. One broker removes its folder, and looks again until it has found nothing for a day. A
put that arrives even later stays in the store. Switching tiered storage off does the same for the uploads of earlier epochs, and begins a
new leader epoch.

After `tautolog recover`, the store may have published segments that the metadata lacks. They are not garbage: they stay until the start
offset passes them. If the leader has deleted its local copies of them, it publishes them again. If it finds none, the next segment has a
gap, and the broker's log names its offsets. So does `cluster health`, until that broker restarts or the start offset passes them. A topic
id that the metadata does not know is never touched.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from tautolog.common.steps import Steps
from tautolog.common.text import count
from tautolog.core.metadata import image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.deletions import MOST_WAITING, Deletions
from tautolog.core.remote.foreign import Foreign
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.objects import PartitionDescription, encode_published, encode_state
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.removals import LONGEST_PAUSE
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.sweeps import Findings, Sweep
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.topic_partition import TopicPartition

PATIENCE_MS: Final = 15_000


class Begin(Protocol):
    """Begins a task of the leader in a slot, unless one of this kind runs."""

    def __call__(self, kind: str, work: Callable[[Task], Work], /) -> None:
        """See the class."""


class Upkeep:
    """The objects of `partition` in `folder`. `look` asks for a later call of `begin_due`, and wakes the tasks."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        store: ObjectStore,
        partition: Partition,
        folder: str,
        *,
        claim: ClaimView,
        interval_ms: Callable[[], int],
        count_removed: Callable[[int], None],
        look: Callable[[], None],
        state_keys: dict[TopicPartition, str],
    ) -> None:
        self.findings: Findings | None = None
        """The findings of the last sweep of the whole folder."""
        self.forgotten: dict[int, UploadName] = {}
        """See `Sweep.forgotten`."""
        self.foreign_segments = 0
        """See `Sweep.disowned`. It is 0 while another cluster has the store."""
        self._runtime = runtime
        self._metadata = metadata
        self._store = store
        self._partition = partition
        self._name = f"{partition.topic}-{partition.index}"
        self._folder = folder
        self._interval_ms = interval_ms
        self._look = look
        self._claim = claim
        self._deletions = Deletions(store, claim, count_removed)
        self._foreign = Foreign(store, claim, folder, self._state)
        self._listed_states: list[str] = []  # the states of other leaders, until this leader has written its own
        self._state_keys = state_keys
        self._earlier_key = state_keys.get((partition.topic, partition.index))
        self._awaited_offset = 0
        self._began_ms = runtime.now.monotonic_ms
        self._first_end = self._marked_to = partition.remote.end_offset
        self._lack_marks: list[RemoteSegment] = []  # of the segments below `_marked_to`, the newest first
        self._described: tuple[PartitionDescription, str] | None = None
        self._sent: tuple[PartitionDescription, str] | None = None
        self._described_ms = 0
        self._refused_since_ms: int | None = None  # of the state
        self._has_warned = False
        self._swept_below = -1
        self._sweep_at_ms = 0
        self._has_more_garbage = False
        self._intervals = 1

    def begin_due(self, begin: Begin) -> None:
        """Begin the tasks that have work."""
        if self._claim.may_write and (self._needs_state() or self._unmarked() is not None):
            begin("description", self._describing)
        if self._needs_full_sweep() or self._swept_below < self._partition.remote.start_offset:
            begin("sweep", self._sweeping)
        if self._claim.may_write and self._deletions.waiting:
            begin("deletion", self._deleting)
        if self._claim.may_write and (self._foreign.uploads or self._foreign.states):
            begin("comparison", partial(self._foreign.deciding, give_up_states=self._give_up_states))

    def sweep_soon(self) -> None:
        """An object is missing."""
        self._sweep_at_ms = 0

    def _state(self) -> image.PartitionImage:
        return self._metadata.image.by_id[self._partition.topic_id].partitions[self._partition.index]

    def _is_overdue(self, since_ms: int | None) -> bool:
        return since_ms is not None and self._runtime.now.monotonic_ms - since_ms >= PATIENCE_MS

    # the description

    def _description(self) -> PartitionDescription:
        topic, state = self._metadata.image.by_id[self._partition.topic_id], self._state()
        replicas, remote = len(state.replicas) - len(state.removing), state.remote
        return PartitionDescription(
            topic.name,
            len(topic.partitions),
            replicas,
            dict(topic.configs),
            remote.start_offset,
            remote.removed_below_epoch,
            self._marked_end(),
        )

    def _marked_end(self) -> int:
        """Not the published end, because a crash before the next mark would then look like a loss."""
        remote = self._partition.remote
        end_offset = self._lack_marks[-1].base_offset if self._lack_marks else self._marked_to
        return max(min(end_offset, remote.end_offset), remote.start_offset)

    def _state_key(self) -> str:
        return keys.state_key(self._folder, self._metadata.end_offset)

    def _may_describe(self) -> bool:
        """A wrong store gets no description, because a restore would believe it. Without a list, an upload shows the right one."""
        remote = self._partition.remote
        if self.findings is None:
            return remote.end_offset > self._first_end and bool(remote.segments) and self._is_overdue(self._began_ms)
        return not (remote.segments and self.findings.has_none)

    def _needs_state(self) -> bool:
        """A new end follows the last mark at once, so that a restore notices the loss of that segment."""
        if not self._may_describe():
            return False
        key, is_due = self._state_key(), True
        if self._described is not None:
            known, state = self._described[0], self._description()
            has_waited = self._runtime.now.monotonic_ms - self._described_ms >= self._interval_ms()
            is_end_due = has_waited or self._unmarked() is None
            is_due = state != (known if is_end_due else known._replace(end_offset=state.end_offset))
        is_taken = key in self._deletions.waiting or (self._described is not None and key == self._described[1])
        is_taken = is_taken or key == self._earlier_key
        if is_due and is_taken and self._awaited_offset <= self._metadata.end_offset:
            self._awaited_offset = self._metadata.end_offset + 1  # the next claim brings it
            self._metadata.when(self._awaited_offset, self._look)
        return is_due and not is_taken

    def _unmarked(self) -> RemoteSegment | None:
        """The marks come in order, so that a restore can take a gap for a loss."""
        remote = self._partition.remote
        while self._lack_marks and remote.segment_at(self._lack_marks[-1].base_offset) != self._lack_marks[-1]:
            self._lack_marks.pop()
        if self._lack_marks:
            return self._lack_marks[-1]
        place = remote.place_of(self._marked_to)
        return remote.segments[place] if place < len(remote.segments) and self._may_describe() else None

    def _describing(self, task: Task) -> Work:
        while self._needs_state() or self._unmarked() is not None:
            works = not self._needs_state() or (yield from self._writing_state(task))
            while (works or self._is_overdue(self._refused_since_ms)) and (segment := self._unmarked()) is not None:
                if not (yield from self._marking(task, segment)):
                    works = False
                    break
                if works and self._needs_state():
                    break
            if not works:
                yield from task.backing_off()

    def _writing_state(self, task: Task) -> Steps[bool]:
        if self._sent is None or self._sent[1] != self._state_key():  # a key never gets other bytes
            self._sent = self._description(), self._state_key()
        state, key = self._sent
        self._state_keys[self._partition.topic, self._partition.index] = key
        if self._refused_since_ms is None:
            self._refused_since_ms = self._runtime.now.monotonic_ms
        if (yield from task.attempt(partial(self._store.put, key, encode_state(state)))) is not None:
            return False
        before, self._described, self._refused_since_ms = self._described, (state, key), None
        self._described_ms = self._runtime.now.monotonic_ms
        if before is not None:
            self._deletions.add([before[1]])
        self._sort_states()
        self._look()
        return True

    def _sort_states(self) -> None:
        """Only the own state replaces others. One with a higher number may be foreign."""
        if self._described is not None and self._sent is not None:
            listed, self._listed_states = self._listed_states, []
            self._deletions.add(key for key in listed if key < self._described[1])
            self._foreign.states = sorted({*self._foreign.states, *(key for key in listed if key > self._sent[1])})

    def _give_up_states(self, foreign: list[str]) -> None:
        own = {one[1] for one in (self._described, self._sent) if one is not None}  # its numbers may have caught up
        self._deletions.add(key for key in foreign if key not in own)
        self._look()

    def _marking(self, task: Task, segment: RemoteSegment) -> Steps[bool]:
        put = partial(self._store.put, keys.published_key(self._folder, segment), encode_published(segment))
        if (yield from task.attempt(put)) is not None:
            return False
        self._marked_to = max(self._marked_to, segment.end_offset)
        if self._lack_marks[-1:] == [segment]:
            self._lack_marks.pop()
        return True

    # the sweep

    def _needs_full_sweep(self) -> bool:
        has_room = self._has_more_garbage and 2 * len(self._deletions.waiting) < MOST_WAITING
        return has_room or self._runtime.now.monotonic_ms >= self._sweep_at_ms

    def _sweeping(self, task: Task) -> Work:
        start_offset, marked_to, described = self._partition.remote.start_offset, self._marked_to, self._described
        sweep = Sweep(task, self._store, self._folder, self._state, self._deletions)
        may_be_cured = self._swept_below < start_offset and self.findings is not None and self.findings.incomplete
        if may_be_cured or self._needs_full_sweep():
            findings = yield from sweep.everything()
            self.foreign_segments = sweep.disowned if self._claim.may_write else 0
            decides = self._claim.may_write and bool(sweep.unexplained)
            self._found(findings, changes=bool(sweep.garbage) or decides)
            self.forgotten, self._has_more_garbage = sweep.forgotten, False
            self._lack_marks = [one for one in reversed(sweep.unmarked) if one.end_offset <= marked_to]
            if described is not None and described is self._described and described[1] not in sweep.states:
                self._described = None  # as after a lifecycle rule of the bucket
            self._foreign.uploads, self._listed_states = sweep.unexplained, sweep.states
            self._sort_states()
            self._warn_of(sweep.foreign)
            self._look()
        else:
            yield from sweep.expired()
        if sweep.removes_marks:
            yield from self._awaiting_state(task)
        self._deletions.add(sweep.garbage)
        self._has_more_garbage |= sweep.has_more_garbage
        self._swept_below = start_offset

    def _awaiting_state(self, task: Task) -> Work:
        """Wait until the store says that the garbage is no longer needed. Otherwise a restore would take its absence for a loss."""
        wanted = self._description()

        def described() -> bool:
            state = None if self._described is None else self._described[0]
            return (
                state is not None
                and state.start_offset >= wanted.start_offset
                and state.removed_below_epoch >= wanted.removed_below_epoch
            )

        task.leave_slot()
        timer = self._runtime.after(PATIENCE_MS, task.wake)
        yield from task.until(lambda: described() or timer.action is None)
        timer.cancel()

    def _warn_of(self, foreign: int) -> None:
        if foreign and not self._has_warned:
            self._has_warned = True
            self._runtime.report(
                "warning",
                f"{self._name}: {self._folder} has {count(foreign, 'published segment')} that this cluster "
                "does not know: a cluster with a copy of the same data directories has written them; see `tautolog cluster health`",
            )

    def _found(self, findings: Findings, *, changes: bool) -> None:
        if findings.incomplete and findings != self.findings:
            line = (
                f"{self._name}: {count(findings.incomplete, 'remote segment')} missing or incomplete in {self._folder}"
            )
            self._runtime.report(
                "error",
                line + ("; nothing is uploaded" if findings.has_none else "") + "; see `tautolog cluster health`",
            )
        self.findings = findings
        # The puts of the last leader arrive soon or never, so the pauses grow. But an operator waits for the end of a problem.
        self._intervals = 1 if changes or findings.incomplete or self.foreign_segments else self._intervals
        self._sweep_at_ms = self._runtime.now.monotonic_ms + self._intervals * self._interval_ms()
        self._intervals = min(2 * self._intervals, LONGEST_PAUSE)

    # the deletion

    def _deleting(self, task: Task) -> Work:
        while self._deletions.waiting:
            yield from self._deletions.deleting(task)
            if self._has_more_garbage:
                self._look()
