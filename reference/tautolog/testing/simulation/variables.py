"""Decides whether a test uses a variable that is not the same in its hosts.

Each host has its own copy of the application. That is harmless for the first two lines of this test:

    kafka = world.kafka(topics={billing.TOPIC: 1})      # a constant
    world.host("shop").run(billing.main)                # the host runs its own copy
    assert billing.count_declined() == 0                # it reads `declined`, which only a host fills

`source.py` finds the names that the test uses outside of its programs. From these, `Variables` follows the functions
and classes to the variables that they name. Such a variable is harmless if no function of its module changes it, and
if each start of a host has ended with the test's value. One that cannot be compared, such as a connection, is not.
"""

from __future__ import annotations

import datetime as dt  # noqa: TID251  # only its types
import logging
import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import cache
from pathlib import PurePath
from types import BuiltinFunctionType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final
from uuid import UUID  # noqa: TID251  # only the type

from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, names_of
from tautolog.testing.simulation.runtime.private import MISSING
from tautolog.testing.simulation.sharing import changed_names, look_up, names_in

_SCALARS: Final = (
    *(type(None), int, float, str, bytes, range, Decimal, UUID, Enum, PurePath, re.Pattern),
    *(dt.date, dt.time, dt.timedelta, dt.tzinfo),
)
_MAX_DEPTH: Final = 8
"""Ends the search in objects that refer to each other."""


class _IncomparableError(Exception):
    """A value has state that Python does not show, or is too deep."""


def _is_a(value: object, kinds: Any) -> bool:
    """Unlike `isinstance`, this runs no code of a lazy object."""
    return issubclass(type(value), kinds)


def _content(value: Any, depth: int = 0) -> object:
    """Return something that is equal for two copies of a value, or raise `_IncomparableError`."""
    kind: Any = type(value)
    if _is_a(value, _SCALARS):
        return repr(value)
    if _is_a(value, type | FunctionType | BuiltinFunctionType):
        return value.__qualname__
    if _is_a(value, logging.Logger) or kind.__module__ == "typing":
        return kind.__qualname__  # all processes have the same loggers, and a type has no state
    if value is MISSING or depth > _MAX_DEPTH:
        raise _IncomparableError
    if _is_a(value, dict):
        return [_content(item, depth + 1) for item in dict.items(value)]
    if _is_a(value, list | tuple | deque):
        return [_content(item, depth + 1) for item in value]
    if _is_a(value, set | frozenset):
        return sorted((_content(item, depth + 1) for item in value), key=repr)
    if kind.__new__ is object.__new__ or kind is SimpleNamespace:  # it has no state outside of its attributes
        return kind.__qualname__, _content(object.__getstate__(value), depth + 1)
    raise _IncomparableError


def _needs_its_owner(attribute: object) -> bool:
    """Whether an attribute is computed or is a method, so that it may use all of its object."""
    return attribute is MISSING or (hasattr(type(attribute), "__get__") and not _is_a(attribute, _SCALARS))


def _function_of(member: Any) -> Any:
    if _is_a(member, property):
        return member.fget
    if _is_a(member, staticmethod | classmethod):
        return member.__func__
    return member


def _closure(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the cell is empty
            yield cell.cell_contents


def _has_own_state(function: FunctionType) -> bool:
    if any(_is_a(default, list | dict | set | deque) for default in function.__defaults__ or ()):
        return True
    return not all(_is_a(cell, (*_SCALARS, FunctionType, type)) for cell in _closure(function))


def _is_from_elsewhere(value: object, module: str) -> bool:
    """The search stays in one module of a library, because deeper ones have caches, which always differ."""
    return _is_a(value, FunctionType) and value.__module__ != module


class Variables:
    """Compares the test's variables with those of the hosts, after a run."""

    def __init__(self, modules: Modules) -> None:
        self._modules = modules
        self._changed_names = cache(changed_names)

    def may_differ(self, name: str) -> bool:
        """Whether a use of this dotted name can show or change something that is not the same in a host."""
        module, parts, _ = look_up(name, self._modules.of_test)
        if not parts:
            return self._modules.has_second_copy(module)  # the test may take anything from a whole module
        waiting = [name]
        for reached in waiting:
            module, parts, values = look_up(reached, self._modules.of_test)
            while len(parts) > 1 and _needs_its_owner(values[-1]):
                del parts[-1], values[-1]
            if parts and self._modules.kind(module) is not ModuleKind.COMMON:
                if self._differs(module, parts, values[-1]):
                    return True
                names = dict.fromkeys(self._names_behind(values[-1]))
                waiting += [inner for inner in names if inner not in waiting]
        return False

    def _differs(self, module: str, parts: list[str], value: Any) -> bool:
        modules = self._modules
        if not modules.has_second_copy(module):
            return False
        if modules.kind(module) is ModuleKind.APPLICATION and parts[-1] in self._changed_names(modules.of_test[module]):
            return True  # even if a host has changed it back in the end
        if _is_a(value, FunctionType):
            return _has_own_state(value)
        if _is_a(value, type):
            return False
        if modules.of_hosts[module] is None:  # the variables of a main program are gone
            return not _is_a(value, (*_SCALARS, tuple, frozenset, logging.Logger))
        name = ".".join(["copy", *parts])
        copies = [look_up(name, {"copy": copy})[2][-1] for copy in modules.copies_of(module)]
        try:
            return any(copy is not value and _content(copy) != _content(value) for copy in copies)
        except _IncomparableError:
            return True

    def _names_behind(self, value: Any) -> Iterator[str]:
        """The variables that a function names, or the methods and the class variables of a class or an object."""
        if _is_a(value, FunctionType):
            yield from self._names_of_function(value)
            return
        kind = value if _is_a(value, type) else type(value)
        for base in kind.__mro__:
            if self._modules.kind(base.__module__) not in (ModuleKind.APPLICATION, ModuleKind.TEST):
                continue  # a library keeps its state in the objects
            for attribute, member in vars(base).items():
                function = _function_of(member)
                if _is_a(function, FunctionType):
                    yield from self._names_of_function(function)
                elif _is_a(member, (*_SCALARS, list, dict, set, deque)) and not attribute.startswith("_"):
                    yield f"{base.__module__}.{base.__qualname__}.{attribute}"

    def _names_of_function(self, function: FunctionType) -> Iterator[str]:
        loaded = self._modules.of_test
        functions = [function]
        for inner in functions:  # a decorator hides the function in its closure
            functions += [cell for cell in _closure(inner) if _is_a(cell, FunctionType) and cell not in functions]
            names = list(dict.fromkeys(names_in(inner.__code__)))
            owners = [str(inner.__globals__.get("__name__"))]
            is_library = self._modules.kind(owners[0]) is ModuleKind.LIBRARY
            if not is_library:
                owners += [name for name in names if name in loaded]  # it may import them itself
            for owner in owners:
                for name in names:
                    value = names_of(loaded.get(owner)).get(name, MISSING)
                    if _is_a(value, ModuleType):
                        if not is_library and value.__name__ not in owners:
                            owners.append(value.__name__)
                    elif value is not MISSING and not (is_library and _is_from_elsewhere(value, owner)):
                        yield f"{owner}.{name}"
