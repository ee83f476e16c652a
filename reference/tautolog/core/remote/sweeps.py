"""Compares the objects of a partition with its published segments: removes those that nobody refers to, and finds missing ones.

A leader can crash after any put, and its put can arrive after the next leader has looked. So nothing is remembered about uploads: the
key of an object and any committed image decide, also an old image, because they only use what can never change again.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tautolog.core.metadata.image import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.tasks import Task
from tautolog.core.slices import RECORD, Work
from tautolog.core.steps import Steps
from tautolog.core.store_calls import MOST_KEYS, Page, StoredObject


def is_garbage(upload: UploadName, partition: Partition, *, marked: bool) -> bool:
    """Whether an upload is not published and never will be. `marked` says that the store calls it published."""
    remote = partition.remote
    if upload.leader_epoch > partition.leader_epoch or published(upload, partition) is not None:
        return False  # an old image knows nothing about the uploads of later leaders
    if upload.leader_epoch < remote.removed_below_epoch or upload.base_offset < remote.start_offset:
        return True
    if marked or upload.leader_epoch < remote.unknown_below_epoch:
        return False  # the cluster has lost metadata, and this may be the only copy of committed records
    # The controller accepts only the current epoch and the current end, and both never go back.
    return upload.leader_epoch < partition.leader_epoch or upload.base_offset < remote.end_offset


def published(upload: UploadName, partition: Partition) -> RemoteSegment | None:
    """Return the segment of an upload, if the partition has it."""
    segment = partition.remote.segment_at(upload.base_offset)
    return segment if segment is not None and keys.name_of(segment) == upload else None


class Remover:
    """Lists folders and deletes objects for one task. `count` is called with the number of deleted objects."""

    def __init__(self, task: Task, store: ObjectStore, count: Callable[[int], None]) -> None:
        self.removed = 0
        self._task = task
        self._store = store
        self._count = count
        self._keys: list[str] = []

    def listing(self, folder: str, visit: Callable[[StoredObject], Steps[bool]]) -> Work:
        """Visit the objects of a folder in the order of their keys, until `visit` returns False."""
        after = ""
        while True:
            page: Page = yield from self._task.success(partial(self._store.list_objects, folder, after))
            for found in page.objects:
                yield RECORD
                if not (yield from visit(found)):
                    return
            if not page.more:
                return
            after = page.objects[-1].key

    def removing(self, key: str) -> Work:
        """Delete an object, at the latest in `finishing`."""
        self._keys.append(key)
        if len(self._keys) == MOST_KEYS:
            yield from self.finishing()

    def finishing(self) -> Work:
        """Delete the collected objects."""
        collected, self._keys = self._keys, []
        if collected:
            yield from self._task.success(partial(self._store.delete, collected))
            self.removed += len(collected)
            self._count(len(collected))


class Findings(NamedTuple):
    """The result of a sweep of the whole folder, about the segments that were published during all of it."""

    incomplete: int
    """The number of segments that lack an object, or bytes of one."""
    has_none: bool
    """Whether the store has no object of any segment. Then it is probably another store."""


class Sweep:
    """One look at the `folder` of a partition. `state` returns its committed state.

    `describing` writes this state into the store, and `marking` says there that a segment is published.
    """

    def __init__(
        self,
        remover: Remover,
        folder: str,
        state: Callable[[], Partition],
        describing: Callable[[], Work],
        marking: Callable[[RemoteSegment], Work],
    ) -> None:
        self.forgotten: dict[int, UploadName] = {}
        """By base offset, the newest uploads that the store calls published although the metadata does not have them."""
        self.foreign = 0
        """The number of published uploads that no recovery explains: a cluster with the same ids has written them."""
        self._describing = describing
        self._marking = marking
        self._remover = remover
        self._folder = folder
        self._state = state
        self._name: UploadName | None = None
        self._objects: dict[str, StoredObject] = {}  # those of this upload, by their suffix
        self._newest_state: str | None = None
        self._complete: list[int] = []  # base offsets
        self._has_any = False

    def expired(self) -> Work:
        """Look only at the uploads that begin below the start offset."""
        start_offset = self._state().remote.start_offset

        def visit(found: StoredObject) -> Steps[bool]:
            upload = keys.upload_of(found.key)
            if upload is not None and upload[0].base_offset >= start_offset:
                return False
            return (yield from self._visiting(found))

        yield from self._sweeping(visit)

    def everything(self) -> Steps[Findings]:
        """Look at all objects."""
        end_offset = self._state().remote.end_offset  # the list may miss the objects of later segments
        yield from self._sweeping(self._visiting)
        remote = self._state().remote
        expected = remote.place_of(end_offset)
        first = remote.segments[0].base_offset if remote.segments else end_offset
        complete = sum(first <= base_offset < end_offset for base_offset in self._complete)
        return Findings(expected - complete, has_none=expected > 0 and not self._has_any)

    def _sweeping(self, visit: Callable[[StoredObject], Steps[bool]]) -> Work:
        yield from self._remover.listing(self._folder, visit)
        yield from self._deciding()
        yield from self._remover.finishing()

    def _visiting(self, found: StoredObject) -> Steps[bool]:
        """An object with any other name is not from this program, and stays."""
        if (upload := keys.upload_of(found.key)) is not None:
            if upload[0] != self._name:
                yield from self._deciding()
                self._name = upload[0]
            self._objects[upload[1]] = found
        elif keys.state_of(found.key) is not None:
            older, self._newest_state = self._newest_state, found.key
            if older is not None:
                yield from self._remover.removing(older)
        return True

    def _deciding(self) -> Work:
        """All objects of one upload are known."""
        name, objects, self._name, self._objects = self._name, self._objects, None, {}
        if name is None:
            return
        marked, segment = keys.PUBLISHED in objects, published(name, self._state())
        if segment is None:
            if is_garbage(name, self._state(), marked=marked):
                if marked:  # or a restore would take the missing segment for a loss
                    yield from self._describing()
                for found in reversed(objects.values()):  # first the object that calls it published
                    yield from self._remover.removing(found.key)
            elif marked and name.leader_epoch < self._state().remote.unknown_below_epoch:
                self.forgotten[name.base_offset] = name
            elif marked and name.leader_epoch <= self._state().leader_epoch:
                self.foreign += 1
            return
        sizes = [found.size for suffix, found in objects.items() if suffix != keys.PUBLISHED]
        self._has_any |= bool(sizes)
        if sum(sizes) == segment.size_bytes + segment.index_bytes + segment.producers_bytes:
            self._complete.append(segment.base_offset)
        if not marked:  # its leader has not got so far
            yield from self._marking(segment)
