"""The verdict on a whole history, for either check. It is the verdict that the test has given when it recorded that history."""

from __future__ import annotations

from tautolog.testing.application import evidence
from tautolog.testing.application.check import InvariantBroken, NotProcessed, Unfinished
from tautolog.testing.application.equality import replay
from tautolog.testing.application.history import History, InvariantFailed
from tautolog.testing.application.ids import rules


def broken_invariant(entry: InvariantFailed) -> InvariantBroken:
    """Word the failure of a user's invariant."""
    how = f"ends with exit code {entry.exit_code}" if entry.exit_code else "prints a counterexample"
    headline = f"{entry.name} is broken at the end of {entry.run}: its command {how}"
    return InvariantBroken("\n  ".join([headline, *entry.output]))


def verdict(history: History) -> NotProcessed | None:
    """Return the failure, or None if the history holds."""
    for entry in history.entries:
        if isinstance(entry, InvariantFailed):  # the test has ended there
            return broken_invariant(entry)
    failure = rules.verdict(history) if history.settings.view is None else replay.verdict(history)
    if failure is None and (reason := evidence.lacking(history)):
        return Unfinished(reason)
    return failure
