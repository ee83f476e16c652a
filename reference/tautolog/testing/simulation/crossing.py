"""Lets objects pass between the test and a host, although each start has its own modules and classes.

A *start* is one life of a program on a simulated host. It imports the application anew, and these copies are its *own*
modules. The test and each start count as *processes*, but they take turns in one interpreter. So objects are changed in
place: `Crossing.enter` puts a start's versions in before its turn, and `Crossing.leave` puts the test's versions back.

For example, `billing.pay` returns a member of the enum `billing.Status`:

    status = world.host("shop").run(lambda: billing.pay()).result()
    assert status == billing.Status.PAID

Two things cross here. The lambda goes to the host, where its `billing` must be the host's copy of the module, or else a
kill would not reset that module. The result comes back as a member of the host's `Status`, which is another class than
the test's, so the assertion would fail unless the test gets its own `Status.PAID`.

A function of the test refers to the test's copy of the application, as in `lambda: billing.main(url)`. While a host runs, such a
variable has the host's own version. An exception or an object of the application stays one object, but has the class of the process
that runs, so that `except`, `isinstance` and `==` work.

An object of a library can work only with its own copy of the library. If the test gives one to a host, `Sharing` is told.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import islice
from types import CellType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from tautolog.testing.simulation.runtime.libraries import library_of
from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, names_of, spec_of
from tautolog.testing.simulation.runtime.private import MISSING
from tautolog.testing.simulation.sharing import Sharing, names_in

DEEPEST: Final = 5
"""How far a search follows containers and attributes, from the last function or object of the test."""
MOST_ITEMS: Final = 100
ATOMS: Final = frozenset({str, bytes, int, float, bool, type(None)})
_CONTAINERS: Final = frozenset({dict, list, set, tuple, frozenset})
_set_class: Final = vars(object)["__class__"].__set__
"""Sets the class of an object. Unlike an assignment to `__class__`, this also works for a frozen object."""

Path = tuple[str, ...]
"""The name of a module, and the names of the attributes that lead from it to an object."""


class NotYet(Exception):  # noqa: N818  # a state
    """This process has not imported the module, or not yet all of it."""


def named_path(value: Any, modules: Modules) -> Path | None:
    """The path of a module, a class or a function of which each process has its own."""
    kind = type(value)  # `isinstance` would evaluate a lazy object, such as Django's settings
    if issubclass(kind, ModuleType):
        name = str(names_of(value).get("__name__"))
        return (name,) if modules.is_own(name) and modules.was_imported(name, value) else None
    if kind is FunctionType and _is_made_by_test(value, modules):
        return None  # `functools.wraps` may have given it the name of another one
    if kind is FunctionType or issubclass(kind, type):
        name = str(getattr(value, "__module__", None))
        if modules.is_own(name) and "<" not in value.__qualname__:
            return name, *value.__qualname__.split(".")
    return None


def _is_made_by_test(function: FunctionType, modules: Modules) -> bool:
    """Whether the function's code is in the tests or in a plugin, as the code of a spy is, or `autospec` has made the function."""
    module = str(function.__globals__.get("__name__"))
    return modules.kind(module) is ModuleKind.TEST or module.startswith("pytest_") or "mock" in vars(function)


def _class_in(loaded: Mapping[str, Any], kind: type) -> Any:
    """The class with the same name in the modules of a process, or the class itself."""
    found: Any = loaded.get(kind.__module__)
    for name in kind.__qualname__.split("."):
        found = names_of(found).get(name) if not isinstance(found, type) else vars(found).get(name)
    return found if issubclass(type(found), type) else kind


def _is_on_library(kind: type, modules: Modules) -> bool:
    """Whether the objects of a class need their copy of a library, as the rows of an ORM do. An exception does not."""
    bases = (str(base.__module__) for base in kind.__mro__)
    return not issubclass(kind, BaseException) and any(
        modules.kind(name) is ModuleKind.LIBRARY and modules.is_own(name) for name in bases
    )


class _Variable:
    """A global variable, an attribute or an item, with its values in the test and in one start."""

    __slots__ = ("holder", "key", "of_host", "of_test")

    def __init__(self, holder: Any, key: Any, of_test: Any, of_host: Any = MISSING) -> None:
        self.holder, self.key, self.of_test, self.of_host = holder, key, of_test, of_host

    def read(self) -> Any:
        return self.holder.get(self.key, MISSING)

    def replace(self, old: Any, new: Any) -> None:
        """A value that somebody has assigned meanwhile stays."""
        if self.read() is old:
            self.holder[self.key] = new


