"""Files of one line beside the metadata log, for facts that the log or the operator can teach again.

A node refuses other nodes because of such facts. So a line has a checksum, and one that is damaged counts as missing.
"""

from __future__ import annotations

import posixpath
from zlib import crc32

from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import READ_ATTEMPTS, Storage
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.small_files import SmallFiles

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def load(storage: Storage | SmallFiles, name: str, folder: str = METADATA_FOLDER) -> str:
    """Return the line, or an empty text. Raises `StorageError`."""
    path = posixpath.join(folder, name)
    size = storage.size(path)
    for _ in range(READ_ATTEMPTS if size else 0):
        content = bytes(storage.read(path, 0, size))
        line = content.rpartition(b" ")[0]
        if content == _with_checksum(line):
            return line.decode()
    return ""


def save(storage: Storage | SmallFiles, name: str, line: str, folder: str = METADATA_FOLDER) -> None:
    """Write the line. It is durable after the next sync of its folder. Raises `StorageError`."""
    storage.replace(posixpath.join(folder, name), _with_checksum(line.encode()))


def _with_checksum(line: bytes) -> bytes:
    return b"%s %08x\n" % (line, crc32(line))
