"""Applies the patches of a test to each start of a host, so that a patch does not keep a module alive.

For example, `billing.charge` appends to the list `billing.calls = [0]`, and returns `billing.price` and that list's
length:

    monkeypatch.setattr(billing, "price", 7)
    shop = world.host("shop").run(billing.charge)
    assert shop.result() == (7, 2)
    shop.restart()
    assert shop.result() == (7, 2)

Both starts see the price 7, although each has imported `billing` anew. If they got the test's patched module instead,
the second would return `(7, 3)`: the list would survive the restart, and the test could not show what a kill loses.

A patch changes the test's copy of a module, of a class or of an object. Each start makes the same change to its own copy, as soon as it
has imported the module. If the test makes or ends a patch later, the hosts that run follow it. A spy or a wrapper calls the original of
the start, and not that of the test.

Each patch is applied or named: `Patches.missed` and `Patches.unreached` have those that a host has run without.
"""

from __future__ import annotations

import copy
import gc
import inspect
import os
import sys
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import wraps
from types import ModuleType, SimpleNamespace
from typing import Any, Final

import attrs

from tautolog.testing.simulation.crossing import Crossing, NotYet, named_path
from tautolog.testing.simulation.owners import Place, Step, holder_of, is_same_everywhere, place_of
from tautolog.testing.simulation.runtime.modules import Modules, Start, names_of
from tautolog.testing.simulation.runtime.private import MISSING
from tautolog.testing.simulation.sharing import Sharing, look_up
from tautolog.testing.simulation.source import Assignment, Usage

_MUTABLE: Final = (dict, list, set, deque)
_listed_classes: Final[list[Any]] = []
_listed: Final[list[weakref.ref[Any]]] = []
"""The objects of `_listed_classes`."""


def _patcher_classes() -> list[Any]:
    """`monkeypatch` and `mock` have no public way to ask what they have patched."""
    found = [sys.modules["pytest"].MonkeyPatch] if "pytest" in sys.modules else []
    return found + [
        type(patcher) for mock in mocks() for patcher in (mock.patch.object(os, "sep"), mock.patch.dict({}))
    ]


def mocks() -> list[Any]:
    """The module `unittest.mock`, and its form from PyPI if that is loaded."""
    import unittest.mock  # noqa: PLC0415  # it is slow, and only a simulated test needs it

    return [unittest.mock, *filter(None, [sys.modules.get("mock.mock")])]


def _watch(kind: Any, on_created: Callable[[Any], object]) -> None:
    create = kind.__init__

    @wraps(create)
    def created(patcher: Any, *arguments: Any, **options: Any) -> None:
        create(patcher, *arguments, **options)
        on_created(patcher)

    kind.__init__ = created


def list_patchers() -> list[Any]:
    """Like `find_patchers`, but a process and its forks search the heap only once. Later patchers are noted."""
    kinds = _patcher_classes()
    if new := [kind for kind in kinds if kind not in _listed_classes]:
        _listed[:] = map(weakref.ref, find_patchers())
        _listed_classes.extend(new)
        for kind in new:
            _watch(kind, lambda patcher: _listed.append(weakref.ref(patcher)))
    patchers = [patcher for reference in _listed if type(patcher := reference()) in kinds]
    _listed[:] = map(weakref.ref, patchers)
    return patchers


def find_patchers() -> list[Any]:
    """The objects of `monkeypatch` and `mock.patch` that exist, because fixtures and decorators have made them."""
    kinds = _patcher_classes()
    # The search skips frozen objects. `os` refers to `sys` and is older than any freeze, so its absence shows one.
    # `gc.get_freeze_count` would take as long as a search of the whole heap.
    referrers = gc.get_referrers(sys, *kinds)
    if not any(referrer is vars(os) for referrer in referrers):
        gc.unfreeze()
        referrers = gc.get_referrers(*kinds)
        gc.freeze()
    return [referrer for referrer in referrers if type(referrer) in kinds]


