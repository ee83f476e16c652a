"""Gives each start of a program its own modules, as a new process would have.

The application and its libraries are imported afresh. The code of the tests, the libraries that `libraries` lists, and the modules that
the test shares are *common*: they are imported once, and belong to all processes.

What a program adds to a list, a dict or a class of a common module usually survives its kill. `__subclasses__()` of a
common class also returns the classes from before a restart.
"""

from __future__ import annotations

import importlib
import re
import sys
import sysconfig
import typing
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from fnmatch import fnmatch
from functools import cache
from importlib.machinery import ExtensionFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from tautolog.testing.simulation.runtime import loading
from tautolog.testing.simulation.runtime.libraries import is_common, library_of
from tautolog.testing.simulation.runtime.private import Private
from tautolog.testing.simulation.runtime.threads import SimThread, interruptions, running

_TEST_FILES: Final = ("test_*.py", "conftest.py")
_A_TEST: Final = re.compile(rb"^\s*(async )?def test", re.MULTILINE)
"""A file `*_test.py` must have one, because an application may have an `ab_test.py`."""
_bootstrap: Final[Any] = importlib._bootstrap  # noqa: SLF001  # no hook surrounds an import


class ModuleKind(Enum):
    """To what a module belongs."""

    APPLICATION = auto()
    LIBRARY = auto()
    """A library that each start imports afresh."""
    TEST = auto()
    COMMON = auto()


def _library_folders() -> tuple[str, ...]:
    """The standard library, and the folders into which pip has installed something."""
    installed = [entry for entry in sys.path if entry.endswith("-packages") or any(Path(entry).glob("*.dist-info"))]
    return tuple(f"{folder}/" for folder in (sysconfig.get_path("stdlib"), *installed))


def _file_of(spec: Any) -> str:
    if spec is None:
        return ""
    if spec.has_location:
        return str(spec.origin)
    places = spec.submodule_search_locations or ()
    return str(next(iter(getattr(places, "_path", places)), ""))  # a namespace would look for its parent


def spec_of(module: object) -> Any:
    """The spec of an entry of `sys.modules`. A lazy module is not loaded by this."""
    return names_of(module).get("__spec__") if issubclass(type(module), ModuleType) else None


def names_of(value: object) -> dict[str, Any]:
    """The attributes of an object itself. No code of a lazy object runs, such as of Django's settings."""
    try:
        names: dict[str, Any] = object.__getattribute__(value, "__dict__")
    except Exception:  # noqa: BLE001  # a proxy may have a property of this name
        return {}
    return names


@cache
def _is_of_tests(file: str, root: Path) -> bool:
    path = Path(file)
    parts = path.relative_to(root).parts if path.is_relative_to(root) else path.parts[-4:]
    if not {"tests", "test"}.isdisjoint(parts) or any(fnmatch(path.name, one) for one in _TEST_FILES):
        return True
    return path.name.endswith("_test.py") and path.is_file() and bool(_A_TEST.search(path.read_bytes()))


