"""Finds the parts of a broker that an exception may have left half changed.

A handler of a group changes a member, writes a record and sets a timer. If a bug raises an exception in between, memory and log
disagree, and the next answer may be a lie. The log is still right, so the coordinator drops its memory and reads the log again, as it
does after a change of the leader.

Only code that was on the stack can have stopped half way. So each module that changes such state names its part, in a
constant `RELOAD_AFTER_EXCEPTION`. No module imports this constant: `interrupted` reads it from the frames of the
traceback, so it also finds the parts when one has called another. A step without an exception pays nothing, and the
name or the place of a file means nothing. See `docs/decisions/0011-a-failure-stays-where-it-happened.md`.

| an exception in | ends | and then |
|---|---|---|
| a handler | the request: its connection is closed | the interrupted parts are loaded again |
| a decoder, an encoder or an authentication | the connection | |
| a timer, or the work after a sync or a call | this piece of work | the interrupted parts are loaded again |
| the cleaner or retention | this work on one partition | the partition serves clients without it, until its configs change or the broker restarts |
| the metadata log, a vote (also if the disk refuses it), or the use of a committed metadata record | the node | |

Responses, forwarded requests and internal writes have limits, so that size is a refusal and not an exception. An internal write that fails
is repeated or reported.
"""

from __future__ import annotations

from enum import Enum, auto
from traceback import walk_tb
from typing import NamedTuple

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.ports import StorageError, SyncFailed


class Part(Enum):
    """State that is loaded again as a whole. `Services.recover` has the function for each."""

    REPLICATION = auto()
    GROUPS = auto()
    TRANSACTIONS = auto()
    SHARE = auto()
    JOURNALS = auto()
    LIFECYCLE = auto()
    QUORUM = auto()
    """The role in the quorum, and the controller."""
    METADATA_LOG = auto()
    """The metadata log and the votes. No other log could restore them, so the node stops."""


class Interrupted(NamedTuple):
    """The parts that an exception has interrupted, and the objects whose methods it has ended."""

    parts: set[Part]
    objects: list[object]


def interrupted(error: Exception) -> Interrupted:
    """Read the traceback. Raises an error that stops the node if the exception has interrupted the metadata log or an election."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    parts = {part for frame in frames if isinstance(part := frame.f_globals.get("RELOAD_AFTER_EXCEPTION"), Part)}
    if Part.METADATA_LOG in parts:
        if isinstance(error, (StorageError, SyncFailed, InvariantBroken)):
            raise error  # for example, the disk has refused a vote: the operator must not look for another bug
        raise InvariantBroken(f"the state of the metadata quorum is unknown after {error!r}") from error
    return Interrupted(parts, [frame.f_locals.get("self") for frame in frames])
