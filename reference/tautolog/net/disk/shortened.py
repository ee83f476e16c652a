"""Finds logs that have lost their folder or their synced end, before the broker registers.

The recovery of a log finds this, too, but only after the registration. By then the controller trusts the replica. If it became the leader,
the intact replicas would cut their logs to its end.
"""

from __future__ import annotations

from pathlib import Path

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name
from tautolog.net.disk import inventory
from tautolog.net.disk.system import System, read_file


def survey(root: Path, system: System) -> tuple[list[str], list[str]]:
    """Return the folders of partitions that have files, and those that have lost records. Raises `OSError` if `root` cannot be listed."""
    signs = inventory.read(root, system)
    # A checkpoint can create a removed folder again. Then only a segment counts, also until the controller knows of the loss.
    suffixes = {name: LOG for name, sign in signs.items() if sign in {inventory.REMADE, inventory.MISSED}}
    present = inventory.present(root, system)
    folders = [name for name in present if _has_files(f"{root}/{name}", suffixes.get(name, ""), system)]
    shortened = [name for name in folders if _is_shortened(f"{root}/{name}", system)]
    return folders, sorted({*inventory.listed(root, system).difference(folders), *shortened})


def _has_files(folder: str, suffix: str, system: System) -> bool:
    try:
        return any(name.endswith(suffix) for name in system.listdir(folder))
    except OSError:
        return True  # the log does not open, so it cannot lead


def _is_shortened(folder: str, system: System) -> bool:
    try:
        point = Checkpoint.decode(read_file(system, f"{folder}/{FILE}"))
    except OSError:
        return False
    if point is None or not point.position or point.recovery_point <= point.start_offset:
        return False
    try:
        return system.size(file_name(folder, point.segment, LOG)) < point.position
    except OSError as error:
        return isinstance(error, FileNotFoundError)  # after another error, the log does not open, so it cannot lead
