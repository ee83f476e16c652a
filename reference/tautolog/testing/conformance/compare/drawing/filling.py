"""Turns a step into requests: its own, and before it those that a real client would have sent."""

from __future__ import annotations

from functools import cache
from typing import Any, Final

import attrs

from tautolog.core.configs.definitions import Resource
from tautolog.protocol import schema
from tautolog.testing.conformance.compare.drawing.choices import ANYWHERE, Chooser, site_of
from tautolog.testing.conformance.compare.drawing.draw import Draw, DrawnStep, ExampleState
from tautolog.testing.conformance.compare.drawing.knowledge import JANITOR, JOINS
from tautolog.testing.conformance.compare.drawing.meanings import MEANINGS, groups, key_of, transactions
from tautolog.testing.conformance.compare.requests import Request, Values, partitions_of
from tautolog.testing.conformance.compare.sides.wire import name_of

_FIRST_OF_TRANSACTIONS_2: Final = {"produce": 12, "end_txn": 5, "txn_offset_commit": 5}
_FIRST_STATIC: Final = {"join_group": 5, "sync_group": 3, "heartbeat": 3, "leave_group": 3, "offset_commit": 7}
_FIRST_WITH_SESSIONS: Final = 7
_MISROUTED: Final = frozenset(["produce", "list_offsets", "heartbeat", "offset_commit", "offset_fetch", "end_txn"])
_CONFIGS_OF_GROUPS: Final = {
    "consumer": {"consumer.assignment.interval.ms": "0", "consumer.assignor.offload.enable": "false"},
    "share": {"share.assignment.interval.ms": "0", "share.assignor.offload.enable": "false"},
}
"""With these, an assignment does not depend on the time. A broker that lacks one does not delay it either."""


def requests_of(state: ExampleState, step: DrawnStep) -> tuple[list[Request], DrawnStep]:
    """The requests of a step, and the step with its choices. There are none if it has to be avoided."""
    chooser = state.chooser if step.choices is None else None
    draw = Draw(state, step, step.choices or {}, chooser)
    request = _request(draw)
    if chooser is not None and step.client not in {"founder", "auditor", JANITOR}:
        for _ in range(2):  # a request with two faults is rare, and either may decide its error
            if draw.unusual_options and chooser.chance.random() < _share_of_unusual(draw, chooser):
                draw, request = _with_unusual_value(state, step, chooser, draw, request)
    step = step._replace(choices=draw.made)
    if request is None or (state.chooser is not None and state.chooser.is_avoided(step.api, situation_of(draw))):
        return [], step
    if step.api == "again":
        return [request], step
    if len(request.unusual) == 1:
        choices = {path: index for path, index in draw.made.items() if index > 0}
        request = attrs.evolve(request, usual=_request(Draw(state, step, choices, None)))
    before = [*_setup(draw, request), *_additions(draw, request)]
    draw.actor.sent.append(request)
    return [*before, request], step._replace(choices=draw.made)


def situation_of(draw: Draw) -> dict[str, int]:
    """The choices of a step, and what has happened just before it, in the form of a choice."""
    return draw.made | {f"{draw.role} after {draw.actor.outcome} and {draw.known.last_change}": 1}


def _share_of_unusual(draw: Draw, chooser: Chooser) -> float:
    if any(index < 0 for index in draw.made.values()):
        return 0.1
    is_first = not draw.actor.epochs and draw.role in {
        *JOINS,
        "idempotent",
        "transactional",
    }  # a client must get started
    if not is_first and any(
        chooser.is_new((draw.api, site_of(path), index)) for path, index, _ in draw.unusual_options
    ):
        return 0.35
    weight = sum(weight for *_, weight in draw.unusual_options)  # an API with few unusual values needs few tries
    return float(draw.trait("unusual values", 0.3, 0.3, 0.1, 0.5)) * weight / (weight + 25)


