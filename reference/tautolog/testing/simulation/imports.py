"""Finds the modules that the test's code has imported and that a host has loaded afresh.

The test may look at its own copy of such a module, see nothing of what the host did, and pass. This module reports two
facts: the imports of the test's code, and the modules that the hosts have loaded. `variables.py` decides whether the
difference matters.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from types import FrameType
from typing import Any, Final

from tautolog.testing.simulation.runtime.libraries import library_of
from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, names_of

_OF_THE_PROJECT: Final = (ModuleKind.APPLICATION, ModuleKind.TEST)
_IMPORTING_FOR_CALLERS: Final = (
    "importlib",
    "_frozen_importlib",
    "pkgutil",
    "_pytest",
    "pytest_mock",
    "unittest",
    "mock",
)
"""The libraries that import a module whose name their caller has given them, so that the import is the caller's."""
_OF_DJANGOS_DATABASE: Final = frozenset({"db", "transactional_db", "django_db_setup", "django_db_reset_sequences"})
"""These fixtures of pytest-django only give the test a database, and `django_database.py` gives it to the hosts."""
Namespace = dict[str, Any]
"""The variables of a module. Its name is not enough, because each `conftest.py` outside a package replaces the last one in `sys.modules`."""


def namespace_of(function: Callable[..., object]) -> Namespace:
    """The variables of the module that defines a function."""
    return getattr(inspect.unwrap(function), "__globals__", {})


def is_among(name: str, packages: Iterable[str]) -> bool:
    """Whether a module is one of the `packages`, or is inside such a package."""
    return any(f"{name}.".startswith(f"{package}.") for package in packages)


class ImportLog:
    """Notes which module has caused each import, because no `import` statement shows a call such as `pytest.importorskip("shop")`.

    It is a finder of `sys.meta_path` that never finds anything.
    """

    def __init__(self) -> None:
        self.imported_by: dict[str, dict[str, None]] = {}
        """The names of the modules, by the file of the importer."""
        self.conftests: list[Namespace] = []
        """Each `conftest.py` that applies to the test."""
        self.fixtures: dict[str, tuple[Namespace, tuple[str, ...]]] = {}
        """For each fixture of the test, the module that defines it, and the fixtures that it requests."""

    def install(self) -> None:
        """Watch the imports of this process from now on."""
        if self not in sys.meta_path:
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, *_: object) -> None:
        """Note the module whose code has asked for this one."""
        frame: FrameType | None = sys._getframe(1)  # noqa: SLF001  # documented
        while frame and str(frame.f_globals.get("__name__")).partition(".")[0] in _IMPORTING_FOR_CALLERS:
            frame = frame.f_back
        if frame:
            self.imported_by.setdefault(str(frame.f_globals.get("__file__")), {})[name] = None


@cache
def _statements(file: str, package: str) -> tuple[tuple[str, str], ...]:
    """The module and the name of each `from MODULE import NAME` in a file. `import MODULE` has an empty name."""
    found: list[tuple[str, str]] = []
    with suppress(OSError, SyntaxError, ValueError):  # a compiled module has no source
        for node in ast.walk(ast.parse(Path(file).read_bytes())):
            if isinstance(node, ast.Import):
                found += [(alias.name, "") for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and (package or not node.level):
                module = resolve_name("." * node.level + (node.module or ""), package)
                found += [(module, alias.name) for alias in node.names]
    return tuple(found)


class ModuleCopies:
    """The modules that exist twice in one run of this test."""

    def __init__(self, modules: Modules, log: ImportLog, test: Callable[..., object]) -> None:
        self._modules = modules
        self._log = log
        self._test = test

    def of_test(self, separate: Collection[str] = ()) -> dict[str, list[Namespace | None]]:
        """Return the modules that the test's code has imported, directly or through modules that no host has loaded.

        Each has its importers. None stands for one whose source does not show what it does with the module: a library,
        or code that has imported it with a call or with `*`.

        A library, and a plugin whose fixture the test does not request, import much for themselves. So of their imports, only the
        modules of the application count.
        """
        modules = self._modules
        if not any(map(modules.has_second_copy, modules.of_hosts)):
            return {}  # the search would parse several files in each run
        importers: dict[str, list[Namespace | None]] = {}
        waiting = [(name, is_direct, by) for code, is_direct in self._code() for name, by in self._imports_of(code)]
        seen: set[tuple[str, bool]] = set()
        for name, is_direct, importer in waiting:
            if is_among(name, separate):
                continue
            kind, code = modules.kind(name), names_of(modules.of_test[name])
            whole = library_of(name) if kind is ModuleKind.LIBRARY and modules.is_own(name) else name
            if modules.has_second_copy(whole):
                if is_direct or kind is ModuleKind.APPLICATION:
                    importers.setdefault(whole, []).append(importer)
            elif (name, is_direct) in seen:
                continue
            elif kind in _OF_THE_PROJECT:
                waiting += [(inner, is_direct, by) for inner, by in self._imports_of(code)]
            elif kind is ModuleKind.LIBRARY:  # parsing all of its files would take too long
                waiting += [(inner, False, None) for inner in self._caused_by(code)]
            seen.add((name, is_direct))
        return importers

    def _code(self) -> Iterator[tuple[Namespace, bool]]:
        """The files of the test and of its fixtures, each with whether the test or a fixture of the project uses it."""
        yield from ((code, True) for code in (namespace_of(self._test), *self._log.conftests))
        fixtures = self._log.fixtures
        requested = set(inspect.signature(self._test).parameters)
        for name, (code, arguments) in fixtures.items():
            if self._modules.kind(str(code.get("__name__"))) in _OF_THE_PROJECT:
                requested |= {name, *arguments}
        requested -= _OF_DJANGOS_DATABASE
        yield from ((code, name in requested) for name, (code, _) in fixtures.items())

    def _imports_of(self, code: Namespace) -> Iterator[tuple[str, Namespace | None]]:
        """The modules of the test's process that this module imports, each with its importer as in `of_test`."""
        loaded = self._modules.of_test
        is_of_project = self._modules.kind(str(code.get("__name__"))) in _OF_THE_PROJECT
        stated = []
        for module, name in _statements(str(code.get("__file__")), code.get("__package__") or ""):
            for imported in [candidate for candidate in (f"{module}.{name}", module) if candidate in loaded][:1]:
                stated.append(imported)
                yield imported, code if is_of_project and name != "*" else None
        yield from ((name, None) for name in self._caused_by(code) if name not in stated)

    def _caused_by(self, code: Namespace) -> Iterator[str]:
        """The modules of the test's process that the module with this namespace was the first to import."""
        caused = self._log.imported_by.get(code.get("__file__") or "", {})
        # The import of `shop.results` also loads the package `shop`, which the importer has not asked for.
        packages = {name.rpartition(".")[0] for name in caused}
        yield from (name for name in caused if name in self._modules.of_test and name not in packages)
