"""The manifest of a node: a *note* for each log that says how far it was synced, so that a recovery can tell a loss from a torn write.

A checkpoint writes several files for one log, so it lags by a minute. A note costs one small append for all logs, and lags by less than a
second (`partition/losses/manifest_writer.py`). The manifest is outside of the logs' folders, so it outlives their loss.

Each line has a checksum and a JSON object, and the last note about a folder counts. A new file begins when the last one has grown too long,
and in each process, because the last one may end in a torn line. Its first line has all notes. Once it is durable, older files are deleted.

A line may be lost or corrupt. An older synced end then counts, which is still true. But an older note of a leader's commits would make
committed records seem uncommitted, so any doubt drops those notes. A loss is written in two lines, because no other file may know of it.
A file that the disk refuses to read is not corrupt: it stays, and no log opens until it can be read or an operator has removed it.
"""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import compress
from typing import Any, Final, NamedTuple, Protocol

from tautolog.core.log.checkpoints import version4
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.runtime.ports import READ_ATTEMPTS, Storage, StorageError, WhenDurable
from tautolog.core.runtime.small_files import MissingFile
from tautolog.protocol.messages._base import Buffer

PREFIX: Final = "manifest-"
SPARE_BYTES: Final = 64 << 10
"""A new file begins when the last one has grown by this much, and by three times its first line."""

UNKNOWN_START: Final = -1

_STORED: Final = 10
"""The number of fields of a `Note`, from the first one on, that are written to the manifest.

A manifest of release 0.12 or older has only the first seven.
"""
_NAME: Final = re.compile(rf"{PREFIX}(\d{{1,18}})", re.ASCII)


class Note(NamedTuple):
    """What the node knows about one log. Each end is the offset after a record, or 0."""

    led_epoch: int = NO_EPOCH
    led_end: int = 0
    """The last epoch in which this replica was a leader with followers, and its high watermark in that epoch."""
    synced_end: int = 0
    """The records below it were committed, and a sync has made them durable here."""
    shortenings: int = 0
    """`Checkpoint.shortenings` at that time. If the checkpoint has a higher count, the log was truncated since, and `synced_end` is void."""
    lost_end: int = 0
    """The log has lost records below this offset. The note stays until the log has the records again, or its replica is
    in sync without them."""
    set_aside_to: int = 0
    """A recovery has set aside records below this offset that may have been acknowledged. The note stays as long as
    `lost_end` would, and `cluster health` names these records as an error."""
    may_be_torn: bool = False
    """Whether the log has not been recovered since the last power cut. This outlives a process that failed to open the log."""
    start_offset: int = UNKNOWN_START
    """The durable start of the log, for a recovery without the checkpoint."""
    branches: tuple[tuple[int, int], ...] = ()
    """Where the log has continued after each doubtful election: a leader epoch, and the first offset of a committed
    record with that epoch. A file with an older epoch from that offset on has records that were given up."""
    led_synced: bool = False
    """Whether `led_end` is from a process with `--fsync always`. Else a power cut may take many later notes."""
    committed_end: int = 0
    """The high watermark at which this process has closed the log after an exception, until the next opening."""
    written_epoch: int = NO_EPOCH
    written_end: int = 0
    """If the replica led others when an exception closed its log: that leader epoch, and the end of the log. The
    replica must not give out the offsets below this end again in that epoch."""

    @property
    def former_end(self) -> int:
        """The end that the log has had, with the lost records and those that are set aside."""
        return max(self.lost_end, self.set_aside_to)

    def synced_end_with(self, point: Checkpoint) -> int:
        """Return the synced end, or 0 if the checkpoint of the log has announced a truncation since."""
        return self.synced_end if point.shortenings <= self.shortenings else 0


_EMPTY: Final = Note()


class Growing(Protocol):
    """The `ManifestEntry` of a log. It `grows` from an append until `end_to_note` has returned its end."""

    folder: str
    grows: bool

    def end_to_note(self) -> tuple[int, int]:
        """Return `Note.synced_end` and `Note.shortenings`. They are true after the next sync."""


def _read_again_if_corrupt(storage: Storage) -> tuple[dict[str, Note], bool]:
    """Return the notes, and whether their files are whole. Raises `StorageError` if the disk refuses each read."""
    result = None
    for attempts_left in reversed(range(READ_ATTEMPTS)):
        try:
            _, is_whole = result = read(storage.list(""), lambda name: storage.read(name, 0, storage.size(name)))
        except StorageError as error:
            if result is None and not attempts_left:
                raise StorageError(f"{error}; if the files {PREFIX}* stay unreadable, remove them") from error
        else:
            if is_whole:
                break
    assert result is not None
    return result


