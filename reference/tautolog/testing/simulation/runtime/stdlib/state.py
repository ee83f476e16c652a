"""Each start of a host has its own state of the standard library, and its own changes to the modules of common libraries.

It begins with the state of the test. `logs`, `signals` and `threads` do the same for their modules.
"""

from __future__ import annotations

import codecs
import csv
import gc
import os
import socket
import sys
from collections.abc import Callable, Iterator
from functools import partial
from operator import is_not
from types import FunctionType, ModuleType
from typing import Any, Final

from tautolog.testing.simulation.runtime.libraries import is_common
from tautolog.testing.simulation.runtime.modules import Modules, names_of
from tautolog.testing.simulation.runtime.private import MISSING, Private
from tautolog.testing.simulation.runtime.stdlib.patching import put, redirect
from tautolog.testing.simulation.runtime.threads import current_thread, own_state

_REGISTRIES: Final = {
    "sys": ("path", "meta_path", "path_hooks"),
    "warnings": ("filters",),
    "gc": ("callbacks",),
    csv.register_dialect.__module__: ("_dialects",),
    "copyreg": ("dispatch_table",),
    "sqlite3": ("adapters", "converters"),
}
"""Lists and dicts to which an application adds."""
_VARIABLES: Final = {
    "asyncio.events": ("_event_loop_policy",),
    "logging": ("_logRecordFactory", "_loggerClass", "_warnings_showwarning"),
    "urllib.request": ("_opener",),
}
"""Variables that a function of their own module sets. An assignment from outside needs no entry."""
WATCHED_TURNS: Final = 8
_CHANGEABLE: Final = 1 << 9
"""The flag of a class that is not built into a compiled module."""


def keep_standard_state(private: Private) -> None:
    """Give a start its own copy of the registries."""
    for module, names in _REGISTRIES.items():
        for name in names if module in sys.modules else ():
            private.keep_content(getattr(sys.modules[module], name))
    for module, names in _VARIABLES.items():
        for name in names if module in sys.modules else ():
            private.keep(vars(sys.modules[module]), name)


class Methods:
    """The methods of common libraries that one start replaces, as tracing does. Otherwise each start would wrap them once more.

    Python has no hook for an assignment to a class, and a comparison takes a millisecond. So only the public classes are compared: in
    the first turns after an import, and at the end. Other processes see a later change while this start lives.
    """

    def __init__(self, private: Private, modules: Modules) -> None:
        self._private = private
        self._modules = modules
        self._before: list[tuple[type, dict[str, Any]]] = []
        self._turns = 0
        self._others: dict[tuple[int, str], tuple[type, Any]] = {}
        """The methods that are not in place."""

    def watch(self) -> None:
        """The start is about to import a module of its own."""
        self._turns = WATCHED_TURNS
        if not self._before:
            public = (name for name in sys.modules if name.count(".") < 2 and "._" not in f".{name}")
            values = [one for name in public if _is_watched(name) for one in names_of(sys.modules[name]).values()]
            classes = {id(one): one for one in values if issubclass(type(one), type) and one.__flags__ & _CHANGEABLE}
            self._before = [(one, vars(one).copy()) for one in classes.values() if not issubclass(one, BaseException)]

    def _changes(self, loaded: dict[str, Any]) -> Iterator[tuple[type, str, Any]]:
        """Each new method whose code is in one of these modules and in no common one, with the earlier method."""
        for kind, before in self._before:
            now = vars(kind)
            if len(now) != len(before) or any(map(is_not, now.values(), before.values())):
                for name, value in list(now.items()):
                    is_new = value is not before.get(name) and (id(kind), name) not in self._others
                    if is_new and any(self._is_own(one, loaded) for one in (value, *gc.get_referents(value))):
                        yield kind, name, before.get(name, MISSING)

    def _is_own(self, function: Any, loaded: dict[str, Any]) -> bool:
        if type(function) is not FunctionType:
            return False
        module = str(function.__globals__.get("__name__"))
        is_own = module == "__main__" or self._modules.is_own(module)
        return is_own and names_of(loaded.get(module)) is function.__globals__

    def keep_changes(self) -> None:
        """Note the methods that this start has changed, because its turn ends."""
        if self._turns:
            self._turns -= 1
            for kind, name, before in self._changes(sys.modules):
                self._others[id(kind), name] = kind, before
                self._private.on_exchange(self._exchange)

    def end(self, loaded: dict[str, Any]) -> None:
        """The start with these modules has ended."""
        for kind, name, before in self._changes(loaded):
            _put_method(kind, name, before)
        self._before = []

    def _exchange(self) -> None:
        for (key, name), (kind, method) in self._others.items():
            self._others[key, name] = kind, vars(kind).get(name, MISSING)
            _put_method(kind, name, method)


def _put_method(kind: type, name: str, method: Any) -> None:
    if method is not MISSING:
        type.__setattr__(kind, name, method)
    elif name in vars(kind):
        type.__delattr__(kind, name)


def _is_watched(module: str) -> bool:
    return is_common(module) and not module.startswith("tautolog")


def install() -> None:
    """Watch the assignments to modules, and the compiled functions that change a setting of the process."""

    def assign(module: ModuleType, name: str, value: Any) -> None:
        if (private := own_state()) is not None:
            names = vars(module)
            owner = str(names.get("__name__"))
            # An import assigns a module to its package, and `Modules` knows whose it is.
            is_import = sys.modules.get(f"{owner}.{name}", assign) is value
            if _is_watched(owner) and not is_import and name[:2] != "__":
                private.keep(names, name)
        object.__setattr__(module, name, value)

    put(ModuleType, "__setattr__", assign)
    for read, write in (
        (socket.getdefaulttimeout, socket.setdefaulttimeout),
        (sys.getrecursionlimit, sys.setrecursionlimit),
    ):
        redirect(write, partial(_set, read))
    redirect(os.umask, _set_mask)
    redirect(codecs.register, _register_codec)


def _set(read: Callable[[], Any], write: Callable[[Any], Any], value: Any) -> Any:
    if (private := own_state()) is not None:
        private.keep_setting(read, write)
    return write(value)


def _set_mask(umask: Callable[[int], int], mask: int) -> Any:
    def read() -> int:
        umask(before := umask(0))
        return before

    return _set(read, umask, mask)


def _register_codec(register: Callable[[Any], None], search: Any) -> None:
    register(search)
    if own_state() is not None:
        current_thread().threads.on_end.append(partial(codecs.unregister, search))