class _Cell(_Variable):
    __slots__ = ()

    def read(self) -> Any:
        return _content(self.holder)

    def replace(self, old: Any, new: Any) -> None:
        if self.read() is old:
            self.holder.cell_contents = new


class _Defaults(_Variable):
    __slots__ = ()

    def read(self) -> Any:
        return self.holder.__defaults__

    def replace(self, old: Any, new: Any) -> None:
        if self.read() is old:
            self.holder.__defaults__ = new


class _Item(_Variable):
    __slots__ = ()

    def read(self) -> Any:
        return self.holder[self.key] if self.key < len(self.holder) else MISSING


class _Class(_Variable):
    __slots__ = ()

    def replace(self, old: Any, new: Any) -> None:
        if type(self.holder) is old:
            with suppress(TypeError):  # a compiled class
                _set_class(self.holder, new)


def _content(cell: CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # the variable has no value yet
        return MISSING


def _parts(value: Any) -> Iterator[_Variable]:
    """The items of a container, or the attributes of another object. Nothing can be assigned to those of a tuple or a set."""
    if issubclass(type(value), list):
        yield from (_Item(value, at, one) for at, one in enumerate(value[:MOST_ITEMS]))
    elif issubclass(type(value), tuple | set | frozenset):
        yield from (_Variable({}, None, one) for one in islice(value, MOST_ITEMS))
    elif issubclass(type(names := value if issubclass(type(value), dict) else names_of(value)), dict):
        yield from (_Variable(names, key, one) for key, one in list(islice(dict.items(names), MOST_ITEMS)))


def _for_process(
    value: Any, loaded: Mapping[str, Any], modules: Modules, seen: dict[Any, Any], depth: int = DEEPEST
) -> Iterator[_Variable]:
    """Yield the variables that must change so that a host's object has the classes of the modules in `loaded`.

    Each has its present value in `of_host` and its new one in `of_test`, even if `loaded` belongs to another host.
    """
    kind = type(value)
    if kind in ATOMS or depth < 0 or id(value) in seen or issubclass(kind, type | ModuleType | FunctionType | Enum):
        return
    if named_path(kind, modules):
        seen[id(value)] = value
        is_library = modules.kind(kind.__module__) is ModuleKind.LIBRARY
        if (other := _class_in(loaded, kind)) is not kind and (is_library or not _is_on_library(kind, modules)):
            yield _Class(value, None, other, kind)
        if is_library:
            return
    elif kind not in _CONTAINERS:
        return
    for part in _parts(value):
        one = part.of_host = part.of_test
        if (other := _member_in(loaded, one, modules)) is not one:
            part.of_test = other
            yield part
        yield from _for_process(one, loaded, modules, seen, depth - 1)


def _member_in(loaded: Mapping[str, Any], value: Any, modules: Modules) -> Any:
    """For a member of an enum, return the member of that name in the modules of a process. Return any other value unchanged."""
    if issubclass(type(value), Enum) and named_path(type(value), modules):
        return _class_in(loaded, type(value)).__members__.get(value.name, value)
    return value


def received(result: Any, modules: Modules) -> Any:
    """Give the result of a program that has ended the classes of the calling process."""
    box = [result]
    for variable in list(_for_process(box, sys.modules, modules, {})):
        variable.replace(variable.of_host, variable.of_test)
    return box[0]


class Crossing:
    """The objects that the test and one start of a host both use. Its methods are called while that start's modules are in place."""

    def __init__(
        self, modules: Modules, sharing: Sharing, is_patch: Callable[[Any], bool], given: dict[int, Any]
    ) -> None:
        self._given = given
        """The objects that any start has given to the test, by their ids. They are results, and no state of a program."""
        self._modules = modules
        self._sharing = sharing
        self._is_patch = is_patch
        self.originals: dict[tuple[int, Any], Any] = {}
        """The values that this start had before the patches, by the id of the owner and the name. They are kept because
        a patch often calls the original."""
        self.may_import: Callable[[str], bool] = lambda _name: False
        self._seen: dict[Any, Any] = {}
        self._wanted: set[str] = set()
        """The names in the functions that the search has found."""
        self._waiting: list[_Variable] = []
        self._variables: list[_Variable] = []
        self._growing: list[list[Any]] = []
        """The lists and dicts of the test, each with the number of items that are known."""
        self._changing: list[_Variable] = []
        """The variables of the test that were None or had an own object, as in `bank.error = Declined()`, with their last values."""
        self._states: list[tuple[type, Any]] = []
        """The containers in the test's objects of the application, each with the class of its object."""
        self._lengths: list[int] = []
        """The lengths of the containers in `_states` when this turn began."""
        self._places: dict[str, dict[int, Path]] = {}
        self._is_in_library = False
        """Whether the search is in an object of a common library, which keeps the copy of another library that it has imported."""

    # the exchange

    def enter(self, *, has_imports: bool) -> None:
        """Give the variables the values of this start, before its turn.

        With `has_imports`, the start has its own modules, so the values that were assigned or added since its last turn
        are converted too.
        """
        self._lengths = [len(items) for _, items in self._states]
        new = list(self._new_values()) if has_imports else []
        for variable in self._variables:
            variable.replace(variable.of_test, variable.of_host)
        if new:
            for variable in new:
                self._waiting.append(variable)
                self.adopt(variable.of_test, DEEPEST - 2)
            self.resolve()

    def leave(self, *, has_imports: bool) -> None:
        """Give the variables the values of the test again, after the turn of this start."""
        for (kind, items), length in zip(self._states, self._lengths, strict=True):
            if len(items) != length:
                self._sharing.gets_object(kind.__module__, f"an object of the class {kind.__qualname__}")
        for variable in self._variables:
            variable.replace(variable.of_host, variable.of_test)
        if has_imports:
            known = len(self._variables)
            for variable in self._new_values():
                value = variable.of_host = variable.of_test
                variable.of_test = _member_in(self._modules.of_test, value, self._modules)
                if variable.of_test is not value:
                    self._variables.append(variable)
                self.give(value)
            for variable in self._variables[known:]:
                variable.replace(variable.of_host, variable.of_test)

    def _new_values(self) -> Iterator[_Variable]:
        """What a process has assigned or added since the last exchange."""
        for variable in self._changing:
            if (value := variable.read()) is not variable.of_test:
                variable.of_test = value
                if type(value) not in ATOMS and value is not MISSING:
                    yield type(variable)(variable.holder, variable.key, value)
        for entry in self._growing:
            items, known = entry
            if len(items) != known:
                entry[1] = len(items)
                if type(items) is list:
                    new: Iterator[_Variable] = (_Item(items, at, items[at]) for at in range(known, len(items)))
                else:
                    new = (
                        _Variable(items, *pair) for pair in islice(reversed(items.items()), max(0, len(items) - known))
                    )
                yield from [one for one in new if type(one.of_test) not in ATOMS]

    def give(self, value: Any) -> None:
        """The test can reach this object of the host from now on."""
        new = list(_for_process(value, self._modules.of_test, self._modules, self._seen))
        self._variables += new
        self._given |= {id(one.holder): one.holder for one in new}

    def take(self, value: Any) -> Any:
        """This start's version of an object of the test, which it is about to use."""
        self.adopt(value)
        self.resolve()
        try:
            return self.own(value)
        except NotYet:
            return value

    def resolve(self) -> None:
        """Find the own values of the variables, as far as their modules are there or may be imported."""
        waiting, self._waiting = self._waiting, []
        for variable in waiting:
            try:
                variable.of_host = self.own(variable.of_test)
            except NotYet:
                self._waiting.append(variable)
                continue
            if variable.of_host is not variable.of_test:
                variable.replace(variable.of_test, variable.of_host)
                self._variables.append(variable)

    # the own version of an object

    def own(self, value: Any) -> Any:
        """This start's version of an object of the test, or the object itself. It may raise `NotYet`."""
        kind = type(value)
        if path := self._path_of(value):
            found = self._package(path[0]) if len(path) == 1 else self._follow(path)
            return value if found is MISSING else found
        if issubclass(kind, Enum):
            return self.own(kind).__members__.get(value.name, value)
        if kind is MethodType:
            owner, function = self.own(value.__self__), self.own(value.__func__)
            if owner is not value.__self__:
                before = self.originals.get((id(owner), value.__name__), MISSING)
                return getattr(owner, value.__name__) if before is MISSING else before
            return value if function is value.__func__ else MethodType(function, owner)
        if kind is partial:
            old = (value.func, *value.args, *value.keywords.values())
            if (new := self.own(old)) is not old:
                count = 1 + len(value.args)
                return partial(*new[:count], **dict(zip(value.keywords, new[count:], strict=True)))
        if kind is tuple:
            items = tuple(map(self.own, value))
            return value if all(new is old for new, old in zip(items, value, strict=True)) else items
        return value

    def _path_of(self, value: Any) -> Path | None:
        """Where each start has its own version of this object, such as a class, an app or a client."""
        kind, modules = type(value), self._modules
        if kind in ATOMS or kind in _CONTAINERS or self._is_patch(value):
            return None
        if path := named_path(value, modules):
            return path
        if issubclass(kind, ModuleType | type):
            return None
        origin = str(value.__globals__.get("__name__") if kind is FunctionType else kind.__module__)
        is_own = modules.is_own(origin)
        if not is_own and kind.__module__ == "builtins":
            return None
        return self._places_in("").get(id(value)) or (
            self._places_in(library_of(origin)).get(id(value)) if is_own else None
        )

    def _places_in(self, library: str) -> dict[int, Path]:
        """The variables of the test's copy of a library, or of the application."""
        if library not in self._places:
            found = self._modules.of_library(library) if library else self._modules.of_application()
            places = self._places[library] = {}
            for module_name, module in found.items():
                for name, value in names_of(module).items():
                    if name[:2] != "__":
                        places.setdefault(id(value), (module_name, name))
        return self._places[library]

    def _follow(self, path: Path) -> Any:
        """The object at a path in this start before any patch, or `MISSING`."""
        found = module = self._module(path[0])
        for name in path[1:]:
            before = self.originals.get((id(found), name), MISSING)
            found = getattr(found, name, MISSING) if before is MISSING else before
            if type(found) is staticmethod:
                found = found.__func__
        if found is MISSING and getattr(spec_of(module), "_initializing", False):
            raise NotYet
        return found

    def _module(self, name: str) -> Any:
        if name in sys.modules:
            return sys.modules[name]
        if not self.may_import(name):
            raise NotYet
        try:
            return importlib.import_module(name)
        except ModuleNotFoundError as error:
            spec = spec_of(self._modules.of_test.get(name))
            if spec is None or spec.loader is None or not f"{name}.".startswith(f"{error.name}."):
                raise
        module = sys.modules[name] = importlib.util.module_from_spec(spec)  # the test has loaded it by its path
        spec.loader.exec_module(module)
        return module

    def _package(self, name: str) -> Any:
        """Return a module, and load those of its submodules that the test has imported.

        The test may call `shop.billing.main()` after `import shop.billing`.
        """
        module = self._module(name)
        for last in sorted(self._wanted):
            if f"{name}.{last}" in self._modules.of_test:
                self._package(f"{name}.{last}")
        return module

    # the search

    def adopt(self, value: Any, depth: int = DEEPEST) -> None:
        """Find the variables through which this object reaches the test's copy of a module. `resolve` changes them."""
        kind = type(value)
        if kind in ATOMS or depth < 0 or id(value) in self._seen or issubclass(kind, ModuleType | Enum):
            return
        self._seen[id(value)] = value
        if self._path_of(value):
            return
        if kind is FunctionType:
            self._adopt_function(value, depth)
        elif issubclass(kind, type):
            self._adopt_class(value)
        elif kind is MethodType:
            self._adopt_all((value.__self__, value.__func__), depth)
        elif kind is partial:
            self._adopt_all((value.func, *value.args, *value.keywords.values()), depth)
        elif kind in (staticmethod, classmethod):
            self.adopt(value.__func__)
        elif kind is property:
            self._adopt_all((value.fget, value.fset), depth)
        else:
            self._adopt_object(value, depth)

    def _adopt_all(self, values: Iterable[Any], depth: int) -> None:
        for value in list(values):
            self.adopt(value, depth)

    def _adopt_variable(self, variable: _Variable, depth: int) -> None:
        value, key = variable.of_test, (id(variable.holder), variable.key)
        if value is MISSING or key in self._seen:
            return
        self._seen[key] = variable
        if depth >= DEEPEST - 1 and (value is None or named_path(type(value), self._modules)):
            self._changing.append(type(variable)(variable.holder, variable.key, value))
        if type(value) not in ATOMS:
            self._waiting.append(variable)
            self.adopt(value, depth)

    def _adopt_function(self, function: FunctionType, depth: int) -> None:
        names, cells = function.__globals__, function.__closure__ or ()
        module = str(names.get("__name__"))
        if self._modules.kind(module) is ModuleKind.TEST:
            before, self._is_in_library = self._is_in_library, False
            for name in dict.fromkeys(names_in(function.__code__)):
                self._wanted.add(name)
                self._adopt_variable(_Variable(names, name, names.get(name, MISSING)), DEEPEST)
            for cell in cells:
                self._adopt_variable(_Cell(cell, None, _content(cell)), DEEPEST)
            if function.__defaults__:
                self._adopt_variable(_Defaults(function, None, function.__defaults__), DEEPEST + 1)
            self.adopt(function.__kwdefaults__, DEEPEST + 1)
            self._is_in_library = before
            return
        if _is_made_by_test(function, self._modules):
            for variable in (*(_Cell(cell, None, _content(cell)) for cell in cells), *_parts(function)):
                self._adopt_variable(variable, DEEPEST - 1)
            return
        if self._modules.is_own(module) and names is names_of(self._modules.of_test.get(module)):
            self._sharing.gets_code(module, f"the function {function.__qualname__}")
        inner = (one for one in (*map(_content, cells), *vars(function).values()) if not self._is_of_library(one))
        self._adopt_all(inner, depth - 1)  # it may wrap a function of the test

    def _adopt_class(self, kind: type) -> None:
        """A class that has no own version in a host, because the test has defined it."""
        for base in kind.__mro__:
            module = str(base.__module__)
            if self._modules.kind(module) is ModuleKind.TEST:
                self._adopt_all((one for name, one in vars(base).items() if name != "_abc_impl"), DEEPEST)
            elif self._modules.is_own(module) and self._is_of_test(base):
                self._sharing.gets_code(module, f"the class {kind.__qualname__}")

    def _adopt_object(self, value: Any, depth: int) -> None:
        kind, modules = type(value), self._modules
        module = str(kind.__module__)
        if module.startswith(("logging", "asyncio", "_pytest", "tautolog")) and not module.startswith(
            "tautolog.worker"
        ):
            return  # all of the simulator can be reached from them
        if not named_path(kind, modules):
            self.adopt(kind)
        else:
            self._adopt_own_object(value)
            if modules.kind(module) is ModuleKind.LIBRARY:
                return
        if kind in (list, dict) and depth >= DEEPEST - 1:
            self._growing.append([value, len(value)])
        is_of_test = modules.kind(module) is ModuleKind.TEST or module == "unittest.mock"
        before = self._is_in_library
        if kind not in _CONTAINERS:
            package = module.partition(".")[0]
            is_common = modules.kind(module) is ModuleKind.COMMON
            self._is_in_library = is_common and package != "tautolog" and package not in sys.stdlib_module_names
        for part in _parts(value):
            if not (self._is_in_library and self._is_of_library(part.of_test)):
                self._adopt_variable(part, DEEPEST - 1 if is_of_test else depth - 1)
        self._is_in_library = before

    def _is_of_library(self, value: Any) -> bool:
        path = named_path(value, self._modules) or named_path(type(value), self._modules)
        return path is not None and self._modules.kind(path[0]) is ModuleKind.LIBRARY

    def _adopt_own_object(self, value: Any) -> None:
        kind = type(value)
        what = f"an object of the class {kind.__qualname__}"
        is_of_test = id(value) not in self._given and self._is_of_test(kind)
        if not _is_on_library(kind, self._modules):
            self._waiting.append(_Class(value, None, kind))
            if is_of_test and _has_behaviour(kind):
                self._sharing.gets_object(kind.__module__, what)
            elif is_of_test:  # it is only data, unless the host keeps its state there
                found = [one for one in names_of(value).values() if issubclass(type(one), list | dict | set | deque)]
                self._states += [(kind, one) for one in found]
                self._lengths += map(len, found)
        elif is_of_test:
            for base in kind.__mro__:
                if self._modules.kind(str(base.__module__)) is ModuleKind.LIBRARY:
                    self._sharing.gets_code(base.__module__, what)

    def _is_of_test(self, kind: type) -> bool:
        """Whether a class is from the test's copy of its module, and not from that of another start."""
        loaded = self._modules.of_test
        return kind.__module__ in loaded and _class_in(loaded, kind) is kind


def _has_behaviour(kind: type) -> bool:
    """Whether the objects of this class are more than data, such as settings, a message or an exception."""
    is_frozen = getattr(getattr(kind, "__dataclass_params__", None), "frozen", False)
    methods = (name for name, one in vars(kind).items() if type(one) is FunctionType)
    return not is_frozen and not issubclass(kind, tuple | BaseException) and any(name[:2] != "__" for name in methods)