class Manifest:
    """The notes about all logs in `storage`. Without one, they are only in memory. `when_synced` need not cause a sync."""

    def __init__(self, storage: Storage | None = None, when_synced: WhenDurable = lambda _action: None) -> None:
        self.changed: Callable[[], None] = lambda: None
        """Called when there is something to write or to note."""
        self.growing: dict[str, Growing] = {}
        """The logs whose ends are not noted, by their folders."""
        self.awaiting_sync: dict[str, tuple[int, int]] = {}
        """The results of `end_to_note` that become true with the next sync."""
        self._storage = storage
        self._when_synced = when_synced
        self._notes: dict[str, Note] = {}
        self._unwritten: dict[str, Note] = {}  # with the note that the files have
        self._is_outdated = False  # whether the files are corrupt, or have notes that no longer count
        self._is_refused = False  # whether the last write has failed
        self._unread: tuple[dict[str, None], bool] | None = None  # the arguments of a `load` that has failed
        self._number = 0
        self._last_file: tuple[str, int] | None = None  # its name, and the bytes that it has at least
        self._room = 0  # the bytes that may be appended to the last file

    def load(self, folders: Collection[str], *, kept_data: bool) -> None:
        """Read the notes about `folders`, before the first opening. `kept_data` rules out a power cut since the last process."""
        self._unread = dict.fromkeys(folders), kept_data
        with suppress(StorageError):
            self.require()

    def require(self) -> None:
        """Finish `load`. Raises `StorageError` if the disk still refuses it."""
        storage = self._storage
        if self._unread is None or storage is None:
            return
        folders, kept_data = self._unread
        found, is_whole = _read_again_if_corrupt(storage)
        if files := _files(storage.list("")):
            self._last_file = files[-1], storage.size(files[-1])
        self._unread = None
        self._notes = {folder: found[folder] for folder in folders if folder in found}
        self._is_outdated = not is_whole or len(self._notes) < len(found)
        for folder in () if kept_data else folders:
            self._change(folder, may_be_torn=True)
        for folder, note in list(self._notes.items()):
            is_recent = is_whole and (kept_data or note.led_synced)
            if note.led_epoch != NO_EPOCH and not is_recent:
                self._change(folder, led_epoch=NO_EPOCH, led_end=0, led_synced=False)
                self._is_outdated = True
        if self._is_outdated:  # at once, because the next start may not know of this doubt
            self.try_to_write()

    def of(self, folder: str) -> Note:
        """Return the note about a log."""
        return self._notes.get(folder, _EMPTY)

    def note(self, folder: str, **fields: Any) -> None:
        """Change some fields of a note. It is written soon."""
        self._change(folder, **fields)
        if folder in self._unwritten:
            self.changed()

    def _change(self, folder: str, **fields: Any) -> None:
        old = self.of(folder)
        new = self._notes[folder] = old._replace(**fields)
        if self._unwritten.setdefault(folder, old)[:_STORED] == new[:_STORED]:
            del self._unwritten[folder]
        if new == _EMPTY:
            del self._notes[folder]

    def note_loss(self, folder: str, lost_end: int = 0, *, set_aside_to: int = 0) -> None:
        """Note a loss, and wait for the disk, because the caller is about to remove its evidence. Raises `StorageError`."""
        old = self.of(folder)
        if lost_end > old.lost_end or set_aside_to > old.set_aside_to:
            self.note_durably(
                folder, lost_end=max(lost_end, old.lost_end), set_aside_to=max(set_aside_to, old.set_aside_to)
            )

    def note_loss_from(self, folder: str, offset: int) -> None:
        """`note_loss` for the record at `offset`. More may be lost after it, but nothing shows how many."""
        self.note_loss(folder, offset + 1)

    def note_durably(self, folder: str, **fields: Any) -> None:
        """`note`, and wait for the disk. Raises `StorageError`, and then changes nothing."""
        old = self.of(folder)
        self._change(folder, **fields)
        try:
            self.write()
        except StorageError:
            self._change(folder, **old._asdict())
            raise
        if self._storage is not None:
            self._storage.sync_all()

    def take_old_loss(self, storage: Storage, folder: str) -> None:
        """Move the file `version4.LOST_END` into the note."""
        path = f"{folder}/{version4.LOST_END}"
        lost_end, set_aside_to = version4.decode_loss(storage.read(path, 0, storage.size(path)))
        self.note_loss(folder, lost_end, set_aside_to=set_aside_to)
        storage.remove(path)

    def end_loss(self, folder: str) -> None:
        """The log has its records again, or goes on without them."""
        if self.of(folder).former_end:
            self.note(folder, lost_end=0, set_aside_to=0)
            self._write_at_once()

    def grown(self, log: Growing) -> None:
        """A log has records beyond its noted end."""
        self.growing[log.folder] = log
        self.changed()

    def closed(self, log: Growing) -> None:
        """The ends of this log no longer count, because its folder will be deleted or opened again."""
        if self.growing.get(log.folder, log) is log:
            self.growing.pop(log.folder, None)
            self.awaiting_sync.pop(log.folder, None)

    def forget(self, folder: str) -> None:
        """The broker deletes this folder. The note goes at once, or else a replica that returns would miss its records."""
        if self._unread is not None:
            self._unread[0].pop(folder, None)
        self.note(folder, **_EMPTY._asdict())
        if folder in self._unwritten:
            self._write_at_once()

    def _write_at_once(self) -> None:
        """Write, unless the last write has failed: each retry encodes all notes, and one step can change thousands of them."""
        if not self._is_refused:
            self.try_to_write()

    def try_to_write(self) -> bool:
        """`write`, but after an error `changed` asks for another attempt. Return whether there was something to write."""
        had_news = bool(self._unwritten) or self._is_outdated
        try:
            self.write()
        except StorageError:
            self._is_refused = True
            if self._storage is not None and self._has_old_commits_and_no_loss():
                with suppress(StorageError):
                    _remove(self._storage, _files(self._storage.list("")))
            self.changed()
        return had_news

    def _has_old_commits_and_no_loss(self) -> bool:
        """Whether it is safer to delete the files: they understate the commits of a leader, and record no loss that would be forgotten."""
        old = (note for folder, note in self._unwritten.items() if note[:2] != self.of(folder)[:2])
        return any(note.led_epoch != NO_EPOCH for note in old) and not any(
            note.former_end for note in self._notes.values()
        )

    def write(self) -> None:
        """Append the notes that have changed. Raises `StorageError`."""
        storage = self._storage
        if (self._unwritten or self._is_outdated) and storage is not None:
            room, self._room = self._room, 0  # after an error, the next attempt begins a new file
            if room > 0:
                self._room = room - self._append(storage, {folder: self.of(folder) for folder in self._unwritten})
            else:
                names = storage.list("")
                self._number = 1 + max([self._number, *_numbers(names)])
                self._room = SPARE_BYTES + 3 * self._append(storage, self._notes)
                if older := _files(names):
                    self._when_synced(partial(_remove, storage, older))
        self._unwritten.clear()
        self._is_outdated = self._is_refused = False

    def _append(self, storage: Storage, notes: dict[str, Note]) -> int:
        losses = {folder: note for folder, note in notes.items() if note.former_end}
        lines = b"".join(map(_line, [notes, losses] if losses else [notes]))
        name = f"{PREFIX}{self._number}"
        storage.append(name, lines)
        earlier_bytes = self._last_file[1] if self._last_file and self._last_file[0] == name else 0
        self._last_file = name, earlier_bytes + len(lines)
        return len(lines)

    def missing_files(self) -> Iterator[MissingFile]:
        """Yield the last file if somebody has removed it. An append may have created another one, with few notes."""
        if self._storage is not None and self._last_file is not None and not self._is_refused:
            name, size = self._last_file
            if self._storage.named_size(name) < size:
                yield MissingFile(name, self._write_all)

    def _write_all(self) -> None:
        self._room, self._is_outdated = 0, True
        self.write()


