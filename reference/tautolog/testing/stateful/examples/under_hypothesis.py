"""What a `Cluster` tells a test of Hypothesis. It also works without Hypothesis, so this module never imports that."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Final, TypeVar, cast

from tautolog.invariants.model_reports import ModelReport
from tautolog.testing import terminal
from tautolog.testing.stateful.model.late_requests import FLAW

_Error = TypeVar("_Error", bound=Exception)
_DEFAULT_DEADLINE: Final = timedelta(milliseconds=200)
_ADVICE: Final = "; fail_on_known_flaws=True makes it a failure with its steps"
_failed_tests: Final[list[object]] = []
"""The running test of Hypothesis, from its first failure until its last run."""


def _running_hypothesis() -> Any:
    """The package, if it is running an example."""
    hypothesis = sys.modules.get("hypothesis")
    return hypothesis if hypothesis is not None and hypothesis.currently_in_test_context() else None


def deadline_problem() -> str:
    """Why the settings of the running test would fail a healthy example, or an empty text."""
    hypothesis = _running_hypothesis()
    if hypothesis is None or (hypothesis.settings().deadline or timedelta.max) > _DEFAULT_DEADLINE:
        return ""
    return "these settings have Hypothesis's deadline, which is too short for a cluster: add deadline=None to settings(...)"


def shrinks() -> bool:
    """Whether the running test wants its failures shrunk."""
    hypothesis = _running_hypothesis()
    return hypothesis is not None and hypothesis.Phase.shrink in hypothesis.settings().phases


def will_run_again() -> bool:
    """Whether Hypothesis will shrink a failure of this example, and report only its last run."""
    return shrinks() and not _running_hypothesis().control.current_build_context().is_final


def note_failure() -> None:
    """Remember that the running test has failed, for `may_hide_a_failure`."""
    _failed_tests[:] = [_running_test()] if will_run_again() else []


def may_hide_a_failure(error: BaseException) -> bool:
    """Whether Hypothesis cuts an example off with this error, and the test could still pass.

    After a failure, it cuts off many attempts to shrink. A finding in one of those would only end the shrinking.
    """
    hypothesis = _running_hypothesis()
    is_cut_off = hypothesis is not None and isinstance(error, hypothesis.errors.StopTest)
    return is_cut_off and not any(test is _running_test() for test in _failed_tests)


def _running_test() -> object:
    """Older versions of Hypothesis do not name the test, so its settings stand for it."""
    hypothesis = _running_hypothesis()
    return getattr(hypothesis.control.current_build_context(), "wrapped_test", hypothesis.settings.default)


def stop_tracing() -> None:
    """End the line tracing of `Phase.explain` for this example, because it makes each attempt to shrink several times slower.

    Debuggers and coverage tools keep their tracers. Newer versions of Hypothesis need this only on Python 3.11: with `sys.monitoring`,
    they see each line only once, and no longer have the tool `scrutineer`.
    """
    if (getattr(sys.gettrace(), "__module__", None) or "").startswith("hypothesis."):
        sys.settrace(None)
    if monitoring := getattr(sys, "monitoring", None):  # since Python 3.12
        for tool in range(monitoring.OPTIMIZER_ID):
            if monitoring.get_tool(tool) == "scrutineer":
                monitoring.set_events(tool, monitoring.events.NO_EVENTS)


def ending_the_search(error: _Error) -> _Error:
    """The error without the frames of the event loop. Under Hypothesis it is also a failed health check.

    Hypothesis does not shrink that, and reports it even from an example that it has cut off.
    """
    _failed_tests.clear()
    if (hypothesis := _running_hypothesis()) is None or isinstance(error, hypothesis.errors.FailedHealthCheck):
        return error.with_traceback(None)
    kind = type(error)
    both = type(kind.__name__, (kind, hypothesis.errors.FailedHealthCheck), {"__module__": kind.__module__})
    fatal = both(*error.args)
    for note in getattr(error, "__notes__", ()):
        fatal.add_note(note)
    return cast("_Error", fatal)


def record_statistics(counts: Mapping[str, int], known_flaw: str | None, models: Mapping[str, ModelReport]) -> None:
    """For `--hypothesis-show-statistics`, which counts the examples with equal texts. So each count is rounded to a range."""
    if (hypothesis := _running_hypothesis()) is not None:
        terminal.count_work({"examples": 1, **counts})
        amounts = dict(counts)
        for model, report in models.items():
            amounts[f"steps that the model {model} has checked"] = report.checked
            if report.ended:
                hypothesis.event(f"a trace of the model {model} has ended early, because {report.ended}")
            for reason, count in report.unchecked.items():
                amounts[f"steps that the model {model} has not checked, because {reason}"] = count
        for name, count in amounts.items():
            least = 10 ** (len(str(count)) - 1)
            hypothesis.event(name, f"{least} to {10 * least - 1}" if count else "none")
        if known_flaw is not None:
            hypothesis.event(FLAW)


def warn_of_known_flaw(finding: str) -> None:
    """A search can meet the flaw in many examples, whose details would only fill the report."""
    if _running_hypothesis() is None:
        warnings.warn(finding + _ADVICE, stacklevel=3)
    else:
        warn_without_failing(f"an example has met {FLAW}{_ADVICE}")


def warn_without_failing(text: str) -> None:
    """Warn, but raise nothing where warnings are errors."""
    try:
        warnings.warn(text, stacklevel=1)
    except UserWarning as warning:
        warnings.showwarning(warning, UserWarning, __file__, 0)
