"""Generates mutants: small changes of the source that nobody has chosen. `conditions` and `score` each take some kinds.

Assertions, the log lines of the core, marks of coverage and the switches of known bugs get no mutants, because they do
not decide what the broker does.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator
from enum import Enum, auto
from hashlib import sha256
from typing import NamedTuple

from benchmarks.bugs.sets import Bug, Edit

_OTHER_BOUND = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_CHECKS_AND_TEXTS = ("check_inv", "__str__", "__repr__")


class Kind(Enum):
    """What a mutant changes."""

    GUARD = auto()
    """An `if` that ends with `return` or `continue` never applies."""
    OPERAND = auto()
    """The test of an `if` ignores an operand of `and` or `or`. A test for None is a `PART`: its mutant only crashes."""
    BOUNDARY = auto()
    """`<` becomes `<=`, or the like."""
    STATEMENT = auto()
    """A call, or an assignment to an attribute or an item, is left out."""
    CONDITION = auto()
    """Any other test, or a comparison or a negation that is returned or passed by name, becomes a constant."""
    PART = auto()
    """Any other operand of `and` or `or`, a bound of `min` or `max`, or a part of `[*isr, *elr]` is left out."""


class Mutant(NamedTuple):
    """`new` replaces `old`. The `name` does not depend on line numbers, so it stays while its statement does."""

    name: str
    kind: Kind
    file: str
    function: str
    old: ast.expr | ast.stmt
    new: ast.expr | ast.stmt

    def __str__(self) -> str:
        return f"{self.file}:{self.old.lineno}: {ast.unparse(self.old)}  ->  {ast.unparse(self.new)}"

    def as_bug(self, source: str) -> Bug:
        """The same change as an edit of the file's text."""
        old, lines = self.old, source.encode().splitlines(keepends=True)  # the columns of `ast` count bytes
        whole = lines[old.lineno - 1 : old.end_lineno]
        new = ast.unparse(self.new) if isinstance(self.new, ast.stmt) else f"({ast.unparse(self.new)})"
        text = whole[0][: old.col_offset] + new.encode() + whole[-1][old.end_col_offset :]
        return Bug(str(self), [Edit(self.file, b"".join(whole).decode(), text.decode(), self.function)])


def mutants_of(file: str, tree: ast.Module) -> Iterator[Mutant]:
    """Yield all mutants of a file, whose path is part of their names. Their `old` nodes belong to `tree`."""
    repeats: Counter[str] = Counter()
    for node, parent, function in _nodes(tree):
        for kind, old, new in _changes(node, parent):
            text = f"{file} {function} {kind.name} {ast.unparse(old)} {ast.unparse(new)}"
            repeats[text] += 1
            name = sha256(f"{text} {repeats[text]}".encode()).hexdigest()[:10]
            yield Mutant(name, kind, file, function, old, new)


def _nodes(parent: ast.AST, function: str = "") -> Iterator[tuple[ast.AST, ast.AST, str]]:
    """Yield each node that counts, with its parent and the name of its function or method."""
    for node in ast.iter_child_nodes(parent):
        if _is_exempt(node):
            continue
        if function:
            yield node, parent, function
        if not function and isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _nodes(node, f"{parent.name}.{node.name}" if isinstance(parent, ast.ClassDef) else node.name)
        else:
            yield from _nodes(node, function)


def _is_exempt(node: ast.AST) -> bool:
    match node:
        case ast.Assert() | ast.Raise():
            return True
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            return name.startswith(_CHECKS_AND_TEXTS)
        case ast.If(test=test) | (ast.BoolOp() as test):
            return "Protection." in ast.unparse(test)
        case ast.Expr(value=ast.Call(func=called)) | ast.Call(func=called):
            name = ast.unparse(called)
            return "require" in name or "report" in name or name.endswith((".note", "reached.add"))
    return False


def _changes(node: ast.AST, parent: ast.AST) -> Iterator[tuple[Kind, ast.expr | ast.stmt, ast.expr | ast.stmt]]:
    """Yield this node or one of its children, with each of its replacements."""
    match node:
        case ast.If(test=test, body=[*_, ast.Return() | ast.Continue()], orelse=[]):
            yield Kind.GUARD, test, ast.Constant(value=False)
            yield Kind.CONDITION, test, ast.Constant(value=True)
        case ast.If(test=test) | ast.IfExp(test=test):
            yield from ((Kind.CONDITION, test, ast.Constant(value)) for value in (True, False))
        case ast.Return(value=test) | ast.keyword(value=test) if isinstance(test, ast.Compare | ast.UnaryOp):
            yield from ((Kind.CONDITION, test, ast.Constant(value)) for value in (True, False))
        case ast.comprehension(ifs=tests):
            yield from ((Kind.CONDITION, test, ast.Constant(value=True)) for test in tests)
        case ast.BoolOp(op=operator, values=values):
            for value in values:
                if isinstance(parent, ast.If) and "None" not in ast.unparse(value):
                    yield Kind.OPERAND, value, ast.Constant(isinstance(operator, ast.And))
                else:
                    yield Kind.PART, node, ast.BoolOp(operator, _without(value, values))
        case ast.Call(func=ast.Name(id="min" | "max"), args=[_, _] as bounds):
            yield from ((Kind.PART, node, bound) for bound in bounds)
        case ast.List(elts=[_, _, *_] as parts) if any(isinstance(part, ast.Starred) for part in parts):
            yield from ((Kind.PART, node, ast.List(_without(part, parts))) for part in parts)
        case ast.Compare(left=left, ops=[operator], comparators=right) if type(operator) in _OTHER_BOUND:
            yield Kind.BOUNDARY, node, ast.Compare(left, [_OTHER_BOUND[type(operator)]()], right)
        case ast.Expr(value=ast.Call()):
            yield Kind.STATEMENT, node, ast.Pass()
        case ast.Assign(targets=[target, *_]) | ast.AugAssign(target=target):
            if isinstance(target, ast.Attribute | ast.Subscript):
                yield Kind.STATEMENT, node, ast.Pass()


def _without(gone: ast.expr, parts: list[ast.expr]) -> list[ast.expr]:
    return [part for part in parts if part is not gone]
