"""Gives each run of a program its own modules, as a new process would have.

The application's modules are imported afresh. So are the few libraries that keep an application's state in global variables. All
other libraries, and the code of the tests, are imported once and belong to all hosts.
"""

from __future__ import annotations

import importlib
import importlib.machinery
import sys
import sysconfig
from collections.abc import Callable, Collection, Iterable
from fnmatch import fnmatch
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from tautolog.sim.programs.threads import interruptions, running

STATEFUL_LIBRARIES: Final = frozenset({"django", "asgiref", "prometheus_client"})
"""Django has the settings, the models and the connections, and asgiref its threads. The last one refuses a metric that was defined before."""
_TEST_FILES: Final = ("test_*.py", "*_test.py", "conftest.py")
_bootstrap: Final[Any] = importlib._bootstrap  # noqa: SLF001  # no hook surrounds an import


def _library_folders() -> tuple[str, ...]:
    """The standard library, and the folders into which pip has installed something."""
    installed = [entry for entry in sys.path if entry.endswith("-packages") or any(Path(entry).glob("*.dist-info"))]
    return tuple(f"{folder}/" for folder in (sysconfig.get_path("stdlib"), *installed))


def _file_of(spec: Any) -> str:
    if spec is None or isinstance(spec.loader, importlib.machinery.ExtensionFileLoader):
        return ""
    return str(spec.origin if spec.has_location else next(iter(spec.submodule_search_locations or ()), ""))


def _uses_django(module: ModuleType) -> bool:
    for value in list(vars(module).values()):
        kind = type(value)
        is_defined = kind is FunctionType or issubclass(kind, type)
        origin = value.__name__ if kind is ModuleType else getattr(value if is_defined else kind, "__module__", "")
        if isinstance(origin, str) and origin.partition(".")[0] == "django":
            return True
    return False


class Modules:
    """Knows which modules each process has for itself. `root` is the folder of the project, and `tests` are the files of the test."""

    def __init__(self, root: Path, tests: Collection[str]) -> None:
        self._tests = tests
        self._root = root
        self._libraries = _library_folders()
        self._packages: set[str] = set()
        """Installed packages that are an application, because a host runs them."""
        self._stateful = set(STATEFUL_LIBRARIES)
        self.of_application: dict[str, None] = {}
        """The application's modules that are not shared."""
        self.shared: dict[str, None] = {}
        """The application's modules that the test and all hosts have in common."""
        self.own: dict[str, None] = {"__main__": None}
        """All modules that each process has for itself."""
        self._attached: list[str] = []
        """Own modules in a package that is shared."""
        self.on_library: Callable[[str], object] = lambda _name: None
        """Called when a program has imported a module of a library."""

    def is_application(self, name: str, spec: Any) -> bool:
        """Whether this module is neither a library nor a part of the tests."""
        package, file = name.partition(".")[0], _file_of(spec)
        if not file or file in self._tests or package.startswith("tautolog") or name == "__main__":
            return False
        if file.startswith(self._libraries):
            return package in self._packages
        path = Path(file)
        parts = path.relative_to(self._root).parts if path.is_relative_to(self._root) else path.parts[-4:]
        return {"tests", "test"}.isdisjoint(parts) and not any(fnmatch(path.name, one) for one in _TEST_FILES)

    def add_program(self, name: str) -> None:
        """A host runs this module, so its package is an application even if it is installed."""
        package = name.partition(".")[0]
        if package not in self._packages and package not in sys.stdlib_module_names:
            self._packages.add(package)
            self._examine(one for one in list(sys.modules) if one.partition(".")[0] == package)

    def share(self, names: Iterable[str]) -> None:
        """Let the hosts use the test's copy of these modules."""
        for name in names:
            self.shared[name] = None
            self.own.pop(name, None)
            self.of_application.pop(name, None)

    def _examine(self, names: Iterable[str]) -> None:
        """Sort modules that are loaded."""
        loaded = {name: module for name in names if isinstance(module := sys.modules.get(name), ModuleType)}
        for name, module in loaded.items():
            package = name.partition(".")[0]
            if self.is_application(name, vars(module).get("__spec__")):
                self._add_application(name)
            elif "django" in sys.modules and package not in self._stateful | sys.stdlib_module_names:
                self._examine_library(name, module)
        self.own.update(dict.fromkeys(name for name in loaded if name.partition(".")[0] in self._stateful))

    def _examine_library(self, name: str, module: ModuleType) -> None:
        """A library that is built on Django must have the same Django as the application."""
        package = name.partition(".")[0]
        if package == "tautolog":
            if name not in self.own and _uses_django(module):
                self.own[name] = None
                self._attached.append(name)
        elif _file_of(vars(module).get("__spec__")).startswith(self._libraries) and _uses_django(module):
            self._stateful.add(package)
            self.own.update(dict.fromkeys(one for one in sys.modules if one.partition(".")[0] == package))

    def _add_application(self, name: str) -> None:
        if name not in self.shared:
            self.own[name] = self.of_application[name] = None

    def install(self) -> None:
        """Watch all imports from now on."""
        self._examine(list(sys.modules))
        load = _bootstrap._load_unlocked  # noqa: SLF001  # see above

        def watched(spec: Any) -> Any:
            if running.thread is None:
                return load(spec)
            is_application = self.is_application(spec.name, spec)
            if is_application:
                self._add_application(spec.name)
            elif spec.name.partition(".")[0] in self._stateful:
                self.own[spec.name] = None
            with interruptions(allowed=is_application):  # a kill must not leave half of a library to the other hosts
                module = load(spec)
            if is_application:
                for parent, _, child in (name.rpartition(".") for name in self.shared if name in sys.modules):
                    if parent == spec.name:
                        vars(module).setdefault(child, sys.modules[f"{parent}.{child}"])
            elif spec.name not in self.own:
                self._examine([spec.name])
                self.on_library(spec.name)
            return module

        _bootstrap._load_unlocked = watched  # noqa: SLF001  # see above

    def exchange(self, other: tuple[dict[str, ModuleType], Any]) -> tuple[dict[str, ModuleType], Any]:
        """Put the modules of another process in place, with the locks of its running imports. Return those that were in place."""
        loaded = sys.modules
        before = {name: loaded.pop(name) for name in self.own if name in loaded}, _bootstrap._module_locks  # noqa: SLF001  # see above
        modules, _bootstrap._module_locks = other  # noqa: SLF001  # same
        loaded.update(modules)
        for name in self._attached:
            parent, _, child = name.rpartition(".")
            if parent in loaded and parent not in self.own:
                vars(loaded[parent]).pop(child, None)  # `from parent import child` then asks `sys.modules`
                if name in loaded:
                    setattr(loaded[parent], child, loaded[name])
        return before
