"""Reads a file of routes. A mistake would send records to the wrong place for good, so everything doubtful is refused."""

from __future__ import annotations

import difflib
import graphlib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

import attrs

from tautolog.worker.delay.topics import names_of
from tautolog.worker.errors import UsageError
from tautolog.worker.message import TOPIC_NAME_RULE, is_topic_name
from tautolog.worker.routes.rules import Equal, Field, Pattern, Route, words
from tautolog_files import UnreadableError, read_toml

CONDITIONS = ("key", "key_pattern", "headers", "header_patterns")
WITHOUT_CONDITIONS = ("everything", "otherwise")
INTERNAL = ("__consumer_offsets", "__transaction_state", "__share_group_state")


@attrs.frozen
class Routes:
    """The content of a file: the consumer group, and the routes in their order."""

    group: str
    routes: tuple[Route, ...]

    @property
    def targets(self) -> dict[str, list[str]]:
        """The targets of each source."""
        found: dict[str, dict[str, None]] = {}
        for route in self.routes:
            found.setdefault(route.source, {}).update(dict.fromkeys(route.targets))
        return {source: list(targets) for source, targets in found.items()}


def read(path: Path) -> Routes:
    """Read the file. Raises `UsageError` with the place of the first mistake."""
    try:
        return parse(read_toml(path))
    except UnreadableError as error:
        raise UsageError(str(error)) from None
    except UsageError as error:
        raise UsageError(f"{path}: {error}") from None


def parse(document: Mapping[str, Any]) -> Routes:
    """Check the content of a file."""
    _refuse_unknown(document, ("group", "route"))
    tables = document.get("route")
    if not (isinstance(tables, list) and tables and all(isinstance(table, dict) for table in tables)):
        raise UsageError("it has no routes: begin each with the line [[route]], with two brackets")
    group = document.get("group")
    if not isinstance(group, str) or not group.strip():
        # A default from the file's name would copy all records again when somebody renames the file.
        raise UsageError('begin the file with group = "NAME": this consumer group remembers which records are copied')
    routes = []
    for number, table in enumerate(tables, 1):
        try:
            routes.append(_route(table))
        except UsageError as error:
            raise UsageError(f"route {number}: {error}") from None
    found = Routes(group, tuple(routes))
    _refuse_reserved(found)
    _refuse_circles(found.targets)
    return found


def _route(table: Mapping[str, Any]) -> Route:
    _refuse_unknown(table, ("from", "to", *CONDITIONS, "match", *WITHOUT_CONDITIONS))
    if not isinstance(table.get("from"), str):
        raise UsageError('it needs one source: from = "TOPIC"')
    given = table.get("to")
    targets = [given] if isinstance(given, str) else given
    if not isinstance(targets, list):
        raise UsageError('it needs its targets: to = "TOPIC", or to = ["TOPIC", "TOPIC"]')
    for name in (table["from"], *targets):
        if not (isinstance(name, str) and is_topic_name(name)):
            raise UsageError(f"{name!r} is not a valid topic name: {TOPIC_NAME_RULE}")
    conditions = tuple(_conditions(table))
    flags = [name for name in WITHOUT_CONDITIONS if name in table]
    for name in flags:
        if table[name] is not True:
            raise UsageError(f"write {name} = true, or remove the line")
        if conditions or flags[1:]:
            raise UsageError(f"{name} = true takes no other rule: write two routes")
    if not conditions and not flags:
        raise UsageError(f"it has no rule: add {', '.join(CONDITIONS)}, everything = true or otherwise = true")
    if table.get("match", "all") not in ("all", "any"):
        raise UsageError('match must be "all" or "any"')
    if "match" in table and not conditions:
        raise UsageError(f"match has no effect with {flags[0]} = true: remove it")
    return Route(
        source=table["from"],
        targets=tuple(dict.fromkeys(targets)),
        conditions=conditions,
        any_condition=table.get("match") == "any",
        otherwise="otherwise" in table,
    )


def _conditions(table: Mapping[str, Any]) -> Iterator[Equal | Pattern]:
    if "key" in table:
        yield Equal(None, _text("key", table["key"]))
    if "key_pattern" in table:
        yield _pattern(None, _text("key_pattern", table["key_pattern"]))
    if "headers" in table:
        yield from (Equal(name, value) for name, value in _headers("headers", table["headers"]))
    if "header_patterns" in table:
        yield from (_pattern(name, value) for name, value in _headers("header_patterns", table["header_patterns"]))


def _headers(setting: str, table: object, prefix: str = "") -> Iterator[tuple[str, bytes]]:
    if not isinstance(table, dict) or not table:
        raise UsageError(f'write {setting} = {{ NAME = "VALUE" }}')
    for name, value in table.items():
        if isinstance(value, dict):  # TOML makes a table of a name with a dot, such as `event.type`
            yield from _headers(setting, value, f"{prefix}{name}.")
        elif name == "x-match":
            raise UsageError('x-match is not a header here: write match = "all" or match = "any" in the route')
        else:
            yield prefix + name, _text(f"the header {prefix}{name}", value)


def _text(what: str, value: object) -> bytes:
    if isinstance(value, list):
        raise UsageError(f"{what} takes only one value: write a route for each")
    if not isinstance(value, str):  # producers write numbers in many ways, as digits or in binary
        raise UsageError(f"{what} is compared with the bytes of a text: put its value in quotes")
    return value.encode()


def _pattern(field: Field, text: bytes) -> Pattern:
    for word in words(text):
        if len(word) > 1 and (b"*" in word or b"#" in word):  # RabbitMQ takes it literally, and nothing ever matches
            raise UsageError(f"pattern {text.decode()!r}: * and # stand for whole words between dots, as in order.*.eu")
    return Pattern(field, tuple(words(text)))


def _refuse_unknown(table: Mapping[str, Any], known: Collection[str]) -> None:
    for name in table:
        if name == "group" and name not in known:
            raise UsageError("group must come before the first [[route]]")
        if name not in known:
            close = difflib.get_close_matches(name.lower(), known, 1)
            hint = f"did you mean {close[0]}?" if close else f"choose from {', '.join(known)}"
            raise UsageError(f"{name!r} is unknown: {hint}")


def _refuse_reserved(routes: Routes) -> None:
    delayed = {name: source for source in routes.targets for name in names_of(routes.group, source)[1:]}
    for number, route in enumerate(routes.routes, 1):
        for name in (route.source, *route.targets):
            if name in delayed:
                raise UsageError(
                    f"route {number}: {name} has the delayed records of {delayed[name]}: name another topic"
                )
        for name in route.targets:
            if name in INTERNAL:
                raise UsageError(f"route {number}: only brokers may write to {name}: name another target")


def _refuse_circles(targets: Mapping[str, list[str]]) -> None:
    for source in targets:
        if f"{source}.dead" in targets:
            raise UsageError(
                f"{source}.dead has the dead letters of {source}, so one worker cannot read both: route it with another file"
            )
    try:
        graphlib.TopologicalSorter(targets).prepare()
    except graphlib.CycleError as error:
        raise UsageError(
            f"the routes form a cycle, so a record could be copied for ever: {' -> '.join(reversed(error.args[1]))}"
        ) from None
