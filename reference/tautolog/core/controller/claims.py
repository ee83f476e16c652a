"""The active controller renews the claim of its cluster in the object store (`tautolog.core.remote.claims`).

It renews soon after each other change of the metadata, because a broker deletes a local segment only when a claim has followed its
publication. An idle cluster renews once in an interval, to show that it runs. A cluster without tiered topics writes nothing.

A copy that is made between two renewals has the current claim, too. So after a start, the controller only reads for some intervals. If
the original runs, it renews meanwhile, and the copy finds a foreign claim. This time decides only who keeps the store: whoever loses
it has deleted no record that the other one may remove.

The interval is five seconds, or `remote.log.manager.task.interval.ms` if that is less. Without conditional writes or locks, a renewal is
not atomic. Two images of one disk that start at the same moment may then both use the store until their next renewal.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.controller.controller import Controller
from tautolog.core.controller.creation import Refusal
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import StoreClaimRecord
from tautolog.core.remote import claims
from tautolog.core.remote.claim_view import ClaimView, needs_claim
from tautolog.core.remote.claims import ClaimState
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import NotFound, Page, StoreFailure, Swapped
from tautolog.protocol.errors import ErrorCode

RELOAD_AFTER_EXCEPTION = Part.QUORUM

SHORTEST_INTERVAL_MS: Final = 500
LONGEST_INTERVAL_MS: Final = 5000
WATCHED_INTERVALS: Final = 3
LOOKS: Final = 5
"""How often the controller looks at its claim in one interval. By default this gives at most one put in a second, which
is Google's limit for one object."""

_REASONS: Final = {
    ClaimState.FOREIGN: "it has the claim of another cluster",
    ClaimState.MISSING: "it lacks the claim of this cluster",
    ClaimState.COPIED: "this node runs on a copy of its data directory",
}