def _with_unusual_value(
    state: ExampleState, step: DrawnStep, chooser: Chooser, draw: Draw, request: Request | None
) -> tuple[Draw, Request | None]:
    """The first pass has shown which unusual values there are, so the rarest of them all can be chosen."""
    options = list(
        {(site_of(path), index): (path, index, weight) for path, index, weight in _shuffled(draw, chooser)}.values()
    )
    weighted = [((step.api, site_of(path), index), weight) for path, index, weight in options]
    path, index, _ = options[chooser.rarest(weighted, [ANYWHERE, *draw.context[:3]])]
    choices = draw.made | {path: index}
    if chooser.is_avoided(step.api, choices):
        return draw, request
    second = Draw(state, step, choices, None)
    return second, _request(second)


def _shuffled(draw: Draw, chooser: Chooser) -> list[tuple[str, int, int]]:
    return chooser.chance.sample(draw.unusual_options, len(draw.unusual_options))


def _request(draw: Draw) -> Request | None:
    if draw.api == "again":
        return _earlier_request(draw)
    draw.enter("version")
    draw.version = _version(draw)
    draw.context.insert(2, draw.version)
    draw.enter("member")
    draw.member = draw.client if draw.role in JOINS else draw(*_members(draw))
    draw.enter("route")
    route = draw("right", unusual=["wrong"] if draw.offer.brokers > 1 and draw.api in _MISROUTED else ())
    values = _fill(draw, "", "", {})
    unusual = tuple(site_of(path).partition("#")[0] for path, index in draw.made.items() if index < 0)
    return Request(draw.api, draw.version, draw.client, values, route=route, unusual=unusual)


def _earlier_request(draw: Draw) -> Request | None:
    """A broker must know the last five batches of a producer."""
    draw.enter("distance")
    distance = draw(1, 1, 1, 2, 4, 5, 6) if draw.role == "idempotent" else draw(1, unusual=[2, 3, 4])
    sent = draw.actor.sent
    return sent[-min(distance, len(sent))] if sent else None


def _members(draw: Draw) -> list[str]:
    """Other clients name the group of a member, or one without members."""
    members = draw.known.members("classic", "consumer")
    if draw.client == JANITOR:
        return ["classic-1"]
    if draw.api == "offset_commit":  # a group with members refuses it
        return ["", "", *members[:1], "", *members[1:][-1:]]
    return [*members, *members, ""] if "group" in draw.api or "offset" in draw.api else [""]


def has_transactions_2(draw: Draw) -> bool:
    """Whether the producers of this example follow KIP-890, so that their partitions are added implicitly."""
    is_offered = all(first in draw.offer.versions.get(api, ()) for api, first in _FIRST_OF_TRANSACTIONS_2.items())
    return is_offered and bool(draw.trait("transaction version", 1, 2) == 2)


def _version(draw: Draw) -> int:
    offered = list(draw.offer.versions[draw.api])
    versions = offered
    if draw.role == "transactional" and draw.api in _FIRST_OF_TRANSACTIONS_2:
        first = _FIRST_OF_TRANSACTIONS_2[draw.api]
        versions = [version for version in offered if (version >= first) == has_transactions_2(draw)]
    elif draw.client == JANITOR:
        return offered[-1]
    elif draw.role == "session":
        versions = [version for version in offered if version >= _FIRST_WITH_SESSIONS] or offered
        own = draw.trait("version of the session", *versions[::-1])
        return int(draw(own, unusual=[versions[0], versions[-1]]))
    elif draw.role == "classic" and groups.instance_of(draw, draw.client):
        versions = [version for version in offered if version >= _FIRST_STATIC.get(draw.api, 0)]
    elif draw.role == "consumer" and draw.api == "offset_commit":
        return int(draw(*[version for version in offered[::-1] if version >= 9] or offered, unusual=offered[:1]))
    versions = versions or offered
    return int(draw(*versions[-1:] * draw.trait("share of the newest versions", 1, 1, 6, 30), *versions))


@cache
def fields_of(api: str, version: int, parents: str) -> list[tuple[schema.Field, str, str]]:
    """The fields of a structure in one version, each with its name and its key in the table of meanings."""
    fields = schema.load(api).request.fields
    parent = ""
    for parent in parents.split():
        fields = next(field.fields for field in fields if name_of(field) == parent and version in field.versions)
    present = [field for field in fields if version in field.versions]
    return [(field, name_of(field), key_of(api, parent, name_of(field))) for field in present]


