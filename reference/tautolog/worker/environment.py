"""The variables of `tautolog work`, for a worker that the application starts itself, or that only sends.

A web server and `tautolog work` usually import the same `Worker`. If only the command read the variables, the two would silently use
different clusters and stores.
"""

from __future__ import annotations

import logging
import os

from tautolog.worker.errors import UsageError
from tautolog.worker.options import Options
from tautolog.worker.store import without_login

log = logging.getLogger("tautolog.worker")

BOOTSTRAP, STORE, COMMAND_CONFIG = "TAUTOLOG_BOOTSTRAP", "TAUTOLOG_STORE", "TAUTOLOG_COMMAND_CONFIG"


class Default(str):
    """The default of an argument, as distinct from the same text that a caller has chosen."""

    __slots__ = ()


def chosen(given: str, variable: str) -> str:
    """The argument, or the variable if the caller has left the argument out."""
    return os.environ.get(variable) or str(given) if isinstance(given, Default) else given


def check_own_start(options: Options) -> None:
    """Report what `tautolog work` would do differently with this worker.

    Only a second store raises `UsageError`, because the workers of one group would repeat each other's messages. A program may well
    name another cluster than its shell, or run one process of a worker that is scaled elsewhere.
    """
    if (store := os.environ.get(STORE)) and store != options.store:
        raise UsageError(
            f"worker {options.group} has the store {without_login(options.store)}, but `tautolog work` would give it the one in "
            f"{STORE}, and all workers of a group need the same: leave store= out, or unset the variable"
        )
    if (bootstrap := os.environ.get(BOOTSTRAP)) and bootstrap != options.bootstrap:
        log.warning(
            "this worker uses %s: only in `tautolog work` does %s overrule bootstrap=", options.bootstrap, BOOTSTRAP
        )
    if os.environ.get(COMMAND_CONFIG):
        log.warning("only `tautolog work` reads %s: give this worker its settings in kafka=", COMMAND_CONFIG)
    if str(options.scale) not in {"1", "1..1"}:
        log.warning(
            "scale=%r has no effect: run() uses one process, and only `tautolog work` starts more", options.scale
        )
