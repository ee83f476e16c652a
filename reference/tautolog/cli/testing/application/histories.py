"""The part of `tautolog check` that gives the verdict on a history of `tautolog test` again."""

from __future__ import annotations

import time
from pathlib import Path

from tautolog.cli.errors import Usage
from tautolog.history.consumption import Event
from tautolog.testing.application import history_file
from tautolog.testing.application.check import Unfinished
from tautolog.testing.application.story import tell_run
from tautolog.testing.application.verdicts import verdict
from tautolog_checkers.files import Checked, Options
from tautolog_checkers.verdict import Outcome, Verdict
from tautolog_files import UnreadableError


def check(file: Path, options: Options, page: Path | None = None) -> Checked:
    """Return the verdict, whose reason is the whole report. A `page` gets its timeline."""
    if options != Options():
        raise Usage(f"{file} is a history of `tautolog test`, which has its own rules: give only --json or --html")
    began = time.perf_counter()
    try:
        history = history_file.read(file)
    except UnreadableError as error:
        raise Usage(str(error)) from None
    load_s = time.perf_counter() - began
    try:
        failure = verdict(history)
    except ValueError as error:  # such as an ignored field that no result has
        raise Usage(f"{file}: {error}") from None
    outcome = (
        Outcome.HOLDS if failure is None else Outcome.UNKNOWN if isinstance(failure, Unfinished) else Outcome.VIOLATED
    )
    reason = str(failure or "the history shows no failure")
    if page is not None:
        events = [entry for entry in history.entries if isinstance(entry, Event)]
        story = (failure and failure.story) or tell_run(reason.partition("\n")[0], file.name, events)
        try:
            page.write_text(story.picture(), encoding="utf-8")
        except OSError as error:
            raise Usage(f"{page}: {error.strerror}") from None
    found = Verdict(outcome=outcome, reason=reason, model=history_file.FORMAT, operations=len(history.entries))
    return Checked(file=str(file), verdict=found, load_seconds=load_s)
