"""Lets all options of `tautolog test` stand in a TOML file, and warns about an option that replaces itself."""

from __future__ import annotations

import re
import tomllib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import pair
from tautolog.testing.application.passwords import Passwords
from tautolog_files import UnreadableError, expand, parse_toml, read_text

COMMAND: Final = "command"
DEFAULT_FILE: Final = Path("tautolog.toml")
_PLACES, _FIELDS = ("results", "results-topic", "results-command"), ("ignore", "last-value")
_PATH, _CONTENT = "tautolog.test.path", "tautolog.test.content"
"""The keys under which the context of click has the file."""


class WithOptionFile(click.Command):
    """Reads `tautolog.toml` if the command line names no program, because a test that names one has never depended on that file.

    click keeps only the last value of an option that is given twice. Scripts rely on that, so it is only a warning.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Choose the file, say which values are dropped, and parse as usual."""
        raw, _, order = self.make_parser(ctx).parse_args(list(args))
        for option, times in Counter(order).items():
            if times > 1 and isinstance(option, click.Option) and not option.multiple and not option.is_flag:
                printing.problem(f"{option.opts[0]} is given {times} times, and only the last value counts")
        has_program = (isinstance(raw.get(COMMAND), tuple | list) and bool(raw[COMMAND])) or "processes" in raw
        is_init = "init" in raw
        path = Path(raw["config"]) if "config" in raw else DEFAULT_FILE if is_init or not has_program else None
        ctx.meta[_PATH], ctx.meta[_CONTENT] = path, {}
        is_required = "config" in raw and not is_init
        wants_help = self.get_help_option(ctx) in order  # click would print the values of the file as defaults
        if path is not None and not wants_help and (is_required or expand(path).exists()):
            _read(ctx, path)
        return super().parse_args(ctx, args)


def file_of(context: click.Context) -> Path:
    """Return the path of the file."""
    return context.meta[_PATH] or DEFAULT_FILE


def has_file(context: click.Context) -> bool:
    """Whether any option comes from a file."""
    return bool(context.meta[_CONTENT])


def value_in_file(context: click.Context, key: str) -> Any:
    """Return what the file has for an option, even if other options are wrong, or None."""
    content = context.meta.get(_CONTENT, {})
    return content.get(key, content.get(key.replace("-", "_")))


def _by_key(context: click.Context) -> dict[str, click.Parameter]:
    options = (option for option in context.command.params if option.name not in {"config", "init"})
    return {option.opts[0].lstrip("-"): option for option in options}


def _read(context: click.Context, path: Path) -> None:
    """Make the values of a file the defaults of the options."""
    try:
        source = read_text(path)
        given = context.meta[_CONTENT] = parse_toml(source, str(path))
    except UnreadableError as error:
        raise Usage(str(error)) from None
    keys = [key.replace("_", "-") for key in given]
    if twice := [key for index, key in enumerate(given) if keys[index] in keys[:index]]:
        raise Usage(f"{path}: {twice[0]} is there twice")
    given, options = dict(zip(keys, given.values(), strict=True)), _by_key(context)
    context.default_map = defaults = {}
    for key, value in _with_results(given, path).items():
        option = options.get(key)
        if option is None or option.name is None:
            raise Usage(f"{path}: there is no option {key!r}; choose from {', '.join(options)}")
        if isinstance(value, dict) and "=" in (option.metavar or ""):
            for text in _surprises(key, value, [*options, "result"], source):
                printing.problem(f"{path}: {text}")
        defaults[option.name] = _converted(option, value, f"{path}: {key}")


def _surprises(key: str, table: dict[str, Any], options: Collection[str], source: str) -> Iterator[str]:
    """Name the entries of a table that TOML reads in another way than their author may expect.

    These are only warnings, because a file that has worked must keep its meaning.
    """
    for name in table:
        if name.replace("_", "-") in options:
            yield (
                f"{name} is an entry of the table {key}, so it does not set the option of that name. For that, "
                f'move it above [{key}]. To keep the entry without this warning, write {key} = ["{name}=…", …].'
            )
    for name, value in _leaves(table):
        for spelling in _spellings(name, value, source):
            if spelling != str(value):
                text = f'{key}.{name} = {spelling} is a number, so it becomes {value}. To keep it, write "{spelling}".'
                yield Passwords([], {name: spelling}, {name: str(value)}).hide(text)


