"""`tautolog conform`: checks whether a recorded trace is a behaviour of a model."""

from __future__ import annotations

import os
from pathlib import Path

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED, Usage
from tautolog.cli.evidence.models import load_model, sentences, shipped_model
from tautolog.cli.printing import count


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("trace", metavar="TRACE", type=option_types.Path(path_type=Path))
@click.option(
    "--model",
    metavar="MODEL",
    help="Use this model instead of the one in the trace. Your own is FILE.py or FILE.py:NAME.",
)
@click.option("--without", multiple=True, metavar="FIX", help="Remove a fix from the model. Repeatable.")
def conform(trace: Path, *, model: str | None, without: tuple[str, ...]) -> int:
    """Check whether TRACE is a behaviour of its model.

    Exit codes: 0 the trace conforms, 1 it does not, 2 the trace ends early or there are too many possible states.
    """
    from tautolog_modelcheck.conform.trace_file import TraceError, read_trace
    from tautolog_modelcheck.conform.validate import Validator, absent_actions
    from tautolog_spec.language import LanguageError

    try:
        recording = read_trace(trace)
    except TraceError as error:
        raise Usage(f"{trace}: {error}") from error
    except OSError as error:
        raise Usage(f"{trace}: {os.strerror(error.errno or 0)}") from error
    except MemoryError:
        raise Usage(f"{trace}: not enough memory to load its events") from None
    # Anybody may have written the trace, so only the option can name a file.
    whole = load_model(model, None) if model else shipped_model(recording.model, "for your own, add --model FILE.py")
    with sentences():
        text = whole.without(*without)
    absent = absent_actions(whole, text)
    try:
        found = Validator(text, recording.bounds, absent).run(recording)
    except LanguageError as error:
        raise Usage(f"{trace}: {error}") from error
    if found.verdict == "violated":
        printing.line(f"{trace}: line {found.line} is impossible in {text.name}: {found.reason}")
        wrong = next(one for one in recording.events if one.line == found.line)
        for act in text.actions:
            if act.name in wrong.actions:
                where = f" at {wrong.node}" if wrong.node else ""
                printing.line(f"  {act.name}{where}: {act.meaning}")
        return VIOLATED
    if found.verdict == "unknown":
        printing.line(f"{trace}: unknown: {found.reason}")
        return UNKNOWN
    printing.line(f"{trace}: {count(found.events, 'event')}, conforms to {text.name}")
    return DONE
