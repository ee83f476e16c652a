"""Finds logs that have lost their synced end, before the broker registers.

The recovery of a log finds this, too, but only after the registration. By then the controller trusts the replica. If it became the leader,
the intact replicas would cut their logs to its end.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name
from tautolog.net.system import System, read_file

_PARTITION: Final = re.compile(r".+@[\w-]{22}/")
"""The name of a deleted folder continues after the topic id."""


def has_shortened_log(root: Path, system: System) -> bool:
    """Whether the log of a partition ends before the recovery point in its checkpoint. Raises `OSError` if `root` cannot be listed."""
    names = filter(_PARTITION.fullmatch, system.listdir(str(root)))
    return any(_is_shortened(f"{root}/{name[:-1]}", system) for name in sorted(names))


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
