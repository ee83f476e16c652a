"""Slips that only the source shows, because Python has dropped or grouped something before the language is called."""

from __future__ import annotations

import ast
import itertools
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from tautolog_spec.language import Formula, Relation


class Slip(NamedTuple):
    """A line, and what is wrong in it. If it `is_certain`, no correct model has it."""

    line: int
    problem: str
    is_certain: bool


def slips_in(source: bytes, variables: Mapping[str, object]) -> list[Slip]:
    r"""The slips of a module that has run, and has left these variables.

    >>> [slip.line for slip in slips_in(b"(a & b) >> c\na & b >> c", {})]
    [2]

    """
    relations = {name for name, value in variables.items() if isinstance(value, Relation)}
    slips: set[Slip] = set()
    for node in ast.walk(ast.parse(source)):
        slips.update(_dropped(node, relations), _compared(node, relations), _regrouped(node), _unreachable(node))
    return sorted(slips)


def unused_definitions(source: bytes, variables: Mapping[str, object]) -> Iterator[Slip]:
    """What was meant to become a part: a function without its `@action`, or a formula without its `safety`.

    This is only for the model file itself, because other files may use what a neighbour defines.
    """
    tree = ast.parse(source)
    used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    for statement in tree.body:
        match statement:
            case ast.FunctionDef(name=name, decorator_list=[]) if name not in used and _builds_a_step(statement):
                problem = f"the function {name} is left out; decorate it with @action(…), and list it in `actions`"
            case ast.Assign(targets=[ast.Name(id=name)]) if name not in used and isinstance(
                variables.get(name), Formula
            ):
                problem = f"the formula {name} is left out, because nothing uses it"
            case ast.Expr(value=value) if _leftmost_name(value) in {"forall", "exists", "both", "either"}:
                problem = "this formula is left out, because nothing uses it"
            case _:
                continue
        yield Slip(statement.lineno, problem, is_certain=False)


def _builds_a_step(function: ast.FunctionDef) -> bool:
    return any(isinstance(node, ast.Call) and _leftmost_name(node) == "Step" for node in ast.walk(function))


def _unreachable(node: ast.AST) -> Iterator[Slip]:
    """A second `return Step(…)` looks like an alternative."""
    if isinstance(node, ast.FunctionDef):
        for statement, following in itertools.pairwise(node.body):
            if isinstance(statement, ast.Return):
                yield Slip(following.lineno, "this line is left out, because it follows a `return`", is_certain=False)


def _dropped(node: ast.AST, relations: set[str]) -> Iterator[Slip]:
    match node:
        # The statement `r.insert(x)` looks like a change of the state, but only builds an update.
        case ast.Expr(value=value) if _leftmost_name(value) in relations:
            problem = f"`{ast.unparse(value)}` has no effect here; put it into the `requires` or `updates` of a Step"
            yield Slip(node.lineno, problem, is_certain=True)
        case ast.BoolOp(values=[*tested, _]) if any(map(_is_always_true, tested)):
            problem = (
                f"Python drops a side of `{ast.unparse(node)}`; "
                "write one tuple, with | or & between formulas, or one action for each alternative"
            )
            yield Slip(node.lineno, problem, is_certain=True)
        # The first side may be a tuple that is sometimes empty, and the second one its default.
        case ast.keyword(arg="requires" | "updates", value=ast.BoolOp(op=ast.Or(), values=[*_, last]) as value) if (
            ast.unparse(last) != "()"
        ):
            problem = f"Python keeps only one side of `{ast.unparse(value)}`; if you mean that, write `… if … else …`"
            yield Slip(value.lineno, problem, is_certain=False)


def _is_always_true(expression: ast.expr) -> bool:
    match expression:
        case ast.Tuple(elts=elements) | ast.List(elts=elements):
            return any(not isinstance(element, ast.Starred) for element in elements)
        case ast.Call(func=ast.Name(id="Reachable" | "Liveness" | "Model")):
            return True
    return False


def _compared(node: ast.AST, relations: set[str]) -> Iterator[Slip]:
    """A formula refuses `== True` itself, but it cannot see `is True`, and other comparisons are those of objects."""
    match node:
        case ast.Compare(left=ast.Call(func=ast.Name(id=name)) | ast.Name(id=name)) if name not in relations:
            pass
        case ast.Compare(left=ast.Call(func=ast.Name()) | ast.Name() as left, comparators=[ast.Constant(value=bool())]):
            problem = f"`{ast.unparse(node)}` is decided by Python, and not in each state; write the formula, or use ~"
            # A name without a call may also be a local flag.
            yield Slip(node.lineno, problem, is_certain=isinstance(left, ast.Call))
        case ast.Compare(left=ast.Call(func=ast.Name()), ops=[ast.Eq() | ast.NotEq()]):
            problem = f"`{ast.unparse(node)}` is decided by Python, and not in each state; compare formulas with `iff`"
            yield Slip(node.lineno, problem, is_certain=False)


def _regrouped(node: ast.AST) -> Iterator[Slip]:
    """In logic, an implication binds last and groups to the right. Python's `>>` does neither."""
    if not isinstance(node, ast.BinOp) or not isinstance(node.op, ast.BitAnd | ast.BitOr | ast.RShift):
        return
    if any(isinstance(operand, ast.Constant) for operand in _operands(node)):  # integers, as in `mask >> node & 1`
        return
    # The tree has no parentheses, but a side in parentheses does not reach the border of its expression.
    bare_sides = []
    if (node.left.lineno, node.left.col_offset) == (node.lineno, node.col_offset):
        bare_sides.append(node.left)
    if (node.right.end_lineno, node.right.end_col_offset) == (node.end_lineno, node.end_col_offset):
        bare_sides.append(node.right)
    for side in bare_sides:
        if isinstance(side, ast.BinOp) and isinstance(side.op, ast.RShift):
            problem = f"Python computes `{ast.unparse(side)}` first; add parentheses to say where each side of >> ends"
            yield Slip(side.lineno, problem, is_certain=False)


def _operands(expression: ast.expr) -> list[ast.expr]:
    if isinstance(expression, ast.BinOp):
        return _operands(expression.left) + _operands(expression.right)
    return [expression]


def _leftmost_name(expression: ast.expr) -> str:
    match expression:
        case ast.Name(id=name):
            return name
        case ast.Call(func=inner) | ast.Attribute(value=inner) | ast.UnaryOp(operand=inner) | ast.BinOp(left=inner):
            return _leftmost_name(inner)
        case ast.Tuple(elts=[inner, *_]):  # a line that has kept its comma
            return _leftmost_name(inner)
    return ""
