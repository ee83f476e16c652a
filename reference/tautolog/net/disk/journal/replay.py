"""Ends the journal of a directory: fills in what the segments lack, syncs them, and then drops the journal.

A replay *only fills in*. It creates no file, leaves no gap, and changes no byte except a zero, which is what a power
cut leaves of a lost write. It stops at the first entry of a path that would do more, because the file is then not the
one that the entry was written for. So a replay changes nothing after a kill, it may be interrupted and repeated, and
it does not spoil a copy of a running broker, whose files have different ages.

A backup that is copied over a crashed directory is not rolled forward. It replaces `meta.properties`, which names the
id of the journal, or none after a clean stop. A backup of the same process has the same id, but it also replaces both
files of the journal, because these have fixed names and exist from the start on.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from tautolog.core.runtime.ports import READ_ATTEMPTS
from tautolog.net.disk.directory import JOURNAL_FILES, journal_id, release, set_journal_id
from tautolog.net.disk.journal.groups import Entry, Read, valid_entries
from tautolog.net.disk.syncing import SyncThreads
from tautolog.net.disk.system import System, write_all

_MASK: Final = bytes([0, *[0xFF] * 255])
"""Translates each byte except a zero to one with all bits."""


def read_journal(root: Path, system: System) -> dict[str, list[Entry]]:
    """Return the entries that a replay would use, by their paths. Raises `OSError`."""
    own_id = journal_id(root, system)
    if own_id is None:
        return {}
    with ExitStack() as stack:
        files = []
        for name in JOURNAL_FILES:
            with suppress(FileNotFoundError):  # the manifest reports the records that were lost with it
                files.append(stack.enter_context(closing(_File(system, f"{root}/{name}", os.O_RDONLY))).read)
        return valid_entries(own_id, files)


def fitting(entries: Iterable[Entry], size: int, read: Read) -> Iterator[Entry]:
    """Yield the entries of one file, up to the first that would leave a gap or change a byte other than a zero."""
    for entry in entries:
        present = partial(read, entry.position, len(entry.data))
        if entry.position > size or not any(_fits(bytes(present()), entry.data) for _ in range(READ_ATTEMPTS)):
            return
        yield entry
        size = max(size, entry.position + len(entry.data))


def _fits(present: bytes, data: bytes) -> bool:
    """Whether each present byte is a zero, or the same as in `data`."""
    wanted = data[: len(present)]
    if present == wanted:
        return True
    return int.from_bytes(wanted) & int.from_bytes(present.translate(_MASK)) == int.from_bytes(present)


def replay(root: Path, system: System, threads: SyncThreads) -> None:
    """Make each entry durable in its own file. Raises `OSError` and `SyncFailed`."""
    by_path = read_journal(root, system)
    # A power cut may tear what a replay writes, so the next replay must find the same entries. This sync cannot ensure
    # that for entries which a failed sync has dropped.
    if by_path:
        threads.sync(f"{root}/{name}" for name in JOURNAL_FILES)
    for path, entries in by_path.items():
        with suppress(FileNotFoundError), closing(_File(system, f"{root}/{path}", os.O_RDWR)) as file:
            # Equal bytes are written, too: after a failed sync, the page cache has them, but no sync writes them.
            for entry in fitting(entries, file.size, file.read):
                with _naming(file.path):
                    _write(root, system, file.descriptor, entry)
    threads.sync(f"{root}/{path}" for path in by_path)


def _write(root: Path, system: System, descriptor: int, entry: Entry) -> None:
    """Another program may have filled the disk since the power cut, so the reserve gives the space back."""
    while True:
        try:
            write_all(system, descriptor, memoryview(entry.data), entry.position)
        except OSError as error:
            if release(root, error, len(entry.data), system) is None:
                raise
        else:
            return


def end_journal(root: Path, system: System, threads: SyncThreads) -> None:
    """Leave a directory without a journal. Raises `OSError` and `SyncFailed`, and can then be called again."""
    if journal_id(root, system) is not None:
        replay(root, system, threads)
        set_journal_id(root, None, system)
    for name in JOURNAL_FILES:
        with suppress(OSError):  # without their id, these files mean nothing
            system.unlink(f"{root}/{name}")


@contextmanager
def _naming(path: str) -> Iterator[None]:
    """One file that fails stops the start, because the journal may have the only copy of its end. So say which one."""
    try:
        yield
    except OSError as error:
        error.filename = path
        raise


class _File:
    """An open file, of which a replay reads what it had at first."""

    def __init__(self, system: System, path: str, flags: int) -> None:
        self._system = system
        self.path = path
        self.size = system.size(path)
        self.descriptor = system.open(path, flags)

    def read(self, position: int, length: int) -> bytes:
        length = min(length, self.size - position)  # the length of a torn group may be any number
        data = b""
        while len(data) < length:
            with _naming(self.path):
                more = self._system.pread(self.descriptor, length - len(data), position + len(data))
            if not more:
                break
            data += more
        return data

    def close(self) -> None:
        self._system.close(self.descriptor)
