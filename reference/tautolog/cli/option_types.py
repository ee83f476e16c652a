"""The types of options whose values people write in more than one way: paths with `~`, and numbers with units."""

from __future__ import annotations

import math
from typing import Any

import click

from tautolog.common import values


def _path(value: Any) -> Any:
    return values.path(value) if isinstance(value, str) else value


class Path(click.Path):
    """A path that may begin with `~`. A shell leaves it as it is in `--out=~/a`, in quotes and in a variable."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Find the home folder, then check the path."""
        return super().convert(_path(value), param, ctx)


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
