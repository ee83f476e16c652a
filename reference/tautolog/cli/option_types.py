"""The types of options whose values people write in more than one way: paths with `~`, and numbers with units."""

from __future__ import annotations

import math
import os
import pathlib
from typing import Any, Final

import click

from tautolog.cli.errors import Usage
from tautolog.common import values
from tautolog_files import outputs

_CLAIMS: Final = "tautolog.paths"
"""The key under which the context of click has the paths that the parameters have named so far."""


def _path(value: Any) -> Any:
    return values.path(value) if isinstance(value, str) else value


class Path(click.Path):
    """A path that may begin with `~`. A shell leaves it as it is in `--out=~/a`, in quotes and in a variable."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Find the home folder, then check the path. Of two parameters that share a file, the later one fails."""
        converted = super().convert(_path(value), param, ctx)
        if param is not None and ctx is not None and not ctx.resilient_parsing and str(converted) != "-":
            self._claim(pathlib.Path(os.fsdecode(converted)), param, ctx)
        return converted

    def _claim(self, path: pathlib.Path, param: click.Parameter, ctx: click.Context) -> None:
        claims: list[tuple[click.Parameter, pathlib.Path]] = ctx.meta.setdefault(_CLAIMS, [])
        for other, other_path in claims:
            has_output = isinstance(self, Output) or isinstance(other.type, Output)
            if other is not param and has_output and outputs.is_same_file(path, other_path):
                raise Overwrite(f"{_name(other)} and {_name(param)} need different files, but both name {path}")
        claims.append((param, path))


class Output(Path):
    """A file that a command writes. It may replace only a file of its `kind`, and no other file of the command."""

    def __init__(self, kind: outputs.FileKind, **more: Any) -> None:
        super().__init__(**{"path_type": pathlib.Path, **more})
        self.kind = kind

    def _claim(self, path: pathlib.Path, param: click.Parameter, ctx: click.Context) -> None:
        super()._claim(path, param, ctx)
        require_replaceable(_name(param), path, self.kind)


class Overwrite(Usage):
    """An output would destroy a file."""


def require_replaceable(option: str, path: pathlib.Path, kind: outputs.FileKind) -> None:
    """Check a file that a command writes because of this option. `Output` does that for the value of an option."""
    try:
        outputs.require_replaceable(path, kind)
    except FileExistsError as error:
        raise Overwrite(f"{option} {path}: {error.strerror}") from None


def _name(param: click.Parameter) -> str:
    return param.opts[0] if isinstance(param, click.Option) else param.human_readable_name


class File(click.File):
    """An open file whose path may begin with `~`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Find the home folder, then open the file."""
        return super().convert(_path(value), param, ctx)


class Amount(click.FloatRange):
    """A number of `unit`, such as `seconds` or `MB`, or a number with another unit: `5m`, `1GB`."""

    def __init__(self, unit: str, *limits: float, **more: Any) -> None:
        super().__init__(*limits, **more)  # type: ignore[arg-type]  # only the two limits come by position
        self._unit = unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert the unit, then check the range."""
        try:
            number = float(value)
        except ValueError:
            try:
                number = float(values.amount(value, self._unit))
            except ValueError as error:
                self.fail(f"{value!r}: {error}", param, ctx)
        if math.isnan(number):  # it is in each range
            self.fail(f"nan: expected a number of {self._unit}", param, ctx)
        return super().convert(number, param, ctx)


class Milliseconds(click.IntRange):
    """A whole number of milliseconds, or a duration with a unit."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert the unit, then check the range."""
        if isinstance(value, str) and values.has_unit(value):
            try:
                value = math.ceil(values.amount(value, "ms"))
            except ValueError as error:
                self.fail(f"{value!r}: {error}", param, ctx)
        return super().convert(value, param, ctx)
