"""The record of what each fault has destroyed on a disk. A check may excuse what this record names, and nothing else.

A flag such as "this disk is damaged" would switch a check off for all logs and for the rest of the run, and the runs with damage are
those in which a broker is most likely to be wrong. So the disk compares its files before and after each fault. Each `Loss` names one
folder, the files that have changed in it, and the batches that they no longer have. No index and no opinion of a broker takes part.

A check asks as narrowly as it can: for a batch (`Losses.took`), and for a folder only if a broker derives the checked state from the
whole log.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from enum import Flag, auto
from typing import Final, NamedTuple, TypeAlias

from tautolog.protocol.records.batch import MAGIC, check, parse
from tautolog.protocol.records.errors import RecordsError

Place: TypeAlias = tuple[int, int]
"""The base offset and the leader epoch of a batch. An epoch has one leader, so they identify the batch, also after compaction."""
Files: TypeAlias = Mapping[str, bytes]
"""Contents by their paths in the data directory."""

TOP: Final = ""
"""The folder of the files that are directly in the data directory."""
_MAGIC_AT: Final = 16


class Cause(Flag):
    """The kinds of faults that destroy data."""

    POWER_CUT = auto()
    WIPE = auto()
    CORRUPTION = auto()
    """Bit rot or a misdirected write."""
    SPOILING = auto()
    """Damage that a broker must repair in place. Checks still read the original bytes (`SimDisk.spoil`)."""
    WRONG_READ = auto()
    """The stored bytes are right, but the broker may have read other ones."""
    OTHER_DIRECTORY = auto()
    """The disk was not mounted, or is mounted again."""
    OLDER_COPY = auto()
    CHANGED_FILE = auto()
    MISSING_FOLDER = auto()

    MISTAKE = OTHER_DIRECTORY | OLDER_COPY | CHANGED_FILE | MISSING_FOLDER
    """Somebody has changed the directory without its broker (`tautolog.sim.directories`)."""
    OF_SYNCED_DATA = CORRUPTION | MISTAKE
    """A start on this disk may lack records that were durable on it."""
    ANY = POWER_CUT | WIPE | SPOILING | WRONG_READ | OF_SYNCED_DATA


class Loss(NamedTuple):
    """What one fault has done to one top-level folder. `disk` is the number of the disk that the machine has afterwards."""

    cause: Cause
    disk: int
    folder: str
    paths: frozenset[str]
    destroyed: frozenset[Place] = frozenset()
    stranded: frozenset[Place] = frozenset()
    """The intact batches after a destroyed one. A log has no holes, so a recovery may truncate them."""
    appeared: frozenset[Place] = frozenset()
    """The batches that have returned with an older file, or whose offset or epoch has changed, which no checksum covers."""

    def takes(self, place: Place) -> bool:
        """Whether the log may lack a batch because of this fault."""
        return place in self.destroyed or place in self.stranded


class Losses:
    """The losses of one machine. `number()` is the number of its present disk."""

    def __init__(self, number: Callable[[], int]) -> None:
        self._number = number
        self._by_folder: dict[str, list[Loss]] = {}
        self.observers: list[Callable[[list[Loss]], None]] = []
        """The functions that get the losses of each fault that has changed files."""

    def ever(self, causes: Cause, folder: str | None = None) -> list[Loss]:
        """The losses of one folder or of all, also those of the earlier disks of this machine."""
        lists = self._by_folder.values() if folder is None else [self._by_folder.get(folder, [])]
        return [loss for losses in lists for loss in losses if loss.cause in causes]

    def of(self, causes: Cause, folder: str) -> list[Loss]:
        """The losses of a folder on the present disk."""
        return [
            loss for loss in self._by_folder.get(folder, ()) if loss.cause in causes and loss.disk == self._number()
        ]

    def changed(self, causes: Cause, path: str) -> bool:
        """Whether such a fault has changed a file of the present disk."""
        return any(path in loss.paths for loss in self.of(causes, top_folder(path)))

    def took(self, causes: Cause, folder: str, place: Place) -> bool:
        """Whether such a fault has taken a batch from a log of the present disk."""
        return any(loss.takes(place) for loss in self.of(causes, folder))

    def misplaced(self, folder: str) -> set[Place]:
        """Where batches seem to be whose offset or epoch a fault has changed. A copy of the directory may bring them back."""
        losses = self.ever(Cause.CORRUPTION | Cause.SPOILING | Cause.CHANGED_FILE, folder)
        return {place for loss in losses if loss.destroyed for place in loss.appeared}

    def note(self, cause: Cause, path: str) -> None:
        """Record a fault that concerns a file, and destroys no batch."""
        folder = top_folder(path)
        self._by_folder.setdefault(folder, []).append(Loss(cause, self._number(), folder, frozenset({path})))

    def compare(self, cause: Cause, before: Files, after: Files) -> None:
        """Record a fault. `before` and `after` have all files of the folders that it may have changed."""
        changed: dict[str, set[str]] = {}
        for path in {**before, **after}:
            if before.get(path) != after.get(path):
                changed.setdefault(top_folder(path), set()).add(path)
        losses = []
        for folder, paths in changed.items():
            loss = Loss(cause, self._number(), folder, frozenset(paths))
            if any(map(_is_segment, paths)):
                had, has = _places(before, folder), _places(after, folder)
                first = None if cause is Cause.SPOILING else min(had - has, default=None)
                stranded = frozenset(place for place in had & has if first is not None and place > first)
                loss = loss._replace(destroyed=had - has, stranded=stranded, appeared=has - had)
            self._by_folder.setdefault(folder, []).append(loss)
            losses.append(loss)
        for observer in self.observers:
            observer(losses)


def top_folder(path: str) -> str:
    """The top-level folder of a file."""
    return path.partition("/")[0] if "/" in path else TOP


def _is_segment(path: str) -> bool:
    return path.endswith((".log", ".log.swap"))


def _places(files: Files, folder: str) -> frozenset[Place]:
    contents = (content for path, content in files.items() if top_folder(path) == folder and _is_segment(path))
    return frozenset(place for content in contents for place in _intact(content))


def _intact(content: bytes) -> Iterator[Place]:
    """The batches with a right checksum, also those after damage."""
    position = 0
    while (position := content.find(MAGIC, position + _MAGIC_AT) - _MAGIC_AT) >= 0:
        try:
            batch = parse(content, position)
        except RecordsError:
            batch = None
        if batch is not None and check(content, position, batch):
            yield batch.base_offset, batch.leader_epoch
            position += batch.size
        else:
            position += 1
