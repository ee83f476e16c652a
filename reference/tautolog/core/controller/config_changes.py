"""Checks requests that change configs, and returns the records for them.

The functions read the image and change nothing. AlterConfigs and IncrementalAlterConfigs both become a list of
changes for one resource. Error codes and messages are Kafka's: an invalid config of a topic, group or subscription
is INVALID_CONFIG, that of a broker is INVALID_REQUEST. Brokers also accept unknown names.

Only the values that a request changes are checked. So a stored value that is refused today does not block other changes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from tautolog.core.configs import definitions, support
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import BadValue, Definition, Resource, Source, base_name, trim
from tautolog.core.configs.min_insync import AUTO, MIN_INSYNC
from tautolog.core.controller.creation import Refusal, check_topic_configs
from tautolog.core.metadata import names
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import (
    NO_LEADER,
    ConfigRecord,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionDoubtsRecord,
)
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode

RELOAD_AFTER_EXCEPTION = Part.QUORUM

MAX_VALUE_BYTES: Final = 32767

_INTERVAL_MS: Final = range(100, 3_600_001)
_MATCHED: Final = (
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
)
_MAX_PATTERN: Final = 4096


class ConfigOperation(IntEnum):
    """The operations of IncrementalAlterConfigs, with Kafka's numbers."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


class Change(NamedTuple):
    """One change of one config. `operation` may be an unknown number."""

    name: str
    operation: int
    value: str | None


class _Wish(NamedTuple):
    image: Image
    config: BrokerConfig
    node_id: int
    resource: str
    now: Mapping[str, str]
    then: dict[str, str]

    @property
    def new(self) -> dict[str, str]:
        """The configs that get another value."""
        return {name: text for name, text in self.then.items() if self.now.get(name) != text}


def _bad_request(text: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_REQUEST, text)


def _bad_config(text: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_CONFIG, text)


def config_records(
    image: Image, config: BrokerConfig, node_id: int, kind: int, resource: str, changes: Sequence[Change]
) -> list[MetadataRecord] | Refusal:
    """Return the records for these changes of a topic, broker, group or subscription."""
    check = _CHECKS.get(kind)
    if check is None:
        return _bad_request(f"Unknown resource type {kind}")
    malformed = check_changes(changes)
    if malformed is not None:
        return malformed
    now = set_on(image, kind, resource)
    then = _outcome(definitions.of(kind), now, changes)
    if isinstance(then, Refusal):
        return (_broker_problem(image, node_id, resource) if kind == Resource.BROKER else None) or then
    chosen = {change.name for change in changes if change.operation == ConfigOperation.SET}
    if (kind, resource) == (Resource.BROKER, "") and MIN_INSYNC in chosen and AUTO not in chosen:
        then[AUTO] = "false"  # a number that somebody has chosen holds for each topic, even if it is the stored one
    refusal = _resource_problem(image, node_id, kind, resource) or check(
        _Wish(image, config, node_id, resource, now, then)
    )
    if refusal is not None:
        return refusal
    if kind == Resource.TOPIC and resource not in image.topics:  # Kafka names an invalid config first
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{resource}' does not exist.")
    changed = (name for name in dict.fromkeys([*now, *then]) if now.get(name) != then.get(name))
    return [ConfigRecord(kind, resource, name, then.get(name)) for name in changed]


def unusable_security(
    image: Image, config: BrokerConfig, node_id: int, resource: str, changes: Sequence[Change]
) -> Refusal | None:
    """Return a refusal if these changes of a broker have TLS or SASL configs that its listeners cannot load.

    The broker that gets the request of the client calls this, because the controller does not have its files.
    """
    named = [change for change in changes if base_name(change.name).startswith(support.SECURITY)]
    if not named or not resource:
        return None
    records = config_records(image, config, node_id, Resource.BROKER, resource, changes)
    if isinstance(records, Refusal):
        return records
    written = [change.name for change in named if change.operation != ConfigOperation.DELETE]
    if resource != str(node_id):
        text = f"Unexpected broker id, expected {node_id}, but received {resource}: only that broker can try the change"
        return _bad_request(text) if written else None
    then = _outcome(definitions.broker(), set_on(image, Resource.BROKER, resource), changes)
    assert not isinstance(then, Refusal)
    problem = config.try_security(config.with_own(then), written)
    return None if problem is None else _bad_request(f"The change cannot be used: {problem}")


