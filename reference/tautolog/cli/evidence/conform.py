"""`tautolog conform`: checks whether a recorded trace is a behaviour of a model."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import option_types, printing, saved_files
from tautolog.cli.errors import UNKNOWN, VIOLATED, Usage
from tautolog.cli.evidence.models import (
    Warnings,
    check_frame,
    exit_code,
    load_model,
    sentences,
    shipped_model,
    strict_option,
)
from tautolog.cli.printing import count

if TYPE_CHECKING:
    from tautolog_modelcheck.conform.ids import Numbered
    from tautolog_modelcheck.conform.trace_file import Recording
    from tautolog_modelcheck.conform.validate import Conformance
    from tautolog_spec.language import Model


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("trace", metavar="TRACE", type=option_types.Path(path_type=Path))
@click.option(
    "--model",
    metavar="MODEL",
    help="Use this model instead of the one in the trace. Your own is FILE.py or FILE.py:NAME.",
)
@click.option("--without", multiple=True, metavar="FIX", help="Remove a fix from the model. Repeatable.")
@click.option("--steps-only", is_flag=True, help="Check that the model allows each step, but not its guarantees.")
@click.option("--ignore-times", is_flag=True, help="Keep the order of the lines, even if their times contradict it.")
@strict_option
def conform(
    trace: Path, *, model: str | None, without: tuple[str, ...], steps_only: bool, ignore_times: bool, strict: bool
) -> int:
    """Check whether TRACE is a behaviour of its model, and keeps its guarantees.

    Exit codes: 0 the trace conforms, 1 it does not, 2 the trace ends early, there are too many possible states,
    or there is a warning.
    """
    from tautolog_modelcheck.conform.guarantees import validate_with_guarantees
    from tautolog_modelcheck.conform.ids import Numbered, numbered
    from tautolog_modelcheck.conform.order import in_order
    from tautolog_modelcheck.conform.trace_file import TraceError, read_trace
    from tautolog_modelcheck.conform.validate import Validator, absent_actions
    from tautolog_modelcheck.model_files import names_a_file
    from tautolog_spec.language import LanguageError

    try:
        as_written = read_trace(trace, with_ids=bool(model))
        recording = as_written if ignore_times else in_order(as_written)
    except TraceError as error:
        raise Usage(f"{trace}: {error}{saved_files.advice(trace, saved_files.TRACE)}") from error
    except OSError as error:
        raise Usage(f"{trace}: {os.strerror(error.errno or 0)}") from error
    except MemoryError:
        raise Usage(f"{trace}: not enough memory to load its events") from None
    warnings = Warnings(strict=strict)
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
        is_proved = whole.proved and not without and not names_a_file(model or "")  # then no step breaks a guarantee
        if steps_only or is_proved:
            found = Validator(text, log.recording.bounds, absent).run(log.recording, log.ids)
        else:
            found = validate_with_guarantees(text, absent, log.recording, log.ids)
    except LanguageError as error:
        raise Usage(f"{trace}: {error}") from error
    if recording is not as_written:
        printing.line(
            f"{trace}: ordered by time, which contradicts the lines; --ignore-times keeps their order", err=True
        )
    if found.verdict == "violated":
        _print_violation(trace, text, log, found)
        return VIOLATED
    if found.verdict == "unknown":
        printing.line(f"{trace}: unknown: {found.reason}")
        return UNKNOWN
    if not any(event.actions for event in recording.events):
        warnings.warn(f"{trace}: warning: the log has no action, so it conforms to any model")
    verdict = warnings.verdict("holds")
    if verdict == "holds":
        printing.line(f"{trace}: {count(found.events, 'event')}, conforms to {text.name}")
    return exit_code(verdict)


def _print_violation(trace: Path, model: Model, log: Numbered, found: Conformance) -> None:
    if found.guarantee:
        meaning = model.guarantee(found.guarantee).meaning
        printing.line(f"{trace}: line {found.line} breaks the guarantee {found.guarantee} of {model.name}: {meaning}")
        printing.line("  The model allows these steps, so it has the same bug; --steps-only checks only the steps.")
    else:
        printing.line(f"{trace}: line {found.line} is impossible in {model.name}: {found.reason}")
        wrong = next(event for event in log.recording.events if event.line == found.line)
        for action in model.actions:
            if action.name in wrong.actions:
                where = f" at {wrong.node}" if wrong.node else ""
                printing.line(f"  {action.name}{where}: {' '.join(action.meaning.split())}")
    if log.counted and _leaves_elements_open(log.recording, model):
        sorts = " and ".join(log.counted)
        printing.line(f"  The log does not name each element. If it lacks some of {sorts}, give the size in line 1.")


def _leaves_elements_open(recording: Recording, model: Model) -> bool:
    """Whether a hidden event or a missing parameter may concern an element whose id is not in the log."""
    parameters = {action.name: len(action.parameters) for action in model.actions}
    return any(
        event.hidden or any(len(event.values) < parameters.get(name, 0) for name in event.actions)
        for event in recording.events
    )
