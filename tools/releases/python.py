"""The facts about the Python interface: names, the arguments of functions, and the members of classes.

A member is named by the way to it, as in `tautolog.testing:Kafka.history`, so a class that programs only get may move.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from types import ModuleType
from typing import Any

from tools.releases import checkout
from tools.releases.commands import find

PUBLIC = ("tautolog.worker", "tautolog.testing", "tautolog_checkers", "tautolog_spec", "tautolog_modelcheck")

MORE = {
    "tautolog.campaign.profiles": "PROFILES",
    "tautolog.campaign.run": "run_seed",
    "tautolog.testing.plugin": "kafka kafka_cluster kafka_module kafka_cluster_module kafka_session kafka_cluster_session",
    "tautolog.testing.world": "SimulatedWorld",
    "tautolog_checkers.checker": "CheckError",
    "tautolog_checkers.delivery.judge": "judge_delivery CLASSES",
    "tautolog_checkers.history.events": "Event History as_history",
    "tautolog_checkers.history.formats": "read_history",
    "tautolog_checkers.history.jsonl": "read_jsonl",
    "tautolog_checkers.history.problems": "HistoryError",
    "tautolog_checkers.judge": "check_history QuestionError",
    "tautolog_checkers.kafka.profiles": "Profile ProfileError named_profile",
    "tautolog_checkers.kafka.rules": "Rules RulesError named_rules",
    "tautolog_checkers.linearizability.limits": "Budget",
    "tautolog_checkers.linearizability.models": "load_model adapt",
    "tautolog_checkers.linearizability.operations": "Op",
    "tautolog_modelcheck.explore.search": "explore",
    "tautolog_modelcheck.prove.obligations": "prove",
    "tautolog_spec.models": "MODULES load",
}
"""Module -> names that a program needs to call what the docs offer, or to catch its errors. A release may lack some."""

HANDED_OUT = ("tautolog.campaign.run", "tautolog.history.clients")
"""Internal modules with classes whose objects programs get."""

INTERNAL = {"subscriptions", "begin_test", "end_test", "carry_out", "restore", "seal"}
"""Members that only Tautolog uses. No release has documented them."""

DEPTH = 2
"""How many steps of attributes and results are followed from a name."""


def offered() -> set[str]:
    """`MODULE:NAME` for all that the docs and examples of the checkout name, and all that its public packages export."""
    root = checkout()
    found = {f"{module}:{name}" for module, names in MORE.items() for name in names.split()}
    for page in (root / "README.md", *root.glob("docs/**/*.md"), *root.glob("examples/**/*.py")):
        text = page.read_text(encoding="utf-8")
        for module, names in re.findall(r"from (tautolog[\w.]*) import ([\w, ]+)", text):
            found.update(f"{module}:{name}" for name in re.findall(r"\w+", names))
        found.update(map(":".join, re.findall(r"`(tautolog[\w.]*)\.(\w+)[`(]", text)))
    for file in (*root.glob("reference/**/*.py"), *root.glob("spec/**/*.py"), *root.glob("checkers/**/*.py")):
        module = ".".join(file.relative_to(root).with_suffix("").parts[1:]).removesuffix(".__init__")
        text = file.read_text(encoding="utf-8")
        names = re.findall(r"import (\w+) as \1$", text, re.MULTILINE)
        if module.startswith(PUBLIC) and (names or "__all__" in text):
            found.update(f"{module}:{name}" for name in (*names, *getattr(find(module), "__all__", ())))
    public = {path for path in found if path.startswith((*PUBLIC, "tautolog.campaign."))}
    return {path for path in public if _is_of_checkout(find(path.partition(":")[0]))}


def _is_of_checkout(module: Any) -> bool:
    """A package that the release did not have is found in the installed Tautolog."""
    return bool(module) and getattr(module, "__file__", str(checkout())).startswith(str(checkout()))


def roots(facts: Iterable[str]) -> set[str]:
    """The names with which these facts begin."""
    return {found[1] for fact in facts if (found := re.match(r"python ([\w.]+:\w+)", fact))}


def interface(paths: Iterable[str]) -> Iterator[str]:
    """The facts about those of these names that exist."""
    for path in paths:
        name = path.partition(":")[2]
        module = find(path.partition(":")[0])
        found = find(path, path.replace(":", "."))
        if hasattr(module, name) or isinstance(found, ModuleType):
            yield f"python {path}"
            if callable(found) and not name.startswith("kafka"):  # programs do not call a fixture
                yield from _signature(f"python {path}", found)
            if isinstance(found, type):
                yield from _members(f"python {path}", found, DEPTH)
            elif inspect.isfunction(function := inspect.unwrap(found)):
                returns = str(function.__annotations__.get("return"))
                yield from _handed_out(f"python {path}", returns, function.__module__, DEPTH)


def _signature(subject: str, function: Any, *, method: bool = False) -> Iterator[str]:
    try:
        parameters = list(inspect.signature(function).parameters.values())[method:]
    except ValueError:  # an exception without a constructor of its own
        return
    if isinstance(function, type) and hasattr(function, "__members__"):  # Python's versions differ in enumerations
        return
    if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(inspect.unwrap(function)):
        yield f"{subject} is awaited"
    old = getattr(vars(function).get("__init__", function), "old_keywords", {})
    for place, one in enumerate(parameters, 1):
        if one.kind in {one.VAR_POSITIONAL, one.VAR_KEYWORD}:
            yield f"{subject} takes {one.kind.description} arguments"
            continue
        for name in (one.name, *(name for name, new in old.items() if new == one.name)):
            yield f"{subject} takes {name}" + ("" if one.kind is one.KEYWORD_ONLY else f" at {place}")
            yield f"{subject} takes {name}"
        if one.default is one.empty:
            yield f"{subject} needs {one.name if one.kind is one.KEYWORD_ONLY else f'argument {place}'}"


def _members(subject: str, kind: type, depth: int) -> Iterator[str]:
    for base in kind.__mro__:
        if not base.__module__.startswith("tautolog"):
            continue
        for name, annotation in (dict.fromkeys(vars(base), "") | _declared(base)).items():
            special = name in {"__enter__", "__aenter__", "__iter__", "__call__", "__len__"}
            if name in INTERNAL or (name.startswith("_") and not special):
                continue
            yield f"{subject}.{name}"
            member = inspect.getattr_static(kind, name, None)
            if inspect.isfunction(member) or isinstance(member, classmethod | staticmethod):
                yield from _signature(f"{subject}.{name}", getattr(kind, name), method=inspect.isfunction(member))
            elif isinstance(member, property) and (new := re.search(r"attrgetter\('(\w+)'", repr(member.fget))):
                annotation = _declared(base).get(new[1], "")  # noqa: PLW2901  # an old name of another member
                if inspect.isfunction(method := getattr(kind, new[1], None)):
                    yield from _signature(f"{subject}.{name}", method, method=True)
            yield from _handed_out(f"{subject}.{name}", annotation, base.__module__, depth - 1)


def _handed_out(subject: str, annotation: str, module: str, depth: int) -> Iterator[str]:
    """The members of the public classes that an annotation names."""
    for name in set(re.findall(r"\b[A-Z]\w+", annotation)) if depth and module in sys.modules else ():
        kind = find(f"{module}:{name}", _imports(module).get(name, module))
        if isinstance(kind, type) and kind.__module__.startswith((*PUBLIC, *HANDED_OUT)):
            yield from _members(subject, kind, depth)


@cache
def _tree(module: str) -> ast.Module:
    return ast.parse(inspect.getsource(sys.modules[module]))


@cache
def _imports(module: str) -> dict[str, str]:
    """Also those behind TYPE_CHECKING."""
    statements = [one for one in ast.walk(_tree(module)) if isinstance(one, ast.ImportFrom)]
    return {name.asname or name.name: f"{one.module}:{name.name}" for one in statements for name in one.names}


@cache
def _declared(kind: type) -> dict[str, str]:
    """The attributes and methods in the source of a class, each with its annotation or with the class that creates its value."""
    found: dict[str, str] = {}
    for node in _tree(kind.__module__).body:
        if isinstance(node, ast.ClassDef) and node.name == kind.__name__:
            for one in node.body:
                if isinstance(one, ast.AnnAssign):
                    found[ast.unparse(one.target)] = ast.unparse(one.annotation)
                elif isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef):
                    found[one.name] = ast.unparse(one.returns) if one.returns else ""
            for inner in ast.walk(node):
                if isinstance(inner, ast.Assign | ast.AnnAssign):
                    left, _, right = ast.unparse(inner).partition(" = ")
                    for name, annotation in re.findall(r"self\.(\w+)(?:: (.*)|,|$)", left):
                        found.setdefault(name, annotation or right.partition("(")[0])
    return found
