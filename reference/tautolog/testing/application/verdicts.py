"""The verdict on a whole history, for either check. It is the verdict that the test has given when it recorded that history."""

from __future__ import annotations

from tautolog.testing.application import evidence
from tautolog.testing.application.check import NotProcessed, Unfinished
from tautolog.testing.application.equality import replay
from tautolog.testing.application.history import History
from tautolog.testing.application.ids import rules


def verdict(history: History) -> NotProcessed | None:
    """Return the failure, or None if the history holds."""
    failure = rules.verdict(history) if history.settings.view is None else replay.verdict(history)
    if failure is None and (reason := evidence.lacking(history)):
        return Unfinished(reason)
    return failure
