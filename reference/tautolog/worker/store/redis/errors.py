"""Sorts the errors of Redis and redis-py: which ones end without the worker, and which ones are refusals.

redis-py has classes for only some error codes, fewer in older versions, and none for errors inside a script of Redis 6. It removes the
code from the text if it has a class. So both the class and the text are needed.
"""

from __future__ import annotations

import re
import ssl

from redis import exceptions

ELSEWHERE = {"ASK", "CLUSTERDOWN", "MASTERDOWN", "MOVED", "READONLY", "TRYAGAIN"}
"""Another server may have the store now, or soon. Redis has executed nothing."""
PASSING = ELSEWHERE | {"BUSY", "LOADING", "MISCONF", "NOREPLICAS", "NOSCRIPT", "OOM"}
BROKEN = (exceptions.ConnectionError, exceptions.TimeoutError, OSError)
"""There is no answer. Redis may have executed the command."""

_CLASSES: dict[type[Exception], str] = {  # subclasses come first
    exceptions.MovedError: "MOVED",
    exceptions.AskError: "ASK",
    exceptions.TryAgainError: "TRYAGAIN",
    exceptions.MasterDownError: "MASTERDOWN",
    exceptions.ClusterDownError: "CLUSTERDOWN",
    exceptions.ClusterCrossSlotError: "CROSSSLOT",
    exceptions.ReadOnlyError: "READONLY",
    exceptions.OutOfMemoryError: "OOM",
    exceptions.NoScriptError: "NOSCRIPT",
    exceptions.NoPermissionError: "NOPERM",
}
# Only these places count, because an error may quote the arguments of a handler.
_CODE = re.compile(r"(?:Transaction discarded because of: |Error running script .*@user_script: ?\d+: -?)?([A-Z]+) ")
_SLOT = re.compile(r"(?:MOVED |ASK )?(\d+) ")


def code_of(error: Exception) -> str | None:
    """The code that Redis has sent.

    >>> code_of(exceptions.ResponseError("Command # 1 (SET a BUSY ) of pipeline caused error: MISCONF Errors writing"))
    'MISCONF'
    >>> code_of(exceptions.ResponseError("unknown command 'SETT', with args beginning with: 'OOM '"))
    """
    for kind, code in _CLASSES.items():
        if isinstance(error, kind):
            return code
    found = _CODE.match(_text(error))
    return found[1] if found else None


def is_about_another_slot(error: Exception, slot: int) -> bool:
    """Whether a cluster has refused a command because one of its keys is not in this slot."""
    code, named = code_of(error), _SLOT.match(_text(error))
    return code == "CROSSSLOT" or (code in {"MOVED", "ASK"} and named is not None and int(named[1]) != slot)


def described(error: Exception) -> str:
    """The text of an error, with the reason of a failed TLS handshake, which redis-py 5.0 leaves out."""
    cause = error.__context__
    return f"{error} {cause}" if isinstance(cause, ssl.SSLError) and str(cause) not in str(error) else str(error)


def _text(error: Exception) -> str:
    """The text of Redis. In a pipeline, redis-py puts the command before it, and 5.0 prints it as a tuple."""
    return str(error).rpartition(" of pipeline caused error: ")[2].lstrip("('\"")
