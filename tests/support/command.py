"""Runs a `tautolog` command in the process of the test."""

import click
from click.testing import CliRunner

from tautolog.cli.main import tautolog


def command(*arguments, stdin=b""):
    """Return the exit code, and the message of the error or else the standard output."""
    result = CliRunner().invoke(tautolog, list(map(str, arguments)), input=stdin, standalone_mode=False)
    if isinstance(result.exception, click.ClickException):
        return result.exception.exit_code, result.exception.message
    if result.exception is not None:
        raise result.exception
    return result.return_value or 0, result.stdout
