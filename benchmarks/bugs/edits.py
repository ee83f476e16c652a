"""Applies the edits of a bug: to a copy of the source, or to the functions that this process has loaded."""

from __future__ import annotations

import ast
import importlib
import inspect
from collections.abc import Callable, Iterator
from functools import cache, reduce
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

from benchmarks.bugs.sets import ROOT, Bug, Edit

PACKAGE = ROOT / "reference" / "tautolog"


class DoesNotApply(Exception):  # noqa: N818  # it reads as the status of a bug
    """The source has changed, or the bug was written wrongly."""


def edited(bug: Bug, package: Path = PACKAGE) -> dict[str, str]:
    """Return the source of each file with the bug. Raises `DoesNotApply`."""
    sources: dict[str, str] = {}
    for edit in bug.edits:
        source = sources.get(edit.file) or _read(package, edit.file)
        start = _find(source, edit)
        sources[edit.file] = source[:start] + edit.new + source[start + len(edit.old) :]
    return sources


def write(bug: Bug, package: Path) -> None:
    """Put the bug into a copy of the package. Raises `DoesNotApply`."""
    for file, source in edited(bug, package).items():
        (package / file).write_text(source, encoding="utf-8")


def inject(bug: Bug, assign: Callable[[Any, str, Any], None]) -> None:
    """Replace the code of the loaded functions with `assign`, such as `monkeypatch.setattr`. Each edit must name its function."""
    for file, source in edited(bug).items():
        module = importlib.import_module(".".join(["tautolog", *Path(file).with_suffix("").parts]))
        codes = {code.co_qualname: code for code in _codes(compile(source, module.__file__, "exec", dont_inherit=True))}
        for name in {edit.function for edit in bug.edits if edit.file == file}:
            if name not in codes:
                raise DoesNotApply(f"an edit of {file} names no function")
            assign(_loaded(module, name), "__code__", codes[name])


def _read(package: Path, file: str) -> str:
    path = (package / file).resolve()
    if not path.is_relative_to(package.resolve()) or not path.is_file():
        raise DoesNotApply(f"there is no file {file} below reference/tautolog/")
    return path.read_text(encoding="utf-8")


def _find(source: str, edit: Edit) -> int:
    """The position of the old text."""
    start, end = 0, len(source)
    if edit.function:
        if (lines := _functions(source).get(edit.function)) is None:
            raise DoesNotApply(f"there is no function {edit.function} in {edit.file}")
        start, end = (sum(len(line) + 1 for line in source.split("\n")[:count]) for count in lines)
    if (times := source.count(edit.old, start, end)) != 1:
        raise DoesNotApply(f"the old text occurs {times} times in {edit.function or edit.file}")
    return source.index(edit.old, start, end)


@cache
def _functions(source: str) -> dict[str, tuple[int, int]]:
    """For each function and method, the number of lines before it and up to its end."""

    def below(parent: ast.Module | ast.ClassDef, prefix: str) -> Iterator[tuple[str, tuple[int, int]]]:
        for node in parent.body:
            if isinstance(node, ast.ClassDef):
                yield from below(node, f"{prefix}{node.name}.")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                yield prefix + node.name, (node.lineno - 1, node.end_lineno)

    return dict(below(ast.parse(source), ""))


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _codes(inner)


def _loaded(module: Any, name: str) -> FunctionType:
    found = reduce(getattr, name.split("."), module)
    function = inspect.unwrap(found.fget if isinstance(found, property) else getattr(found, "__func__", found))
    if function.__code__.co_qualname != name:
        raise DoesNotApply(f"{name} is replaced by {function.__code__.co_qualname}")
    return function
