"""Finds logs that have lost their folder or their synced end, before the broker registers.

The recovery of a log finds this, too, but only after the registration. By then the controller trusts the replica. If it became the leader,
the intact replicas would cut their logs to its end.
"""

from __future__ import annotations

from pathlib import Path

from tautolog.core.log import aside, manifest
from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name
from tautolog.net.disk.system import System, read_file


def survey(root: Path, system: System) -> list[str]:
    """Return the folders that have lost records, and the manifest if it is damaged. Raises `OSError` if `root` cannot be listed."""
    names = system.listdir(str(root))
    try:
        notes, is_whole = manifest.read(names, lambda name: read_file(system, f"{root}/{name}"))
    except OSError:
        notes, is_whole = {}, False
    present = (name[:-1] for name in names if name.endswith("/") and aside.partition_of(name[:-1]))
    folders = sorted({*notes, *present})
    found = [one for one in folders if _is_shortened(f"{root}/{one}", notes.get(one, manifest.Note()), system)]
    return found if is_whole else [*found, f"{manifest.PREFIX}*"]


def _is_shortened(folder: str, note: manifest.Note, system: System) -> bool:
    try:
        point = _checkpoint(folder, system)
        if point.position and point.recovery_point > point.start_offset:
            return system.size(file_name(folder, point.segment, LOG)) < point.position
        has_had_records = note.synced_end_with(point) > point.start_offset
        return has_had_records and not any(name.endswith(LOG) for name in system.listdir(folder))
    except OSError as error:
        return isinstance(error, FileNotFoundError)  # after another error, the log does not open, so it cannot lead


def _checkpoint(folder: str, system: System) -> Checkpoint:
    try:
        return Checkpoint.decode(read_file(system, f"{folder}/{FILE}")) or Checkpoint()
    except FileNotFoundError:
        return Checkpoint()
