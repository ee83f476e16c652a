"""Exit codes and error messages of the commands."""

from __future__ import annotations

import os
import sys
from typing import IO, Any

import click

from tautolog.cli import printing

DONE, VIOLATED, UNKNOWN, USAGE, BUG = 0, 1, 2, 64, 70


def abandon_output() -> None:
    """Discard the rest of standard output, because its reader has ended or its disk is full."""
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, sys.stdout.fileno())
    os.close(nothing)


class Usage(click.ClickException):
    """Wrong input. The message describes the error, its place and the solution in one sentence. Exit code 64."""

    exit_code = USAGE

    def show(self, file: IO[Any] | None = None) -> None:
        """Print the message on standard error."""
        printing.problem(self.format_message(), file)
