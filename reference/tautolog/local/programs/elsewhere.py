"""Finds the places, apart from Kafka and the named dependencies, in which a program may have written a dead letter."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Final

import psutil

from tautolog.net.addresses import join

MOST_FILES: Final = 5000


def servers(processes: Iterable[psutil.Process], known_ports: Collection[int]) -> set[str]:
    """Return the addresses to which the processes have opened a connection."""
    found = set()
    for process in processes:
        with suppress(psutil.Error):
            sockets = process.net_connections("tcp")
            listening = {one.laddr.port for one in sockets if one.status == psutil.CONN_LISTEN}
            ends = [one.raddr for one in sockets if one.raddr and one.laddr.port not in listening]
            found |= {join(end.ip, end.port) for end in ends if end.port not in known_ports}
    return found


def files(processes: Iterable[psutil.Process], folder: Path, words: Iterable[str], since: float, own: Path) -> set[str]:
    """Return the files that have changed `since` a time: open ones, those below `folder`, and those that one of the `words` names.

    The folder `own` has the logs of the test.
    """
    named = [folder / word.rpartition("=")[2] for word in words]
    for process in processes:
        with suppress(psutil.Error):
            named += [Path(one.path) for one in process.open_files() if getattr(one, "mode", "w")[0] in "wa"]
    found = set()
    for path in chain(named, islice(_below(folder), MOST_FILES)):
        with suppress(OSError, ValueError):
            if path.is_file() and path.stat().st_mtime >= since and not path.resolve().is_relative_to(own.resolve()):
                found.add(str(path))
    return found


def _below(folder: Path) -> Iterator[Path]:
    """Yield the nearest files first, because a folder of libraries can have more than the limit."""
    folders = [folder]
    for one in folders:
        with suppress(OSError), os.scandir(one) as entries:
            for entry in entries:
                if not entry.is_dir(follow_symlinks=False):
                    yield Path(entry.path)
                elif not entry.name.startswith((".", "__")):
                    folders.append(Path(entry.path))  # it is the queue of the search