class Modules:
    """Knows which modules each process has for itself. `root` is the folder of the project, and `tests` are the files of the test."""

    def __init__(self, root: Path, tests: Collection[str]) -> None:
        self._tests = tests
        self._root = root
        self._libraries = _library_folders()
        self._packages: set[str] = set()
        """Installed packages that are an application, because a host runs them."""
        self._kinds: dict[str, ModuleKind] = {"__main__": ModuleKind.TEST}
        self.shared: dict[str, None] = {}
        """The modules of the application, and the libraries, that the test has made common."""
        self._starts: list[Start] = []
        self.current: Start | None = None
        """The start whose modules are in place. None for the test."""
        self.on_library: Callable[[str], object] = lambda _name: None
        """Called when a process has imported a module of a library."""
        self.on_compiled_copy: Callable[[str], object] = lambda _name: None
        """Called before a second copy of a compiled module is loaded, which may end the real process."""
        self.on_shared_import: Callable[[str, dict[str, Any]], object] = lambda _name, _loaded: None
        """Called when a process has imported a module that the test shares, with the modules of that process."""
        self.importing: list[str] = []
        """The own modules whose import by the test is running."""
        self._imported: dict[int, object] = {}
        self.of_hosts: dict[str, object] = {}
        """The first copy of each module that a host has imported for itself, or None if the host has run it as its main program."""
        self.failed_copies: dict[str, BaseException] = {}
        """The modules that could be imported once, but whose last import by a host has failed."""
        self.on_test_import: Callable[[], object] = lambda: None
        """Called when the test has imported a module."""
        self.sort_loaded()

    def sort_loaded(self) -> None:
        """Find the kind of each loaded module that has none. A fork would copy the pages of the others."""
        for name in [name for name in list(sys.modules) if name not in self._kinds]:
            module: Any = sys.modules.get(name)
            if (spec := spec_of(module)) is not None and self._sort(name, spec) is not ModuleKind.COMMON:
                loading.note_loaded(module, spec)

    def _sort(self, name: str, spec: Any) -> ModuleKind:
        if name not in self._kinds:
            file = _file_of(spec)
            if not file or file.startswith(self._libraries) or name.startswith("tautolog"):
                kind = ModuleKind.COMMON if is_common(name) else ModuleKind.LIBRARY
                if kind is ModuleKind.LIBRARY and name.partition(".")[0] in self._packages:
                    kind = ModuleKind.APPLICATION
            else:
                kind = (
                    ModuleKind.TEST if file in self._tests or _is_of_tests(file, self._root) else ModuleKind.APPLICATION
                )
            self._kinds[name] = kind
        return self._kinds[name]

    def kind(self, name: str) -> ModuleKind:
        """The kind of a module. One that no import has made is like its package, or common: the test may have put it there."""
        while name and name not in self._kinds:
            name = name.rpartition(".")[0]
        return self._kinds.get(name, ModuleKind.COMMON)

    def is_own(self, name: str) -> bool:
        """Whether each process has its own copy of a module."""
        kind = self.kind(name)
        if kind is ModuleKind.COMMON or kind is ModuleKind.TEST or name in self.shared:
            return False
        return kind is ModuleKind.APPLICATION or library_of(name) not in self.shared

    @property
    def of_test(self) -> dict[str, Any]:
        """The `sys.modules` of the test."""
        return sys.modules if self.current is None else self.current.other

    def of_application(self) -> dict[str, ModuleType]:
        """The test's copies of the application's modules that are not shared."""
        kinds, shared = self._kinds, self.shared
        return {
            name: one
            for name, one in self.of_test.items()
            if kinds.get(name) is ModuleKind.APPLICATION and name not in shared
        }

    def of_library(self, library: str, loaded: Mapping[str, Any] | None = None) -> dict[str, ModuleType]:
        """The test's copies of the modules of a library, or those in `loaded`."""
        below = f"{library}."
        found = self.of_test if loaded is None else loaded
        return {name: one for name, one in found.items() if name == library or name.startswith(below)}

    def was_imported(self, name: str, module: object) -> bool:
        """Whether a module is in the `sys.modules` of any process."""
        return self.of_test.get(name) is module or id(module) in self._imported

    def has_second_copy(self, name: str) -> bool:
        """Whether the test has this module, and a host has had another copy of it."""
        return name in self.of_test and self.of_hosts.get(name, self.of_test[name]) is not self.of_test[name]

    def copies_of(self, name: str) -> list[object]:
        """The copy of a module of each start that has imported it."""
        copies = [module for module in self._imported.values() if names_of(module).get("__name__") == name]
        return [module for module in copies if module is not self.of_test.get(name)]

    def add_program(self, name: str) -> None:
        """A host runs this module, so its package is an application even if it is installed."""
        package = name.partition(".")[0]
        if package not in self._packages and not is_common(package):
            self._packages.add(package)
            self._kinds |= {one: ModuleKind.APPLICATION for one in self._kinds if one.partition(".")[0] == package}

    def share(self, names: Iterable[str]) -> None:
        """Let each start from now on use the test's copy of these modules and libraries."""
        names = list(names)
        self.shared |= dict.fromkeys(names)
        if self.current is not None:
            for name in names:
                if (
                    name not in self.of_test and self.kind(name) is ModuleKind.LIBRARY
                ):  # then this start's copy is the one
                    self.of_test.update(self.of_library(name, sys.modules))
            self.current.take_common()

    def begin(self, private: Private) -> Start:
        """Give a new start its modules. They are in place afterwards."""
        self.current = Start(self, private)
        self._starts.append(self.current)
        return self.current

    def end(self, start: Start) -> None:
        """A start has ended."""
        self._starts.remove(start)
        start.on_end(sys.modules if start is self.current else start.other)

    def end_all(self) -> None:
        """The run has ended, and its result must not depend on what a host has replaced."""
        for start in self._starts[::-1]:
            self.end(start)

    def install(self) -> None:
        """Watch all imports from now on."""
        load = _bootstrap._load_unlocked  # noqa: SLF001  # see above

        def watched(spec: Any) -> Any:
            name, thread = spec.name, running.thread
            kind = self._sort(name, spec)
            if not self.is_own(name):
                return self._load_common(load, spec, thread)
            loading.prepare(spec, self.on_compiled_copy)
            if thread is None:
                module = load(spec)
            else:
                # A library may ask the real system while it is imported, and its import takes no time.
                is_plain = kind is ModuleKind.APPLICATION and not isinstance(spec.loader, ExtensionFileLoader)
                if self.current is not None and not thread.imports_common:
                    self.current.before_import()
                with interruptions(allowed=is_plain and not thread.imports_common):
                    module = self._load_own(load, spec)
            loading.note_loaded(module, spec)
            return module

        _bootstrap._load_unlocked = watched  # noqa: SLF001  # see above

    def _load_own(self, load: Callable[[Any], Any], spec: Any) -> Any:
        start, name = self.current, spec.name
        importing = self.importing if start is None else start.importing
        if self.kind(name) is ModuleKind.APPLICATION or not importing:
            _forget_types()
        if start is not None:
            start.hide_from_others(name)
        importing.append(name)
        try:
            module = load(spec)
        except Exception as error:
            is_second = start is not None and (name in self.of_hosts or name in self.of_test)
            if is_second and error not in self.failed_copies.values():  # the innermost module is the cause
                self.failed_copies[name] = error
            raise
        finally:
            importing.remove(name)
        self.failed_copies.pop(name, None)
        self._imported[id(module)] = module
        if self.kind(name) is ModuleKind.LIBRARY or name.partition(".")[0] in self._packages:  # as in `-m bytewax.run`
            self.on_library(name)
        if start is None:
            self._hide_from_starts(name)
            self.on_test_import()
            return module
        self.of_hosts.setdefault(name, module)
        for shared in self.shared:
            parent, _, child = shared.rpartition(".")
            if parent == name and shared in start.other:
                names_of(module).setdefault(child, sys.modules.setdefault(shared, start.other[shared]))
        start.imported += 1
        start.on_import()
        return module

    def _hide_from_starts(self, name: str) -> None:
        parent, _, child = name.rpartition(".")
        if parent in sys.modules and not self.is_own(parent):
            for start in self._starts:
                start.private.keep(names_of(sys.modules[parent]), child)  # the import has not yet assigned it

    def _load_common(self, load: Callable[[Any], Any], spec: Any, thread: SimThread | None) -> Any:
        name = spec.name
        is_lacking = self.kind(name.partition(".")[0]) in (ModuleKind.APPLICATION, ModuleKind.LIBRARY)  # see `visible`
        if is_lacking and (module := self.of_test.get(name)) is not None:
            below = f"{name}."
            sys.modules.update({
                one: found
                for one, found in self.of_test.items()
                if one == name or (one.startswith(below) and not self.is_own(one))
            })  # fmt: skip
            return module
        if thread is None:
            return self._publishing(load, spec)
        before, thread.imports_common = thread.imports_common, True
        try:
            with interruptions(allowed=False):  # a kill must not leave half of a module to the other hosts
                module = load(spec) if before else self._publishing(load, spec)
                self.on_library(name)
                if not before and self.kind(name) in (ModuleKind.APPLICATION, ModuleKind.LIBRARY):
                    self.on_shared_import(name, sys.modules)
        finally:
            thread.imports_common = before
        return module

    def _publishing(self, load: Callable[[Any], Any], spec: Any) -> Any:
        """Import a common module, and give it to all processes with the others that it imports."""
        before = set(sys.modules)
        try:
            return load(spec)
        finally:
            new = {name: sys.modules[name] for name in sorted(sys.modules.keys() - before) if not self.is_own(name)}
            self.of_test.update(new)
            new = dict(self.visible(new))
            for start in self._starts:
                if start is not self.current:
                    start.other.update(new)

    def visible(self, modules: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        """Yield the given modules that a start has before it imports anything. They include the stubs that the test has made."""
        is_own, kinds, common = self.is_own, self._kinds, ModuleKind.COMMON
        for name, module in modules.items():
            package = name.partition(".")[0]
            if (
                (kinds.get(name) is common and kinds.get(package) is common)
                or not (is_own(name) or is_own(package))
                or (name == package and _is_stub(module))
            ):
                yield name, module


def _is_stub(module: object) -> bool:
    """Whether the test has put this into `sys.modules` in the place of a module."""
    return module is None or type(module).__module__ == "unittest.mock" or (
        type(module) is ModuleType and spec_of(module) is None
    )  # fmt: skip


def _forget_types() -> None:
    """`Optional["Order"]` is cached with the class that the name has meant, which may be that of another start."""
    for clear in getattr(typing, "_cleanups", ()):
        clear()


class Start:
    """The modules of one start of a host."""

    def __init__(self, modules: Modules, private: Private) -> None:
        self._modules = modules
        self.private = private
        self.other: dict[str, Any] = private.keep_content(sys.modules)
        """The modules of the test while this start runs, and its own ones otherwise."""
        self.importing: list[str] = []
        """The own modules whose import is running."""
        self.imported = 0
        self.before_import: Callable[[], None] = lambda: None
        self.on_import: Callable[[], None] = lambda: None
        """Called before and after the import of one of them."""
        self.on_end: Callable[[dict[str, Any]], None] = lambda _loaded: None
        sys.modules.clear()
        sys.modules["__main__"] = ModuleType("__main__")
        self.take_common()
        for name in self.other.keys() - sys.modules.keys():
            if name.rpartition(".")[0] in sys.modules:
                self.hide_from_others(name)
        private.keep(vars(_bootstrap), "_module_locks")
        _bootstrap._module_locks = {}  # noqa: SLF001  # another process may be inside the import of its own copy

    def take_common(self) -> None:
        """Add the common modules that it does not have."""
        found = dict(self._modules.visible(self.other))
        sys.modules.update(found | sys.modules)

    def hide_from_others(self, name: str) -> None:
        """Give this start its own attribute for an own module in a common package."""
        parent, _, child = name.rpartition(".")
        if parent in sys.modules and not self._modules.is_own(parent):
            names = names_of(sys.modules[parent])
            self.private.keep(names, child)
            if issubclass(type(names.get(child)), ModuleType):
                del names[child]
