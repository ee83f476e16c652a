"""Turns the argument of `Host.run` into a function that each run of the host calls, with the run's own modules.

A function of the test refers to the test's copy of the application, as in `lambda: billing.main(url)`. So each run gets a copy of that
function, whose names refer to the modules that this run has imported.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import pkgutil
import runpy
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from tautolog.sim.programs.application import Launch
from tautolog.sim.programs.folder import Folder
from tautolog.sim.programs.modules import Modules
from tautolog.testing.sharing import may_collect_results, used_modules


class Launcher:
    """Prepares the programs of one run. `files` are those of the test, each with its package."""

    def __init__(
        self, modules: Modules, folder: Folder, files: Sequence[tuple[str, str]], on_effect: Callable[[str, str], None]
    ) -> None:
        self.folder = folder
        self._modules = modules
        self._files = files
        self._on_effect = on_effect
        self._used: dict[str, bool] | None = None

    def launch(self, host: str, main: Any, arguments: tuple[Any, ...], env: Mapping[str, object]) -> Launch:
        """Describe how each run of a host begins. Call this in the test, while its modules are in place."""
        modules = self._modules
        if self._used is None:  # once, because the variables that collect results do not stay empty
            self._used = {}
            for name, is_shared in (pair for file in self._files for pair in used_modules(*file).items()):
                if name in modules.of_application:
                    self._used[name] = self._used.get(name, False) or is_shared
            modules.share(name for name, is_shared in self._used.items() if is_shared)
        is_command = isinstance(main, str) and ":" not in main
        start = main
        if is_command and main.endswith(".py") and (self.folder.project / main).is_file():
            start = str(self.folder.project / main)  # its imports must find the modules that the test has
        return Launch(
            (_by_name if isinstance(main, str) else _by_function)(start, arguments, modules),
            modules,
            [main, *map(str, arguments)] if is_command else [host],
            {**os.environ, **{name: str(value) for name, value in env.items()}},
            str(Path.cwd()),
            partial(self._on_effect, host),
        )

    def notes(self, *, restarted: bool) -> list[str]:
        """What may explain a failure that is no bug of the application."""
        notes = []
        if copied := [
            name for name in self._used or () if name not in self._modules.shared and may_collect_results(name)
        ]:
            notes.append(
                f"The test and each run of a host have their own copy of {', '.join(copied)}. "
                f"To give them one copy, write @simulated(shared=[{copied[0]!r}])."
            )
        if restarted and self._modules.shared:
            notes.append(
                f"The test shares {', '.join(self._modules.shared)} with the hosts, so a kill keeps their variables."
            )
        if elsewhere := list(self.folder.written_elsewhere)[:3]:
            notes.append(
                f"All seeds write to {', '.join(elsewhere)}. Only the files in world.folder belong to one seed."
            )
        return notes


def _by_name(name: str, arguments: tuple[Any, ...], modules: Modules) -> Callable[[], Any]:
    """The program `package.module:function`, `package.module` as for `python -m`, or `script.py`."""
    if name.endswith(".py"):
        script = Path(name).resolve()
        if not script.is_file():
            raise ValueError(f"there is no file {name}")
        sys.path.insert(0, str(script.parent))
        return partial(_without_result, runpy.run_path, str(script), run_name="__main__")
    module = name.partition(":")[0]
    package = module.partition(".")[0]
    if package not in sys.modules and not (package.isidentifier() and importlib.util.find_spec(package)):
        raise ValueError(f"there is no module {package!r}: expected 'package.module:function', a module or a .py file")
    modules.add_program(module)
    if ":" not in name:
        return partial(_without_result, runpy.run_module, name, run_name="__main__", alter_sys=True)
    return lambda: pkgutil.resolve_name(name)(*arguments)


def _without_result(function: Callable[..., Any], *arguments: Any, **options: Any) -> None:
    function(*arguments, **options)


def _by_function(function: Callable[..., Any], arguments: tuple[Any, ...], modules: Modules) -> Callable[[], Any]:
    """The program `function(*arguments)`."""
    of_test = {name: sys.modules[name] for name in modules.own if name in sys.modules and name != "__main__"}
    program = partial(function, *arguments)
    if not of_test:
        return program
    return lambda: _Copier(of_test).copy(program)()  # noqa: PLW0108  # each run makes its own copy


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)


class _Copier:
    """Finds the calling process's own version of the test's objects."""

    def __init__(self, of_test: dict[str, ModuleType]) -> None:
        self._of_test = of_test
        self._copies: dict[int, Any] = {}
        self._wanted: set[str] = set()
        """The names in the functions that are being copied."""
        self._places: dict[int, tuple[str, str]] = {}
        """The module and the name of each object of the application that the test may have imported."""
        for module_name, module in of_test.items():
            for name, value in vars(module).items():
                if _is_state(value) and not name.startswith("__"):
                    self._places.setdefault(id(value), (module_name, name))

    def _module(self, name: str) -> ModuleType:
        try:
            return importlib.import_module(name)
        except ModuleNotFoundError as error:
            spec = self._of_test[name].__spec__
            if spec is None or spec.loader is None or not f"{name}.".startswith(f"{error.name}."):
                raise
        module = sys.modules[name] = importlib.util.module_from_spec(spec)  # the test has loaded it by its path
        spec.loader.exec_module(module)
        return module

    def copy(self, value: Any) -> Any:
        """The own version of `value`, or `value` itself if it has nothing to do with the application."""
        if id(value) not in self._copies:
            self._copies[id(value)] = value  # a function may refer to itself
            self._copies[id(value)] = self._copy(value)
        return self._copies[id(value)]

    def _copy(self, value: Any) -> Any:
        if issubclass(type(value), ModuleType):
            name = value.__name__
            return self._package(name) if self._of_test.get(name) is value else value
        if issubclass(type(value), FunctionType | type) and value.__module__ in self._of_test:
            if "<" in value.__qualname__:
                return value
            module = self._module(value.__module__)
            try:
                return attrgetter(value.__qualname__)(module)
            except AttributeError:  # the module does not keep it under its name
                return value
        if id(value) in self._places:
            owner, name = self._places[id(value)]
            return getattr(self._module(owner), name, value)
        if issubclass(type(value), MethodType):
            owner = self.copy(value.__self__)
            return value if owner is value.__self__ else getattr(owner, value.__name__)
        if type(value) is partial:
            options = {name: self.copy(one) for name, one in value.keywords.items()}
            return partial(self.copy(value.func), *map(self.copy, value.args), **options)
        return self._function(value) if issubclass(type(value), FunctionType) else value

    def _package(self, name: str) -> ModuleType:
        """A module, with those below it that the test has imported: it may say `shop.billing.main()` after `import shop.billing`."""
        module = self._module(name)
        for child in self._of_test:
            parent, _, last = child.rpartition(".")
            if parent == name and last in self._wanted:
                self._package(child)
        return module

    def _function(self, function: FunctionType) -> FunctionType:
        """A function of the test. It is copied only if it refers to the application, because a copy has its own global variables."""
        if function.__module__ and function.__module__.startswith("tautolog"):
            return function
        names = dict.fromkeys(_names(function.__code__))
        self._wanted |= names.keys()
        before = function.__globals__
        changed = {
            name: copy
            for name in names
            if name in before
            and self._may_refer(before[name], function)
            and (copy := self.copy(before[name])) is not before[name]
        }
        cells = tuple(map(self._cell, function.__closure__ or ()))
        if not changed and all(new is old for new, old in zip(cells, function.__closure__ or (), strict=True)):
            return function
        copy = FunctionType(
            function.__code__, before | changed if changed else before, None, function.__defaults__, cells
        )
        copy.__kwdefaults__ = function.__kwdefaults__
        return copy

    def _may_refer(self, value: Any, user: FunctionType) -> bool:
        """The search does not follow the functions of libraries."""
        return (
            not issubclass(type(value), FunctionType)
            or value.__module__ == user.__module__
            or value.__module__ in self._of_test
        )

    def _cell(self, cell: CellType) -> CellType:
        try:
            value = cell.cell_contents
        except ValueError:  # the variable has no value yet
            return cell
        return cell if (copy := self.copy(value)) is value else CellType(copy)


def _is_state(value: Any) -> bool:
    """Whether it is an object such as an app, a broker or a client. Constants and imported names are the same in each copy."""
    kind = type(value)  # `isinstance` would evaluate a lazy object, such as Django's settings
    return not issubclass(kind, ModuleType | FunctionType | type) and kind.__module__ != "builtins"
