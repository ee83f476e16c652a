"""The working directory of one seed. It shows the files of the project, and nothing that a run writes there reaches the project.

Each entry begins as a link to the project's entry. Before the first change, the link is replaced by a copy.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

from tautolog.sim.programs.threads import interruptions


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
        self._link_entries(project, self.path)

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

    def copy_of(self, name: Any) -> Any:
        """This seed's copy, if the file is a database outside of the folder. Otherwise the name itself."""
        if not self._databases or not isinstance(name, str | os.PathLike):
            return name
        return self._databases.get(Path(os.path.abspath(name)), name)  # noqa: PTH100  # as above

    def database(self, name: Any) -> Path:
        """The file that this seed uses for a database. One outside of the folder is copied, because seeds run at the same time."""
        path = Path(os.path.abspath(os.fsdecode(name)))  # noqa: PTH100  # as above
        if self.prepare_change(path) or not path.parent.is_dir():
            self.prepare_change(f"{path}-wal")
            self.prepare_change(f"{path}-shm")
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
