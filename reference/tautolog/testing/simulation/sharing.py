"""Shares a module between a test and its hosts if the test needs that but omits `shared=`, and notes a doubt.

Each start of a simulated host imports the application anew, so that a kill loses its memory, as a real one does. The
test has yet another copy. That would break this test, in which `billing.bill` appends to the list `billing.invoices`:

    @simulated(seeds=1, faults=())
    def test_billing(world):
        world.host("shop").run(billing.bill, 7).result()
        assert billing.invoices == [7]

The host would fill its own list, and the test's list would stay empty. Worse, an assertion that no invoice is written
would always hold. So before the first host starts, `Sharing.begin` looks up each name that the test reads
(`source.py` finds them). `billing.invoices` is an empty list, which can only be meant to collect results. So the host
gets the test's copy of `billing`, and the assertion holds. But as soon as a host restarts, or a second one runs a
program, the test fails with this doubt:

    No kill resets the module billing: the hosts share it with the test, because the test reads billing.invoices. …

With `shared=["billing"]` there is no doubt, and with `separate=["billing"]` the test's list stays empty.

A shared module survives each kill, so the test may miss a bug. It is shared only if the test could not work otherwise:

* the test reads a variable of it that collects results: an empty list, set or dict, or a 0;
* the test's file or a `conftest.py` patches the module, and the test also uses its state: it fills a container there,
  or it reads a variable that the module's functions change, directly or through a function. A patch alone is not
  enough, because `patches.py` repeats it on each host;
* the test makes an assignment in the module that `patches.py` cannot repeat when a host starts;
* it is a library whose classes are in an object that the test gives to a host, or that a shared module uses;
* it is a library in which the test captures what the hosts log or trace.

A single object survives, too, if the test gives a host an object of the application that has methods, or a container
that the host fills.
"""

from __future__ import annotations

import ast
import inspect
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from tautolog.testing.simulation.imports import is_among
from tautolog.testing.simulation.runtime.libraries import library_of
from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, names_of
from tautolog.testing.simulation.runtime.private import MISSING
from tautolog.testing.simulation.source import Usage

NEVER_GUESSED: Final = frozenset({"django", "asgiref", "prometheus_client"})
"""The libraries that are never shared by a guess, because an application cannot start twice in one copy of them."""
_CAPTURING: Final = (
    "structlog.testing.",
    "loguru.logger.add",
    "opentelemetry.trace.set_tracer_provider",
    "opentelemetry.metrics.set_meter_provider",
)
"""The names through which a test listens to a library. With its own copy of the library the test would hear nothing,
and "no error was logged" would always hold."""
_CHANGING: Final = frozenset(
    "append appendleft extend insert add update setdefault pop popleft popitem remove discard clear put put_nowait".split()  # noqa: SIM905  # shorter
)
"""The methods that change a container."""


def names_in(code: CodeType) -> Iterator[str]:
    """The global variables and the attributes that a function and its inner functions use."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_in(constant)


def look_up(name: str, loaded: Mapping[str, Any]) -> tuple[str, list[str], list[Any]]:
    """The last module in a dotted name, the attributes after it, and the values from that module on. The last may be `MISSING`."""
    module, *rest = name.split(".")
    parts: list[str] = []
    values = [loaded.get(module, MISSING)]
    for part in rest:
        value = inspect.getattr_static(values[-1], part, MISSING)
        if issubclass(type(value), ModuleType):
            module, parts, values = value.__name__, [], [value]
        else:
            parts.append(part)
            values.append(value)
    return module, parts, values


def _collects_results(value: Any) -> bool:
    return issubclass(type(value), list | set | dict | deque | int) and value is not False and not value


def changed_names(module: ModuleType, among: set[str] | None = None) -> set[str]:
    """The variables and attributes that the functions of a module, or those `among`, change after their objects are created."""
    found: set[str] = set()
    with suppress(OSError, SyntaxError, KeyError, ValueError):
        functions = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
        for function in ast.walk(ast.parse(Path(vars(module)["__file__"]).read_bytes())):
            name = getattr(function, "name", "")
            if isinstance(function, functions) and name != "__init__" and (among is None or name in among):
                for node in ast.walk(function):
                    found.update(_changed_by(node))
    return found


def _changed_by(node: Any) -> Iterable[str]:
    if isinstance(node, ast.Global):
        return node.names
    is_assigned = isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load)
    if is_assigned and isinstance(node, ast.Attribute):
        return [node.attr]
    if is_assigned or (isinstance(node, ast.Attribute) and node.attr in _CHANGING):
        while isinstance(node := node.value, ast.Subscript):
            pass
        return [getattr(node, "id", "") or getattr(node, "attr", "")]
    return ()


def _names_behind(module: ModuleType, parts: list[str], value: Any) -> set[str]:
    """Return the attributes in `parts`, and if `value` is a function, all names that it uses, also through the module's other functions."""
    names, waiting = set(parts), [value]
    for one in waiting:
        if type(one) is FunctionType and one.__globals__ is vars(module):
            new = set(names_in(one.__code__)) - names
            names |= new
            owners = [module, *(kind for kind in vars(module).values() if issubclass(type(kind), type))]
            waiting += [vars(owner).get(name) for name in new for owner in owners]
    return names


def _origins(module: object) -> Iterator[str]:
    """The modules from which a module has its names."""
    for value in list(names_of(module).values()):
        kind = type(value)
        if issubclass(kind, ModuleType):
            yield str(names_of(value).get("__name__"))
        else:
            yield str(getattr(value if kind is FunctionType or issubclass(kind, type) else kind, "__module__", ""))


