"""Reads the places at which an application has its results: functions, files, commands and topics."""

from __future__ import annotations

import codecs
import inspect
import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Any

from tautolog.testing.application.check import require_function
from tautolog.testing.application.comparison import complete
from tautolog_files import Source, byte_lines, expand

Results = Callable[[], Any] | os.PathLike[str]
"""A function that returns the results, or a file with one in each line."""
Places = Mapping[str, Callable[[], Any]]
"""The function that reads each place, by the name of the place."""


class CommandFailed(RuntimeError):  # noqa: N818  # named after what happened
    """A line for the shell has not ended with exit code 0."""


def lines_of(source: Source) -> list[bytes]:
    r"""Return the lines that are not blank, in any encoding. A program that opens its file again may write another BOM.

    >>> lines_of(BytesIO("1\r\n\r\n\ufeff2\r\n".encode("utf-16")))
    [b'1', b'2']
    """
    lines = (line.removeprefix(codecs.BOM_UTF8) for _, line in byte_lines(source))
    return [line for line in lines if line.strip()]


def reader(results: Results) -> Callable[[], Any]:
    """Return the function that reads the results."""
    __tracebackhide__ = True
    if isinstance(results, os.PathLike):
        path = expand(results)
        return lambda: lines_of(path) if path.exists() else []
    if inspect.iscoroutinefunction(results):
        raise TypeError("results: with real brokers, expected a plain function; call asyncio.run() in it")
    function = require_function(results)
    return lambda: complete(function())


def named(results: Results | Mapping[str, Results] | None) -> dict[str, Callable[[], Any]]:
    """Return the places in the argument `results`."""
    __tracebackhide__ = True
    if results is None:
        return {}
    if isinstance(results, Mapping):
        return {name: reader(one) for name, one in results.items()}
    return {Path(results).name if isinstance(results, os.PathLike) else "results": reader(results)}


def run_line(line: str, name: str, timeout_s: float, folder: Path | None = None) -> list[bytes]:
    """Run a line of the user in the shell, and return the lines of its output. `name` is its option, for `CommandFailed`."""
    pipe = subprocess.PIPE
    with subprocess.Popen(  # noqa: S602  # the user's own line
        line, shell=True, cwd=folder, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, start_new_session=True
    ) as process:
        try:
            output, errors = process.communicate(timeout=timeout_s)
        except BaseException as error:
            with suppress(ProcessLookupError):  # the children of the shell would stay, and might hold a lock
                os.killpg(process.pid, signal.SIGKILL)
            if isinstance(error, subprocess.TimeoutExpired):
                raise CommandFailed(f"{name} did not end in {timeout_s:g} s") from None
            raise
    if process.returncode:
        said = " / ".join(one.strip() for one in errors.decode(errors="replace").strip().splitlines()[-3:])
        raise CommandFailed(f"{name} ends with exit code {process.returncode}: {said or 'it prints no error'}")
    return lines_of(BytesIO(output))
