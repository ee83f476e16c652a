"""Makes files durable, on each operating system."""

from __future__ import annotations

import errno
import os
from pathlib import Path

try:
    import fcntl
except ImportError:  # on Windows
    fcntl = None  # type: ignore[assignment]  # `full_sync` then finds no command in it


def needs_drive_flush() -> bool:
    """Whether `fsync` leaves the bytes in the cache of the drive, where a power cut loses them. That is so on macOS."""
    return hasattr(fcntl, "F_FULLFSYNC")


def full_sync(descriptor: int) -> None:
    """Make a file durable. On macOS, this also covers each file of the same device that has had its `fsync`."""
    if (command := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, command)
        except OSError as error:
            # Some network file systems have only `fsync`. After any other error, a second try could hide lost writes.
            if error.errno not in {errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY}:
                raise
        else:
            return
    os.fsync(descriptor)


def sync_name(file: Path) -> None:
    """Make the name of a new file durable. Windows cannot open a folder for that."""
    if hasattr(os, "O_DIRECTORY"):
        descriptor = os.open(file.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            full_sync(descriptor)
        finally:
            os.close(descriptor)