def _line(notes: dict[str, Note]) -> bytes:
    text = json.dumps({folder: note[:_STORED] for folder, note in notes.items()}, separators=(",", ":")).encode()
    return b"%08x%s\n" % (zlib.crc32(text), text)


def read(names: list[str], content: Callable[[str], Buffer]) -> tuple[dict[str, Note], bool]:
    """Return the notes in a data directory with these `names`, and whether they are the last ones, except for a torn write."""
    found: dict[str, Note] = {}
    is_whole, files = True, _files(names)
    for name in files:
        if name not in version4.LISTS:
            lines = bytes(content(name)).splitlines()
            intact = [line[:8] == b"%08x" % zlib.crc32(line[8:]) for line in lines]
            if intact[:1] == [True]:
                found.clear()
            is_whole = intact[:1] == [True] and all(intact[:-1])
            for line in compress(lines, intact):
                found |= {folder: _decoded(fields) for folder, fields in json.loads(line[8:]).items()}
    if version4.UNRECOVERED in files and not _numbers(files):
        for folder in bytes(content(version4.UNRECOVERED)).decode(errors="replace").splitlines():
            found[folder] = found.get(folder, _EMPTY)._replace(may_be_torn=True)
    return found, is_whole


def _decoded(fields: list[Any]) -> Note:
    note = Note(*fields[:_STORED])
    return note._replace(branches=tuple((epoch, offset) for epoch, offset in note.branches))


def _numbers(names: list[str]) -> list[int]:
    return sorted(int(match[1]) for match in map(_NAME.fullmatch, names) if match)


def _files(names: list[str]) -> list[str]:
    """The files of the manifest, the oldest first."""
    old = [name for name in version4.FILES if name in names]
    return [*old, *(f"{PREFIX}{number}" for number in _numbers(names))]


def _remove(storage: Storage, names: list[str]) -> None:
    with suppress(StorageError):  # the next file is another chance
        for name in names:
            storage.remove(name)
