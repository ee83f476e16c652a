"""Turns the argument of `Host.run` into a function that each start of the host calls, with its own modules and the test's patches."""

from __future__ import annotations

import importlib.util
import os
import pkgutil
import runpy
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from io import FileIO
from pathlib import Path
from typing import Any, Final

import attrs

from tautolog.testing.application.check import BLIND_SPOTS
from tautolog.testing.simulation.crossing import Crossing, received
from tautolog.testing.simulation.imports import ImportLog, ModuleCopies, Namespace, is_among
from tautolog.testing.simulation.patches import Applied, Patches, list_patchers, mocks, unreadable_tools
from tautolog.testing.simulation.runtime import loading
from tautolog.testing.simulation.runtime.application import Launch
from tautolog.testing.simulation.runtime.folder import Folder
from tautolog.testing.simulation.runtime.libraries import library_of
from tautolog.testing.simulation.runtime.modules import ModuleKind, Modules, Start, names_of
from tautolog.testing.simulation.runtime.threads import running
from tautolog.testing.simulation.sharing import Sharing
from tautolog.testing.simulation.source import Usage, names_read_by, source_of
from tautolog.testing.simulation.variables import Variables

ACCEPT: Final = f"If no assertion depends on that, write @simulated(allow={BLIND_SPOTS!r})."
_MOCK_CALL: Final = "_execute_mock_call"
"""The method that gives a mock's result. Only it is the same for a plain and an `async` call."""
_OUTPUT_FIXTURES: Final = frozenset({"capsys", "capsysbinary", "capteesys", "capfd", "capfdbinary"})
"""The fixtures that patch the standard output, which each seed replaces again."""
_COMPILED_COPIES: Final = "compiled-copies"
"""The file of a seed that lists the compiled libraries which its hosts have loaded again. It outlasts a crash of the run's process."""


@attrs.frozen
class Prepared:
    """What all runs of a test have in common."""

    function: Callable[..., object]
    source: Usage
    modules: Modules
    """Each run changes it only in its own process."""
    patchers: Sequence[Any]
    imports: ImportLog
    unreadable_tools: Sequence[str]


def prepare(test: Callable[..., object], imports: ImportLog) -> Prepared:
    """Look at a test once, after its fixtures have run."""
    source = source_of(test, imports.conftests)
    return Prepared(test, source, Modules(Path.cwd(), source.files), list_patchers(), imports, unreadable_tools())


def notes_of_crash(place: Path) -> list[str]:
    """What may explain why the process of the run in this folder has ended without a result."""
    file = place / _COMPILED_COPIES
    names = list(dict.fromkeys(file.read_text(encoding="utf-8").split())) if file.exists() else []
    note = (
        f"A host had loaded a second copy of the compiled code of {', '.join(names)}, and some libraries crash then. "
        f"To give all processes one copy, write @simulated(shared={names})."
    )
    return [note] if names else []


class _Guest:
    """The functions, objects and patches of the test in one start of a host."""

    def __init__(
        self, modules: Modules, sharing: Sharing, patches: Patches, start: Start, given: dict[int, Any]
    ) -> None:
        self.crossing = Crossing(modules, sharing, patches.is_value, given)
        self.applied = Applied(patches, start, self.crossing, sharing)
        self._modules = modules
        self._start = start
        self.crossing.may_import = self._may_import
        start.on_import = self.follow
        self.applied.adopt()

    def _may_import(self, name: str) -> bool:
        """Not inside an import of the same kind, because another order could break a cycle among them."""
        running_kinds = {self._modules.kind(one) for one in self._start.importing}
        return running.thread is not None and running_kinds.isdisjoint({ModuleKind.LIBRARY, self._modules.kind(name)})

    def follow(self) -> None:
        self.applied.follow()
        self.crossing.resolve()

    def enter(self) -> None:
        self.crossing.enter(has_imports=self._start.imported > 0)
        self.applied.enter()
        if self.applied.is_behind:
            self.follow()

    def leave(self) -> None:
        self.applied.leave()
        self.crossing.leave(has_imports=self._start.imported > 0)


class _MainName(str):
    """The `__name__` of a script. The import of a script never ends, so its patches are applied at `if __name__ == "__main__"`."""

    __slots__ = ("on_compared",)
    on_compared: Callable[[], None]
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        caller = sys._getframe(1)  # documented
        if caller.f_code.co_name == "<module>" and caller.f_globals.get("__name__") is self:
            self.on_compared()
        return str.__eq__(self, other)


