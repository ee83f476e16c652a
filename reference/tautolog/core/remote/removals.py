"""Removes the objects of topics that were deleted, or have switched tiered storage off.

The metadata log names these topics, so the work survives restarts and a store that is down. A topic id that it does not name is never
touched: it may be newer than this image, or from metadata that the cluster has lost. The unfenced broker with the lowest id does the
work. If two brokers believe that they are this one, both delete the same objects.

A put of an old leader can arrive late. So the broker looks again with growing pauses, until it has found nothing for a day.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.common.steps import Steps
from tautolog.core.channel import ControllerChannel
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import RemoteRemovalRecord
from tautolog.core.remote import keys, restores
from tautolog.core.remote.changes import asking
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.deletions import MOST_WAITING, Deletions
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.slots import Slot, Slots
from tautolog.core.remote.sweeps import listing
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import StoredObject
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest

QUIET_MS: Final = 24 * 60 * 60 * 1000
LONGEST_PAUSE: Final = 120
"""The longest time between two lists of one folder, in intervals of `remote.log.manager.task.interval.ms`."""


class Removals:
    """The removals of one broker. `interval_ms` returns the first pause, and `count` gets the numbers of deleted objects."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        store: ObjectStore,
        channel: ControllerChannel,
        *,
        claim: ClaimView,
        node_id: int,
        cluster_id: str,
        interval_ms: Callable[[], int],
        count: Callable[[int], None],
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._store = store
        self._channel = channel
        self._claim = claim
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._interval_ms = interval_ms
        self._count = count
        self._tasks: dict[RemoteRemovalRecord, Task] = {}
        self._slots = Slots(runtime, 1)  # so that a thousand topics leave room for the uploads

    def look(self) -> None:
        """Begin the removals that are new for this broker, and end those that are no longer its work."""
        for removal, task in list(self._tasks.items()):
            if not self._is_due(removal):
                task.wake()
        if self._metadata.image.remote_removals and self._is_remover():
            for removal in self._metadata.image.remote_removals.values():
                self._begin(removal)

    def _is_remover(self) -> bool:
        brokers = self._metadata.image.brokers.values()
        lowest = min((broker.node_id for broker in brokers if not broker.fenced), default=None)
        return lowest == self._node_id and self._claim.may_write

    def _is_due(self, removal: RemoteRemovalRecord) -> bool:
        return self._metadata.image.remote_removals.get(removal.topic_id) == removal and self._is_remover()

    def _begin(self, removal: RemoteRemovalRecord) -> None:
        slot = Slot(self._slots, removal.name)

        def ended() -> None:
            del self._tasks[removal]
            slot.leave()
            if self._is_due(removal):
                self._begin(removal)

        if removal not in self._tasks:
            what = f"the removal of the objects of {removal.name}"
            task = self._tasks[removal] = Task(self._runtime, what, partial(self._is_due, removal), ended, slot)
            task.start(self._removing(task, removal))

    def _removing(self, task: Task, removal: RemoteRemovalRecord) -> Work:
        folder = keys.topic_folder(self._cluster_id, removal.name, removal.topic_id)
        quiet_ms, intervals = 0, 1
        deletions = Deletions(self._store, self._claim, self._count)
        while quiet_ms < QUIET_MS:
            before = deletions.deleted
            has_more = yield from self._collecting(task, removal, folder, deletions)
            yield from deletions.deleting(task)
            task.leave_slot()
            if has_more and deletions.deleted > before:
                continue
            if deletions.deleted > before or deletions.waiting:
                quiet_ms, intervals = 0, 1
            pause_ms = min(intervals * self._interval_ms(), QUIET_MS // 4)
            quiet_ms, intervals = quiet_ms + pause_ms, min(2 * intervals, LONGEST_PAUSE)
            if quiet_ms < QUIET_MS:
                yield from task.sleep(pause_ms)
        request = AlterRemoteLogRequest(self._node_id, removal.topic_id, finished_removal=removal.offset)
        yield from asking(task, self._channel, request)

    def _collecting(self, task: Task, removal: RemoteRemovalRecord, folder: str, deletions: Deletions) -> Steps[bool]:
        """Give `deletions` the objects for which it has room. Return whether there may be more."""
        garbage: list[str] = []

        def visit(found: StoredObject) -> bool:
            if found.key not in deletions.waiting and self._is_given_up(removal, found.key):
                garbage.append(found.key)
            return len(garbage) + len(deletions.waiting) < MOST_WAITING

        yield from listing(task, self._store, folder, visit)
        deletions.add(garbage)
        return len(deletions.waiting) >= MOST_WAITING

    def _is_given_up(self, removal: RemoteRemovalRecord, key: str) -> bool:
        """A topic that still exists may have switched tiered storage on again, even if this image does not know it yet.

        An object with a key that this program never writes stays. In a directory, it may even be behind a link.
        """
        upload, state = keys.upload_of(key), keys.state_of(key)
        topic = self._metadata.image.by_id.get(removal.topic_id)
        index, _, name = key.split("/", 3)[3].rpartition("/")
        if not (index.isascii() and index.isdigit()):
            return topic is None and not index and name in {restores.LIST, restores.NOTE}
        if topic is None:
            return upload is not None or state is not None
        if upload is None:
            return state is not None and state <= removal.offset
        if int(index) >= len(topic.partitions):
            return False
        return upload[0].leader_epoch < topic.partitions[int(index)].remote.removed_below_epoch
