"""The text of a finding, and the file with which `--replay` repeats it."""

from __future__ import annotations

import json
import struct
from collections.abc import Collection
from datetime import UTC, datetime
from typing import Any, Final

import attrs

from tautolog.common.text import escaped
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.records.errors import RecordsError
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.choices import site_of
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.drawing.themes import APIS
from tautolog.testing.conformance.compare.findings import RepeatedDifference
from tautolog.testing.conformance.compare.requests import DETAIL, OWN, Request, Values, find
from tautolog.testing.conformance.compare.script import Script, ScriptedExchange, outcome_of
from tautolog.testing.conformance.compare.sides import versions, wire
from tautolog.testing.conformance.compare.sides.normal import identity
from tautolog.testing.conformance.compare.sides.symbols import Symbols

FORMAT: Final = "tautolog-comparison-1"
MEANING_OF_KINDS: Final = {
    Kind.NO_RESPONSE: "the broker sends no usable response",
    Kind.WRONG_DATA: "a record, an offset or another value that clients act on is wrong",
    Kind.REFUSED: "the broker refuses a valid request",
    Kind.ACCEPTED: "the broker accepts a stale or invalid request",
    Kind.OTHER_ERROR: "clients act differently on this error",
    Kind.MINOR: "clients do not act on this",
}
_LONGEST_LIST: Final = 8
_LONGEST_TEXT: Final = 60
_UNSET: Final[tuple[object, ...]] = (None, "", [], -1)
_DULL: Final[Values] = {"timeout_ms": 20_000, "copies": 1, "codec": "uncompressed"}
_MEGABYTE: Final = 2**20
_PLAIN: Final[dict[str, tuple[object, ...]]] = {
    name: values
    for names, values in {
        "acks": (-1,),
        "timestamp": ("t+0",),
        "key": ("k",),
        "headers": ([],),
        "damage transactional_id": (None,),
        "max_bytes partition_max_bytes": (_MEGABYTE, 8 * _MEGABYTE),
        "min_bytes replication_factor": (1,),
        "max_wait_ms isolation_level session_id share_acquire_mode": (0,),
        "max_records batch_size": (2000,),
        "session_timeout_ms rebalance_timeout_ms": (120_000,),
        "protocol_type": ("consumer",),
    }.items()
    for name in names.split()
}
"""The values of a request in which nothing was drawn. The screen leaves them out, and the report has them."""


def shown(value: Any) -> str:
    """A value in one line.

    >>> shown({"topics": [{"name": "~a", "cursor": None}]})
    '{topics=[{name=~a, cursor=null}]}'
    """
    if type(value) is dict:
        return "{" + ", ".join(f"{name}={shown(inner)}" for name, inner in value.items()) + "}"
    if type(value) is list:
        rest = [f"… {len(value) - _LONGEST_LIST} more"] if len(value) > _LONGEST_LIST else []
        return "[" + ", ".join([*map(shown, value[:_LONGEST_LIST]), *rest]) + "]"
    if type(value) is str and value:
        return escaped(value if len(value) <= _LONGEST_TEXT else f"{value[:20]}… ({len(value)} characters)")
    return json.dumps(value)


def _without_unset(value: Any, drawn: Collection[str] = (), *, is_brief: bool = False) -> Any:
    """The values of a request without its unset fields. The `drawn` ones stay, because they can be the cause."""
    if type(value) is list:
        return [_without_unset(item, drawn, is_brief=is_brief) for item in value]
    if type(value) is not dict:
        return value
    return {
        name: _without_unset(inner, drawn, is_brief=is_brief)
        for name, inner in value.items()
        if name in drawn or not (_is_unset(name, inner) or (is_brief and inner in _PLAIN.get(name, ())))
    }


def _is_unset(name: str, value: Any) -> bool:
    kept = {"key", "value", "topics", "acks", "timestamp", "committed", "member_epoch", "transactional"}
    if name in kept or "offset" in name:
        return False
    return value is False or value in _UNSET or _DULL.get(name) == value


def values_of(finding: RepeatedDifference) -> str:
    """The two values that differ."""
    difference = finding.seen.difference
    expected, actual = difference.expected, difference.actual
    if not difference.path:
        detail = f": {actual[DETAIL]}" if DETAIL in actual else ""
        return f"the reference: {outcome_of(expected)}; the broker: {outcome_of(actual)}{detail}"
    if difference.path.endswith(".records") and type(actual) is str:  # it says why they cannot be decoded
        return f"the broker: {escaped(actual)}"
    if type(expected) is not list and difference.path.endswith(".records"):
        return f"the broker: {shown(actual)}"
    if type(expected) is type(actual) is list:
        expected, actual = list(map(identity, expected)), list(map(identity, actual))
    values = f"the reference: {shown(expected)}; the broker: {shown(actual)}"
    consequence = versions.consequence(difference.path)
    return f"{values}; {consequence}" if consequence else values