class Launcher:
    """Prepares the programs of one run. `shared` and `separate` are the modules that the test names."""

    def __init__(
        self,
        prepared: Prepared,
        shared: Sequence[str],
        separate: Sequence[str],
        folder: Folder,
        on_effect: Callable[[str, str], None],
    ) -> None:
        self.folder = folder
        self.modules = prepared.modules
        self.modules.sort_loaded()
        self._sharing = Sharing(self.modules, prepared.source, shared, separate)
        self._patches = Patches(self.modules, prepared.source, self._sharing, prepared.patchers)
        self._prepared = prepared
        self._separate = separate
        self._copies = ModuleCopies(self.modules, prepared.imports, prepared.function)
        self._on_effect = on_effect
        self._guests: dict[Start | None, _Guest] = {}
        self._given: dict[int, Any] = {}

    def install(self) -> None:
        """Watch the imports, the patches and the mocks, for the rest of this process."""
        self.modules.install()
        self.modules.on_compiled_copy = self._note_compiled_copy
        self._prepared.imports.install()
        self._patches.install()
        for mock in mocks():
            self._watch_mocks(mock.CallableMixin, mock.AsyncMockMixin)

    def _note_compiled_copy(self, name: str) -> None:
        with FileIO(self.folder.path.with_name(_COMPILED_COPIES), "a") as file:  # `open` would be an effect of the host
            file.write(f"{library_of(name)}\n".encode())

    def _watch_mocks(self, plain: Any, awaited: Any) -> None:
        """A mock keeps the arguments of a host for the test, and gives it the results and the exceptions of the test."""
        call, call_awaited = getattr(plain, _MOCK_CALL), getattr(awaited, _MOCK_CALL)

        def take(value: Any) -> Any:
            guest = self._guests.get(self.modules.current)
            return value if guest is None else guest.crossing.take(value)

        def give(*values: Any) -> None:
            if guest := self._guests.get(self.modules.current):
                guest.crossing.give(values)

        def called(mock: Any, /, *arguments: Any, **options: Any) -> Any:
            give(arguments, options)
            try:
                return take(call(mock, *arguments, **options))
            except Exception as error:
                take(error)
                raise

        async def called_awaited(mock: Any, /, *arguments: Any, **options: Any) -> Any:
            give(arguments, options)
            try:
                return take(await call_awaited(mock, *arguments, **options))
            except Exception as error:
                take(error)
                raise

        setattr(plain, _MOCK_CALL, called)
        setattr(awaited, _MOCK_CALL, called_awaited)

    def launch(self, host: str, main: Any, arguments: tuple[Any, ...], env: Mapping[str, object]) -> Launch:
        """Describe how each start of a host begins. Call this in the test, while its modules are in place."""
        is_command = isinstance(main, str) and ":" not in main
        start = main
        if is_command and main.endswith(".py") and (self.folder.project / main).is_file():
            start = str(self.folder.project / main)  # its imports must find the modules that the test has
        program = self._by_name(start, arguments) if isinstance(main, str) else partial(self._call, main, arguments)
        self._sharing.begin()
        return Launch(
            program,
            self.modules,
            [main, *map(str, arguments)] if is_command else [host],
            {**os.environ, **{name: str(value) for name, value in env.items()}},
            str(Path.cwd()),
            partial(self._on_effect, host),
            self._new_guest,
            self._patches.update,
        )

    def _new_guest(self, start: Start) -> _Guest:
        guest = self._guests[start] = _Guest(self.modules, self._sharing, self._patches, start, self._given)
        return guest

    def _call(self, function: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        """The program `function(*arguments)`, with the objects of the test."""
        return self._guests[self.modules.current].crossing.take(partial(function, *arguments))()

    def _by_name(self, name: str, arguments: tuple[Any, ...]) -> Callable[[], Any]:
        """The program `package.module:function`, `package.module` as for `python -m`, or `script.py`."""
        if name.endswith(".py"):
            script = Path(name).resolve()
            if not script.is_file():
                raise ValueError(f"there is no file {name}")
            sys.path.insert(0, str(script.parent))
            return partial(self._run_main, partial(runpy.run_path, str(script)), str(script))
        module = name.partition(":")[0]
        package = module.partition(".")[0]
        if package not in sys.modules and not (package.isidentifier() and importlib.util.find_spec(package)):
            raise ValueError(
                f"there is no module {package!r}: expected 'package.module:function', a module or a .py file"
            )
        self.modules.add_program(module)
        if ":" not in name:
            return partial(self._run_main, partial(loading.run_module, name), name)

        def call() -> Any:
            crossing = self._guests[self.modules.current].crossing
            crossing.adopt(arguments)  # before the import, because they may need a library of the test
            function = pkgutil.resolve_name(name)
            if self.modules.kind(module) is ModuleKind.TEST:
                function = crossing.take(function)
            return function(*crossing.take(arguments))

        return call

    def _run_main(self, run: Callable[..., Any], name_or_file: str) -> None:
        guest, name = self._guests[self.modules.current], "__main__"
        same = [module for module in list(self.modules.of_test) if self._is_program(module, name_or_file)]
        self.modules.of_hosts |= dict.fromkeys(same)
        for patch in self._patches.active.values():
            if patch.module in same:
                self._patches.missed[patch] = 'the program has not reached an `if __name__ == "__main__"`'
                name = _MainName(name)
                name.on_compared = partial(self._patch_main, guest, patch.module)
        run(run_name=name)

    def _is_program(self, module: str, name_or_file: str) -> bool:
        """Whether a module of the test's process has the code of the main program."""
        names = names_of(self.modules.of_test[module])
        if not name_or_file.endswith(".py"):
            return "__path__" not in names and module.removesuffix(".__main__") == name_or_file
        file = str(names.get("__file__"))
        return file.rpartition("/")[2] == Path(name_or_file).name and os.path.realpath(file) == name_or_file

    @staticmethod
    def _patch_main(guest: _Guest, module: str) -> None:
        guest.applied.main = module
        guest.follow()

    def received(self, result: Any) -> Any:
        """The result of a program, with the classes of the caller."""
        return received(result, self.modules)

    def doubts(self, *, with_blind_spots: bool) -> list[str]:
        """What may make a test pass that should fail. Each sentence names the argument that settles it."""
        doubts = self._two_copies()
        if len(self._guests) > 1:  # with a single start, no program has seen the state of another
            doubts += self._sharing.doubts()
        if with_blind_spots:
            doubts += [f"{text} {ACCEPT}" for text in self._blind_spots()]
        return doubts

    def _blind_spots(self) -> list[str]:
        """What the test or a host cannot see."""
        missed = [f"A host has run without the patch of {patch}: {why}." for patch, why in self._patches.missed.items()]
        unreadable = [
            f"Tautolog cannot read the patches of {tool}, so they may not apply to the hosts. Give the hosts their settings with "
            "run(..., env=...), or name the patched modules in @simulated(shared=[...])."
            for tool in self._prepared.unreadable_tools
        ]
        files = [
            f"The run has two files {name}: that of this seed in world.folder, and that of the project, which an absolute path "
            "has reached. A change of one does not show in the other. Use a relative path, or one in world.folder."
            for name in self.folder.doubled()
        ]
        captures = [
            f"The fixture {name} captures nothing that the test or a host prints, "
            "because each seed has its own output. Use contextlib.redirect_stdout in the test, or caplog."
            for name in self._prepared.imports.fixtures
            if name in _OUTPUT_FIXTURES
        ]
        return [*missed, *self._patches.unreached(), *unreadable, *captures, *files]

    def _two_copies(self) -> list[str]:
        variables = Variables(self.modules)
        copies = self._copies.of_test(self._separate)
        names = [name for name, importers in copies.items() if self._uses_variables(name, importers, variables)]
        if not names:
            return []
        scripts = [name for name in names if self.modules.of_hosts[name] is None]
        hint = f" A main program is never shared, so also start it as run('{scripts[0]}:FUNCTION')." if scripts else ""
        text = (
            f"The test and its hosts have separate copies of {', '.join(names)}. The test's copy shows nothing that a host "
            "does, and a host knows nothing of what the test has registered in it, so the test may pass although it should fail. "
            f"For one copy, which no kill resets, write @simulated(shared={names}).{hint} "
            f"If separate copies are meant, write @simulated(separate={names})."
        )
        return [text]

    def _uses_variables(self, module: str, importers: list[Namespace | None], variables: Variables) -> bool:
        """Whether the test may depend on the state of its own copy of a module."""
        source = self._prepared.source
        hooks = [name for name in source.registering if is_among(name, [module]) and not is_among(name, self._separate)]
        if hooks and self.modules.kind(module) is ModuleKind.LIBRARY:  # `variables` does not search a library
            return True
        used = list(source.used)
        for importer in importers:
            if importer is None:
                return True
            if importer.get("__file__") not in source.files:
                used += names_read_by(importer)
        wanted = [name for name in used if is_among(name, [module]) and not is_among(name, self._separate)]
        return any(map(variables.may_differ, dict.fromkeys(wanted)))

    def notes(self, *, restarted: bool) -> list[str]:
        """What may explain a failure that is no bug of the application."""
        notes = self._two_copies() + self._blind_spots()
        for name, error in self.modules.failed_copies.items():
            whole = library_of(name) if self.modules.kind(name) is ModuleKind.LIBRARY else name
            notes.append(
                f"A host could not import a second copy of {name} ({type(error).__name__}: {error}). If it can be imported "
                f"only once in a process, write @simulated(shared=[{whole!r}])."
            )
        if restarted and self.modules.shared:
            notes.append(
                f"The test shares {', '.join(self.modules.shared)} with the hosts, so a kill keeps their variables."
            )
        if elsewhere := list(self.folder.written_elsewhere)[:3]:
            notes.append(
                f"All seeds write to {', '.join(elsewhere)}. Only the files in world.folder belong to one seed."
            )
        return notes
