"""`tautolog convert`: convert a history to another format."""

from __future__ import annotations

import os
from pathlib import Path

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage
from tautolog_files.outputs import ANY_FILE


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("source", metavar="IN", type=option_types.Path(path_type=Path))
@click.argument("target", metavar="OUT", type=option_types.Output(ANY_FILE))
@click.option("--format", "format_", metavar="NAME", help="The format of IN. Auto-detected by default.")
@click.option("--lenient", is_flag=True, help="Skip malformed events and count them.")
def convert(source: Path, target: Path, *, format_: str | None, lenient: bool) -> None:
    """Convert a history. The suffix of OUT sets its format: .jsonl, .edn or .packed."""
    from tautolog_checkers.history.formats import READERS, WRITERS, read_history
    from tautolog_checkers.history.problems import HistoryError

    write = WRITERS.get(target.suffix.lower())
    if write is None:
        raise Usage(f"{target}: choose one of the suffixes {', '.join(WRITERS)}")
    if format_ is not None and format_ not in READERS:
        raise Usage(f"there is no format {format_!r}; choose from {', '.join(READERS)}")
    try:
        history = read_history(source, format=format_, lenient=lenient)
    except HistoryError as error:
        raise Usage(str(error)) from error
    except OSError as error:
        raise Usage(f"{error.filename or source}: {os.strerror(error.errno or 0)}") from error
    except MemoryError:
        raise Usage(f"{source}: not enough memory to load its events") from None
    try:
        count = write(history.events, target)
    except OSError as error:
        raise Usage(f"{error.filename or target}: {os.strerror(error.errno or 0)}") from error
    except RecursionError:
        raise Usage(f"{target}: {source} has a value that is nested too deeply for this format") from None
    skipped = f", {printing.count(history.problems.count, 'malformed event')} skipped" if history.problems.count else ""
    printing.line(f"{target}: {printing.count(count, 'event')}{skipped}")
