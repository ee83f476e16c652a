"""Puts a switch at the place of each mutant, so that one process can become any of them.

`install` does that for the imports of this process, and `write_compiled` for each process that imports a copy of the
source. A switch calls `switching.Switches`.
"""

from __future__ import annotations

import ast
import marshal
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from benchmarks.bugs.mutants import Kind, Mutant
from benchmarks.bugs.switching import Switches

KINDS = frozenset({Kind.GUARD, Kind.OPERAND, Kind.BOUNDARY, Kind.STATEMENT})
"""For the other kinds, a switch would have to evaluate an expression twice, and with it its side effects."""
_GLOBAL = "_mutant_switches"
_UNCHECKED_HEADER = MAGIC_NUMBER + (1).to_bytes(4, "little") + bytes(8)  # PEP 552
_COMPARISONS = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge"}


class _Insertion(ast.NodeTransformer):
    def __init__(self, mutants: Sequence[Mutant]) -> None:
        self._mutants: dict[ast.AST, list[Mutant]] = defaultdict(list)
        for mutant in sorted(mutants, key=lambda mutant: mutant.kind is not Kind.BOUNDARY):  # it must be innermost
            self._mutants[mutant.old].append(mutant)

    def visit(self, node: ast.AST) -> ast.AST:
        switched: Any = self.generic_visit(node)
        for mutant in self._mutants.get(node, ()):
            switched = ast.copy_location(_switch(mutant, switched), node)
        return switched


def _switch(mutant: Mutant, node: Any) -> ast.AST:
    def call(method: str, *arguments: ast.expr) -> ast.Call:
        function = ast.Attribute(ast.Name(_GLOBAL, ast.Load()), method, ast.Load())
        return ast.Call(function, [ast.Constant(mutant.name), *arguments], [])

    match mutant.new:
        case ast.Pass():
            return ast.If(call("skips"), [ast.Pass()], [node])
        case ast.Compare(ops=[wrong]):
            names = [ast.Constant(_COMPARISONS[type(comparison)]) for comparison in (node.ops[0], wrong)]
            return call("boundary", node.left, node.comparators[0], *names)
    return call("constant", node, mutant.new)


class _Loader(SourceFileLoader):
    def __init__(self, spec: ModuleSpec, code: CodeType, switches: Switches) -> None:
        super().__init__(spec.name, spec.origin)
        self._code, self._switches = code, switches

    def exec_module(self, module: ModuleType) -> None:
        setattr(module, _GLOBAL, self._switches)
        exec(self._code, vars(module))  # the project's own source


class _Finder:
    def __init__(self, codes: Mapping[Path, CodeType], switches: Switches) -> None:
        self._codes, self._switches = codes, switches

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name.startswith("tautolog.") else None
        if spec is None or (code := self._codes.get(Path(spec.origin or ""))) is None:
            return None
        spec.loader = _Loader(spec, code, self._switches)
        return spec


def install(trees: Mapping[Path, ast.Module], mutants: Sequence[Mutant], switches: Switches) -> None:
    """Let later imports of these files have switches. This changes the trees, and with them the mutants' `old`."""
    loaded = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
    if early := loaded & set(map(str, trees)):
        raise RuntimeError(f"{min(early)} was imported before it could get its switches")
    insertion = _Insertion(mutants)
    codes = {
        path: compile(ast.fix_missing_locations(insertion.visit(tree)), path, "exec", dont_inherit=True)
        for path, tree in trees.items()
    }
    sys.meta_path.insert(0, _Finder(codes, switches))


def write_compiled(trees: Mapping[Path, ast.Module], mutants: Sequence[Mutant]) -> None:
    """Write compiled files whose switches call `switching.SHARED`. This changes the trees, as `install` does.

    Python does not compare these files with their source, which stays as it is for the tests that read it.
    """
    insertion = _Insertion(mutants)
    for path, tree in trees.items():
        insertion.visit(tree)
        future_imports = [
            node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"
        ]
        position = len(future_imports) if ast.get_docstring(tree) is None else len(future_imports) + 1
        tree.body.insert(position, ast.ImportFrom(Switches.__module__, [ast.alias("SHARED", _GLOBAL)], 0))
        code = compile(ast.fix_missing_locations(tree), path, "exec", dont_inherit=True)
        compiled = path.parent / "__pycache__" / f"{path.stem}.{sys.implementation.cache_tag}.pyc"
        compiled.parent.mkdir(exist_ok=True)
        compiled.write_bytes(_UNCHECKED_HEADER + marshal.dumps(code))