def _changes(patcher: Any) -> Iterator[tuple[Any, Step]]:
    """What a patcher has changed and not yet restored."""
    state = vars(patcher)
    for name, is_item in ("_setattr", False), ("_setitem", True):
        for owner, key, _ in state.get(name, ()):
            yield owner, (key, is_item)
    if "temp_original" in state:
        yield state["target"], (state["attribute"], False)
    if (original := state.get("_original")) is not None:
        now = state["in_dict"]
        if now is not sys.modules and now is not os.environ:
            keys = (*state["values"], *(original if state["clear"] else ()))
            yield from ((now, (key, True)) for key in keys if _read(now, (key, True)) is not original.get(key, MISSING))


def unreadable_tools() -> list[str]:
    """The tools whose patches `_changes` cannot read, because a new version keeps them elsewhere. Each tool makes a trial patch."""
    owner, items = SimpleNamespace(key=0), {"key": 0}
    expected = [(owner, ("key", False)), (items, ("key", True))]
    found = []
    if "pytest" in sys.modules:
        with sys.modules["pytest"].MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(owner, "key", 1)
            monkeypatch.setitem(items, "key", 1)
            if list(_readable_changes([monkeypatch])) != expected:
                found.append(f"monkeypatch of pytest {sys.modules['pytest'].__version__}")
    for mock in mocks():
        patchers = mock.patch.object(owner, "key", 1), mock.patch.dict(items, key=1)
        with patchers[0], patchers[1]:
            if list(_readable_changes(patchers)) != expected:
                found.append(f"this version of {mock.__name__}")
    return found


def _readable_changes(patchers: Iterable[Any]) -> Iterator[tuple[Any, Step]]:
    for patcher in patchers:
        with suppress(TypeError, ValueError, KeyError):  # `unreadable_tools` reports another layout
            yield from _changes(patcher)


def _read(owner: Any, step: Step) -> Any:
    key, is_item = step
    if is_item and isinstance(owner, list):
        return owner[key] if -len(owner) <= key < len(owner) else MISSING
    if is_item:
        return owner[key] if key in owner else MISSING  # noqa: SIM401  # a `defaultdict` must not grow
    if isinstance(owner, type):
        return vars(owner).get(key, MISSING)
    names = names_of(owner)
    if key in names or issubclass(type(owner), ModuleType):
        return names.get(key, MISSING)
    return getattr(owner, key, MISSING)


def _write(owner: Any, step: Step, value: Any) -> None:
    key, is_item = step
    if value is MISSING:
        with suppress(KeyError, AttributeError):
            owner.__delitem__(key) if is_item else delattr(owner, key)
    elif is_item:
        owner[key] = value
    else:
        setattr(owner, key, value)


def _has_other_users(values: list[Any], holders: int) -> list[bool]:
    """Whether anything refers to each of these, besides this list and `holders` known places."""
    *counts, alone = map(sys.getrefcount, [*values, object()])
    return [count > alone + 1 + holders for count in counts]


def _copied(container: Any) -> Any:
    """A copy of a container, and of the containers that only it has."""
    keys = list(container) if isinstance(container, dict) else range(len(container)) if type(container) is list else ()
    is_used = _has_other_users([container[key] for key in keys], 1)
    own = copy.copy(container)
    for key, has_users in zip(keys, is_used, strict=True):
        if issubclass(type(container[key]), _MUTABLE) and not has_users:
            own[key] = _copied(container[key])
    return own


@attrs.frozen(eq=False)
class Patch:
    """One change of the test."""

    module: str
    path: tuple[Step, ...]
    """The way from the module to the owner."""
    owner: Any
    step: Step
    value: Any
    is_initial: bool
    """Whether the value is a container that only the module has. Then it is the first value of a variable, and each start gets a copy."""

    def __str__(self) -> str:
        return self.module + "".join(f"[{key!r}]" if item else f".{key}" for key, item in (*self.path, self.step))


