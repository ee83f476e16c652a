"""The plugin of the pytest that `fresh` starts for one simulated test.

That pytest has the command line and the configuration of the first one, so the test sees each option of the project. But it is no session
of its own: it selects, distributes, repeats and reports nothing. It asks the first pytest for the fixtures of wider scopes, and sends it all
that happens.
"""

from __future__ import annotations

import gc
import os
import pickle
import warnings
from collections.abc import Generator
from multiprocessing.connection import Connection
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import attrs
import pytest

from tautolog.testing.simulation import django_database, measuring
from tautolog.testing.simulation.exploring import Report
from tautolog.testing.simulation.imports import ImportLog, namespace_of
from tautolog.testing.simulation.template import preloaded
from tautolog.testing.simulation.wide_fixtures import DJANGO, Answer, Way, key_of

NAME: Final = "tautolog-inner"
_SESSION_ONLY: Final[dict[str, Any]] = {
    **dict.fromkeys(("lf", "failedfirst", "newfirst", "cacheclear", "stepwise", "stepwise_skip", "stepwise_reset"), False),
    **dict.fromkeys(("usepdb", "trace", "doctestmodules", "looponfail", "distload", "json_report"), False),
    **dict.fromkeys(("xmlpath", "pastebin", "htmlpath", "report_log", "allure_report_dir", "numprocesses", "reruns"), None),
    "dist": "no", "tx": [], "log_file": os.devnull,
}  # fmt: skip
"""The options of pytest and of well-known plugins that concern the whole session, and the values that switch them off."""


@attrs.frozen
class InnerTask:
    """The first message to the new process."""

    place: str
    basetemp: str
    """pytest empties this folder when it starts, so it must not be that of the first process."""
    coverage: dict[str, Any] | None


@attrs.frozen
class Ready:
    """The first message of the new process. Up to here, the session can replace it with another process."""


@attrs.frozen
class Question:
    """The new process needs a fixture. The response is an `Answer`."""

    key: tuple[str, str]
    can_copy: bool = True
    """False if the last copy could not be loaded, or if the fixture needs another one that has moved to the new process."""


@attrs.frozen
class Notice:
    """The new process has text that the user must see before the test ends."""

    text: str


@attrs.define
class InnerOutcome:
    """The last message of the new process."""

    report: Report | None = None
    failures: list[str] = attrs.field(factory=list)
    """The errors outside of the seeds, such as those of fixtures."""
    skipped: str | None = None
    xfailed: str | None = None
    xfail_marks: list[dict[str, Any]] = attrs.field(factory=list)
    """The arguments of the `xfail` marks that fixtures have added."""
    output: str = ""
    warnings: list[tuple[str, str, str, int]] = attrs.field(factory=list)
    """The name of the category, the text, the file and the line."""
    properties: list[tuple[str, object]] = attrs.field(factory=list)

    @property
    def has_verdict(self) -> bool:
        """Whether the test has run, or something has said why not."""
        return bool(self.failures) or any(one is not None for one in (self.report, self.skipped, self.xfailed))


