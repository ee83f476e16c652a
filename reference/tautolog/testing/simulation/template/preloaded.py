"""Notices that a `conftest.py` or a plugin had to run before the modules of the template were imported.

Such code puts another module in the place of one, as is common for `sqlite3`, or replaces its functions and classes.
The simulator would go on using the originals. And `logging.config` disables the loggers that exist already, which are
more in a fork. Outside a template and its forks, nothing is recorded here.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from types import ModuleType
from typing import Final

_UNWATCHED: Final = ("sys", "__main__", "__mp_main__")
"""Many libraries set the hooks of `sys`, and Python looks them up at each use. A fork has its own main module."""

_modules: Final[dict[str, ModuleType]] = {}
_callables: Final[dict[str, dict[str, object]]] = {}
"""The public functions and classes of each module, by their names."""
_files: Final[dict[str, str | None]] = {}
"""The file that `sys.path` has for each top-level module."""
_loggers: Final[list[logging.Logger]] = []


def record() -> None:
    """In the template, after its imports: remember the modules."""
    _loggers[:] = [logger for logger in logging.root.manager.loggerDict.values() if isinstance(logger, logging.Logger)]
    for name, module in list(sys.modules.items()):
        if name in _UNWATCHED or type(module) is not ModuleType:
            continue
        _modules[name] = module
        if "." not in name:
            _files[name] = _file_of(name)
        if not name.startswith("tautolog."):  # they are more than half of all, and their names are not public
            _callables[name] = {
                key: value for key, value in vars(module).items() if callable(value) and not key.startswith("_")
            }


def keep_at_exit() -> None:
    """At the end of a fork: hide the template's modules from Python, which would copy all their pages to free them.

    `_modules` keeps them alive. Python still tears the other modules down, so it closes a file of a `conftest.py`.
    """
    for name in _modules.keys() - {"builtins"}:
        sys.modules.pop(name, None)


def replaced() -> list[str]:
    """In a fork, where a fresh process imports the simulator: return the names that have another meaning now."""
    return list(_replaced())


def _replaced() -> Iterator[str]:
    yield from (name for name, module in _modules.items() if sys.modules.get(name) is not module)
    for name, callables in _callables.items():
        now = vars(_modules[name])
        yield from (f"{name}.{key}" for key, value in callables.items() if now.get(key) is not value)
    yield from (f"the logger {logger.name}" for logger in _loggers if logger.disabled)
    yield from (name for name, file in _files.items() if _file_of(name) != file)


def _file_of(name: str) -> str | None:
    spec = PathFinder.find_spec(name)
    return None if spec is None else spec.origin
