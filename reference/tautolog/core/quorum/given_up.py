"""Stops a disk that returns after a recovery from a lost majority has given it up (`Voters.lost`).

Two such disks are still a majority of the old voters, and would continue the old history as a second cluster. So each member of the recovered
cluster refuses their votes and fetches with `ERROR`. A node that gets this answer once writes a file, and never starts again.

A disk that meets its replacement first is rejected as a second process, and sends no more votes or fetches. So it takes
a voter's word from CompareNodes (`core/peers.py`).

A voter does not take this from a node whose place is vacant in its own log. That is a split (`splits.py`), and this
disk may have the only copy of the records that its part has acknowledged.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NoReturn

from tautolog.core.runtime.node import METADATA_FOLDER, Answer, Outcome
from tautolog.core.runtime.ports import DiskGivenUpError, Storage, StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode

RELOAD_AFTER_EXCEPTION = Part.QUORUM

ERROR: Final = ErrorCode.INCONSISTENT_VOTER_SET
PATH: Final = f"{METADATA_FOLDER}/given-up"
_TEXT: Final = "the cluster was recovered without this disk: start the node with an empty data directory"


def check_start(storage: Storage) -> None:
    """Raises `DiskGivenUpError` if the cluster has refused this disk before."""
    if storage.size(PATH):
        _refuse()


def is_refusal(outcome: Outcome) -> bool:
    """Whether the other node calls the disk of this one lost."""
    return isinstance(outcome, Answer) and getattr(outcome.message, "error_code", None) == ERROR


def check_answer(runtime: Runtime, outcome: Outcome) -> None:
    """Stop the node if this answer refuses its disk. Call it also for late answers: an election can be won before they arrive."""
    if is_refusal(outcome):
        stop(runtime)


def stop(runtime: Runtime) -> None:
    """Mark this disk as given up, and stop the node when the mark is durable."""
    with suppress(StorageError):  # then the next start is refused in the same way
        runtime.storage.replace(PATH, f"{_TEXT}\n".encode())
    runtime.when_durable(_refuse)


def _refuse() -> NoReturn:
    raise DiskGivenUpError(_TEXT)
