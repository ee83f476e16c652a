"""Runs one simulated test in a process of its own: a fork of the `template`, or else a fresh Python (`interpreter`).

The new process is pytest with the plugin `inner`. To the session it must look as if the test had run in its own process.

A test gets a fresh Python in these cases, and `NOT_FORKED` gives the reason in the last three:

* The system is not Linux, the test is a method of a `unittest.TestCase`, or pytest runs with `--sim-fresh` or
  `--sim-doublecheck`.
* A `conftest.py` or a plugin replaces a module, a class or a function that the template has imported, such as
  `sqlite3`, or disables its loggers, as `dictConfig` does by default.
* A `conftest.py` has one of the hooks `pytest_runtest_call`, `_teardown`, `_logfinish` and `_protocol`.
* A thread, a debugger or a coverage tool starts with each Python process.
* The template cannot import a module of the setting `sim_preload`, or that module starts a thread.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import warnings
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Final

import pytest

from tautolog.testing import terminal
from tautolog.testing.simulation import interpreter, measuring, wide_fixtures
from tautolog.testing.simulation.exploring import Report
from tautolog.testing.simulation.inner import InnerOutcome, InnerTask, Notice, Question, Ready
from tautolog.testing.simulation.sim_options import PRELOAD
from tautolog.testing.simulation.template import handle
from tautolog.testing.simulation.wide_fixtures import Answer, Way

TEARDOWN_SECONDS: Final = 10
"""The time in which an interrupted process can tear its fixtures down."""
MOVED: Final = (
    "the fixture {} was torn down and set up again for this simulated test, which runs in another process. "
    "It would be set up only once if it patched nothing, and if pickle could copy its value"
)
ALREADY_IMPORTED: Final = "ignore:Module already imported so cannot be rewritten"
"""pytest warns that the template has imported Tautolog before it. The session has its own warnings of this kind."""
NOT_FORKED: Final = "This test took longer to start, because it could not be forked from the template process:\n{}"
NOT_PRELOADED: Final = "the setting {} has no effect, because this test could not be forked from the template:\n{}"


def check(config: pytest.Config, place: str, request: pytest.FixtureRequest | None) -> Report:
    """Run the test with this node id. With `--sim-doublecheck`, run it twice and compare the runs.

    Without a `request`, the new process sets up all fixtures by itself.
    """
    __tracebackhide__ = True
    outcome = _run(config, place, request)
    report = _conclude(outcome, request)
    if config.option.sim_doublecheck and not report.failure:
        again = _run(config, place, request).report or Report()
        different = [seed for seed, digest in report.digests.items() if again.digests.get(seed) != digest]
        if different:
            report.failure = (
                f"The same seed gave two different runs. This happened with the seeds {', '.join(different)}."
            )
    return report


def _conclude(outcome: InnerOutcome, request: pytest.FixtureRequest | None) -> Report:
    """Let all that has happened in the new process happen to this test."""
    __tracebackhide__ = True
    sys.stdout.write(outcome.output)
    if request is not None:
        request.node.user_properties += outcome.properties
        for arguments in outcome.xfail_marks:
            request.applymarker(pytest.mark.xfail(**arguments))
        for category, text, file, line in outcome.warnings:
            kind = type(category, (Warning,), {})
            _record_warning(request.config, request.node.nodeid, warnings.WarningMessage(kind(text), kind, file, line))
    report = outcome.report or Report()
    report.failure = "\n\n".join(filter(None, [report.failure, *outcome.failures]))
    if not report.failure and outcome.xfailed is not None:
        pytest.xfail(outcome.xfailed)
    if outcome.skipped is not None:
        report.skipped = outcome.skipped
    return report


def _warn_of_test(config: pytest.Config, place: str, request: pytest.FixtureRequest | None, text: str) -> None:
    """Add a warning with the name and the line of the test."""
    line = (request.node.location[1] or 0) + 1 if request else 0
    message = warnings.WarningMessage(
        UserWarning(text), UserWarning, str(config.rootpath / place.partition("::")[0]), line
    )
    _record_warning(config, request.node.nodeid if request else place, message)


def _record_warning(config: pytest.Config, nodeid: str, message: warnings.WarningMessage) -> None:
    """Add a warning to the summary. `warnings.warn` would apply the filters, and could let a correct test fail."""
    config.hook.pytest_warning_recorded.call_historic(
        kwargs={"warning_message": message, "when": "runtest", "nodeid": nodeid, "location": None}
    )


def _run(config: pytest.Config, place: str, request: pytest.FixtureRequest | None) -> InnerOutcome:
    __tracebackhide__ = True
    # Without a request, as with unittest, the session has set up the fixtures, whose teardown would see the template.
    if request is not None and (template := _template(config)):
        hook = handle.hook_after(request.node)
        if hook is None and template.refusal is None:
            outcome, is_ready = _run_process(config, place, request, template)
            if is_ready:
                return outcome
            template.refusal = "\n".join(outcome.failures)
            template.stop()
        reason = template.refusal if hook is None else f"a conftest.py has the hook {hook}"
        request.node.add_report_section("call", "simulator", NOT_FORKED.format(reason))
        if config.getini(PRELOAD):
            _warn_of_test(config, place, request, NOT_PRELOADED.format(PRELOAD, reason))
    return _run_process(config, place, request, None)[0]


def _template(config: pytest.Config) -> handle.Template | None:
    """Two forks have the same addresses on any system, so `--sim-doublecheck` would find less in them."""
    if config.option.sim_fresh or config.option.sim_doublecheck or not handle.is_supported():
        return None
    template: handle.Template | None = config.pluginmanager.get_plugin(handle.NAME)
    if template is None:
        template = handle.Template(config.invocation_params.dir, config.getini(PRELOAD))
        config.pluginmanager.register(template, handle.NAME)
    return template


def _run_process(
    config: pytest.Config, place: str, request: pytest.FixtureRequest | None, template: handle.Template | None
) -> tuple[InnerOutcome, bool]:
    """Return the outcome, and whether the process became ready for the test. If not, it has set up no fixture."""
    __tracebackhide__ = True
    outcome = InnerOutcome()
    ours, theirs = Pipe()
    with ours, theirs, tempfile.TemporaryDirectory() as name, Path(name, "output").open("w+b") as output:
        folder = Path(name)
        has_tmp_path = request is not None and config.pluginmanager.has_plugin("tmpdir")
        basetemp = request.getfixturevalue("tmp_path_factory").mktemp("simulated") if request and has_tmp_path else None
        process = _start(config, template, report=theirs.fileno(), output=output.fileno())
        theirs.close()
        try:
            with contextlib.suppress(ConnectionError):  # it has ended already
                ours.send(InnerTask(place, str(basetemp or folder / "tmp"), measuring.settings(folder)))
            is_ready = isinstance(_receive(ours), Ready)
            while isinstance(message := _receive(ours), Question | Notice):
                if isinstance(message, Notice):
                    terminal.say(config, f"{place}: {message.text}")
                else:
                    ours.send(_answer(request, message))
            if isinstance(message, InnerOutcome):
                outcome = message
            process.wait()
        finally:
            _end(process)
        measuring.add(folder, config.invocation_params.dir)
        if not outcome.has_verdict:
            output.seek(0)
            text = output.read().decode(errors="replace")
            code = "" if process.returncode is None else f" with exit code {process.returncode}"
            outcome.failures.append(f"The process of the simulation ended{code}:\n{text}")
    return outcome, is_ready


def _start(
    config: pytest.Config, template: handle.Template | None, *, report: int, output: int
) -> subprocess.Popen[bytes] | handle.Fork:
    if template is not None:
        return template.fork(_arguments(config), report=report, output=output)
    arguments = ["-m", "pytest", f"--sim-report={report}", *_arguments(config)]
    folder = config.invocation_params.dir
    return interpreter.start(arguments, folder, interpreter.environment(), descriptor=report, output=output)


def _receive(connection: Connection) -> Ready | Question | Notice | InnerOutcome | None:
    try:
        message: Ready | Question | Notice | InnerOutcome = connection.recv()
    except (EOFError, ConnectionError):
        return None
    return message


def _answer(request: pytest.FixtureRequest | None, question: Question) -> Answer:
    __tracebackhide__ = True
    if request is None:
        return Answer(Way.AGAIN)
    fixtures = request.config.pluginmanager.get_plugin(wide_fixtures.NAME)
    assert isinstance(fixtures, wide_fixtures.WideFixtures)
    answer, was_in_use = fixtures.answer(request, question.key, can_copy=question.can_copy)
    if was_in_use and question.key[0] != wide_fixtures.DJANGO:  # each test empties that database anyway
        _warn_of_test(request.config, request.node.nodeid, request, MOVED.format(question.key[0]))
    return answer


def _end(process: subprocess.Popen[bytes] | handle.Fork) -> None:
    """End the process if it still runs, as after a timeout or the error of a fixture."""
    process.send_signal(signal.SIGINT)
    try:
        process.wait(TEARDOWN_SECONDS)
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGKILL)
        process.wait()


def _arguments(config: pytest.Config) -> list[str]:
    """The arguments of this session. `inner` changes most options, but pytest acts on these before any plugin can."""
    arguments = list(map(str, config.invocation_params.args))
    added = ["-W", ALREADY_IMPORTED]
    if hasattr(config.option, "capture"):
        added.append("--capture=fd")  # the output goes to this session, which shows it or not
    if hasattr(config.option, "no_cov"):
        added.append("--no-cov")  # pytest-cov would erase the data of the session
    if getattr(config.option, "debug", None):
        added.append(f"--debug={os.devnull}")
    at = arguments.index("--") if "--" in arguments else len(arguments)
    return [*arguments[:at], *added, *arguments[at:]]
