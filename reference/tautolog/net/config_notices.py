"""Writes the configs without an effect into the log: those of the start, those that are stored, and later changes.

Each of these is one line, also for many topics. A value that is refused today has its own line with the reason.
A node with one role also names the configs that only the other role uses.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from tautolog.core.configs import definitions, support
from tautolog.core.configs.definitions import Resource, Source, base_name
from tautolog.core.configs.roles import TOPIC_DEFAULTS, Role, role_of
from tautolog.core.configs.throttles import SET_BY_COMMAND
from tautolog.core.topic_creation import INTERNAL_FACTORS

if TYPE_CHECKING:
    from tautolog.core.configs.broker import BrokerConfig
    from tautolog.core.metadata.publisher import Changes, Metadata

MOST_NAMES: Final = 50
"""A line about changes names at most this number of configs, because a client can invent names."""

_SHORTEST_MS: Final = {"broker.heartbeat.interval.ms": 10, "broker.session.timeout.ms": 30}
"""Kafka accepts each value for these, so a shorter time gets only a warning. A session has at least three heartbeats."""


def about_other_role(config: BrokerConfig) -> str | None:
    """Return the line about the configs of the start that only nodes with another role use, or None."""
    roles = set(map(Role, config.get_list("process.roles")))
    if len(roles) != 1:
        return None
    (own,) = roles
    other = Role.CONTROLLER if own is Role.BROKER else Role.BROKER
    known = definitions.broker()
    given = sorted(dict(config.all_layers())[Source.STATIC_BROKER])
    working = [name for name in given if support.has_effect(name, known.get(base_name(name)))]
    clauses = []
    if foreign := [name for name in working if role_of(name) is other]:
        clauses.append(f"only the {other.value}s use {', '.join(foreign)}")
    if own is Role.BROKER and (defaults := [name for name in working if name in TOPIC_DEFAULTS]):
        source = f"{' and '.join(defaults)} from the active controller"
        clauses.append(f"a topic that is not created automatically gets {source}")
    return "; ".join([f"this node is only a {own.value}", *clauses]) if clauses else None


class Notices:
    """The warnings about the configs of one node."""

    def __init__(self, config: BrokerConfig, metadata: Metadata, warn: Callable[[str], None]) -> None:
        self._static = dict(config.all_layers())[Source.STATIC_BROKER]
        self._metadata = metadata
        self._warn = warn
        self._said: dict[tuple[int, str], dict[str, str]] = {}
        self._started = False

    def start(self) -> None:
        """Name the configs of the start, and follow the metadata from now on."""
        known = definitions.broker()
        unused = sorted(name for name in self._static if not support.has_effect(name, known.get(base_name(name))))
        if unused:
            self._warn(f"these configs have no effect in Tautolog: {', '.join(unused)}")
        for name, least_ms in _SHORTEST_MS.items():
            if name in self._static and (given := int(definitions.trim(self._static[name]))) < least_ms:
                self._warn(f"{name} is {given}: below {least_ms} ms, heartbeats keep even an idle broker busy")
        self._metadata.subscribe(self._changed)

    def _changed(self, changes: Changes) -> None:
        resources = {key: None for key in changes.configs if key[0] in list(Resource)}  # the others are no configs
        if not self._started:
            self._started = True
            resources |= {(Resource.TOPIC, name): None for name in self._metadata.image.topics}
        for topic in changes.deleted:
            self._said.pop((Resource.TOPIC, topic.name), None)
        places: dict[str, list[str]] = {}
        for kind, resource in resources:
            for name in self._newly_unused(kind, resource):
                places.setdefault(name, []).append(_place(kind, resource))
            if kind == Resource.TOPIC and resource in INTERNAL_FACTORS:
                self._check_replicas(resource)
        if places:
            listed = [f"{name} ({_some(found, 1)})" for name, found in places.items()]
            self._warn(f"these stored configs have no effect in Tautolog: {_some(listed, MOST_NAMES)}")

    def _newly_unused(self, kind: int, resource: str) -> list[str]:
        """The configs of a resource that have no effect, and have a new value. Refused values get their warning here."""
        before, now, found = self._said.pop((kind, resource), {}), {}, []
        known = definitions.of(kind)
        for name, text in self._stored(kind, resource).items():
            definition = known.get(base_name(name))
            refused = support.problem(name, text, running=True) if kind == Resource.BROKER else None
            if refused is None and (support.has_effect(name, definition) or name in SET_BY_COMMAND.values()):
                continue
            now[name] = text
            if before.get(name) == text:
                continue
            if refused is not None:
                self._warn(f"a stored config of {_place(kind, resource)} has no effect; delete it: {refused}")
            else:
                found.append(name if definition else f"{name[:100]} (unknown config)")
        if now:
            self._said[kind, resource] = now
        return found

    def _stored(self, kind: int, resource: str) -> Mapping[str, str]:
        image = self._metadata.image
        if kind != Resource.TOPIC:
            return image.configs.get((kind, resource), {})
        return image.topics[resource].configs if resource in image.topics else {}

    def _check_replicas(self, name: str) -> None:
        """Warn if an internal topic has fewer replicas than the operator has asked for.

        This happens because a single node with both roles always creates these topics with one replica.
        """
        topic, config = self._metadata.image.topics.get(name), INTERNAL_FACTORS[name]
        if topic is not None and topic.partitions and config in self._static:
            wanted, count = int(definitions.trim(self._static[config])), len(topic.partitions[0].replicas)
            if count < wanted:
                advice = (
                    f"when there are enough brokers, run: tautolog topic alter {name} --replication-factor {wanted}"
                )
                self._warn(f"{config} is {wanted}, but {name} has {count}: {advice}")


def _place(kind: int, resource: str) -> str:
    return f"{Resource(kind).name.lower().replace('_', ' ')} {resource[:100]}" if resource else "all brokers"


def _some(items: list[str], most: int) -> str:
    return ", ".join(items[:most]) + (f" and {len(items) - most} more" if len(items) > most else "")