class Patches:
    """The patches of the test in one run. `patchers` are those that existed before the run."""

    def __init__(self, modules: Modules, source: Usage, sharing: Sharing, patchers: Iterable[Any]) -> None:
        self._modules = modules
        self._sharing = sharing
        self._patchers = list(patchers)
        self._unresolved = list(source.assignments)
        self._assigned: list[tuple[Any, Assignment, Mapping[Any, Any]]] = []
        """The owners to which the test may assign, each with the values that it had at first."""
        self._places: dict[int, tuple[Any, Place | None]] = {}
        self.active: dict[tuple[int, Step], Patch] = {}
        self.missed: dict[Patch, str] = {}
        """The patches that a start could not apply, with the reasons."""
        self.unapplied: dict[tuple[int, Step], Any] = {}
        """The owners of the patches that were active while a host ran, and that no start has applied."""
        self._seen: set[tuple[int, Step]] = set()

    def install(self) -> None:
        """Watch the patches and the assignments from now on."""
        for kind in _patcher_classes():
            _watch(kind, self._add)
        self._modules.on_test_import = self._resolve
        self._resolve()

    def _add(self, patcher: Any) -> None:
        if self._modules.current is None:
            self._patchers.append(patcher)

    def _resolve(self) -> None:
        """Note what the owners of the assignments have, as soon as their modules are loaded."""
        for assignment in list(self._unresolved):
            module, _, (*_, owner) = look_up(assignment.owner, sys.modules)
            if owner is MISSING or module in self._modules.importing:
                continue
            self._unresolved.remove(assignment)
            if not self._modules.is_own(module):
                continue
            values = owner if assignment.is_item else vars(owner) if isinstance(owner, type) else names_of(owner)
            setter = not assignment.is_item and inspect.getattr_static(type(owner), str(assignment.key), None)
            is_unknown = assignment.is_early and assignment.key is None
            if is_unknown or hasattr(type(setter), "__set__") or not isinstance(values, Mapping):
                self._sharing.share(
                    module, f"the test's assignment to {assignment.owner} cannot be repeated when a host starts"
                )
            else:
                self._assigned.append((owner, assignment, {} if assignment.is_early else dict(values)))

    def _changes(self) -> Iterator[tuple[Any, Step]]:
        yield from _readable_changes(self._patchers)
        for owner, assignment, first in self._assigned:
            now = owner if assignment.is_item else vars(owner) if isinstance(owner, type) else names_of(owner)
            for key in [assignment.key] if assignment.key is not None else {**first, **now}:
                if now.get(key, MISSING) is not first.get(key, MISSING):
                    yield owner, (key, assignment.is_item)

    def update(self) -> None:
        """Find the patches that are active now. Call this while the modules and the values of the test are in place."""
        found = {}
        for owner, step in self._changes():
            if (id(owner), step) not in self._seen:
                self._seen.add((id(owner), step))
                self.unapplied[id(owner), step] = owner
            if (place := self._place_of(owner)) is not None and (id(owner), step) not in found:
                patch = self.active.get((id(owner), step))
                box = [_read(owner, step)]
                if patch is None or patch.value is not box[0]:
                    holders = 1 + sum(vars(one).get("new") is box[0] for one in self._patchers)
                    is_initial = issubclass(type(box[0]), _MUTABLE) and not _has_other_users(box, holders)[0]
                    patch = Patch(*place, owner, step, box[0], is_initial)
                found[id(owner), step] = patch
        if found != self.active:
            self.active = found

    def is_value(self, value: Any) -> bool:
        """Whether the test has put this object of its own into a module."""
        return any(one.value is value for one in self.active.values()) and not named_path(value, self._modules)

    def _place_of(self, owner: Any) -> Place | None:
        if id(owner) not in self._places:
            self._places[id(owner)] = owner, place_of(owner, self._modules)
        return self._places[id(owner)][1]

    def unreached(self) -> list[str]:
        """A sentence for each patch that no start has applied, although the hosts have their own version of its owner."""
        modules, found = self._modules, []
        copied = [name for name in modules.of_hosts if modules.has_second_copy(name)]
        reported = {(id(patch.owner), patch.step) for patch in self.missed}
        values = [patch.value for patch in self.active.values()]
        for (number, (key, is_item)), owner in self.unapplied.items():
            if (number, (key, is_item)) in reported or is_same_everywhere(owner, modules):
                continue
            if holder := holder_of(owner, copied, modules, values):
                what = f"the item {key!r}" if is_item else f"the attribute {key}"
                found.append(
                    f"A host has run without the patch of {what} of a {type(owner).__qualname__} in {holder}. "
                    "Each start of a host creates its own object, and no variable refers to it, "
                    f"as with the result of a cached function. Patch the function that returns the object, or write @simulated(shared=[{holder!r}])."
                )
        return found


