"""Decides which modules of the application a test has in common with its hosts. All others are imported afresh by each run.

A module is shared if the test's file changes it, or reads a variable that collects results: an empty list, set or dict, or a 0.
Such a test could not work with copies of the module.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections import deque
from collections.abc import Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from types import ModuleType
from typing import Any, Final

_CHANGING: Final = frozenset({"setattr", "setitem", "patch", "object", "dict", "multiple"})
"""The last names of `setattr`, and of the functions of `monkeypatch` and `mock`."""


@cache
def uses(file: str, package: str) -> tuple[tuple[str, bool], ...]:
    """The dotted names from other modules that a file uses, each with whether it changes the named object."""
    if not Path(file).is_file():
        return ()
    nodes = list(ast.walk(ast.parse(Path(file).read_bytes())))
    imported = dict(pair for node in nodes for pair in _imports(node, package))

    def dotted(node: ast.AST) -> str:
        if isinstance(node, ast.Attribute):
            return f"{owner}.{node.attr}" if (owner := dotted(node.value)) else ""
        return imported.get(node.id, "") if isinstance(node, ast.Name) else ""

    found = {(dotted(node), False): None for node in nodes}
    for node in nodes:
        if isinstance(node, ast.Attribute | ast.Subscript) and isinstance(node.ctx, ast.Store):
            found[dotted(node.value), True] = None
        elif isinstance(node, ast.Call) and node.args and _last_name(node.func) in _CHANGING:
            first = node.args[0]
            found[str(first.value) if isinstance(first, ast.Constant) else dotted(first), True] = None
    return tuple(use for use in found if use[0])


def _imports(node: ast.AST, package: str) -> Iterator[tuple[str, str]]:
    if isinstance(node, ast.Import):
        for alias in node.names:
            first = alias.name.partition(".")[0]
            yield (alias.asname, alias.name) if alias.asname else (first, first)
    elif isinstance(node, ast.ImportFrom) and (package or not node.level):
        module = resolve_name("." * node.level + (node.module or ""), package)
        for alias in node.names:
            yield alias.asname or alias.name, f"{module}.{alias.name}"


def _last_name(node: ast.AST) -> str:
    if isinstance(node, ast.Name):
        return node.id if node.id in {"setattr", "patch"} else ""
    return node.attr if isinstance(node, ast.Attribute) else ""


def _collects_results(value: Any) -> bool:
    return issubclass(type(value), list | set | dict | deque | int) and value is not False and not value


def may_collect_results(name: str) -> bool:
    """Whether a loaded module has such a variable, also inside one of its own objects. A test may read it through a function."""
    values = [value for key, value in getattr(sys.modules.get(name), "__dict__", {}).items() if key[:2] != "__"]
    inner = [
        one for value in values if type(value).__module__ == name for one in getattr(value, "__dict__", {}).values()
    ]
    return any(map(_collects_results, values + inner))


def used_modules(file: str, package: str) -> dict[str, bool]:
    """The loaded modules that a file uses, each with whether the file needs the same copy as the hosts."""
    found: dict[str, bool] = {}
    for name, changes in uses(file, package):
        first, *rest = name.split(".")
        module, value = first, sys.modules.get(first)
        for part in rest:
            value = inspect.getattr_static(value, part, None)
            if issubclass(type(value), ModuleType):
                module = value.__name__
        found[module] = found.get(module, False) or changes or _collects_results(value)
    return found
