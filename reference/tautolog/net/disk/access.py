"""Who owns the files of a data directory, and who else can read its credentials. No existing file is changed."""

from __future__ import annotations

import contextlib
import errno
import os
import shlex
import stat
from pathlib import Path

from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.net.disk.directory import MARKER
from tautolog.net.disk.system import REAL, RealSystem, System


class _ForOwner(RealSystem):
    """Gives each new file and folder to a user at once, so that an interrupted command leaves none of root.

    The process stays root, because that user may not reach the directory or the program, as in the volumes of Docker.
    """

    def __init__(self, root: Path, user: int, group: int) -> None:
        self._root = root.resolve()
        self._owner = user, group

    def open(self, path: str, flags: int, mode: int = 0o666) -> int:
        if not flags & os.O_CREAT:
            return self._open_existing(path, flags)
        try:
            descriptor = super().open(path, flags | os.O_EXCL, mode)
        except FileExistsError:
            if flags & os.O_EXCL:
                raise
            return self._open_existing(path, flags & ~os.O_CREAT)
        with contextlib.suppress(OSError):  # some file systems have one owner for all files
            os.fchown(descriptor, *self._owner)
        return descriptor

    def mkdir(self, path: str, mode: int = 0o777) -> None:
        super().mkdir(path, mode)
        with contextlib.suppress(OSError):  # as above
            os.lchown(path, *self._owner)

    def _open_existing(self, path: str, flags: int) -> int:
        """The file keeps its owner. A link must not let root overwrite a file elsewhere that the user does not own."""
        if not flags & (os.O_WRONLY | os.O_RDWR):
            return super().open(path, flags)
        if Path(path).is_symlink():
            target = Path(os.path.realpath(path))
            user = self._owner[0]
            if not target.exists() or not (target.is_relative_to(self._root) or target.stat().st_uid == user):
                raise PermissionError(errno.EACCES, f"{path} is a link, but not to a file of user {user}")
            path = str(target)
        return super().open(path, flags | os.O_NOFOLLOW)


def as_owner(root: Path) -> System:
    """The system calls with which an offline command writes into a data directory, so that its broker can go on."""
    owner = _other_owner(root)
    return REAL if owner is None else _ForOwner(root, *owner)


def warning_about_root(root: Path) -> str | None:
    """The warning for a broker that runs as root in the directory of another user."""
    owner = _other_owner(root)
    if owner is None:
        return None
    repair = shlex.join(["chown", "-R", f"{owner[0]}:{owner[1]}", str(root)])
    return (
        f"this broker runs as root, but {root} belongs to user {owner[0]}, who cannot write the new files: "
        f"before that user starts a broker, run {repair}"
    )


def warning_about_readers(root: Path) -> str | None:
    """The warning for a node whose metadata has credentials, if all users of the machine can read it."""
    folder = (root / METADATA_FOLDER).resolve()
    try:
        if not all(path.stat().st_mode & stat.S_IXOTH for path in (folder, *folder.parents)):
            return None
        if not any(path.stat().st_mode & stat.S_IROTH for path in folder.glob("*.log")):
            return None
    except OSError:
        return None
    repair = shlex.join(["chmod", "o-rwx", str(folder)])
    return f"other users of this machine can read the credentials in the metadata log: run {repair}"


def _other_owner(root: Path) -> tuple[int, int] | None:
    """The user and the group of the directory's marker, if this process is root and that user is not."""
    try:
        marker = (root / MARKER).stat()
    except OSError:
        return None
    return (marker.st_uid, marker.st_gid) if os.geteuid() == 0 and marker.st_uid else None
