"""`assert_holds`: an assertion that the checkers decide."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from tautolog_checkers import Verdict, check_history
from tautolog_checkers.guarantees import broken_guarantee
from tautolog_checkers.history.events import Event, as_history
from tautolog_checkers.history.jsonl import write_jsonl
from tautolog_checkers.report.page import write_page
from tautolog_checkers.report.text import abridged, remarks

EXAMPLES: Final = 3
"""How many anomalies of each class the message has."""


def assert_holds(
    history: Iterable[Event | Mapping[str, Any]],
    rules: str | None = None,
    *,
    partial: bool = False,
    ignore_times: bool = False,
) -> None:
    """Check a history, and raise `AssertionError` if it violates one of Kafka's guarantees.

    This checks Kafka and the producer settings: each acknowledged record must appear in its partition exactly once, at its offset, and
    consumers must get the records in order. `Kafka.history()` does not know what the application did with them:
    `Kafka.assert_processed` checks that.

    The error message names the guarantee, the records, and an HTML timeline. A history that proves nothing also raises:
    one in which nothing has succeeded, or which lacks some clients.

    Args:
        history: what `kafka.history()` returned, or events with the fields of a JSON line.
        rules: which anomalies are forbidden, as for `tautolog check --rules`.
        partial: accept a history that lacks some clients or calls, and check the others.
        ignore_times: keep the order of the events, even if their times contradict it.

    """
    __tracebackhide__ = True
    events = as_history(history)
    is_incomplete = any(event.f == "incomplete" for event in events)
    if partial:
        events = events.with_events([event for event in events if event.f != "incomplete"])
    verdict = check_history(events, rules, ignore_times=ignore_times)
    if verdict.holds:
        return
    path = getattr(history, "path", None) or Path(tempfile.mkdtemp(prefix="tautolog-")) / "history.jsonl"
    write_jsonl(events, path)
    picture = path.with_suffix(".html")
    write_page(picture, events, verdict, path.stem)
    lines = explain(verdict) + remarks(verdict)
    if is_incomplete and not partial and verdict.cause is None:
        lines.append("to check only what is recorded, pass partial=True")
    raise AssertionError("\n".join([*lines, f"picture: {picture}"]))


def explain(verdict: Verdict) -> list[str]:
    """Say which guarantee is broken, and which records show it."""
    guarantee = broken_guarantee(verdict)
    if guarantee is None:
        return [f"the history is inconclusive: {verdict.reason}"]
    lines = [f"broken guarantee: {guarantee}"]
    for name in verdict.forbidden:
        lines.append(f"{name}: {verdict.anomalies[name]}")
        lines += [f"  {abridged(anomaly.text)}" for anomaly in verdict.examples[name][:EXAMPLES]]
    return lines
