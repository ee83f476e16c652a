"""Reads from the source of a test what it does with the variables of other modules.

Each host has its own copy of the application, so the simulator must know what the test changes in its copy, and what it
expects to see there. But nothing records a plain assignment, and nothing shows beforehand which variables a test will
read. So `source_of` parses the test, and returns a `Usage`:

    def test_billing(world):
        billing.price = 7                       # `assignments` has it, and `changed` has "billing"
        world.host("shop").run(billing.main)    # `read`, but not `observed`, because a host runs it
        world.until(billing.is_done)            # `read`, `observed` and `called`
        assert billing.invoices == [7]          # `read` and `observed`

`patches` repeats the assignment in each host's copy. `sharing` decides from the other names whether the test and the
hosts need the same copy of `billing`.

Only the code that this test can run counts: its function, its fixtures, and the functions of its files that these name.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from importlib.util import resolve_name
from pathlib import Path
from typing import Any, Final

import attrs

from tautolog.testing.simulation.imports import Namespace, namespace_of

_PATCHING: Final = frozenset({"setattr", "delattr", "setitem", "delitem", "patch", "object", "dict", "multiple"})
"""The last names of `setattr`, and of the functions of `monkeypatch` and `mock`."""
_CALLING: Final = frozenset({"until", "assert_processed"})
"""The methods that call their argument in the test."""
_RECORDING: Final = frozenset({"append", "add", "put"})
"""The methods that a test passes as a listener, as in `signal.connect(calls.append)`."""
_HOOKS: Final = ("setup", "setUp", "pytest_")
_Function: Final = ast.FunctionDef | ast.AsyncFunctionDef


@attrs.frozen
class Assignment:
    """`owner.key = ...`, or `owner[key] = ...`. The owner is a dotted name that begins with a module."""

    owner: str
    key: Any
    """The key or the name of the attribute, or None if only the running code knows it."""
    is_item: bool
    is_early: bool
    """Whether the assignment has run before the test begins."""


@attrs.frozen
class Usage:
    """What one test does. All names are dotted, and begin with a module."""

    files: tuple[str, ...]
    """The file of the test, and each `conftest.py`."""
    assignments: tuple[Assignment, ...]
    read: tuple[str, ...]
    """The names that the test reads."""
    used: tuple[str, ...]
    """The names that the test, its fixtures and the top level of its files read outside of its programs."""
    observed: tuple[str, ...]
    """The names in `read` that the test reads outside of its programs, and whose value it uses or that it calls with
    arguments."""
    registering: tuple[str, ...]
    """The names in `used` that get a function or a mock, and whose result the test does not use: they can only keep it."""
    called: tuple[str, ...]
    """The names in `observed` that the test calls, or lets `world.until` or a check call."""
    changed: tuple[str, ...]
    """The objects that any code of the files changes, also that of other tests."""


class _File:
    def __init__(self, path: str, package: str) -> None:
        self.tree = ast.parse(Path(path).read_bytes()) if Path(path).is_file() else ast.Module([], [])
        self.parents: dict[ast.AST, ast.AST] = {}
        nodes: list[ast.AST] = [self.tree]
        for node in nodes:  # the order of `ast.walk`, which would need a second pass for the parents
            for child in ast.iter_child_nodes(node):
                self.parents[child] = node
                nodes.append(child)
        imported = dict(pair for node in nodes for pair in _imports(node, package))

        def dotted(node: ast.AST) -> str:
            if isinstance(node, ast.Attribute):
                return f"{owner}.{node.attr}" if (owner := dotted(node.value)) else ""
            return imported.get(node.id, "") if isinstance(node, ast.Name) else ""

        self.names = {node: name for node in nodes if (name := dotted(node))}


def _imports(node: ast.AST, package: str) -> Iterator[tuple[str, str]]:
    if isinstance(node, ast.Import):
        for alias in node.names:
            first = alias.name.partition(".")[0]
            yield (alias.asname, alias.name) if alias.asname else (first, first)
    elif isinstance(node, ast.ImportFrom) and (package or not node.level):
        module = resolve_name("." * node.level + (node.module or ""), package)
        for alias in node.names:
            yield alias.asname or alias.name, f"{module}.{alias.name}"


def _last_name(node: ast.AST) -> str:
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""


def _is_patch(node: ast.AST) -> bool:
    if not isinstance(node, ast.Call) or not node.args:
        return False
    name = _last_name(node.func)
    return name in _PATCHING and (isinstance(node.func, ast.Attribute) or name in {"setattr", "delattr", "patch"})


def _option(node: Any, name: str) -> Any:
    """The value of an argument of a function's decorators, such as `autouse`."""
    keywords = [one for call in getattr(node, "decorator_list", ()) for one in getattr(call, "keywords", ())]
    return next((getattr(one.value, "value", True) for one in keywords if one.arg == name), None)


def _walk(nodes: Iterable[ast.AST], skip: Callable[[ast.AST], bool]) -> Iterator[ast.AST]:
    for node in nodes:
        if not skip(node):
            yield node
            yield from _walk(ast.iter_child_nodes(node), skip)


