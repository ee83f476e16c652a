"""Finds the object that a patch has changed among the variables of the test's modules.

A start can repeat a patch only if names and keys lead from a module to that object. If only a cache or a closure holds the object,
the start has another one, which nobody can find. `holder_of` recognizes that case, so that the test can be told.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterable
from types import FrameType, FunctionType, ModuleType
from typing import Any

from tautolog.testing.simulation.crossing import ATOMS, DEEPEST, MOST_ITEMS, named_path
from tautolog.testing.simulation.runtime.libraries import library_of
from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, names_of

Step = tuple[Any, bool]
"""The name of an attribute and False, or the key of an item and True."""
Place = tuple[str, tuple[Step, ...]]
"""A module, and the way from it to an object."""


def is_same_everywhere(owner: Any, modules: Modules) -> bool:
    """Whether the hosts use this very object, or get its content from the test."""
    if issubclass(type(owner), ModuleType):
        return not named_path(owner, modules)
    if issubclass(type(owner), type):
        return not modules.is_own(str(owner.__module__))
    return owner is os.environ or owner is sys.modules


def place_of(owner: Any, modules: Modules) -> Place | None:
    """The shortest way to this object from a module that each start imports afresh."""
    if path := named_path(owner, modules):
        return path[0], tuple((name, False) for name in path[1:])
    if is_same_everywhere(owner, modules):
        return None
    roots = modules.of_application()
    if modules.kind(origin := str(type(owner).__module__)) is ModuleKind.LIBRARY:
        roots |= modules.of_library(library_of(origin))
    else:  # an installed application is a library, too
        roots |= {name: found for name, found in modules.of_test.items() if modules.kind(name) is ModuleKind.LIBRARY}
    waiting: list[tuple[Any, str, tuple[Step, ...]]] = [(module, name, ()) for name, module in roots.items()]
    seen = set()
    for value, module, steps in waiting:
        deepest = DEEPEST if modules.kind(module) is ModuleKind.APPLICATION else 0
        for step, inner in _inside(value):
            if inner is owner:
                return module, (*steps, step)
            if len(steps) < deepest and id(inner) not in seen and _may_hold(inner, modules):
                seen.add(id(inner))
                waiting.append((inner, module, (*steps, step)))
    return None


def _inside(value: Any) -> list[tuple[Step, Any]]:
    kind = type(value)
    if issubclass(kind, dict):
        return [((key, True), item) for key, item in list(dict.items(value))[:MOST_ITEMS] if type(key) in ATOMS]
    if kind is list or kind is tuple:
        return [((index, True), item) for index, item in enumerate(value[:MOST_ITEMS])]
    names = vars(value) if issubclass(kind, type) else names_of(value)
    return [((name, False), item) for name, item in list(names.items()) if str(name)[:2] != "__"]


def _may_hold(value: Any, modules: Modules) -> bool:
    kind = type(value)
    if issubclass(kind, type):
        return modules.kind(str(value.__module__)) is ModuleKind.APPLICATION
    return not (kind in ATOMS or _is_of_tools(kind) or issubclass(kind, ModuleType))


def _is_of_tools(kind: type) -> bool:
    """All loggers, all calls of a mock, or all of the simulator can be reached from an object of such a class."""
    module = str(kind.__module__)
    is_worker = module.startswith("tautolog.worker")
    return module.startswith(("logging", "unittest.mock", "asyncio", "_pytest", "tautolog")) and not is_worker


def holder_of(owner: Any, names: Iterable[str], modules: Modules, skipped: Iterable[Any]) -> str:
    """One of these modules of the test that refers to the object in any way, but not through a `skipped` object. Or an empty name."""
    loaded = modules.of_test
    seen = {*map(id, skipped), *(id(names_of(module)) for module in loaded.values()), id(loaded)}
    waiting = [(value, name) for name in names for value in names_of(loaded.get(name)).values()]
    for value, name in waiting:
        kind = type(value)
        if kind in ATOMS or id(value) in seen:
            continue
        if value is owner:
            return name
        seen.add(id(value))
        is_of_test = kind is FunctionType and modules.kind(str(value.__globals__.get("__name__"))) is ModuleKind.TEST
        if not (is_of_test or kind is FrameType or _is_of_tools(kind) or issubclass(kind, ModuleType)):
            waiting += [] if is_same_everywhere(value, modules) else [(part, name) for part in gc.get_referents(value)]
    return ""