class Sharing:
    """Decides what the hosts of one run share with the test besides `named`, and keeps the reasons. It shares nothing of `separate`."""

    def __init__(self, modules: Modules, source: Usage, named: Iterable[str], separate: Iterable[str]) -> None:
        self._modules = modules
        self._source = source
        self._named = frozenset(named)
        self._separate = tuple(separate)
        self._reasons: dict[str, str] = {}
        self._objects: dict[str, str] = {}
        """The objects that survive a kill, each with its module."""
        self._has_begun = False
        modules.share(named)
        modules.on_shared_import = self._share_libraries_of

    def begin(self) -> None:
        """Decide from the test's source which modules to share. Only the first call has an effect.

        Call it before the first host starts, because a variable that collects results is recognized by being empty.
        """
        if self._has_begun:
            return
        self._has_begun = True
        for name in list(self._modules.shared):
            self._share_libraries_of(name)
        for name in self._source.read:
            module, parts, values = look_up(name, self._modules.of_test)
            if at := next((at for at, one in enumerate(values) if _collects_results(one)), 0):
                self.share(module, f"the test reads {'.'.join([module, *parts[:at]])}")
            elif name.startswith(_CAPTURING) and self._modules.kind(module) is ModuleKind.LIBRARY:
                self._share_library(library_of(module), f"the test uses {name}", self._modules.of_test)
        for module in self._changed():
            if name := self._observed(module):
                self.share(module, f"the test uses {name}")

    def _changed(self) -> list[str]:
        return list(dict.fromkeys(look_up(name, self._modules.of_test)[0] for name in self._source.changed))

    def _observed(self, wanted: str) -> str:
        """A name through which the test reads or fills a variable that changes in this module of the application."""
        if self._modules.kind(wanted) is not ModuleKind.APPLICATION or wanted not in self._modules.of_test:
            return ""
        changed = None
        for name in self._source.observed:
            module, parts, values = look_up(name, self._modules.of_test)
            if module == wanted:
                changed = changed_names(values[0]) if changed is None else changed
                behind = _names_behind(values[0], parts, values[-1])
                is_passed_on = type(values[-1]) is FunctionType and name not in self._source.called
                if is_passed_on and behind & changed_names(values[0], behind):
                    continue  # the test only passes this function on, and it changes state, so a host will run it
                if changed & behind or (parts[1:] and parts[-1] in _CHANGING):
                    return name
        return ""

    def share(self, module: str, reason: str) -> None:
        """Share a module of the application."""
        is_own = self._modules.kind(module) is ModuleKind.APPLICATION and self._modules.is_own(module)
        if is_own and not is_among(module, self._separate):
            self._reasons[module] = reason
            self._modules.share([module])
            self._share_libraries_of(module)

    def gets_object(self, module: str, what: str) -> None:
        """A host uses an object of the test, whose class is one of the application."""
        self.survives(f"{what} of {module}, which the test gives to a host", module)

    def survives(self, what: str, module: str) -> None:
        """Note an object that belongs to the test, but has the state of a module."""
        if not is_among(module, self._named):
            self._objects[what] = module

    def gets_code(self, module: str, what: str) -> None:
        """A host uses an object that can work only with the test's copy of this module."""
        reason = f"the test gives a host {what}"
        if self._modules.kind(module) is ModuleKind.LIBRARY:
            self._share_library(library_of(module), reason, self._modules.of_test)
        elif module in self._modules.of_test:
            self._share_libraries_of(module)
            if changed_names(self._modules.of_test[module]):
                self.survives(f"the test's copy of {module}, because {reason}", module)

    def _libraries_of(self, name: str, loaded: Mapping[str, Any]) -> list[str]:
        """Return the other libraries from which the library or module `name` has its global variables.

        The search also follows the modules of the application that it meets.
        """
        modules = self._modules
        waiting = list(modules.of_library(name, loaded)) if modules.kind(name) is ModuleKind.LIBRARY else [name]
        found: dict[str, None] = {}
        for one in waiting:
            for origin in dict.fromkeys(_origins(loaded.get(one))):
                if modules.kind(origin) is ModuleKind.LIBRARY:
                    found[library_of(origin)] = None
                elif modules.kind(origin) is ModuleKind.APPLICATION and origin not in waiting:
                    waiting.append(origin)
        return [one for one in found if one != name]

    def _share_libraries_of(self, name: str, loaded: Mapping[str, Any] | None = None) -> None:
        """Share the libraries that `name` uses, too.

        Otherwise the test's copy of a library would get a host's copy of each submodule that it imports late.
        """
        loaded = self._modules.of_test if loaded is None else loaded
        is_named = self._modules.kind(name) is ModuleKind.LIBRARY and library_of(name) in self._named
        for library in self._libraries_of(library_of(name) if is_named else name, loaded):
            self._share_library(library, "" if is_named else f"{name} uses it", loaded)

    def _share_library(self, library: str, reason: str, loaded: Mapping[str, Any]) -> None:
        if library in self._modules.shared or library in NEVER_GUESSED or is_among(library, self._separate):
            return
        others = self._libraries_of(library, loaded)
        if "django" not in others:
            if reason:
                self._reasons[library] = reason
            self._modules.share([library])
            for other in others:
                self._share_library(other, reason and f"{library} uses it", loaded)

    def doubts(self) -> list[str]:
        """A sentence for each thing that survives a kill although the test has not asked for that."""
        found = [
            f"No kill resets the module {name}: the hosts share it with the test, because {reason}. "
            f"So this test cannot show what a kill loses there. If that is right, write @simulated(shared=[{name!r}])."
            for name, reason in self._reasons.items()
        ]
        return found + [
            f"No kill resets {what}. So this test cannot show what a kill loses there. "
            f"Let the program create it, or write @simulated(shared=[{module!r}])."
            for what, module in self._objects.items()
        ]
