"""Checks whether a broker may use a data directory. The directory has a lock, and a file with the ids of its cluster and its node.

The check comes before the first write, so the files of other programs are never changed.

`meta.properties` has the ids of the cluster and the node, as in Apache Kafka. The additional line `written.by=tautolog`
distinguishes these directories from those of Apache Kafka, which are refused. `data.version` is the version of the newest program that
has used the directory. An older program refuses it.
"""

from __future__ import annotations

import base64
import contextlib
import fcntl
import os
from pathlib import Path
from typing import NamedTuple

from tautolog.core.metadata import data_version

LOCK = ".lock"
MARKER = "meta.properties"
VERSION = "data.version"
CONFIG = "node.toml"
PID = "pid"
LAST_RUN = "last-run"
CLEAN, LOST = "stopped cleanly", "data may be lost"
"""`LAST_RUN` contains one of these texts or the boot id of the machine."""
REPLACING = ".replacing"
OWN = frozenset({LOCK, MARKER, REPLACING, CONFIG, PID, LAST_RUN, "lost+found"})
"""Names at the root that are not files of the core. `lost+found` is in every new ext4 file system."""


class Refused(Exception):  # noqa: N818  # it says what happened
    """The broker cannot start. The text gives the operator the reason in one sentence."""


class Identity(NamedTuple):
    """The cluster and the node that a directory belongs to."""

    cluster_id: str
    node_id: int
    directory_id: bytes = bytes(16)
    """A unique id of this directory. It is zero in directories of older versions."""