def steps_of(finding: RepeatedDifference, *, is_brief: bool = False) -> list[str]:
    """One line for each request that leads to the difference, with the broker's outcome.

    A line that `is_brief` leaves out the plain fields too.
    """
    seen = finding.seen
    lines = []
    for index, exchange in enumerate(finding.played.script.until(seen.exchange).exchanges[: finding.played.sent]):
        request = exchange.request
        if request.purpose == "step" or index == seen.exchange:
            mark = ">" if index == seen.exchange else " "
            place = " to a broker that is not responsible" if request.route == "wrong" else ""
            values = shown(_without_unset(request.values, _drawn_fields(finding, exchange), is_brief=is_brief))
            outcome = outcome_of(finding.played.responses.get(index))
            lines.append(f"{mark} {request.client}: {request.title} v{request.version}{place} {values} -> {outcome}")
    return lines


def _drawn_fields(finding: RepeatedDifference, exchange: ScriptedExchange) -> set[str]:
    """The unusual fields of a request, and those whose choices the shrinker has had to keep."""
    step = finding.played.script.steps[exchange.step]
    choices = step.choices if isinstance(step, DrawnStep) and finding.is_shrunk else None
    return {*exchange.request.unusual, *(site_of(path).partition("#")[0] for path in choices or ())}


def _setup_of(finding: RepeatedDifference) -> list[str]:
    """A difference can depend on these requests, such as on an earlier InitProducerId with the same id."""
    requests = [exchange.request for exchange in finding.played.script.exchanges[: finding.seen.exchange]]
    lines = [
        f"  {request.client}: {request.title} v{request.version} {shown(_without_unset(request.values))}"
        for request in requests
        if request.purpose == "setup"
    ]
    return ["preparation, whose responses are not compared:", *lines] if lines else []


def text_of(finding: RepeatedDifference, repeat: str) -> str:
    """The report for a bug tracker."""
    played = finding.played
    seen = finding.seen
    exchange = played.script.exchanges[seen.exchange]
    began = datetime.fromtimestamp(played.began_ms / 1000, UTC).isoformat(timespec="milliseconds")
    lines = [
        f"{finding.kind}: {finding.name}",
        f"meaning: {MEANING_OF_KINDS[finding.kind]}",
        f"values: {values_of(finding)}",
        *(f"also shows as: {other.name}" for other in finding.others),
        *([f"unusual in the request: {', '.join(exchange.request.unusual)}"] if exchange.request.unusual else []),
        *_setup_of(finding),
        "requests:" if finding.is_shrunk else "requests (not shrunk):",
        *steps_of(finding),
        f"response of the reference: {shown(exchange.expected)}",
        f"response of the broker:    {shown(played.responses[seen.exchange])}",
        f"repeat: {repeat}",
        "",
        f"The run began at {began}. In its names, {OWN} stands for {played.prefix}",
        "NAME#2 is the second id that NAME has got, and #0 is an id that nobody has. t+10 is a timestamp 10 ms after a",
        "zero that lies 50 minutes before the run. A number in the place of a key or a value stands for so many bytes.",
        "Epochs have the reference's numbers, because only their order counts. 2.5 lies between its 2 and its 3.",
    ]
    return "\n".join(lines) + "\n"


def file_of(name: str, script: Script) -> str:
    """The requests that show the difference with this name, as JSON with one request in each line."""
    lines = ",\n".join(json.dumps(attrs.asdict(request)) for request in script.requests())
    return f'{{"format": "{FORMAT}", "difference": {json.dumps(name)}, "requests": [\n{lines}\n]}}\n'


def read(text: str) -> tuple[str, list[Request]]:
    """The name of the difference and the requests in such a file. Raises `ValueError`."""
    try:
        content = json.loads(text)
        requests = [Request.from_json(entry) for entry in content["requests"]]
        for request in requests:
            _check(request)
        return str(content["difference"]), requests
    except (LookupError, TypeError, AttributeError, ProtocolError, RecordsError, struct.error) as error:
        raise ValueError(f"it is not the file of a difference ({error!r})") from None


def _check(request: Request) -> None:
    """An edited file must not make the run touch what belongs to others."""
    if request.api not in APIS:
        raise ValueError(f"the comparison does not send {request.api!r}")
    if request.api == "elect_leaders" and request.values.get("topic_partitions") is None:
        raise ValueError("ElectLeaders without partitions would concern all topics")
    entities = [part for entity in find(request.values, "entity") for part in entity]
    if any(part.get("entity_name") is None for part in entities):
        raise ValueError("a quota without a name would concern all clients")
    fields = ("name", "topic", "topic_name", "topic_names", "group_id", "groups_names", "transactional_id")
    names = list(find(request.values, *fields, "resource_name", "entity_name")) if request.is_change else []
    protocols = list(find(request.values.get("protocols"), "name"))
    for name in [item for value in names for item in (value if type(value) is list else [value])]:
        if name is not None and name not in protocols and not name.startswith(OWN):
            raise ValueError(f"the name {name!r} does not begin with {OWN}, so it is not the run's own")
    values = Symbols("", "", 0, [0]).resolve(request.values)
    wire.encode(request.api, request.version, 0, request.client, values)
