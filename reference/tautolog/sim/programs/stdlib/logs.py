"""Each run of a host has its own handlers of `logging`, besides those of the test and of the libraries.

The loggers are common to all processes. So without this, each start would add its handlers again, and each line would be written twice.
"""

from __future__ import annotations

import logging
from typing import Any

from tautolog.sim.programs.stdlib.patching import put, replaces
from tautolog.sim.programs.threads import Threads, running

Handlers = list[logging.Handler]


def _of_process(_: Threads) -> dict[logging.Logger, tuple[Handlers, Handlers]]:
    """For each logger, the handlers of this process, and the common ones that it has seen."""
    return {}


def _handlers(logger: logging.Logger) -> Handlers:
    common: Handlers = vars(logger).setdefault("handlers", [])
    thread = running.thread
    if thread is None or thread.uninterrupted or thread.threads.on_effect is None:  # only hosts have effects
        return common
    loggers = thread.threads.part(_of_process)
    own: list[logging.Handler]
    own, seen = loggers.get(logger) or loggers.setdefault(logger, ([], []))
    if seen != common:
        own[:] = [one for one in own if one in common or one not in seen] + [one for one in common if one not in seen]
        seen[:] = common
    return own


def _set_handlers(logger: logging.Logger, handlers: Handlers) -> None:
    _handlers(logger)[:] = handlers


def install(of_run: logging.Handler) -> None:
    """Replace the attribute `handlers`. `of_run` is the root's handler that keeps the log of a failure."""
    put(logging.Logger, "handlers", property(_handlers, _set_handlers))
    configure = logging.basicConfig

    @replaces(logging, "basicConfig")
    def configure_destination(**options: Any) -> None:
        """It does nothing if the root has a handler. That is right for the standard error, whose lines `of_run` has."""
        if not (options.get("filename") or options.get("handlers") or options.get("force")):
            configure(**options)
            return
        logging.root.removeHandler(of_run)
        try:
            configure(**options)
        finally:
            logging.root.addHandler(of_run)
