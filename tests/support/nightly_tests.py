"""Finds the tests that do more at night: those that depend on `support.sizes` or on Hypothesis.

It reads the source, because a collection of all tests would need a part of the budget, and cannot see what a function calls.
"""

import ast
from typing import NamedTuple

SOURCES = ("support.sizes", "support.draws", "hypothesis")


class Test(NamedTuple):
    name: str
    """The node id of a function or a class, with all its cases."""
    minutes: float = 0
    """The argument of its mark `needs_minutes`."""
    search: str = ""
    """The argument of its mark `nightly_search`."""


def definitions(tree):
    """Yield the name and the statement of each function, class and variable of a module."""
    for node in tree.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield node.name, node
        elif isinstance(node, ast.Assign):
            names = (one.id for target in node.targets for one in ast.walk(target) if isinstance(one, ast.Name))
            yield from ((name, node) for name in names)


def names_in(node, imported):
    """The names that a statement uses. A variable or an argument can have the name of an imported function, so only a call counts."""
    parts = list(ast.walk(node))
    names = {one.id for one in parts if isinstance(one, ast.Name)} | {
        one.arg for one in parts if isinstance(one, ast.arg)
    }
    calls = [one.func for one in parts if isinstance(one, ast.Call)] + getattr(node, "bases", [])
    return (names - imported) | {one.id for one in calls if isinstance(one, ast.Name)}


def varying(tree, fixtures=()):
    """The names of a module that depend on the sources or on these fixtures, directly or through its other names."""
    imports = (
        node for node in tree.body if isinstance(node, ast.ImportFrom) and (node.module or "").startswith(SOURCES)
    )
    imported = {alias.asname or alias.name for node in imports for alias in node.names}
    found = {*fixtures, *imported}
    uses = [(name, names_in(node, imported)) for name, node in definitions(tree)]
    while more := {name for name, used in uses if used & found} - found:
        found |= more
    return found


def argument_of(node, name, default):
    for mark in getattr(node, "decorator_list", ()):
        if isinstance(mark, ast.Call) and ast.unparse(mark.func) == name:
            return ast.literal_eval(mark.args[0])
    return default


def find(folder):
    """The tests in this folder that do more at night. Their names are relative to its parent."""
    fixtures = {}
    for path in folder.rglob("conftest.py"):
        tree = ast.parse(path.read_bytes())
        fixtures[path.parent] = varying(tree) & dict(definitions(tree)).keys()
    found = {}
    for path in sorted(folder.rglob("test_*.py")):
        inherited, source = (
            {name for parent in path.parents for name in fixtures.get(parent, ())},
            path.read_text("utf-8"),
        )
        if not any(word in source for word in (*SOURCES, *inherited)):
            continue
        tree = ast.parse(source)
        names = varying(tree, inherited)
        for name, node in definitions(tree):
            if name in names and name.startswith(("test_", "Test")):
                marks = argument_of(node, "needs_minutes", 0), argument_of(node, "nightly_search", "")
                found.setdefault(f"{path.relative_to(folder.parent)}::{name}", marks)
    return [Test(name, *marks) for name, marks in found.items()]
