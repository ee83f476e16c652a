"""Lets all options of `tautolog test` stand in a TOML file, and warns about an option that replaces itself."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any, Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog_files import UnreadableError, read_toml

COMMAND: Final = "command"


class WarnsOfRepeats(click.Command):
    """click keeps only the last value of an option that is given twice. Scripts rely on that, so it is no error."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Say which values are dropped, and parse as usual."""
        for option, times in Counter(self.make_parser(ctx).parse_args(list(args))[2]).items():
            if times > 1 and isinstance(option, click.Option) and not option.multiple and not option.is_flag:
                printing.problem(f"{option.opts[0]} is given {times} times, and only the last value counts")
        return super().parse_args(ctx, args)


def read_options(context: click.Context, own: click.Parameter, path: Path | None) -> None:
    """Make the values of a file the defaults of the other options."""
    if path is None:
        return
    try:
        given = read_toml(path)
    except UnreadableError as error:
        raise Usage(str(error)) from None
    options = {one.opts[0].lstrip("-"): one for one in context.command.params if one is not own}
    context.default_map = defaults = {}
    for key, value in given.items():
        option = options.get(key.replace("_", "-"))
        if option is None or option.name is None:
            raise Usage(f"{path}: there is no option {key!r}; choose from {', '.join(options)}")
        if option.name in defaults:
            raise Usage(f"{path}: {key} is there twice")
        defaults[option.name] = _converted(option, value, f"{path}: {key}")


def _converted(option: click.Parameter, value: Any, where: str) -> Any:
    if option.name == COMMAND and isinstance(value, str):
        return ["/bin/sh", "-c", value]
    if not option.multiple and option.nargs == 1:
        return _text(value, where)
    if isinstance(value, dict) and "=" in (option.metavar or ""):
        return [f"{name}={text}" for name, text in _pairs(value, where)]
    return [_text(one, where) for one in (value if isinstance(value, list) else [value])]


def _pairs(table: dict[str, Any], where: str) -> list[tuple[str, str]]:
    """TOML reads `log.retention.ms = 1` as tables inside of each other."""
    found = []
    for name, value in table.items():
        if isinstance(value, dict):
            found += [(f"{name}.{inner}", text) for inner, text in _pairs(value, where)]
        else:
            found.append((name, _text(value, where)))
    return found


def _text(value: Any, where: str) -> str:
    if isinstance(value, list | dict):
        raise Usage(f"{where}: expected a text or a number, not a {'list' if isinstance(value, list) else 'table'}")
    return str(value).lower() if isinstance(value, bool) else str(value)