class Claims:
    """The renewals of one node. It works only between `lead` and `step_down`. `view` is that of its own broker."""

    def __init__(
        self, controller: Controller, metadata: Metadata, store: ObjectStore, view: ClaimView, cluster_id: str
    ) -> None:
        self._controller = controller
        self._runtime = controller.runtime
        self._metadata = metadata
        self._store = store
        self._view = view
        self._cluster_id = cluster_id
        self._task: Task | None = None
        self._may_renew = False
        self._watched_ms = 0
        self._stored: StoreClaimRecord | None = None
        """The last record whose claim was found in the store."""
        self._due_ms = 0
        self._needed = -1, False
        self._has_warned = False

    def lead(self) -> None:
        """Begin to renew. A broker that has seen a renewal since its start belongs to the cluster that runs, so it need not watch."""

        def ended() -> None:
            if self._task is task:  # after an exception
                self.lead()

        self._may_renew, self._watched_ms, self._stored, self._needed = self._view.may_write, 0, None, (-1, False)
        if self._store.url:
            task = self._task = Task(self._runtime, "the renewal of the claim", lambda: self._task is task, ended)
            task.start(self._running(task))

    def step_down(self) -> None:
        self._task = None

    def adopt(self, *, validate_only: bool) -> Refusal | None:
        """Let this cluster replace whatever claim the store has. It changes nothing unless the store is read-only."""
        record = self._record
        if not self._store.url:
            return Refusal(ErrorCode.INVALID_CONFIG, "The active controller has no remote storage.")
        if validate_only or record is None or record.state not in _REASONS:
            return None
        self._runtime.report(
            "warning", f"this cluster is adopting the remote storage {self._store.url} at an operator's request"
        )
        holder = self._runtime.chance.uuid()
        return self._controller.write([self._drawn(record.name, holder, record.number + 1, None, ClaimState.ADOPTING)])

    @property
    def _record(self) -> StoreClaimRecord | None:
        return self._controller.image.store_claim

    def _interval_ms(self) -> int:
        wanted_ms = self._controller.config.get_int("remote.log.manager.task.interval.ms")
        return min(max(wanted_ms, SHORTEST_INTERVAL_MS), LONGEST_INTERVAL_MS)

    def _is_needed(self) -> bool:
        image, offset = self._controller.image, self._controller.next_offset
        if self._needed[0] != offset:
            self._needed = offset, needs_claim(image)
        return self._needed[1]

    def _drawn(
        self, name: bytes, holder: bytes, number: int, before: bytes | None, state: ClaimState
    ) -> StoreClaimRecord:
        token, offset, node_id = (
            self._runtime.chance.uuid(),
            self._controller.next_offset,
            self._controller.quorum.node_id,
        )
        return StoreClaimRecord(
            name, holder, number, token, offset, claims.digest(before), self._interval_ms(), state, node_id
        )

    def _running(self, task: Task) -> Work:
        while True:
            pause_ms = self._interval_ms() // LOOKS
            yield from task.sleep(pause_ms)
            record = self._record
            if not self._is_needed():
                continue
            if record is None:
                yield from self._founding(task)
            elif record != self._stored:
                yield from self._comparing(task, record, pause_ms)
            elif self._runtime.now.monotonic_ms >= self._due_ms or self._controller.next_offset > record.offset + 1:
                yield from self._renewing(
                    task, record.name, record.holder, record.number + 1, claims.content_of(record)
                )

    def _founding(self, task: Task) -> Work:
        """Draw the first claim. Its name is the id of the oldest topic.

        If an older copy shares any topic with this cluster, it knows that one, too, at least as a deleted one. So it finds the claim,
        although it has no record.
        """
        folder, after = claims.folder(self._cluster_id), ""
        existing: set[str] = set()
        while True:
            page: Page = yield from task.success(partial(self._store.list_objects, folder, after))
            existing.update(found.key for found in page.objects)
            if not page.more:
                break
            after = page.objects[-1].key
        image = self._controller.image
        if names := [*image.remote_removals, *(topic.topic_id for topic in image.topics.values())]:
            taken = (name for name in (*names, *image.deleted_topics) if claims.key(self._cluster_id, name) in existing)
            oldest = names[len(image.remote_removals)] if image.topics else names[0]
            self._may_renew = True
            yield from self._renewing(task, next(taken, oldest), self._runtime.chance.uuid(), 0, None)

    def _renewing(self, task: Task, name: bytes, holder: bytes, number: int, before: bytes | None) -> Work:
        """The store has `before`, so no put of an earlier record can succeed any more."""
        record = self._drawn(name, holder, number, before, ClaimState.HELD)
        if self._controller.write([record]) is None:
            # A broker can tell another store from a late put only when a second claim has followed the first.
            self._due_ms = self._runtime.now.monotonic_ms + (record.interval_ms if before else 0)
            yield from self._putting(task, record, before)

    def _putting(self, task: Task, record: StoreClaimRecord, before: bytes | None) -> Work:
        self._metadata.when(record.offset + 1, task.wake)
        yield from task.until(lambda: self._metadata.end_offset > record.offset)
        key = claims.key(self._cluster_id, record.name)
        outcome = yield from task.outcome(partial(self._store.swap, key, before, claims.content_of(record)))
        if outcome is Swapped.UNCHECKED and not self._has_warned:
            self._has_warned = True
            effect = "two copies of this cluster that start at the same moment may both use it for some seconds, so never start two copies together"
            self._runtime.report(
                "warning", f"the remote storage {self._store.url} does not support conditional writes: {effect}"
            )
        if outcome in {Swapped.YES, Swapped.UNCHECKED}:
            self._stored = record
            self._view.origin.settle()

    def _comparing(self, task: Task, record: StoreClaimRecord, pause_ms: int) -> Work:
        """Read the claim from the store, because it is unknown whether the store has the claim of `record`."""
        read = yield from task.outcome(partial(self._store.get, claims.key(self._cluster_id, record.name), 0, None))
        content = None if isinstance(read, NotFound) else read
        if isinstance(content, StoreFailure) or record != self._record:
            return
        if record.state == ClaimState.ADOPTING:
            self._may_renew, self._due_ms = True, 0
        elif (state := self._obstacle(record, content)) is not None:
            yield from self._giving_up(task, record, state)
            return
        elif not self._may_renew:
            self._watched_ms += pause_ms
            if self._watched_ms < WATCHED_INTERVALS * record.interval_ms:
                return
            self._may_renew, self._due_ms = True, 0
        if content == claims.content_of(record):
            self._stored = record
        else:
            yield from self._putting(task, record, content)

    def _obstacle(self, record: StoreClaimRecord, content: bytes | None) -> ClaimState | None:
        """Return why this cluster must not replace the content."""
        found = claims.decode(content)
        # Without a condition, a put of this cluster can arrive after its successors.
        is_late = found is not None and found.holder == record.holder and found.number < record.number - 1
        if not (claims.is_expected(record, content) or (is_late and self._may_renew)):
            return ClaimState.MISSING if content is None else ClaimState.FOREIGN
        is_copy = self._view.origin.is_copy and not self._may_renew
        return ClaimState.COPIED if is_copy or record.state == ClaimState.COPIED else None

    def _giving_up(self, task: Task, record: StoreClaimRecord, state: ClaimState) -> Work:
        """The cluster goes on by itself if its claim is back, as after the repair of a mount."""
        self._may_renew, self._watched_ms = False, 0
        if record.state not in {state, ClaimState.COPIED}:
            node_id = self._controller.quorum.node_id
            if self._controller.write([record._replace(state=state, node_id=node_id)]) is None:
                text = f"the remote storage {self._store.url} is read-only, because {_REASONS[state]}"
                self._runtime.report("error", f"{text}; `tautolog cluster health` says what to do")
        yield from task.sleep(self._interval_ms() // 2)
