"""The switches for known bugs have one form, so that a reader can skip them (see `tautolog.core.runtime.protections`)."""

import ast
from pathlib import Path

import pytest

import tautolog.core
from tautolog.core.runtime.protections import Protection


def names_a_protection(node):
    return isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "Protection"


def switches(source):
    """Return the names in statements `if Protection.NAME in ...:` of at most two lines, and the lines of all other uses."""
    tree = ast.parse(source)
    branches = [node for node in ast.walk(tree) if isinstance(node, ast.If)]
    elifs = {node.orelse[0] for node in branches if node.orelse and node.orelse[0].col_offset == node.col_offset}
    proper = set()
    for node in branches:
        if not node.orelse and node not in elifs and node.end_lineno - node.body[0].lineno < 2:
            both = isinstance(node.test, ast.BoolOp) and isinstance(node.test.op, ast.And)
            conditions = node.test.values if both else [node.test]
            proper |= {one.left for one in conditions if isinstance(one, ast.Compare) and type(one.ops[0]) is ast.In}
    uses = [node for node in ast.walk(tree) if names_a_protection(node)]
    return {use.attr for use in uses if use in proper}, [use.lineno for use in uses if use not in proper]


def test_each_protection_has_a_switch_that_a_reader_can_skip():
    found, others = set(), []
    for path in Path(tautolog.core.__file__).parent.rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if "Protection." in source:
            names, lines = switches(source)
            found |= names
            others += [f"{path}:{line}" for line in lines]
    assert others == []
    assert found == set(Protection.__members__)


@pytest.mark.parametrize(
    "source",
    [
        "if changed and Protection.A not in without: save()",
        "if changed or Protection.A in without: save()",
        "waits = Protection.A in without",
        "if Protection.A in without: wrong()\nelse: right()",
        "if first: right()\nelif Protection.A in without: wrong()",
        "if Protection.A in without:\n a()\n long()\n algorithm()",
    ],
)
def test_other_forms_are_found(source):
    names, lines = switches(source)
    assert (names, len(lines)) == (set(), 1)
