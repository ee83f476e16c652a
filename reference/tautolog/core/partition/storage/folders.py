"""The folders of partitions: their names, and their deletion.

The name of a folder contains the topic id (`orders-0@FGhl8-1FQe2tXLCl1cf8Ww`). So after a crash, the folder of a deleted topic is
not mistaken for that of a new topic with the same name.

A folder is deleted in two steps, both in slices: it gets the suffix `-delete`, and then its files are removed. If the broker
stops before the rename, `losses/former_replicas.py` finds the folder at the next start.

Earlier releases named folders without the id. The first start adds it, or the suffix `-stray` if the partition does not exist.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections import OrderedDict
from collections.abc import Callable, Container, Mapping
from typing import Final

from tautolog.common.steps import FILE, removal_cost
from tautolog.common.text import count
from tautolog.core.errors import require
from tautolog.core.log.corruption import aside
from tautolog.core.metadata.image import Image
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work

DELETED: Final = "-delete"
STRAY: Final = "-stray"
_OLD_NAME: Final = re.compile(r".+-\d+")
_LONGEST_NAME: Final = 255
"""The maximum length of a name in common file systems."""
_PAUSE_MS: Final = 10
_MOST_NAMED: Final = 10


def folder_of(topic: str, topic_id: bytes, index: int) -> str:
    """The name of a partition's folder. A long topic name is shortened. The id keeps the name unique."""
    tail = f"-{index}@{_id_text(topic_id)}"
    return topic[: _LONGEST_NAME - len(tail) - len(DELETED)] + tail


def _id_text(topic_id: bytes) -> str:
    return urlsafe_b64encode(topic_id).decode().rstrip("=")


def owned_folders(image: Image, node_id: int) -> dict[str, str]:
    """The folder of each partition with a replica on this node, by the name of the partition."""
    return {
        f"{topic.name}-{index}": folder_of(topic.name, topic.topic_id, index)
        for topic in image.topics.values()
        for index, state in enumerate(topic.partitions)
        if node_id in state.replicas
    }


class Folders:
    """The top-level folders of a node's storage. `deleting` gets each one before its deletion."""

    def __init__(self, runtime: Runtime, deleting: Callable[[str], None] = lambda _folder: None) -> None:
        self._runtime = runtime
        self._deleting = deleting
        self._to_rename: OrderedDict[str, None] = OrderedDict()
        self._to_remove: OrderedDict[str, None] = OrderedDict()
        self._job: Job | None = None

    def start(self, owned: Mapping[str, str]) -> list[str]:
        """Resume interrupted deletions, and rename the folders of earlier releases. `owned` is the result of `owned_folders`.

        Return the folders of former replicas and of set-aside records. Raises `StorageError`. After a rename, this waits for a
        sync.
        """
        storage, report = self._runtime.storage, self._runtime.report
        names = dict.fromkeys(name.removesuffix("/") for name in storage.list("") if name.endswith("/"))
        known = {METADATA_FOLDER, *owned.values()}
        unknown, others = [], []
        renamed = False
        for name in names.copy():
            kind = name.rstrip("0123456789")
            if name in known or kind.endswith(STRAY):
                continue
            if kind.endswith(DELETED) and "@" in name:
                self._remove_later(name)
            elif aside.partition_of(name) is not None:
                others.append(name)
            elif "@" not in name and _OLD_NAME.fullmatch(name):
                target = owned.get(name)
                if target is None or target in names:
                    target = _free_name(name + STRAY, names)
                    names[target] = None
                    report(
                        "warning",
                        f"{name} belongs to no topic; it was renamed to {target}. "
                        "It may hold the only copy of its records, so keep it unless you are sure that nobody needs them",
                    )
                storage.rename(name, target)
                renamed = True
            else:
                unknown.append(name)
        for name in unknown[:_MOST_NAMED]:
            report(
                "warning",
                f"{name} belongs to no topic; the broker ignores it, so you can move it out of the data directory",
            )
        if len(unknown) > _MOST_NAMED:
            report("warning", f"found {count(len(unknown) - _MOST_NAMED, 'more folder')} without a topic")
        if renamed:
            storage.sync_all()  # before anything is written under the new names
        return others

    def delete(self, folder: str) -> None:
        """Delete a folder in slices. Call `make_room` before a log uses its name again."""
        require(folder and folder != METADATA_FOLDER, "only the folders of partitions are deleted", folder)
        self._deleting(folder)
        self._to_rename[folder] = None
        if self._job is None or not self._job.running:
            self._job = self._runtime.slices.start("the deletion of folders", self._rename_all())

    def make_room(self, folder: str) -> None:
        """Rename a deleted folder now if it still has its name. Raises `StorageError`."""
        if folder not in self._to_rename:
            return
        storage = self._runtime.storage
        if storage.list(folder):
            target = _free_name(folder + DELETED, self._to_remove)
            storage.rename(folder, target)
            self._remove_later(target)
        del self._to_rename[folder]

    def close(self) -> None:
        """Rename all deleted folders, because the next start removes only those with the new name."""
        while self._to_rename:
            self._rename_first()

    def _rename_first(self) -> None:
        folder = next(iter(self._to_rename))
        try:
            self.make_room(folder)
        except StorageError as error:
            del self._to_rename[folder]
            self._runtime.report("warning", f"{folder} is deleted, but its files remain: {error}; check the disk")

    def _rename_all(self) -> Work:
        while self._to_rename:
            self._rename_first()
            yield 3 * FILE

    def _remove_later(self, folder: str) -> None:
        self._to_remove[folder] = None
        if len(self._to_remove) == 1:
            self._runtime.after(_PAUSE_MS, self._start_removal)

    def _start_removal(self) -> None:
        self._runtime.slices.start("the removal of deleted folders", self._remove_all())

    def _remove_all(self) -> Work:
        storage = self._runtime.storage
        while self._to_remove:
            folder = next(iter(self._to_remove))
            yield FILE
            try:
                for name in storage.list(folder):
                    yield removal_cost(storage.size(f"{folder}/{name}"))
                    storage.remove(f"{folder}/{name}")
            except StorageError as error:
                self._runtime.report(
                    "warning", f"{folder} is deleted, but files remain until the next startup: {error}; check the disk"
                )
            del self._to_remove[folder]


def _free_name(name: str, taken: Container[str]) -> str:
    """Return the name, with a number after it if it already exists."""
    number = 1
    free = name
    while free in taken:
        number += 1
        free = f"{name}{number}"
    return free