def no_longer_eligible(
    image: Image, kind: int, resource: str, changes: Sequence[MetadataRecord]
) -> list[MetadataRecord]:
    """Return the records that must come first if `changes` contain `min.insync.replicas`.

    With a smaller value, the leader can commit records without the others. So replicas that are not in sync are no
    longer eligible (KIP-966), and no longer count as complete but for a crash.
    """
    if not any(isinstance(change, ConfigRecord) and change.name in {MIN_INSYNC, AUTO} for change in changes):
        return []
    if kind == Resource.TOPIC:
        topics = [image.topics[resource]]
    else:
        topics = [topic for topic in image.topics.values() if MIN_INSYNC not in topic.configs]
    records: list[MetadataRecord] = []
    for topic in topics:
        for index, partition in enumerate(topic.partitions):
            if partition.elr and partition.leader != NO_LEADER:
                records.append(PartitionChangeRecord(index, topic.topic_id, eligible_leader_replicas=[]))
            if partition.doubts.crashed and partition.leader != NO_LEADER:
                records.append(PartitionDoubtsRecord(topic.topic_id, index, partition.doubts.with_crashed_among(())))
    return records


def ignored_min_insync(image: Image, config: BrokerConfig) -> str | None:
    """Return a warning if this node was started with a larger `min.insync.replicas` than the cluster has stored.

    The first start of a cluster stores the value, because all nodes must agree on it (KIP-966). So a later edit of the
    config file has no effect, and its operator would count on replicas that a write does not wait for.
    """
    stored = set_on(image, Resource.BROKER, "").get(MIN_INSYNC)
    started = dict(config.all_layers())[Source.STATIC_BROKER].get(MIN_INSYNC)
    if stored is None or started is None:
        return None
    used, wanted = (BrokerConfig({MIN_INSYNC: text}).get_int(MIN_INSYNC) for text in (stored, started))
    if wanted <= used:
        return None
    advice = f"to change it, run: tautolog cluster config {MIN_INSYNC}={wanted}"
    return f"{MIN_INSYNC}={wanted} in this node's config has no effect, because the cluster has stored {used}; {advice}"


def replaced(now: Mapping[str, str], given: Sequence[tuple[str, str | None]]) -> list[Change]:
    """Convert AlterConfigs to changes: set the configs in the request, and remove all others."""
    named = {name for name, _ in given}
    removed = [Change(name, ConfigOperation.DELETE, None) for name in now if name not in named]
    return [*(Change(name, ConfigOperation.SET, value) for name, value in given), *removed]


def check_changes(changes: Sequence[Change]) -> Refusal | None:
    """Return a refusal if the changes are malformed for any resource, or None."""
    if len({change.name for change in changes}) < len(changes):
        return _bad_request("Error due to duplicate config keys")
    without = [c.name for c in changes if c.value is None and c.operation != ConfigOperation.DELETE]
    if without:
        return _bad_request(f"Null value not supported for : {','.join(without)}")
    unknown = next((c.operation for c in changes if c.operation not in ConfigOperation.__members__.values()), None)
    return None if unknown is None else _bad_request(f"Unknown config operation {unknown}")


def set_on(image: Image, kind: int, resource: str) -> Mapping[str, str]:
    """Return the configs that are set on a resource now."""
    if kind == Resource.TOPIC:
        topic = image.topics.get(resource)
        return {} if topic is None else topic.configs
    return image.configs.get((kind, resource), {})


def _outcome(
    known: Mapping[str, Definition], now: Mapping[str, str], changes: Sequence[Change]
) -> dict[str, str] | Refusal:
    """Return the configs that the resource would have after the changes."""
    then = dict(now)
    for name, operation, value in changes:
        if operation == ConfigOperation.DELETE:
            then.pop(name, None)
        elif operation == ConfigOperation.SET:
            then[name] = value or ""
        else:
            definition = known.get(base_name(name))
            if definition is None or definition.type != "list":
                verb = ConfigOperation(operation).name
                return _bad_config(f"Can't {verb} to key {name} because its type is not LIST.")
            current = now.get(name, definition.default)
            items = [trim(item) for item in current.split(",")] if current else []
            wanted = [trim(item) for item in (value or "").split(",")]
            if operation == ConfigOperation.APPEND:
                items += [item for item in wanted if item not in items]
            else:
                items = [item for item in items if item not in wanted]
            then[name] = ",".join(items)
        if len(then.get(name, "").encode()) > MAX_VALUE_BYTES:
            text = f"it exceeds the maximum value size of {MAX_VALUE_BYTES} bytes"
            return _bad_config(f"The configuration value cannot be added because {text}.")
    return then


def _resource_problem(image: Image, node_id: int, kind: int, resource: str) -> Refusal | None:
    if kind == Resource.BROKER:
        return _broker_problem(image, node_id, resource)
    if not resource:
        return _bad_request(
            "Subscription name can't be empty"
            if kind == Resource.CLIENT_METRICS
            else f"Default {Resource(kind).name.lower()} resources are not allowed."
        )
    if kind == Resource.TOPIC:
        problem = names.problem(resource)
        if problem is not None:
            return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    return None


def _broker_problem(image: Image, node_id: int, resource: str) -> Refusal | None:
    if resource in {"", str(node_id)}:
        return None
    if not re.fullmatch(r"[+-]?[0-9]{1,10}", resource):
        return _bad_request(f"Node id must be an integer, but it is: {resource}")
    if int(resource) in {node_id, *image.brokers}:
        return None
    return _bad_request(f"Unexpected broker id, expected {node_id}, but received {int(resource)}")


