"""Puts a subclass in the place of a compiled class, whose methods Python cannot replace.

Modules that have imported the class get the subclass, and so do the classes that were derived from it earlier. A reference in another
place, such as a default argument, still has the compiled class.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Mapping
from typing import Any


def substitute(methods: Mapping[type, Mapping[str, Any]]) -> None:
    """Replace each class everywhere by a subclass with these methods. Its objects can have attributes and weak references."""
    subclasses = {id(original): _derive(original, own) for original, own in methods.items()}
    hashes = set(map(object.__hash__, methods))  # `id` calls each audit hook, which would triple the time of the search
    for module in list(sys.modules.values()):
        names = getattr(module, "__dict__", {})
        if not hashes.isdisjoint(map(object.__hash__, list(names.values()))):
            names.update({name: subclasses[id(value)] for name, value in names.items() if id(value) in subclasses})


def _derive(original: Any, methods: Mapping[str, Any]) -> type:
    def create(cls: Any, *_: Any, **__: Any) -> Any:
        return original.__new__(cls if cls.__dictoffset__ and cls.__weakrefoffset__ else _with_attributes(cls))

    derived: list[type] = original.__subclasses__()
    # Python changes the base of a class only if the layout of its objects stays the same. So the subclass adds no `__dict__`.
    names = {"__slots__": (), "__new__": create, "__module__": original.__module__, "__doc__": original.__doc__}
    subclass = type(original.__name__, (original,), {**names, **methods})
    for one in derived:
        one.__bases__ = tuple(subclass if base is original else base for base in one.__bases__)
    return subclass


@functools.cache
def _with_attributes(cls: type) -> type:
    return type(cls.__name__, (cls,), {"__module__": cls.__module__})
