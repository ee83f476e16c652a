"""These drills use a log, the storage and the data directory alone, and compare them with a model after each action.

In a cluster, a disk error seldom meets a truncation, and a power cut seldom meets the cleaner: a seed has few of each. Without a network
and clients, an action is so cheap that a seed can have hundreds of them, with a fault or a crash in many.
"""

from __future__ import annotations

from typing import Final

from support.drills.storage.directory import DirectoryDrill
from support.drills.storage.drill import StorageDrill
from support.drills.storage.files import FileDrill
from support.drills.storage.log import LogDrill
from tautolog.sim.choices import Choices

DRILLS: Final[dict[type[StorageDrill], tuple[int, int]]] = {
    DirectoryDrill: (1, 15),
    FileDrill: (2, 80),
    LogDrill: (3, 50),
}
"""How often each drill runs in a seed, and with how many actions."""


def run_storage_drills(choices: Choices) -> None:
    """Run the drills of one seed. Raises `CheckFailed`."""
    for kind, (times, actions) in DRILLS.items():
        for number in range(times):
            kind(choices.stream(f"drill/{kind.subject}/{number}")).run(actions)
