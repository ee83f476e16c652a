"""What one broker may do with its store, as far as the claim decides (`claims`).

The broker reads the object after each new record. It trusts its store from the moment at which it has found there a claim that was drawn
after its own start. A failed read changes nothing, because an outage says nothing about the owner.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from tautolog.common.steps import Steps
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import StoreClaimRecord
from tautolog.core.remote import claims
from tautolog.core.remote.claims import ClaimState
from tautolog.core.remote.place import Origin
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.tasks import Task, longer
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import URL, NotFound, StoreFailure
from tautolog.core.runtime.timers import Action

OVERDUE_MS: Final = 60_000
"""The time without a renewal after which a broker reports it."""
_MOST_MISSES: Final = 5
"""The store may be ahead of the image. If it is so for this many records in a row, it has the claims of a copy."""
_FIRST_PAUSE_MS: Final = 20
_ADOPT: Final = "tautolog cluster adopt-store"
_ONLY_ONE: Final = f"a copied cluster needs its own copy of the store; if no other cluster uses this one, run: {_ADOPT}"
_READ_ONLY: Final[dict[int, tuple[str, str]]] = {
    ClaimState.FOREIGN: ("controller {} has found the claim of another cluster there", _ONLY_ONE),
    ClaimState.COPIED: ("controller {} runs on a copy of its data directory", _ONLY_ONE),
    ClaimState.ADOPTING: (
        "controller {} has not yet replaced the claim there",
        "wait, and check that the controller can write to the store",
    ),
    ClaimState.MISSING: (
        "controller {} cannot find the claim of this cluster there",
        f"give all nodes the same store; if they have it, and it has lost the claim or all objects, run: {_ADOPT}",
    ),
}


def needs_claim(image: Image) -> bool:
    """Whether a cluster has objects in the store, or may get some."""
    return bool(image.remote_removals) or any(topic.tiered for topic in image.topics.values())


class ClaimView:
    """The claim as one broker sees it. `notify` is called after each confirmation, and when `version` has changed."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        store: ObjectStore,
        origin: Origin,
        notify: Action,
        *,
        cluster_id: str,
    ) -> None:
        self.origin = origin
        self.may_write = False
        """Whether this broker may put and remove objects, and delete local segments. A removal needs `confirming`."""
        self.version = 0
        """A counter that grows when `may_write` changes."""
        self._runtime = runtime
        self._metadata = metadata
        self._store = store
        self._notify = notify
        self._cluster_id = cluster_id
        self._record: StoreClaimRecord | None = None
        self._start_offset: int | None = None
        self._confirmed_offset = -1
        self._news_ms = 0
        """The time of the last confirmation, or of the last moment without a need for one."""
        self._expects_news = False
        self._misses = 0
        self._task: Task | None = None
        runtime.problems.watch(self._problems)

    def covers(self, offset: int) -> bool:
        """Whether each copy of the cluster that lacks the metadata below `offset` would find a foreign claim."""
        if Protection.REMOTE_CLAIM_BEFORE_DELETE in self._runtime.without:
            return True
        return self.may_write and (self._record is None or offset <= self._confirmed_offset)

    def changed(self, *, in_use: bool) -> None:
        """Called after each change of the metadata. `in_use` says whether this broker has tiered partitions."""
        if not (in_use and self._expects_news):
            self._news_ms = self._runtime.now.monotonic_ms
        self._expects_news = in_use and not (self.may_write and self._record is None)
        before, self._record = self._record, self._metadata.image.store_claim
        if self._start_offset is None:
            self._start_offset = self._metadata.end_offset
        if self._record != before:
            self._read_soon()
        self._decide()

    def confirming(self, task: Task) -> Work:
        """Wait until objects may be removed that were listed before this call. The task must end when `version` changes.

        It reads the claim again. If that is still the own one, no other holder had put anything at the time of the list.
        """
        pause_ms = 0
        if Protection.REMOTE_CLAIM_BEFORE_REMOVAL in self._runtime.without:
            return
        while not ((yield from self._reading(task)) and self.may_write):
            pause_ms = longer(pause_ms)
            task.leave_slot()
            yield from task.sleep(pause_ms)

    def checking(self, task: Task) -> Steps[bool]:
        """Read the claim once. Return whether no other cluster had adopted the store before this call."""
        if Protection.REMOTE_CLAIM_BEFORE_DELETE in self._runtime.without:
            return True
        return self._record is None or (yield from self._reading(task))

    def catching_up(self, task: Task) -> Work:
        """Wait until the image has all that was committed before this call. The task must end when `version` changes.

        The controller draws a claim only after it has put the one before. So the second after the one in the store is drawn later.
        """
        yield from self.confirming(task)
        task.leave_slot()
        first = self._record
        while first is not None and self._record is not None and self._record.number < first.number + 2:
            yield from task.sleep(first.interval_ms // 2)

    def _decide(self) -> None:
        record = self._record
        before = self.may_write
        if record is None:
            self.may_write = False
        else:
            renewed = self._start_offset is not None and self._start_offset <= self._confirmed_offset
            is_read_only = self._store.outages.is_read_only = (
                record.state != ClaimState.HELD or self._misses >= _MOST_MISSES
            )
            self.may_write = renewed and not is_read_only
        if Protection.REMOTE_CLAIM_BEFORE_REMOVAL in self._runtime.without:
            self.may_write = True
        if before != self.may_write:
            self.version += 1
            self._notify()

    def _read_soon(self) -> None:
        def ended() -> None:
            self._task = None
            self._read_soon()

        if self._task is None and self._awaits_put():
            self._task = Task(self._runtime, "the check of the claim", self._awaits_put, ended)
            self._task.start(self._following(self._task))

    def _awaits_put(self) -> bool:
        record = self._record
        return record is not None and record.state == ClaimState.HELD and self._confirmed_offset < record.offset

    def _following(self, task: Task) -> Work:
        """Read until the store has the claim of the newest record. The controller puts it a moment after the commit."""
        record, pause_ms = None, 0
        while True:
            pause_ms = longer(pause_ms) if record is self._record else _FIRST_PAUSE_MS
            is_new, record = record is not self._record, self._record
            assert record is not None
            yield from task.sleep(min(pause_ms, record.interval_ms))
            yield from self._reading(task, counts=is_new)

    def _reading(self, task: Task, *, counts: bool = False) -> Steps[bool]:
        """Read the object once. Return whether it is a claim of this cluster that is not yet replaced."""
        asked = self._record
        assert asked is not None
        key = claims.key(self._cluster_id, asked.name)
        read = yield from task.outcome(partial(self._store.get, key, 0, None))
        record, content = self._record, None if isinstance(read, NotFound) else read
        if isinstance(content, StoreFailure) or record is None:
            return False
        found = claims.decode(content)
        expected = claims.is_expected(asked, content) or claims.is_expected(record, content)
        if found is not None and expected and found.holder == record.holder:
            self._confirm(found.offset)
            return True
        if not expected:
            may_be_ahead = found is not None and found.holder == record.holder and found.number > asked.number
            self._misses = self._misses + counts if may_be_ahead else _MOST_MISSES
            self._decide()
        return False

    def _confirm(self, offset: int) -> None:
        is_new, self._misses = offset > self._confirmed_offset, 0
        if is_new:
            self._confirmed_offset, self._news_ms = offset, self._runtime.now.monotonic_ms
        self._decide()
        if is_new and self.may_write:
            self.origin.settle()
            self._notify()

    def _problems(self) -> Iterator[OwnProblem]:
        record, name = self._record, f"the remote storage {self._store.url}"
        if not self._store.url or not needs_claim(self._metadata.image):
            return
        if record is not None and record.state in _READ_ONLY:
            reason, advice = _READ_ONLY[record.state]
            text = f"treats {name} as read-only, because {reason.format(record.node_id)}"
            yield OwnProblem(claims.READ_ONLY, text, advice)
        elif record is not None and self._misses >= _MOST_MISSES:
            advice = f"{URL} must name the same store as on controller {record.node_id}; a directory must be shared"
            text = f"does not see the claim of its cluster in {name}, so it has stopped uploading and deleting objects"
            yield OwnProblem("remote-storage-not-shared", text, advice)
        elif self._is_overdue() and self._store.outages.reason is None:
            advice = "the active controller must be able to write to the same store; its log says why it cannot"
            yield OwnProblem(
                "remote-storage-down", f"has not seen the controller renew its claim in {name} for a minute", advice
            )

    def _is_overdue(self) -> bool:
        return self._expects_news and self._runtime.now.monotonic_ms > self._news_ms + OVERDUE_MS
