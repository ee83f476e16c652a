"""Counts how often the precondition of each check is true. A check whose precondition never holds cannot find a bug.

A check is an `if` that reports a failure, or a call of `expect`. Its precondition is that the run reaches it and that, in `a and b and c`,
all but the last term are true. While `counting`, the functions with checks run a copy of their code that has a counter in each.
"""

from __future__ import annotations

import ast
import inspect
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Final, cast

import tautolog
from tautolog_files import read_text

_ROOT: Final = Path(tautolog.__file__).parent
_FOLDERS: Final = ("invariants", "campaign/swarm", "campaign/healing")
_REPORTS: Final = ("fail", "broken", "CheckFailed")
_COMPARISONS: Final = ("expect", "expect_near", "expect_within", "same", "near")
_COUNT: Final = "_count_precondition"
_counts: Counter[str] = Counter()


def _count(name: str) -> None:
    _counts[name] += 1


def _called(node: ast.expr | None) -> str:
    function = node.func if isinstance(node, ast.Call) else None
    return (function.attr if isinstance(function, ast.Attribute) else getattr(function, "id", "")).lstrip("_")


class _Counters(ast.NodeTransformer):
    """Adds a counter to each check of one file."""

    def __init__(self, file: str) -> None:
        self._file = file
        self.names: list[str] = []

    def _counted(self, term: ast.expr) -> ast.expr:
        self.names.append(f"{self._file}:{term.lineno}")
        call = ast.Call(ast.Name(_COUNT, ast.Load()), [ast.Constant(self.names[-1])], [])
        return ast.copy_location(ast.BoolOp(ast.Or(), [call, term]), term)

    def _reports(self, statement: ast.stmt) -> bool:
        value = statement.exc if isinstance(statement, ast.Raise) else getattr(statement, "value", None)
        if isinstance(value, ast.Yield):  # a sentence about what is wrong
            return self._file.startswith("invariants") and isinstance(value.value, ast.JoinedStr)
        return _called(value) in _REPORTS

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        return node if node.name in _COMPARISONS else self.generic_visit(node)  # its callers are the checks

    def visit_If(self, node: ast.If) -> ast.AST:
        if any(map(self._reports, node.body)):
            if isinstance(node.test, ast.BoolOp) and isinstance(node.test.op, ast.And):
                node.test.values[-1] = self._counted(node.test.values[-1])
            else:
                node.test = self._counted(node.test)
        return self.generic_visit(node)

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        if _called(node.value) in _COMPARISONS:
            node.value = self._counted(node.value)
        return node


def _nested(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from _nested(inner)


def _key(code: CodeType) -> tuple[str, str, int]:
    return code.co_filename, code.co_qualname, code.co_firstlineno


def _functions(owner: object, module: str) -> Iterator[FunctionType]:
    """The functions of a module or a class, also those inside of decorators."""
    for value in vars(owner).values():
        if isinstance(value, type) and value.__module__ == module and value is not owner:
            yield from _functions(value, module)
        elif isinstance(value, FunctionType | property | classmethod | staticmethod):
            function = inspect.unwrap(cast("Any", value.fget if isinstance(value, property) else value))
            if isinstance(function, FunctionType):
                yield function


@cache
def _copies() -> tuple[list[str], list[tuple[FunctionType, CodeType]]]:
    """The names of all checks, and the functions with the code that counts."""
    names, copies = [], []
    for path in sorted(path for folder in _FOLDERS for path in (_ROOT / folder).rglob("[!_]*.py")):
        file = path.relative_to(_ROOT).as_posix()
        counters = _Counters(file)
        tree = counters.visit(ast.parse(read_text(path)))
        names += counters.names
        if not counters.names:
            continue
        module = import_module("tautolog." + file.removesuffix(".py").replace("/", "."))
        vars(module)[_COUNT] = _count
        compiled = compile(ast.fix_missing_locations(tree), str(module.__file__), "exec", dont_inherit=True)
        codes = {_key(code): code for code in _nested(compiled) if code.co_name != "<lambda>"}
        functions = _functions(module, module.__name__)
        copies += [(one, codes[_key(one.__code__)]) for one in functions if _key(one.__code__) in codes]
    return list(dict.fromkeys(names)), copies


def all_checks() -> list[str]:
    """The file and the line of each check."""
    return _copies()[0]


@contextmanager
def counting() -> Iterator[dict[str, int]]:
    """At the end, the dictionary has the checks whose precondition was true, and how often."""
    found: dict[str, int] = {}
    shipped = [(function, function.__code__) for function, _ in _copies()[1]]
    _counts.clear()
    try:
        for function, code in _copies()[1]:
            function.__code__ = code
        yield found
    finally:
        for function, code in shipped:
            function.__code__ = code
    found |= _counts