class _Reader:
    def __init__(self, files: list[_File], line: int) -> None:
        self._names = {node: name for file in files for node, name in file.names.items()}
        self._parents = {node: parent for file in files for node, parent in file.parents.items()}
        self._top = [node for file in files for node in file.tree.body]
        self._test: list[ast.AST] = []
        for node in files[0].tree.body if files else ():
            if _has_line(node, line):
                members = node.body if isinstance(node, ast.ClassDef) else []
                self._top += [one for one in members if not getattr(one, "name", "").startswith("test")]
                self._test = [one for one in members if _has_line(one, line)] or [node]
                self._test += getattr(node, "decorator_list", []) if members else []
        self._defined: dict[str, list[ast.AST]] = {}
        for node in self._top:
            names = [_last_name(one) for one in getattr(node, "targets", ())]
            for name in names or [_option(node, "name") or getattr(node, "name", "")]:
                self._defined.setdefault(name, []).append(node)
        self._defined.pop("", None)
        self._fixtures = {node.arg for node in self._parents if isinstance(node, ast.arg)}
        """The names of parameters. One that is also the name of a function stands for the result of that fixture."""

    def _reach(self, roots: list[ast.AST], skip: Callable[[ast.AST], bool] = lambda _: False) -> list[ast.AST]:
        """All nodes of these, and of the definitions that they name. An argument or a string may name a fixture."""
        roots, found = list(roots), []
        for root in roots:
            for node in _walk([root], skip):
                found.append(node)
                is_method = isinstance(node, ast.Attribute) and _last_name(node.value) == "self"
                name = _last_name(node) if is_method or isinstance(node, ast.Name) else _fixture_name(node)
                roots += [one for one in self._defined.get(name, ()) if one not in roots]
        return found

    @cached_property
    def _during(self) -> list[ast.AST]:
        return self._reach(self._test)

    @cached_property
    def _early(self) -> list[ast.AST]:
        """What pytest runs before the test."""
        roots: list[ast.AST] = [
            node
            for node in self._top
            if not isinstance(node, _Function | ast.ClassDef)
            or _option(node, "autouse")
            or node.name.startswith(_HOOKS)
        ]
        for test in self._test:
            head = [test.args, *test.decorator_list] if isinstance(test, _Function) else []
            head += [test] if isinstance(test, ast.expr) else []
            for node in _walk(head, lambda _: False):
                roots += self._defined.get(_fixture_name(node), ())
        return self._reach(roots)

    def _assignments(self, nodes: list[ast.AST], *, is_early: bool) -> Iterator[Assignment]:
        for node in nodes:
            if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
                owner, is_item = node.value, isinstance(node, ast.Subscript)
                key = _constant(node.slice) if isinstance(node, ast.Subscript) else node.attr
            elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "setattr" and node.args[1:]:
                owner, is_item, key = node.args[0], False, _constant(node.args[1])
            else:
                continue
            if owner in self._names:
                yield Assignment(self._names[owner], key, is_item, is_early)

    def _changed(self) -> Iterator[str]:
        nodes = list(self._parents)
        yield from (one.owner for one in self._assignments(nodes, is_early=False))
        for call in nodes:
            if isinstance(call, ast.Call) and _is_patch(call):
                yield str(_constant(call.args[0]) or self._names.get(call.args[0], ""))

    def _read(self, nodes: list[ast.AST]) -> Iterator[ast.AST]:
        """The whole dotted names that are read, and not only changed."""
        for node in nodes:
            parent: Any = self._parents.get(node)
            if node not in self._names or not isinstance(getattr(node, "ctx", None), ast.Load):
                continue
            is_changed = isinstance(getattr(parent, "ctx", None), ast.Store | ast.Del) and node is getattr(
                parent, "value", None
            )
            is_patched = _is_patch(parent) and node is parent.args[0]
            if not (parent in self._names or is_changed or is_patched or _last_name(node) == "clear"):
                yield node

    @cached_property
    def _outside_of_programs(self) -> list[ast.AST]:
        calls = [node for node in self._during if isinstance(node, ast.Call)]
        starts = [one for one in calls if isinstance(one.func, ast.Attribute) and one.func.attr == "run" and one.args]
        programs = {one.args[0] for one in starts if self._names.get(one.func) is None}  # not `asyncio.run`
        names = {one.id for one in programs if isinstance(one, ast.Name)}
        return self._reach(self._test, lambda node: node in programs or getattr(node, "name", None) in names)

    def _used(self) -> Iterator[ast.AST]:
        decorators = [decorator for node in self._top for decorator in getattr(node, "decorator_list", ())]
        registering = list(_walk(decorators, lambda _: False))
        return self._read([*self._outside_of_programs, *self._early, *registering])

    def _registering(self) -> Iterator[ast.AST]:
        """As in `event.listen(Session, "commit", fail)`, or in a decorator of a function that nothing names."""
        named = {node.id for node in self._parents if isinstance(node, ast.Name)}
        functions = {node.name for node in self._parents if isinstance(node, _Function | ast.ClassDef)}
        for node in self._parents:
            if isinstance(node, ast.Assign) and self._has_function(node.value, functions):
                functions.update(map(_last_name, node.targets))
        for node in [*self._outside_of_programs, *self._early, *self._top]:
            match node:
                case ast.FunctionDef() | ast.AsyncFunctionDef():
                    if node.name not in named and not isinstance(self._parents[node], ast.ClassDef):
                        yield from map(self._callee, node.decorator_list)
                case ast.Expr(value=call) | ast.withitem(context_expr=call):
                    if isinstance(call, ast.Call) and self._has_function(call, functions):
                        yield self._callee(call)

    def _has_function(self, node: ast.AST, functions: set[str]) -> bool:
        """Whether an expression has a function that it does not call, a mock, or an object of a class of the test."""
        if isinstance(node, ast.Call):
            name = _last_name(node.func)
            definitions = self._defined.get(name, ())
            if name.endswith("Mock") or any(isinstance(definition, ast.ClassDef) for definition in definitions):
                return True
            return any(self._has_function(argument, functions) for argument in (*node.args, *node.keywords))
        if isinstance(node, ast.Lambda) or _last_name(node) in _RECORDING:
            return True
        if isinstance(node, ast.Name):
            return node.id in functions and node.id not in self._fixtures
        return any(self._has_function(child, functions) for child in ast.iter_child_nodes(node))

    def _callee(self, node: ast.AST) -> ast.AST:
        """The dotted name with which a chain of calls begins, such as `signal` in `signal("paid").connect(note)`."""
        while node not in self._names and isinstance(node, ast.Call | ast.Attribute):
            node = node.func if isinstance(node, ast.Call) else node.value
        return node

    def _observed(self) -> Iterator[ast.AST]:
        nodes = self._outside_of_programs
        yield from (node for node in self._read(nodes) if self._has_arguments(node) or self._is_used(node))
        yield from (node for node in self._read(self._early) if self._has_arguments(node))

    def _has_arguments(self, node: ast.AST) -> bool:
        """Whether the name is called with arguments, as in `billing.configure(url)`."""
        call = self._parents[node]
        return isinstance(call, ast.Call) and call.func is node and bool(call.args or call.keywords)

    def _is_called(self, node: ast.AST) -> bool:
        call = self._parents[node]
        call = self._parents[call] if isinstance(call, ast.keyword) else call
        return isinstance(call, ast.Call) and (call.func is node or _last_name(call.func) in _CALLING)

    def _is_used(self, node: ast.AST) -> bool:
        """Whether the value of the name or the result of its call is used, unlike the result of `billing.reset()`."""
        user = self._parents[node]
        if isinstance(user, ast.Call) and user.func is node:
            while isinstance(user := self._parents[user], ast.Await):
                pass
        return not isinstance(user, ast.Expr)

    def source(self, files: tuple[str, ...]) -> Usage:
        early = dict.fromkeys(self._assignments(self._early, is_early=True))
        late = (one for one in self._assignments(self._during, is_early=False))
        observed = list(self._observed())
        return Usage(
            files,
            tuple(early | dict.fromkeys(one for one in late if attrs.evolve(one, is_early=True) not in early)),
            tuple(dict.fromkeys(self._names[node] for node in self._read(self._during))),
            tuple(dict.fromkeys(self._names[node] for node in self._used())),
            tuple(dict.fromkeys(self._names[node] for node in observed)),
            tuple(dict.fromkeys(self._names[node] for node in self._registering() if node in self._names)),
            tuple(dict.fromkeys(self._names[node] for node in observed if self._is_called(node))),
            tuple(dict.fromkeys(filter(None, self._changed()))),
        )


