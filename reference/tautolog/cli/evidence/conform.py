"""`tautolog conform`: checks whether a recorded trace is a behaviour of a model."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import option_types, printing, saved_files
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED, Usage
from tautolog.cli.evidence.models import Warnings, check_frame, load_model, sentences, shipped_model, strict_option
from tautolog.cli.printing import count

if TYPE_CHECKING:
    from tautolog_modelcheck.conform.trace_file import Recording
    from tautolog_spec.language import Model


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("trace", metavar="TRACE", type=option_types.Path(path_type=Path))
@click.option(
    "--model",
    metavar="MODEL",
    help="Use this model instead of the one in the trace. Your own is FILE.py or FILE.py:NAME.",
)
@click.option("--without", multiple=True, metavar="FIX", help="Remove a fix from the model. Repeatable.")
@strict_option
def conform(trace: Path, *, model: str | None, without: tuple[str, ...], strict: bool) -> int:
    """Check whether TRACE is a behaviour of its model.

    Exit codes: 0 the trace conforms, 1 it does not, 2 the trace ends early, there are too many possible states,
    or a warning with --strict.
    """
    from tautolog_modelcheck.conform.ids import Numbered, numbered
    from tautolog_modelcheck.conform.trace_file import TraceError, read_trace
    from tautolog_modelcheck.conform.validate import Validator, absent_actions
    from tautolog_spec.language import LanguageError

    try:
        recording = read_trace(trace, with_ids=bool(model))
    except TraceError as error:
        raise Usage(f"{trace}: {error}{saved_files.advice(trace, saved_files.TRACE)}") from error
    except OSError as error:
        raise Usage(f"{trace}: {os.strerror(error.errno or 0)}") from error
    except MemoryError:
        raise Usage(f"{trace}: not enough memory to load its events") from None
    warnings = Warnings()
    # Anybody may have written the trace, so only the option can name a file.
    whole = (
        load_model(model, warnings) if model else shipped_model(recording.model, "for your own, add --model FILE.py")
    )
    with sentences():
        text = whole.without(*without)
    absent = absent_actions(whole, text)
    try:
        log = numbered(recording, text) if model else Numbered(recording, {}, ())
        check_frame(model or "", text, log.recording.bounds, warnings)
        found = Validator(text, log.recording.bounds, absent).run(log.recording, log.ids)
    except LanguageError as error:
        raise Usage(f"{trace}: {error}") from error
    if found.verdict == "violated":
        printing.line(f"{trace}: line {found.line} is impossible in {text.name}: {found.reason}")
        wrong = next(one for one in recording.events if one.line == found.line)
        for act in text.actions:
            if act.name in wrong.actions:
                where = f" at {wrong.node}" if wrong.node else ""
                printing.line(f"  {act.name}{where}: {' '.join(act.meaning.split())}")
        if log.counted and _leaves_elements_open(recording, text):
            sorts = " and ".join(log.counted)
            printing.line(
                f"  The log does not name each element. If it lacks some of {sorts}, give the size in line 1."
            )
        return VIOLATED
    if found.verdict == "unknown":
        printing.line(f"{trace}: unknown: {found.reason}")
        return UNKNOWN
    printing.line(f"{trace}: {count(found.events, 'event')}, conforms to {text.name}")
    if not any(event.actions for event in recording.events):
        warnings.warn(f"{trace}: warning: the log has no action, so it conforms to any model")
    return warnings.exit_code(DONE, strict=strict)


def _leaves_elements_open(recording: Recording, model: Model) -> bool:
    """Whether a hidden event or a missing parameter may concern an element whose id is not in the log."""
    parameters = {action.name: len(action.parameters) for action in model.actions}
    return any(
        event.hidden or any(len(event.values) < parameters.get(name, 0) for name in event.actions)
        for event in recording.events
    )