def _fill(draw: Draw, parents: str, path: str, given: Values) -> Values:
    values: Values = {}
    subject = {name: value for name, value in given.items() if name.isupper()}
    for field, name, key in fields_of(draw.api, draw.version, parents):
        value: Any
        if name in given:
            value = given[name]
        elif key in MEANINGS:
            draw.enter(path + name)
            draw.entry = given | values
            draw.is_nullable = draw.version in field.nullable
            value = MEANINGS[key](draw)
        else:
            continue
        if type(value) is list and field.fields:
            inner = f"{parents} {name}"
            value = [_fill(draw, inner, f"{path}{name}.{number}.", subject | item) for number, item in enumerate(value)]
        elif type(value) is list:  # a list of names or numbers, whose meaning also serves lists of structures
            value = [next(iter(item.values())) if type(item) is dict else item for item in value]
        values[name] = value
    return values


def _setup(draw: Draw, request: Request) -> list[Request]:
    """The requests that prepare a group or a transactional id before its first use."""
    requests = []
    if draw.role in _CONFIGS_OF_GROUPS and "incremental_alter_configs" in draw.offer.versions:
        group = request.values.get("group_id")
        if group is not None and f"{draw.role} {group}" not in draw.known.prepared:
            draw.known.prepared.add(f"{draw.role} {group}")
            requests = [_group_config(draw, group, name, value) for name, value in _group_configs(draw).items()]
    names_transactions = draw.role == "transactional" or "transactions" in draw.api
    if names_transactions and "transactions" not in draw.known.prepared and "init_producer_id" in draw.offer.versions:
        draw.known.prepared.add("transactions")
        if draw.trait("transactional ids", *["used"] * 7, "new") == "used":
            for client, name in list(transactions.ID_OF.items())[:2]:
                values = {"transactional_id": name, "transaction_timeout_ms": 60_000}
                # The second one gives the reference an earlier epoch too.
                requests += [draw.offer.request("init_producer_id", values, client)] * 2
    return [attrs.evolve(request, purpose="setup") for request in requests]


def _group_configs(draw: Draw) -> dict[str, str]:
    configs = _CONFIGS_OF_GROUPS[draw.role]
    if draw.role != "share":
        return configs
    return configs | {
        "share.auto.offset.reset": draw.trait("start of the share group", "earliest", "earliest", "latest"),
        "share.isolation.level": draw.trait("isolation of the share group", "read_uncommitted", "read_committed"),
    }


def _group_config(draw: Draw, group: str, name: str, value: str) -> Request:
    config = {"name": name, "config_operation": 0, "value": value}
    resource = {"resource_type": Resource.GROUP.value, "resource_name": group, "configs": [config]}
    return draw.offer.request("incremental_alter_configs", {"resources": [resource]})


def _additions(draw: Draw, request: Request) -> list[Request]:
    """Before KIP-890, a producer adds a partition or a group to its transaction before it writes there."""
    api = {"produce": "add_partitions_to_txn", "txn_offset_commit": "add_offsets_to_txn"}.get(request.api)
    actor = draw.actor
    if draw.role != "transactional" or api not in draw.offer.versions or not actor.ids or has_transactions_2(draw):
        return []
    draw.enter("without addition")
    if draw.rarely(10):
        return []
    values: Values = {
        "transactional_id": transactions.ID_OF[draw.client],
        "producer_id": actor.ids[-1],
        "producer_epoch": actor.epochs[-1],
    }
    if api == "add_offsets_to_txn":
        new: set[Any] = {request.values["group_id"]} - actor.added
        values["group_id"] = request.values["group_id"]
    else:
        places = [(topic, index) for topic, index, _ in partitions_of(request.values)]
        new = {
            (topic, index) for topic, index in places if 0 <= index < draw.known.partitions.get(topic, 0)
        } - actor.added
        values["topics"] = [
            {"name": name, "partitions": sorted(index for topic, index in new if topic == name)}
            for name in sorted({topic for topic, _ in new})
        ]
    actor.added |= new
    return [draw.offer.request(str(api), values, draw.client)] if new else []
