"""Exit codes and error messages of the commands."""

from __future__ import annotations

import errno
import os
import sys
from io import TextIOWrapper
from typing import IO, Any, NoReturn

import click

from tautolog.cli import kafka_options, printing, streams
from tautolog.common.extras import missing_extra
from tautolog_files import UnreadableError

DONE, VIOLATED, UNKNOWN, USAGE, BUG, DISK_FAILED = 0, 1, 2, 64, 70, 74
"""The last three are EX_USAGE, EX_SOFTWARE and EX_IOERR of sysexits.h."""
DISK_REFUSED = 75
"""EX_TEMPFAIL: a broker could not use its disk, but no sync has failed, so it may be started again."""
FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
"""The errors of a full disk."""


def abandon_output() -> None:
    """Discard the rest of standard output, because its reader has ended or its disk is full."""
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, sys.stdout.fileno())
    os.close(nothing)


class Problem(click.ClickException):
    """An error that ends a command with one sentence. Exit code 1."""

    def show(self, file: IO[Any] | None = None) -> None:
        """Print the message on standard error."""
        printing.failure(self.format_message(), file)


class Usage(Problem):
    """Wrong input. The message describes the error, its place and the solution in one sentence. Exit code 64."""

    exit_code = USAGE


def comes_from_disk(error: BaseException | None) -> bool:
    """Whether a full or failing disk has led to an error. The commands report each file that they cannot use as wrong usage."""
    while error is not None:
        if isinstance(error, OSError) and error.errno in (*FULL, errno.EIO):
            return True
        error = error.__context__
    return False


def _message_of(error: click.UsageError) -> str:
    if isinstance(error, click.NoSuchOption) and error.ctx is not None:
        replacement = kafka_options.replacement(error.ctx, error.option_name)
        if replacement is not None:
            return f"No such option {error.option_name!r}. Use {replacement}"
    return error.format_message().replace("\n\t", " ")  # click lists choices in lines


def run(command: click.Command) -> NoReturn:
    """Run the command line in `sys.argv`, and exit. Wrong usage exits with 64, an unexpected error with 70, a full disk with 74."""
    streams.install()
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # a history can hold characters that the terminal cannot show
    try:
        code = command.main(standalone_mode=False, prog_name="tautolog")
    except click.exceptions.Abort:
        sys.exit(130)
    except click.exceptions.NoArgsIsHelpError as error:
        printing.lines(error.format_message(), err=True)
        sys.exit(USAGE)
    except click.UsageError as error:
        path = error.ctx.command_path if error.ctx else "tautolog"
        printing.failure(f"{_message_of(error).rstrip('.')} (see {path} --help)")
        sys.exit(USAGE)
    except click.ClickException as error:
        printing.failure(error.format_message())
        sys.exit(DISK_FAILED if isinstance(error, Usage) and comes_from_disk(error) else error.exit_code)
    except Exception as error:  # noqa: BLE001  # any other error is a bug in tautolog
        if isinstance(error, OSError) and error.errno in FULL:
            abandon_output()
            printing.failure(f"{error.filename or 'standard output'}: {error.strerror}")
            sys.exit(DISK_FAILED)
        if sentence := str(error) if isinstance(error, UnreadableError) else missing_extra(error):
            printing.failure(sentence)
            sys.exit(DISK_FAILED if comes_from_disk(error) else USAGE)
        printing.show_traceback()
        printing.failure(f"this is a bug in tautolog: {type(error).__name__}: {error}")
        sys.exit(BUG)
    sys.exit(code if isinstance(code, int) else 0)