def _has_line(node: Any, line: int) -> bool:
    first = min(one.lineno for one in (node, *getattr(node, "decorator_list", ())))
    return bool(first <= line <= node.end_lineno)


def _constant(node: ast.AST) -> Any:
    return node.value if isinstance(node, ast.Constant) else None


def _fixture_name(node: ast.AST) -> str:
    return node.arg if isinstance(node, ast.arg) else value if isinstance(value := _constant(node), str) else ""


def names_read_by(code: Namespace) -> list[str]:
    """The dotted names that any part of a module reads."""
    file = _File(str(code.get("__file__")), code.get("__package__") or "")
    return [name for node, name in file.names.items() if file.parents.get(node) not in file.names]


def source_of(test: Callable[..., object], of_folders: Iterable[Namespace]) -> Usage:
    """Read the file of a test, the `conftest.py` of each of its folders, and each other one that is loaded."""
    function = inspect.unwrap(test)
    conftests = [vars(module) for name, module in sys.modules.items() if name.rpartition(".")[2] == "conftest"]
    by_file = {names.get("__file__"): names for names in (namespace_of(test), *of_folders, *conftests)}
    found = [names for file, names in by_file.items() if file]
    files = [_File(names["__file__"], names.get("__package__") or "") for names in found]
    line = function.__code__.co_firstlineno if hasattr(function, "__code__") else 0
    return _Reader(files, line).source(tuple(names["__file__"] for names in found))
