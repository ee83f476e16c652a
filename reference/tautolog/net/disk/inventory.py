"""Lists the folders of partitions in a file, so that a start notices a folder that somebody else has removed.

A partition without records has no folder. So without this list, a broker that has lost a folder would say that it has all its data.
If it became the leader, it would serve an empty log.

Each line has a sign and a name, and the last line of a name counts. The file is synced only at a clean stop, and together with the removal of a
folder. So after a power cut, a start misses only a folder that the list knows to be durable.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Final

from tautolog.net.disk.system import System, read_file, write_all, write_file

FILE: Final = "partition-folders"
PARTITION: Final = re.compile(r".+@[\w-]{22}")
"""The name of a deleted folder continues after the topic id."""
COMPACT_BYTES: Final = 4 << 20
NEW, DURABLE, REMOVED, MISSED, REMADE = "+", "=", "-", "!", "?"
"""A folder stays `MISSED` until the controller knows that it is gone. It is `REMADE` if a write has found it gone, and has created it again."""


def present(root: Path, system: System) -> list[str]:
    """Return the folders of partitions. Raises `OSError`."""
    folders = (name[:-1] for name in system.listdir(str(root)) if name.endswith("/"))
    return sorted(filter(PARTITION.fullmatch, folders))


def read(root: Path, system: System) -> dict[str, str]:
    """Return the sign of each folder that was not removed. A directory of an earlier version has no list."""
    try:
        lines = read_file(system, f"{root}/{FILE}").decode(errors="replace").split("\n")[:-1]
    except OSError:
        return {}
    signs = {line[1:]: line[:1] for line in lines}
    kept = {NEW, DURABLE, MISSED, REMADE}
    return {name: sign for name, sign in signs.items() if sign in kept and PARTITION.fullmatch(name)}


def listed(root: Path, system: System) -> set[str]:
    """Return the folders that the last run has left."""
    return {name for name, sign in read(root, system).items() if sign != MISSED}


def missing(root: Path, system: System) -> set[str]:
    """Return the folders that a start has missed."""
    return {name for name, sign in read(root, system).items() if sign == MISSED}


def renew(root: Path, system: System, folders: Collection[str], *, complete: bool, durable: bool) -> None:
    """Replace the list at a start that has found `folders`. The old list may be `complete`, and these folders may be `durable`."""
    before = read(root, system)
    signs = {name: MISSED for name, sign in before.items() if complete or sign != NEW}
    signs |= {name: DURABLE if durable or before.get(name) == DURABLE else NEW for name in folders}
    _write(root, system, signs)


def _write(root: Path, system: System, signs: Mapping[str, str]) -> None:
    try:
        write_file(system, f"{root}/{FILE}", "".join(f"{signs[name]}{name}\n" for name in sorted(signs)).encode())
    except OSError:
        _forget(root, system)


def note(root: Path, system: System, sign: str, folders: Iterable[str]) -> None:
    """Record that the broker has created, synced, renamed or removed folders."""
    line = "".join(f"{sign}{name}\n" for name in folders if PARTITION.fullmatch(name)).encode()
    if not line:
        return
    try:
        descriptor = system.open(f"{root}/{FILE}", os.O_WRONLY | os.O_CREAT)
        try:
            size = system.size(descriptor)
            write_all(system, descriptor, memoryview(line), size)
        finally:
            system.close(descriptor)
    except OSError:
        _forget(root, system)
        return
    if size // COMPACT_BYTES != (size + len(line)) // COMPACT_BYTES:
        _write(root, system, read(root, system))


def sync(root: Path, system: System) -> None:
    """Make the content of the list durable. Raises `OSError`."""
    with contextlib.suppress(FileNotFoundError):
        descriptor = system.open(f"{root}/{FILE}", os.O_RDONLY)
        try:
            system.fsync(descriptor)
        finally:
            system.close(descriptor)


def _forget(root: Path, system: System) -> None:
    """Give up the list, for example on a full disk. One that misses a removal would cause a false alarm."""
    with contextlib.suppress(OSError):
        system.unlink(f"{root}/{FILE}")
