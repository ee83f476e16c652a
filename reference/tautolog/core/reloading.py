"""Loads the parts of a broker again that an exception may have left half changed.

A handler of a group changes a member, writes a record and sets a timer. If a bug raises an exception in between, memory and log
disagree, and the next answer may be a lie. The log is still right, so the coordinator drops its memory and reads the log again, as it
does after a change of the leader.

Only code that was on the stack can have stopped half way. So the traceback names the parts, also when one part has called another,
and a step without an exception pays nothing. See `docs/decisions/0011-a-failure-stays-where-it-happened.md`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from traceback import walk_tb
from typing import Final

from tautolog.core.errors import InvariantBroken
from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.ports import StorageError, SyncFailed
from tautolog.core.timers import Action

REPLICATED: Final = ("quorum.log", "quorum.election", "quorum.state")
"""The modules that keep the metadata log and the votes. No other log could restore their state."""


def reloads(error: Exception, parts: Mapping[Action, Iterable[str]], replicas: Replicas) -> list[Action]:
    """Return what to call after `error`. `parts` has the packages and modules of the core that belong to each function.

    Raises an error that stops the node if the exception has interrupted the metadata log or an election.
    """
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    modules = [f"{frame.f_globals.get('__name__')}." for frame in frames]

    def ran(names: Iterable[str]) -> bool:
        return any(module.startswith(f"tautolog.core.{name}.") for name in names for module in modules)

    if ran(REPLICATED):
        if isinstance(error, (StorageError, SyncFailed, InvariantBroken)):
            raise error  # for example, the disk has refused a vote: the operator must not look for another bug
        raise InvariantBroken(f"the state of the metadata quorum is unknown after {error!r}") from error
    objects = [frame.f_locals.get("self") for frame in frames]
    used = {one for one in objects if isinstance(one, (Partition, Log))}
    partitions = [one for one in replicas.partitions.values() if one in used or one.log in used] if used else []
    # partitions come first, because the coordinators read them
    return [*(partial(replicas.reload, one) for one in partitions), *(one for one in parts if ran(parts[one]))]
