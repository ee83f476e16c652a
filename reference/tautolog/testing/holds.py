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
from tautolog_checkers.report.text import abridged

EXAMPLES: Final = 3
"""How many anomalies of each class the message has."""


def assert_holds(history: Iterable[Event | Mapping[str, Any]], rules: str | None = None) -> None:
    """Check a history, and raise `AssertionError` if it violates one of Kafka's guarantees.

    This checks Kafka and the producer settings: each acknowledged record must appear in its partition exactly once, at its offset, and
    consumers must get the records in order. It does not know what the application did with them: `Kafka.assert_processed` checks that.

    The error message names the guarantee, the records, and an HTML timeline. An empty history also raises, because it proves nothing.

    Args:
        history: what `kafka.history()` returned, or events with the fields of a JSON line.
        rules: which anomalies are forbidden, as for `tautolog check --rules`.

    """
    __tracebackhide__ = True
    events = as_history(history)
    verdict = check_history(events, rules)
    if verdict.holds:
        return
    path = getattr(history, "path", None) or Path(tempfile.mkdtemp(prefix="tautolog-")) / "history.jsonl"
    write_jsonl(events, path)
    picture = path.with_suffix(".html")
    write_page(picture, events, verdict, path.stem)
    raise AssertionError("\n".join([*explain(verdict), f"picture: {picture}"]))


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