class Inner:
    """Runs the test of a `InnerTask`."""

    def __init__(self, config: pytest.Config) -> None:
        if replaced := preloaded.replaced():
            raise pytest.UsageError(f"a conftest.py or a plugin changes {', '.join(replaced[:3])}")
        self._connection = Connection(int(config.option.sim_report))
        os.set_inheritable(self._connection.fileno(), False)  # noqa: FBT003  # Python's signature
        self._task: InnerTask = self._connection.recv()
        self._connection.send(Ready())
        self._moved: set[str] = set()
        file = Path(os.path.normpath(config.rootpath / self._task.place.partition("::")[0]))
        self._way_to_test = {file, *file.parents, *(folder / "__init__.py" for folder in file.parents)}
        self.outcome = InnerOutcome()
        self.imports = ImportLog()
        self.imports.install()
        options = vars(config.option)
        options.update({name: value for name, value in _SESSION_ONLY.items() if name in options})
        options["basetemp"] = self._task.basetemp

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Collect only this test."""
        session.config.args = [str(session.config.rootpath / self._task.place)]

    @pytest.hookimpl(tryfirst=True)
    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """On its way to the test, pytest would make a node for each entry of each folder, and then drop it."""
        return None if collection_path in self._way_to_test else True

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None, Any, None]:
        """The first pytest has selected the test. A plugin that splits a session among machines would now select again."""
        collected = list(items)
        yield
        items[:] = collected

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, Any, None]:
        """Run the test, and send the outcome."""
        marks = [list(item.own_markers) for item in session.items]
        with measuring.measured(self._task.coverage):
            yield
        for item, before in zip(session.items, marks, strict=True):
            added = [mark for mark in item.own_markers[len(before) :] if mark.name == "xfail"]
            self.outcome.xfail_marks += [
                {"condition": all(mark.args), **mark.kwargs, "reason": mark.kwargs.get("reason", ""), "raises": None}
                for mark in added
            ]
            self.outcome.properties += [
                (name, value if type(value) in {int, float, bool} else str(value))
                for name, value in item.user_properties
            ]
        self._connection.send(self.outcome)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """End quickly, because the first pytest waits."""
        if hypothesis := session.config.pluginmanager.get_plugin("hypothesispytest"):
            session.config.pluginmanager.unregister(
                hypothesis
            )  # it imports its library for a summary that nobody reads
        gc.collect()
        gc.freeze()  # pytest and Python would search the same objects several times more

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Note the `conftest.py` of each folder of the test."""
        plugins = [plugin for _, plugin in item.config.pluginmanager.list_name_plugin() if type(plugin) is ModuleType]
        files = {folder / "conftest.py" for folder in item.path.parents}
        self.imports.conftests = [
            vars(plugin) for plugin in plugins if Path(vars(plugin).get("__file__") or "") in files
        ]

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: Any) -> object:
        """Take a fixture of a wider scope from the first pytest, if it can be copied."""
        self.imports.fixtures[fixturedef.argname] = namespace_of(fixturedef.func), tuple(fixturedef.argnames)
        if fixturedef.argname == DJANGO:
            django_database.remember_names()
        if fixturedef.scope == "function":
            return None
        needs_moved = not self._moved.isdisjoint(fixturedef.argnames)
        answer = self._ask(Question(key_of(fixturedef), can_copy=not needs_moved))
        if answer.way is Way.COPIED:
            try:
                value = pickle.loads(answer.pickled)  # noqa: S301  # from the process that has started this one
            except Exception:  # noqa: BLE001  # the value decides what it raises
                answer = self._ask(Question(key_of(fixturedef), can_copy=False))
            else:
                for name, text in answer.environment.items():
                    os.environ.pop(name, None) if text is None else os.environ.update({name: text})
                fixturedef.cached_result = value, fixturedef.cache_key(request), None  # as pytest's own hook does
                return True if value is None else value  # None would call the next hook; pytest uses the cache
        if needs_moved or answer.way is Way.MOVED:
            self._moved.add(fixturedef.argname)
        return None

    def say(self, text: str) -> None:
        """Let the session show a text at once."""
        self._connection.send(Notice(text))

    def _ask(self, question: Question) -> Answer:
        self._connection.send(question)
        answer: Answer = self._connection.recv()
        return answer

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: Any) -> Generator[None, Any, None]:
        """Keep the exceptions themselves, because the first pytest applies the marker `xfail`."""
        report = (yield).get_result()
        self.outcome.output = "".join(text for _, text in report.sections)
        if call.excinfo is None:
            return
        error = call.excinfo.value
        if isinstance(error, pytest.skip.Exception):
            self.outcome.skipped = str(error)
        elif isinstance(error, pytest.xfail.Exception):
            self.outcome.xfailed = str(error)
        else:
            self.outcome.failures.append(f"Error in the {call.when} of the test:\n{item.repr_failure(call.excinfo)}")

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage, when: str) -> None:
        """The first pytest has its own warnings of the configuration and the collection."""
        if when == "runtest":
            one = warning_message
            self.outcome.warnings.append((one.category.__name__, str(one.message), one.filename, one.lineno))