def _check_topic(wish: _Wish) -> Refusal | None:
    """Some rules are about several configs, so the stored ones count too, unless this release does not know them."""
    known, new = definitions.topic(), wish.new
    configs = {name: text for name, text in wish.then.items() if name in known or name in new}
    return check_topic_configs(wish.image, wish.config, wish.resource, configs)


def _check_broker(wish: _Wish) -> Refusal | None:
    known = definitions.broker()
    found = {name: known.get(base_name(name)) for name in wish.new}
    static = [name for name, d in found.items() if d is not None and d.mode == "static"]
    if static:
        return _bad_request(f"Cannot update these configs dynamically: [{', '.join(static)}]")
    single = [name for name, d in found.items() if d is not None and (d.mode == "broker" or name != d.name)]
    if not wish.resource and single:
        text = "Cannot update these configs at default cluster level, broker id must be specified"
        return _bad_request(f"{text}: [{', '.join(single)}]")
    secret = [name for name, d in found.items() if d is not None and name == d.name and name.startswith(_PER_LISTENER)]
    if secret:
        text = "These security configs can be dynamically updated only per-listener using the listener prefix"
        return _bad_request(f"{text}: [{', '.join(secret)}]")
    for name, text in wish.new.items():
        if problem := support.problem(name, text, running=True):
            return _bad_request(problem)
    for name in MIN_INSYNC, AUTO:
        if wish.resource and wish.now.get(name) != wish.then.get(name):
            return _bad_config(f"Broker-level {name} cannot be altered while ELR is enabled.")
        if not wish.resource and name in wish.now and name not in wish.then:
            return _bad_config(f"Cluster-level {name} cannot be removed while ELR is enabled.")
    return _check_limits(wish.then)


def _check_limits(values: Mapping[str, str]) -> Refusal | None:
    """Refuse a limit that admits no client. It would outlast a restart, and nobody could connect to remove it."""
    config = BrokerConfig(values)
    for name, text in values.items():
        base = base_name(name)
        if base in {"max.connections", "max.connection.creation.rate"} and not definitions.broker()[base].read(text):
            return _bad_request(f"With {name}=0, no client could connect again. Choose at least 1.")
    overrides = definitions.counts_by_address(config.get_str("max.connections.per.ip.overrides"))
    if max([config.get_int("max.connections.per.ip"), *overrides.values()]) == 0:
        return _bad_request("max.connections.per.ip=0 needs an allowed address in max.connections.per.ip.overrides.")
    return None


_PER_LISTENER: Final = ("ssl.keystore.", "ssl.truststore.", "ssl.key.")


def _check_group(wish: _Wish) -> Refusal | None:
    known = definitions.group()
    for name in sorted(wish.new):
        if name not in known:
            return _bad_config(f"Unknown group config name: {name}")
    for name, text in wish.new.items():
        try:
            value = known[name].read(text)
        except BadValue as error:
            return _bad_config(str(error))
        if refused := support.refusal(name, known[name], text, running=True):
            return _bad_config(refused)
        if name == "errors.deadletterqueue.topic.name" and str(value).startswith("__"):
            return _bad_config(f"{name} must not begin with '__': such names are for internal topics")
        if type(value) is not int:
            continue
        kind, _, rest = name.partition(".")
        for bound, word, exceeds in (("min", "greater", int.__lt__), ("max", "less", int.__gt__)):
            limit = f"group.{kind}.{bound}.{rest.removeprefix('num.')}"
            if limit in definitions.broker() and exceeds(value, wish.config.get_int(limit)):
                return _bad_config(f"{name} must be {word} than or equal to {limit}")
    return None


def _check_client_metrics(wish: _Wish) -> Refusal | None:
    for name, text in wish.new.items():
        if name not in definitions.client_metrics():
            return _bad_request(f"Unknown client metrics configuration: {name}")
        try:
            value = definitions.client_metrics()[name].read(text)
        except BadValue as error:
            return _bad_config(str(error))
        if name == "interval.ms" and value not in _INTERVAL_MS:
            return _bad_request(f"Invalid value {value} for {name}, interval must be between 100 and 3600000 (1 hour)")
        if name == "match" and isinstance(value, list):
            for pattern in value:
                if not _is_match(pattern):
                    return _bad_config(f"Illegal client matching pattern: {pattern}")
    return None


def _is_match(pattern: str) -> bool:
    selector, _, expression = pattern.partition("=")
    if selector.strip() not in _MATCHED or not expression or len(expression) > _MAX_PATTERN:
        return False
    try:
        re.compile(expression)
    except (re.error, OverflowError, RecursionError):
        return False
    return True


_CHECKS = {
    int(Resource.TOPIC): _check_topic,
    int(Resource.BROKER): _check_broker,
    int(Resource.GROUP): _check_group,
    int(Resource.CLIENT_METRICS): _check_client_metrics,
}