def claim(root: Path, node_id: int | None = None, cluster_id: str | None = None) -> tuple[Identity, int]:
    """Lock `root` for this process, and create it if it does not exist. Return its identity and the file descriptor of the lock.

    Raises `Refused` if the directory is in use, has files of another program, belongs to another node or cluster, or cannot be
    written. The kernel releases the lock when the process ends for any reason.
    """
    _identity(root, node_id, cluster_id)
    try:
        root.mkdir(0o700, parents=True, exist_ok=True)  # the metadata log has credentials
        lock = os.open(root / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    except OSError as error:
        raise Refused(f"the data directory {root} cannot be used: {error.strerror}") from None
    try:
        _lock(root, lock)
        # If two brokers start at once, only the one with the lock may write it.
        identity = _identity(root, node_id, cluster_id)
        if identity is None:
            identity = Identity(cluster_id or fresh_id(), 1 if node_id is None else node_id, os.urandom(16))
        if (_marker(root / MARKER) or {}).get(VERSION) != str(data_version.CURRENT):
            _write_marker(root, identity)
        (root / PID).write_text(f"{os.getpid()}\n", "ascii")
    except BaseException as error:
        os.close(lock)
        if isinstance(error, OSError):
            raise Refused(f"the data directory {root} cannot be written: {error.strerror}") from None
        raise
    return identity, lock


def check(root: Path, node_id: int | None = None, cluster_id: str | None = None) -> Identity | None:
    """Return the identity, or None for a new directory. Raises `Refused` if a broker could not `claim` it. This changes nothing."""
    identity = _identity(root, node_id, cluster_id)
    if identity is not None and (root / LOCK).exists():
        with (root / LOCK).open("rb") as lock:
            _lock(root, lock.fileno())
    return identity


def _lock(root: Path, lock: int) -> None:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        raise Refused(f"the data directory {root} is in use by another broker") from None


def _identity(root: Path, node_id: int | None, cluster_id: str | None) -> Identity | None:
    """Read the identity of the directory. Return None if it is new. Raises `Refused` if it belongs to another node or program."""
    try:
        names = {entry.name for entry in root.iterdir()} if root.exists() else set()
        written = _marker(root / MARKER) if MARKER in names else None
    except OSError as error:
        raise Refused(f"the data directory {root} cannot be used: {error.strerror}") from None
    if names - (OWN - {MARKER}) and (written is None or written.get("written.by") != "tautolog"):
        raise Refused(f"{root} is not empty and was not written by Tautolog; nothing was changed in it")
    if written is None:
        return None
    version = written.get(VERSION, str(data_version.FIRST))
    if not version.isdecimal():
        raise Refused(f"{root / MARKER} is damaged: {VERSION} is not a number")
    if int(version) > data_version.CURRENT:
        known = f"this program reads versions up to {data_version.CURRENT}"
        raise Refused(f"{root} has data version {version}, but {known}: use a newer Tautolog")
    try:
        directory_id = base64.urlsafe_b64decode(written.get("directory.id", "A" * 22) + "==")
        identity = Identity(written["cluster.id"], int(written["node.id"]), directory_id)
    except (KeyError, ValueError):
        raise Refused(f"{root / MARKER} is damaged: it names no cluster.id and node.id") from None
    if node_id is not None and node_id != identity.node_id:
        raise Refused(f"{root} belongs to node.id {identity.node_id}, not {node_id}")
    if cluster_id is not None and cluster_id != identity.cluster_id:
        raise Refused(f"{root} belongs to cluster {identity.cluster_id}, not {cluster_id}")
    return identity


def fresh_id() -> str:
    """The id of a new cluster."""
    return _text(os.urandom(16))


def _text(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def kept_data(root: Path) -> bool:
    """Whether the directory has all writes of the last run: the run stopped cleanly, or the machine has not restarted since.

    This also records the start of a new run. The record is durable before the broker writes anything else, so after a power cut the
    next start cannot mistake an earlier run for the last one. If data may be lost, the record says so until the cluster knows it.
    """
    up_since = boot_id()
    last = _last_run(root)
    kept = last == CLEAN or (last == up_since and up_since != "")
    try:
        _replace(root, LAST_RUN, up_since if kept else LOST)
    except OSError as error:
        raise Refused(f"the data directory {root} cannot be written: {error.strerror}") from None
    return kept


def joined(root: Path) -> None:
    """Record that the cluster knows which data this broker has. If that fails, the next start assumes that data may be lost."""
    if _last_run(root) == LOST:
        with contextlib.suppress(OSError):
            _replace(root, LAST_RUN, boot_id())


def stopped_cleanly(root: Path) -> None:
    """Record that all writes of this run are durable. If that fails, the next start assumes a crash."""
    if _last_run(root) != LOST:
        with contextlib.suppress(OSError):
            _replace(root, LAST_RUN, CLEAN)


def _last_run(root: Path) -> str:
    try:
        return (root / LAST_RUN).read_text("ascii", errors="replace")
    except OSError:
        return ""


def boot_id() -> str:
    """An id that changes with each start of the machine. It is empty if the system has none."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    except OSError:
        return ""


def _marker(path: Path) -> dict[str, str] | None:
    """Read the properties in the marker, or return None if it does not exist."""
    try:
        lines = path.read_text("utf-8", errors="replace").splitlines()
    except FileNotFoundError:
        return None
    pairs = (line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
    return {name.strip(): value.strip() for name, value in pairs}


def _write_marker(root: Path, identity: Identity) -> None:
    """Write the marker. It is durable before any other file, so that a later start recognises the directory."""
    text = f"version=1\nwritten.by=tautolog\ncluster.id={identity.cluster_id}\nnode.id={identity.node_id}\n"
    text += f"directory.id={_text(identity.directory_id)}\n{VERSION}={data_version.CURRENT}\n"
    _replace(root, MARKER, text)
    sync_folder(root.parent)


def _replace(root: Path, name: str, text: str) -> None:
    """Replace a small file durably. After a power cut it has its whole old or its whole new content."""
    with (root / REPLACING).open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    (root / REPLACING).replace(root / name)
    sync_folder(root)


def sync_folder(folder: Path) -> None:
    """Make the names in a folder durable."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
