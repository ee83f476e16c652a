"""Reads the places at which an application has its results: functions and files."""

from __future__ import annotations

import codecs
import inspect
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from tautolog.testing.application.check import require_function
from tautolog.testing.application.comparison import complete
from tautolog_files import Source, byte_lines, expand

Results = Callable[[], Any] | os.PathLike[str]
"""A function that returns the results, or a file with one in each line."""
Places = Mapping[str, Callable[[], Any]]
"""The function that reads each place, by the name of the place."""


def lines_of(source: Source) -> list[bytes]:
    r"""Return the lines that are not blank, as UTF-8. A program that opens its file again may write another BOM.

    >>> from io import BytesIO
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