class Applied:
    """The patches in one start of a host. Its methods are called while the modules of that start are in place."""

    def __init__(self, patches: Patches, start: Start, crossing: Crossing, sharing: Sharing) -> None:
        self.main = ""
        """The module that runs as `__main__`, from the moment at which it has defined its names."""
        self._start = start
        self._patches = patches
        self._crossing = crossing
        self._sharing = sharing
        self._done: dict[Patch, Callable[[], None]] = {}
        """Each patch that is applied, with the function that ends it."""
        self._lengths: list[tuple[Patch, int]] = []
        self._followed = patches.active

    def adopt(self) -> None:
        """Look at the values before any import, because they may need a library of the test."""
        for patch in self._patches.active.values():
            if not patch.is_initial:
                self._crossing.adopt(patch.value)

    @property
    def is_behind(self) -> bool:
        """Whether the test has made or ended a patch since the last call of `follow`."""
        return self._followed is not self._patches.active

    def follow(self) -> None:
        """Apply the patches whose modules are imported, and end those that the test has ended."""
        self._followed = self._patches.active
        active = self._followed.values()
        for patch in [one for one in reversed(self._done) if one not in active]:
            self._done.pop(patch)()
        for patch in list(active):
            name = "__main__" if patch.module == self.main else patch.module
            if patch not in self._done and name in sys.modules and name not in self._start.importing:
                self._apply(patch, sys.modules[name])

    def _apply(self, patch: Patch, owner: Any) -> None:
        self._done[patch] = lambda: None  # the next lines may import, and so come here again
        try:
            for key, is_item in patch.path:
                owner = owner[key] if is_item else getattr(owner, key)
            self._patches.unapplied.pop((id(patch.owner), patch.step), None)
            if owner is patch.owner:
                return
            step = self._crossing.own(patch.step[0]), patch.step[1]
            before = _read(owner, step)
            self._crossing.originals.setdefault((id(owner), step[0]), before)
            value = _copied(patch.value) if patch.is_initial else patch.value
            self._crossing.adopt(value)
            _write(owner, step, self._crossing.own(value))
        except NotYet:
            del self._done[patch]
            self._patches.unapplied[id(patch.owner), patch.step] = patch.owner
        except Exception as error:  # noqa: BLE001  # it may work after the next import, as for Django's settings
            del self._done[patch]
            self._patches.missed[patch] = f"{type(error).__name__}: {error}"
        else:
            self._done[patch] = lambda: _write(owner, step, before)
            self._patches.missed.pop(patch, None)
            if issubclass(type(value), _MUTABLE) and not patch.is_initial:
                self._lengths.append((patch, len(value)))

    def enter(self) -> None:
        """Note the lengths of the test's containers that are in the place of a module's own."""
        if self._lengths:
            self._lengths = [(patch, len(patch.value)) for patch, _ in self._lengths]

    def leave(self) -> None:
        """Note those that this start has changed."""
        for patch, length in self._lengths:
            if len(patch.value) != length:
                self._sharing.survives(f"{patch}, because it is an object of the test", patch.module)
