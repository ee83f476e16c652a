"""The file `quorum-state`. It has the epoch, the vote and the last leader of a voter, which must survive a crash.

The format is Kafka's.
"""

from __future__ import annotations

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple

from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import NewerDataError, Storage, StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.small_files import SmallFiles
from tautolog.protocol.messages._base import ZERO_UUID, Buffer

RELOAD_AFTER_EXCEPTION = Part.METADATA_LOG  # no other log could restore it, so the node stops instead

PATH: Final = f"{METADATA_FOLDER}/quorum-state"
NOBODY: Final = -1
VERSION: Final = 1


class ElectionState(NamedTuple):
    """The epoch, its leader if it is known, and the candidate that got this node's vote."""

    epoch: int = 0
    leader_id: int = NOBODY
    voted_id: int = NOBODY
    voted_directory_id: bytes = ZERO_UUID


def load(storage: Storage | SmallFiles) -> ElectionState:
    """Return the last saved state, or the initial state if there is none. Raises `StorageError`."""
    size = storage.size(PATH)
    return decode(storage.read(PATH, 0, size)) if size else ElectionState()


def decode(content: Buffer) -> ElectionState:
    """Return the state in the content of the file. Raises `StorageError`."""
    try:
        found = json.loads(bytes(content))
        if int(dict(found).get("data_version", VERSION)) > VERSION:  # its fields may have another meaning
            raise NewerDataError(f"{PATH} has the version {found['data_version']}, which needs a newer Tautolog")
        return ElectionState(
            int(found["leaderEpoch"]),
            int(found["leaderId"]),
            int(found["votedId"]),
            urlsafe_b64decode(found["votedDirectoryId"] + "=="),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise StorageError(
            f"{PATH} is damaged: {error}; a voter must not start without its last vote: see docs/how-to/replace-a-disk.md"
        ) from error


def save(storage: Storage | SmallFiles, state: ElectionState) -> None:
    """Write the state. It is durable after the next sync of the metadata folder. Raises `StorageError`."""
    content = {
        "leaderId": state.leader_id,
        "leaderEpoch": state.epoch,
        "votedId": state.voted_id,
        "votedDirectoryId": urlsafe_b64encode(state.voted_directory_id).decode().rstrip("="),
        "data_version": VERSION,
    }
    storage.replace(PATH, json.dumps(content).encode())
