"""Loads a module again in the same real process: Python code quickly, and compiled code with new variables.

The system loads a compiled file only once. Its variables would survive a kill, and would refer to the classes of an earlier start:
the compiled parser of PyYAML would return nodes that a new PyYAML does not know. So each further start loads a copy of the file.
"""

from __future__ import annotations

import os
import runpy
import sys
import tempfile
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from importlib.machinery import ExtensionFileLoader, ModuleSpec, PathFinder, SourceFileLoader
from io import FileIO
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Final

_code: Final[dict[str, tuple[tuple[int, int], CodeType | None]]] = {}
"""The code of each file, with the file's time and size."""
_compiled: Final[dict[str, ModuleType]] = {}
"""The module that was loaded from each compiled file itself."""
read: Final[list[str]] = []
"""The files whose code this process has read."""


def _code_of(file: str, name: str) -> CodeType | None:
    status = os.stat(file)  # noqa: PTH116  # it is faster
    version = status.st_mtime_ns, status.st_size
    if file not in _code or _code[file][0] != version:
        _code[file] = version, SourceFileLoader(name, file).get_code(name)
        read.append(file)
    return _code[file][1]


def preload(files: Iterable[str]) -> None:
    """Read the code of these files, so that the processes that are forked later need not."""
    for file in files:
        with suppress(OSError, SyntaxError):  # a file of one seed
            _code_of(file, Path(file).stem)
    read.clear()


def note_loaded(module: ModuleType, spec: Any) -> None:
    """This module is loaded, so the next start needs a copy of its file if it is compiled."""
    if type(getattr(spec, "loader", None)) is ExtensionFileLoader:
        _compiled.setdefault(spec.origin, module)


def prepare(spec: ModuleSpec, on_copy: Callable[[str], object]) -> None:
    """Change the loader of a module that each start imports afresh. `on_copy` gets the name of a compiled one that is loaded again."""
    if type(spec.loader) is SourceFileLoader:
        vars(spec.loader)["get_code"] = partial(_code_of, spec.loader.path)
    elif type(spec.loader) is ExtensionFileLoader and spec.origin in _compiled:
        on_copy(spec.name)
        spec.loader = _CopyLoader(spec.name, spec.origin)


def run_module(name: str, run_name: str) -> None:
    """Do what `python -m` does. Each start has its own `sys.meta_path`."""
    sys.meta_path.insert(0, _MainFinder(name))
    runpy.run_module(name, run_name=run_name, alter_sys=True)


class _MainFinder:
    """Finds a main module before pytest does. pytest claims each package that has a plugin, and `runpy` cannot use its loader."""

    def __init__(self, name: str) -> None:
        self._names = name, f"{name}.__main__"

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name in self._names else None
        return spec if spec is not None and spec.submodule_search_locations is None else None


class _CopyLoader(ExtensionFileLoader):
    """Loads a copy of a compiled file. A module that refuses a second copy, as those of pybind11 do, stays common."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        with tempfile.TemporaryDirectory() as folder:
            spec.origin = str(Path(folder, Path(self.path).name))
            try:
                with FileIO(self.path) as original, FileIO(spec.origin, "w") as copy:
                    copy.write(original.readall())
                module = super().create_module(spec)
            except ImportError:
                return _compiled[self.path]
            finally:
                spec.origin = self.path
        module.__file__ = self.path
        return module

    def exec_module(self, module: ModuleType) -> None:
        if module is not _compiled[self.path]:
            try:
                super().exec_module(module)
            except ImportError:
                sys.modules[self.name] = _compiled[self.path]
