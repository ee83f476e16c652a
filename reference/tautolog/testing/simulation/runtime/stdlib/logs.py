"""Each start of a host has its own configuration of `logging`, on top of that of the test and of the common libraries.

The loggers are common to all processes. So without this, each start would add its handlers again, and each line would be written twice.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Any, Final
from weakref import WeakValueDictionary

from tautolog.testing.simulation.runtime.private import Private
from tautolog.testing.simulation.runtime.stdlib.patching import put, replaces
from tautolog.testing.simulation.runtime.threads import Threads, current_thread, own_state

_SETTINGS: Final = frozenset({"level", "disabled", "propagate", "_disable", "loggerClass", "logRecordFactory"})
"""The attributes of the loggers and of their manager that a configuration sets."""
_STANDARD: Final = frozenset({*vars(logging.Logger("")), "manager", "__class__"})  # noqa: LOG001  # only its names count
"""The attributes of each logger. An application may add others, as in `logger.is_configured = True`."""


_Lists = dict[tuple[logging.Logger, str], tuple[list[Any], list[Any]]]


def _of_process(_: Threads) -> _Lists:
    """For each logger, the handlers and the filters of this process, and the common ones that it has seen."""
    return {}


def _known_names(_: Threads) -> set[str]:
    """The loggers for which this process has asked."""
    return set()


def _items(name: str, logger: logging.Logger) -> list[Any]:
    common: list[Any] = vars(logger).setdefault(name, [])
    if own_state() is None:
        return common
    loggers: _Lists = current_thread().threads.part(_of_process)
    own, seen = loggers.get((logger, name)) or loggers.setdefault((logger, name), ([], []))
    if seen != common:
        own[:] = [one for one in own if one in common or one not in seen] + [one for one in common if one not in seen]
        seen[:] = common
    return own


def _set_items(name: str, logger: logging.Logger, items: list[Any]) -> None:
    _items(name, logger)[:] = items


def _assign(owner: Any, name: str, value: Any) -> None:
    is_added = name not in _STANDARD and type(owner) in (logging.Logger, logging.RootLogger)
    if (is_added or (name in _SETTINGS and name in vars(owner))) and (private := own_state()) is not None:
        private.keep(vars(owner), name)
        private.on_exchange(_forget_levels)
    object.__setattr__(owner, name, value)


def _forget_levels() -> None:
    """Each logger remembers which levels it writes."""
    for logger in (logging.root, *logging.root.manager.loggerDict.values()):
        if levels := getattr(logger, "_cache", None):
            levels.clear()


def keep_handlers(private: Private) -> None:
    """Give a start its own register of handlers, because `dictConfig` closes all that are in it."""
    names = vars(logging)
    private.keep(names, "_handlers")
    private.keep(names, "_handlerList")
    names.update(_handlers=WeakValueDictionary(), _handlerList=[])


def install(of_run: logging.Handler) -> None:
    """Replace the attributes of the loggers. `of_run` is the root's handler that keeps the log of a failure."""
    for name in ("handlers", "filters"):
        put(logging.Logger, name, property(partial(_items, name), partial(_set_items, name)))
    for kind in (logging.Logger, logging.Manager):
        put(kind, "__setattr__", _assign)
    find = logging.Manager.getLogger

    @replaces(logging.Manager, "getLogger")
    def find_as_new(self: logging.Manager, name: str) -> logging.Logger:
        """`dictConfig` disables the loggers that exist. One that only another process has created did not exist for this one."""
        logger = find(self, name)
        if own_state() is not None and name not in (known := current_thread().threads.part(_known_names)):
            known.add(name)
            if logger.disabled:
                logger.disabled = False
        return logger

    configure = logging.basicConfig

    @replaces(logging, "basicConfig")
    def configure_destination(**options: Any) -> None:
        """Run `basicConfig`, which does nothing if the root logger has a handler.

        That is right only for the standard error, whose lines the handler `of_run` already has.
        """
        if not (options.get("filename") or options.get("handlers") or options.get("force")):
            configure(**options)
            return
        logging.root.removeHandler(of_run)
        try:
            configure(**options)
        finally:
            logging.root.addHandler(of_run)
