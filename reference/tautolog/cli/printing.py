"""Prints results: a table on a terminal, tab-separated lines in a pipe, or one JSON document.

All text of the commands leaves through this module, and is escaped here (`tautolog.common.text`). So a command never has to ask whether a
name comes from a client. Only the records of `consume` and the content of files are written as they are.
"""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Any

import click

from tautolog.common import systemd
from tautolog.common.text import count as count  # noqa: PLC0414  # commands use it with the functions here
from tautolog.common.text import escaped, escaped_lines, json_text

if TYPE_CHECKING:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

NOTHING = "-"
"""Printed for a missing value."""
STATUS_SECONDS = 10.0
"""The time between two lines of progress, if standard error is no terminal."""
CHUNK_CHARACTERS = 1 << 16
_PLAIN_TYPES = frozenset({str, int})


def line(text: str = "", *, err: bool = False) -> None:
    """Print one line. A line break in the text is escaped, too."""
    click.echo(escaped(text), err=err)


def lines(text: str, *, err: bool = False) -> None:
    """Print a text of Tautolog's own that has several lines."""
    for one in text.split("\n"):
        line(one, err=err)


def problem(text: str, file: IO[Any] | None = None) -> None:
    """Print an error or a warning on standard error."""
    _complain(text, file, logging.WARNING)


def failure(text: str, file: IO[Any] | None = None) -> None:
    """Print the error that ends a command."""
    _complain(text, file, logging.ERROR)


def _complain(text: str, file: IO[Any] | None, level: int) -> None:
    text = f"tautolog: {escaped(text)}"
    if file is None and systemd.has_journal():
        text = systemd.with_priority(text, level)
    click.echo(text, file=file, err=file is None)


@contextmanager
def status() -> Iterator[Callable[[str], None]]:
    """Show progress on standard error. A terminal has one line that changes, and a log gets a line now and then."""
    if sys.stderr.isatty():
        from rich.live import Live

        with Live(console=console(stderr=True), auto_refresh=False, transient=True, redirect_stdout=False) as live:
            yield lambda text: live.update(styled(text), refresh=True)
        return
    due = time.monotonic() + STATUS_SECONDS

    def log(text: str) -> None:
        nonlocal due
        if time.monotonic() >= due:
            due = time.monotonic() + STATUS_SECONDS
            line(text, err=True)

    yield log


def above_status(text: str) -> None:
    """Print lines that stay while a `status` is shown. It replaces `sys.stderr` for that, which click's own stream would bypass."""
    for part in text.split("\n"):
        click.echo(escaped(part), file=sys.stderr)


def show_traceback() -> None:
    """Print the traceback of the current exception on standard error."""
    import traceback

    click.echo(escaped_lines(traceback.format_exc().rstrip("\n")), err=True)


def show(
    columns: Sequence[str], rows: Iterable[Sequence[Any]], *, title: str | None = None, as_json: bool = False
) -> None:
    """Print rows. Only a terminal gets the header and the title. In JSON, each row is an object with the columns as keys."""
    if as_json:
        show_json([dict(zip(columns, row, strict=True)) for row in rows])
        return
    if not sys.stdout.isatty():
        many_lines(map(_line_of, rows))
        return
    terminal = console()
    if title is not None:
        terminal.print(title)
    terminal.print(table(columns, rows))


def _line_of(row: Sequence[Any]) -> str:
    texts = [f"{value}" if value and type(value) in _PLAIN_TYPES else _text(value) for value in row]
    if not "".join(texts).isprintable():
        texts = [escaped(text) for text in texts]
    return "\t".join(texts) + "\n"


def many_lines(texts: Iterable[str]) -> None:
    """Print lines that are escaped and have their line breaks. They share system calls, and an error loses none."""
    waiting: list[str] = []
    size = 0
    try:
        for text in texts:
            waiting.append(text)
            size += len(text)
            if size >= CHUNK_CHARACTERS:
                chunk = "".join(waiting)
                waiting.clear()
                size = 0
                click.echo(chunk, nl=False)
    finally:
        click.echo("".join(waiting), nl=False)


def console(*, stderr: bool = False) -> Console:
    """Return a console of rich that escapes each string, also in a table, and reads no markup in it."""
    from rich.console import Console

    class Escaping(Console):
        def render_str(self, text: str, **options: Any) -> Text:
            options.update(markup=False, emoji=False, highlight=False)
            return super().render_str(escaped(text), **options)

    return Escaping(stderr=stderr)


def styled(*parts: str | tuple[str, str], no_wrap: bool | None = None) -> Text:
    """Return one line for a console. A part is a text, or a text and its style."""
    from rich.text import Text

    pairs = [(part, "") if isinstance(part, str) else part for part in parts]
    return Text.assemble(*((escaped(text), style) for text, style in pairs), no_wrap=no_wrap)


def table(columns: Sequence[str], rows: Iterable[Sequence[Any]]) -> Table:
    """Return the rows as a table for a terminal. Numbers are aligned to the right."""
    from rich.table import Table

    drawn = Table(box=None, pad_edge=False, header_style="bold")
    body = [list(row) for row in rows]
    for index, name in enumerate(columns):
        numbers = all(isinstance(row[index], int) or row[index] is None for row in body)
        drawn.add_column(name, justify="right" if numbers and body else "left", overflow="fold")
    for row in body:
        drawn.add_row(*(styled(_text(value)) for value in row))
    return drawn


def show_json(document: Any) -> None:
    """Print one JSON document."""
    click.echo(json_text(document, indent=2))


def json_line(document: Any) -> None:
    """Print one JSON document in one line."""
    click.echo(json_text(document))


def verbatim(content: str) -> None:
    """Write the content of a file to standard output."""
    click.echo(content, nl=False)


def say(text: str) -> None:
    """Print one line of text on a terminal. A pipe gets only rows."""
    if sys.stdout.isatty():
        line(text)


def _text(value: Any) -> str:
    if value is None or value == "":
        return NOTHING
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list):
        return ",".join(map(str, value)) or NOTHING
    return str(value)
