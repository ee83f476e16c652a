"""Runs the user's own invariants, such as "paid orders hold their stock", when the service has finished a run.

An invariant is a line for the shell. It is broken if it fails, or if it prints anything. The second rule is for a query
such as `psql -Atc "SELECT id FROM orders WHERE paid AND NOT held"`, which exits with 0 whatever it finds, and would
otherwise always hold. A line that also prints without any fault gets no verdict, because its output may only say "ok".

An empty line counts, because psql prints a NULL that way. A line that only reports an error gets no verdict either: a
pipe hides the exit code of a query, and psql exits with 0 after an error in its standard input.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tautolog.testing.application.check import Interrupted
from tautolog.testing.application.history import InvariantFailed
from tautolog.testing.application.real import Monitor
from tautolog.testing.application.shell import CommandFailed, Shell
from tautolog.testing.application.verdicts import broken_invariant

RETRY_S: Final = 0.5
OUTPUT_LINES: Final = 20
NOT_STARTED: Final = (126, 127)
"""The exit codes with which the shell says that it could not run a command."""
ERROR: Final = re.compile(r"\b(error|fatal|not found|traceback)\b", re.IGNORECASE)


class _HiddenError(CommandFailed):
    """A line has reported an error, although its exit code is 0."""


class Invariants:
    """The `lines` of one test. A later stage of the service may lag, so a line has `timeout_s` to come true."""

    def __init__(self, lines: Sequence[str], shell: Shell, timeout_s: float) -> None:
        names = [f"invariant {number}" for number in range(1, len(lines) + 1)] if lines[1:] else ["the invariant"]
        self._lines = dict(zip(names, lines, strict=False))
        self._shell = shell
        self._timeout_s = timeout_s

    def try_out(self, monitor: Monitor) -> None:
        """Give up early if a line cannot work. It may still fail, because the service may create its tables later."""
        __tracebackhide__ = True
        with suppress(_HiddenError):
            _require_silence(self._first_failure(monitor, "the start"))

    def check(self, monitor: Monitor, run: str, *, has_faults: bool = True) -> None:
        """Raise `InvariantBroken` if a line fails until the timeout."""
        __tracebackhide__ = True
        deadline = monitor.now() + self._timeout_s
        while monitor.now() < deadline:
            with suppress(_HiddenError):
                if self._first_failure(monitor, run) is None:
                    return
            monitor.sleep(RETRY_S)
        failure = self._first_failure(monitor, run)
        if not has_faults:
            _require_silence(failure)
        if failure:
            monitor.record(failure)
            raise broken_invariant(failure)

    def _first_failure(self, monitor: Monitor, run: str) -> InvariantFailed | None:
        __tracebackhide__ = True
        for name, line in self._lines.items():
            monitor.deadline.stopwatch.wait_for(f"{name} to hold")
            exit_code, output, errors = self._shell.outcome(line, name, self._timeout_s)
            printed = [
                row if row.strip() else "(an empty line)" for row in output.decode(errors="replace").splitlines()
            ]
            complaints = errors.decode(errors="replace").strip().splitlines()[-OUTPUT_LINES:]
            if exit_code in NOT_STARTED:
                raise CommandFailed(f"{name} cannot be run: {' / '.join(complaints)}")
            if exit_code or printed:
                if len(printed) > 2 * OUTPUT_LINES:
                    printed[OUTPUT_LINES:-OUTPUT_LINES] = ["…"]
                return InvariantFailed(monitor.now(), name, run, exit_code, [*printed, *complaints])
            if ERROR.search(errors.decode(errors="replace")):
                raise _HiddenError(f"{name} cannot be run, although it exits with 0: {' / '.join(complaints)}")
        return None


def _require_silence(failure: InvariantFailed | None) -> None:
    __tracebackhide__ = True
    if failure is not None and not failure.exit_code:
        headline = (
            f"{failure.name} prints this before any fault, and its output counts as a counterexample. If it is none, "
            "silence the command, as with psql -At or >&2. If it is left from an earlier test, give a `reset`."
        )
        raise Interrupted("\n  ".join([headline, *failure.output]))
