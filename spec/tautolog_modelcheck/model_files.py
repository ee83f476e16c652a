"""Loads a user's model from `FILE.py` or `FILE.py:NAME`, and gives each mistake in it a line.

Loading runs the file. So pass only names that the user has typed, and never one from a trace file.
"""

from __future__ import annotations

import ast
import runpy
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Final

import attrs

from tautolog_spec.language import LanguageError, Model
from tautolog_spec.language.models import Facts, InvalidPartError, Sizes

DEFAULT_VARIABLE: Final = "MODEL"


def names_a_file(name: str) -> bool:
    """Whether this is `FILE.py` or `FILE.py:NAME`, and not the name of a shipped model.

    >>> [names_a_file(name) for name in ("lock.py", "lock.py:FAIR", "replication")]
    [True, True, False]

    """
    return name.endswith(".py") or name.rpartition(":")[0].endswith(".py")


def load_file(name: str) -> Model:
    """Run the file, and return the model in the variable NAME, or else in `MODEL`, or else the only one.

    Raises:
        LanguageError: the file cannot be read, raises any exception, or has no such model.

    """
    file, variable = name, None
    if not name.endswith(".py"):
        file, _, variable = name.rpartition(":")
    path = Path(file)
    try:
        source = path.read_bytes()
    except OSError as error:
        raise LanguageError(f"{file}: {error.strerror}") from error
    with _mistakes_of(path, source):
        variables = runpy.run_path(str(path))
    model = _chosen(file, variables, variable)
    if (frame := model.frame) is None:
        return model

    def checked_frame(sizes: Sizes) -> tuple[Sizes, Facts]:
        """The frame is the only code of the file that runs later."""
        with _mistakes_of(path, source):
            further_sizes, facts = frame(sizes)
            return dict(further_sizes), {relation: frozenset(rows) for relation, rows in facts.items()}

    return attrs.evolve(model, frame=checked_frame)


def _chosen(file: str, variables: Mapping[str, object], wanted: str | None) -> Model:
    models = {name: value for name, value in variables.items() if isinstance(value, Model)}
    if not models:
        raise LanguageError(f"{file} has no model; end it with {DEFAULT_VARIABLE} = Model(…)")
    if wanted is None and len(models) == 1:
        return next(iter(models.values()))
    variable = DEFAULT_VARIABLE if wanted is None else wanted
    if variable not in models:
        choices = " or ".join(f"{file}:{name}" for name in models)
        raise LanguageError(f"{file} has no model in a variable {variable!r}; write {choices}")
    return models[variable]


@contextmanager
def _mistakes_of(path: Path, source: bytes) -> Iterator[None]:
    """Run the user's code, and name the place of its exception. Its output must not get into that of `--json`."""
    try:
        with _importing_from(path.resolve().parent), redirect_stdout(sys.stderr):
            yield
    except SyntaxError as error:
        place = f"{error.filename or path}: line {error.lineno or 1}"
        raise LanguageError(f"{place}: {type(error).__name__}: {error.msg}") from error
    except (Exception, SystemExit) as error:  # a file that exits with 0 must not pass for a proof
        problem = str(error) if isinstance(error, LanguageError) else f"{type(error).__name__}: {error}"
        raise LanguageError(f"{_place(error, path, source)}: {problem}") from error


@contextmanager
def _importing_from(folder: Path) -> Iterator[None]:
    """Let the file import its neighbours. They are forgotten afterwards, because another file may have namesakes."""
    known = set(sys.modules)
    sys.path.insert(0, str(folder))
    try:
        yield
    finally:
        sys.path.remove(str(folder))
        for module in sys.modules.keys() - known:
            if _is_neighbour(module, folder):
                del sys.modules[module]


def _is_neighbour(module: str, folder: Path) -> bool:
    package = module.partition(".")[0]
    if not package or package.startswith("tautolog_"):  # the file may lie in the sources of the language itself
        return False
    return (folder / f"{package}.py").is_file() or (folder / package).is_dir()


def _place(error: BaseException, path: Path, source: bytes) -> str:
    """The innermost line in the file or in a neighbour. For an error of `Model(…)`, the line of the wrong part."""
    place = str(path)
    for frame, line in traceback.walk_tb(error.__traceback__):
        file = frame.f_code.co_filename
        if file == str(path) and isinstance(error, InvalidPartError):
            place = f"{file}: line {_definitions(source).get(error.part, line)}"
        elif file == str(path) or _is_neighbour(frame.f_globals.get("__name__", ""), path.resolve().parent):
            place = f"{file}: line {line}"
    return place


def _definitions(source: bytes) -> dict[str, int]:
    """The lines that define names, as `def NAME` and `safety("NAME", …)` do. Ambiguous names are left out."""
    lines: dict[str, list[int]] = {}
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.FunctionDef(name=name) | ast.Call(args=[ast.Constant(value=str(name)), *_]):
                lines.setdefault(name, []).append(node.lineno)
    return {name: numbers[0] for name, numbers in lines.items() if len(numbers) == 1}