def _spellings(name: str, value: Any, source: str) -> Iterator[str]:
    """Yield how the file spells the number of an entry, which the parser does not keep."""
    if type(value) not in {int, float}:
        return
    last = re.escape(name.rpartition(".")[2])
    statements = re.sub(r"(?m)^\s*#.*", "", source)
    for spelling in re.findall(rf"""(?<![\w-]){last}["']?\s*=\s*([+-]?\d[\w.+-]*)""", statements):
        with suppress(tomllib.TOMLDecodeError):  # it is a part of a string
            if repr(tomllib.loads(f"number = {spelling}")["number"]) == repr(value):
                yield spelling


def _with_results(given: dict[str, Any], path: Path) -> dict[str, Any]:
    """Merge the tables `result.NAME` into the options. Each has one place with its check, so that any of them go together.

    Several places are compared, because the check by ids would take a record's results in two places for duplicates.
    """
    if "result" not in given:
        return given
    merged, known = dict(given), (*_PLACES, "id", "compare", *_FIELDS)
    tables = merged.pop("result")
    results = list(tables.values()) if isinstance(tables, dict) else [{}]
    if not all(
        isinstance(result, dict) and result.keys() <= {*known} and result.keys() & {*_PLACES} for result in results
    ):
        raise Usage(f"{path}: each result.NAME is a table with a place of results; its keys are {', '.join(known)}")

    def joined(keys: tuple[str, ...]) -> dict[str, list[Any]]:
        lists = {key: [entry for table in (given, *results) for entry in _listed(table.get(key, []))] for key in keys}
        return {key: entries for key, entries in lists.items() if entries}

    places = joined(_PLACES)
    has_several = sum(map(len, places.values())) > 1 and "id" not in given
    if has_several or given.keys() & {*_FIELDS} or any(table.get("compare") for table in (given, *results)):
        return {"compare": True} | merged | places | joined(_FIELDS)
    return {key: value for result in results for key, value in result.items() if key == "id"} | merged | places


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


class ArgumentsOrFile(click.Argument):
    """Without arguments, those of the file count. click 8.2 would take the empty list for a value."""

    def consume_value(self, ctx: click.Context, opts: Mapping[str, Any]) -> Any:
        return super().consume_value(ctx, {name: value for name, value in opts.items() if value != ()})


def add_tables_of_file(context: click.Context) -> None:
    """Let `--env A=1` add to the table of the file, and not replace it, because `--init` goes on from the file."""
    for name, texts in (context.default_map or {}).items():
        if isinstance(context.params[name], dict):
            pairs = dict(pair(text, name) for text in texts) | context.params[name]
            context.params[name].clear()  # the command has this same object
            context.params[name].update(pairs)


def warn_of_replaced_tables(context: click.Context) -> None:
    """Name the entries of the file that the command line drops, because a program without its variables may use a real server."""
    for key, option in _by_key(context).items():
        if isinstance(table := context.params[option.name or ""], dict):
            names = [text.partition("=")[0] for text in (context.default_map or {}).get(option.name or "", ())]
            if dropped := [name for name in names if name not in table]:
                printing.problem(
                    f"--{key} replaces all of `{key}` in {file_of(context)}, so the test runs without {', '.join(dropped)}. "
                    "To add an entry, write it in that file."
                )


def as_keys(context: click.Context, *sources: ParameterSource) -> dict[str, Any]:
    """Return the options that have their values from these sources, as a file would have them."""
    found = {}
    for key, option in _by_key(context).items():
        if context.get_parameter_source(option.name or "") in sources:
            found[key] = _plain(context.params[option.name or ""])
    return found


def _plain(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return list(map(_plain, value))
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return str(value) if isinstance(value, Path) else value


def _converted(option: click.Parameter, value: Any, where: str) -> Any:
    if option.name == COMMAND and isinstance(value, str):
        return ["/bin/sh", "-c", value]
    if not option.multiple and option.nargs == 1:
        return _text(value, where)
    if isinstance(value, dict) and "=" in (option.metavar or ""):
        return [f"{name}={_text(entry, where)}" for name, entry in _leaves(value)]
    return [_text(one, where) for one in _listed(value)]


def _leaves(table: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """TOML reads `log.retention.ms = 1` as tables inside of each other."""
    for name, value in table.items():
        if isinstance(value, dict):
            yield from ((f"{name}.{inner}", leaf) for inner, leaf in _leaves(value))
        else:
            yield name, value


def _text(value: Any, where: str) -> str:
    if isinstance(value, list | dict):
        raise Usage(f"{where}: expected a text or a number, not a {'list' if isinstance(value, list) else 'table'}")
    return str(value).lower() if isinstance(value, bool) else str(value)
