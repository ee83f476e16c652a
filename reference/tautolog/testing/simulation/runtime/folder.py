"""The working directory of one seed. It shows the files of the project, and nothing that a run writes there reaches the project.

Small files and folders of data are copied at once, because compiled code can change them unnoticed. Each other entry begins as a link
to the project's entry. Before Python changes it, or could learn that it is a link, the link is replaced by a copy.

A module that the test has imported may have made a relative path absolute, while the project was still the working directory. So a
database of the project is the seed's copy under both names. Other files of the project stay where they are, because a test may leave
a result there on purpose; `doubled` names those that a run has used in both places.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
import tempfile
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import Any, Final

from tautolog.testing.simulation.runtime.threads import interruptions

MOST_FILES: Final = 500
MOST_BYTES: Final = 20 << 20
"""An entry of the project with more is not copied at once."""
_SQLITE: Final = b"SQLite format 3\0"
_JOURNAL: Final = re.compile(r"-(wal|shm|journal)$")


def _is_small_data(entry: Path) -> bool:
    """Code and the hidden entries of tools are no data. Nor is anything with a link, whose target a copy would share."""
    if entry.name.startswith(".") or entry.name == "__pycache__":
        return False
    found, size = [entry], 0
    try:
        for path in found:
            status = path.lstat()
            size += status.st_size
            if stat.S_ISDIR(status.st_mode):
                found += path.iterdir()
            elif not stat.S_ISREG(status.st_mode) or path.suffix == ".py":
                return False
            if len(found) > MOST_FILES or size > MOST_BYTES:
                return False
    except OSError:
        return False
    return True


def _is_database(path: str) -> bool:
    with suppress(OSError):
        if Path(path).is_file():
            with FileIO(path) as file:
                return file.read(len(_SQLITE)) == _SQLITE
    return False


class Folder:
    """`path` is the working directory of all hosts. `place` is an empty folder that belongs to this seed."""

    def __init__(self, place: Path, project: Path) -> None:
        self._place = place.resolve()
        self.project = project
        self.path = self._place / "work"
        self.written_elsewhere: dict[str, None] = {}
        """The files outside of it that programs have written. All seeds share them."""
        self._links: dict[Path, Path] = {}
        self._databases: dict[Path, Path] = {}
        self._used: dict[Path, bool] = {}
        """The files that the run has opened or looked for, and whether it has changed them."""
        self._listed: set[Path] = set()
        self._link_entries(project, self.path)
        for link, entry in list(self._links.items()):
            if not self._place.is_relative_to(entry) and _is_small_data(entry):
                del self._links[link]
                link.unlink()
                with suppress(OSError):  # another process may remove it meanwhile
                    (shutil.copytree if entry.is_dir() else shutil.copy2)(entry, link)

    def enter(self) -> None:
        """Make it the working directory of this process, which also gets its own temporary files."""
        os.chdir(self.path)
        tempfile.tempdir = str(self._place)

    def _link_entries(self, original: Path, own: Path) -> None:
        own.mkdir()
        for entry in sorted(original.iterdir()):
            (own / entry.name).symlink_to(entry)
            self._links[own / entry.name] = entry

    def prepare_change(self, name: Any) -> bool:
        """Copy what is still a link on the way to this file. Return whether the file belongs to this seed."""
        path = Path(os.path.abspath(os.fsdecode(name)))  # noqa: PTH100  # `resolve` would follow the links
        for step in (*reversed(path.parents), path):
            original = self._links.pop(step, None)
            if original is not None:
                with interruptions(allowed=False):
                    step.unlink()
                    if original.is_dir():
                        self._link_entries(original, step)
                    elif original.is_file():
                        shutil.copy2(original, step)
        return path.is_relative_to(self._place)

    def prepare_move(self, name: Any) -> None:
        """Copy all that is still a link in this file or folder. At its new place, nobody would know the links."""
        path = Path(os.path.abspath(os.fsdecode(name)))  # noqa: PTH100  # as above
        self.prepare_change(path)
        while links := [link for link in self._links if link.is_relative_to(path)]:
            for link in links:
                self.prepare_change(link)

    def note_use(self, name: Any, *, changes: bool) -> None:
        """A program opens, changes or looks for this file."""
        if isinstance(name, str | bytes | os.PathLike):
            path = Path(os.path.abspath(os.fsdecode(name)))  # noqa: PTH100  # as above
            self._used[path] = changes or self._used.get(path, False)

    def note_listing(self, name: Any) -> None:
        """A program lists this folder, and so looks for each file that could be in it."""
        if not isinstance(name, int):
            self._listed.add(Path(os.path.abspath(os.fsdecode(name or "."))))  # noqa: PTH100  # as above

    def doubled(self) -> list[str]:
        """The relative names of the files that the run has used both here and in the project, and has changed in one place."""
        in_project = (path.relative_to(self.project) for path in self._used if path.is_relative_to(self.project))
        listed = {self.path / name: False for name in in_project if (self.path / name).parent in self._listed}
        used = listed | self._used
        names = (path.relative_to(self.path) for path in used if path.is_relative_to(self.path))
        return [
            str(name)
            for name in names
            if self.project / name in used
            and self.project / name not in self._databases
            and (used[self.path / name] or used[self.project / name])
            and not ((self.path / name).is_dir() or (self.project / name).is_dir())
        ]

    def copy_of(self, name: Any, *, to_change: bool = False) -> Any:
        """This seed's copy, if the file is a database outside of the folder, or its journal. Otherwise the name itself."""
        if not (self._databases or to_change) or not isinstance(name, str | os.PathLike):
            return name
        path = os.path.abspath(os.fsdecode(name))  # noqa: PTH100  # as above
        database = _JOURNAL.sub("", path)
        if to_change and not Path(path).is_relative_to(self._place) and _is_database(database):
            self.database(database)
        own = self._databases.get(Path(database))
        return name if own is None else f"{own}{path.removeprefix(database)}"

    def database(self, name: Any) -> Path:
        """The file that this seed uses for a database. One outside of the folder is copied, because seeds run at the same time."""
        path = Path(os.path.abspath(os.fsdecode(name)))  # noqa: PTH100  # as above
        if path.is_relative_to(self.project) and not path.is_relative_to(self._place) and path.parent.is_dir():
            path = self.path / path.relative_to(self.project)
            self.prepare_change(path)
            with interruptions(allowed=False):
                path.parent.mkdir(parents=True, exist_ok=True)  # a program may have made it in the project
        if self.prepare_change(path) or not path.parent.is_dir():
            self.prepare_change(f"{path}-wal")
            self.prepare_change(f"{path}-shm")
            if path.is_relative_to(self.path):
                self._databases[self.project / path.relative_to(self.path)] = path
            return path
        real = path.resolve()
        if real not in self._databases:
            own = self._place / f"{len(self._databases)}-{real.name}"
            with interruptions(allowed=False):
                for suffix in ("", "-wal"):
                    if Path(f"{real}{suffix}").is_file():
                        shutil.copy(f"{real}{suffix}", f"{own}{suffix}")
            self._databases[real] = own
        return self._databases.setdefault(path, self._databases[real])
