"""DescribeConfigs, versions 1-4: show the configs of topics, brokers, groups, client metrics subscriptions and loggers.

The answer has all configs of Kafka 4.4, with their source. The values of passwords are not shown. `docs/reference/configs.md` says which configs
have an effect. A request that names `allow.everyone.if.no.acl.found` gets its value, which Kafka hides. The rates of replication
throttles, `remote.storage.url` and the configs `auto.replica.rebalance.*` are listed only while they are set.
`min.insync.replicas.auto` is listed only while it is true. A topic then shows the highest `min.insync.replicas` of
its partitions, and a broker that of a new topic. Of these configs, a request gets those of Tautolog whenever it names
them. A request that names `tautolog.problems` gets the problems of the broker, as JSON. One that names only
`tautolog.remote.bytes` gets the remote sizes of the tiered partitions, and one that names only `tautolog.release` the
number of the broker's release.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from tautolog.common.steps import RECORD, Steps, finish
from tautolog.core import few_copies
from tautolog.core.api._lists import check_resources
from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.configs import definitions, effective, min_insync
from tautolog.core.configs.definitions import Definition, Resource, Source
from tautolog.core.configs.effective import Synonym
from tautolog.core.configs.throttles import DIRECTORY_RATE, RATES
from tautolog.core.confirmed_metadata import PAUSED
from tautolog.core.controller import config_changes
from tautolog.core.controller.creation import DEFAULT_FACTOR, Refusal, default_factor
from tautolog.core.metadata import displaced, names, releases
from tautolog.core.remote import sizes
from tautolog.core.repair import repairs, scrubber
from tautolog.core.runtime import problems
from tautolog.core.runtime.clock import CONFIRMED
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import URL
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)

_Result = DescribeConfigsResourceResult
_OWN = (
    few_copies.CONFIRMED,
    PAUSED,
    CONFIRMED,
    repairs.DISCARD,
    scrubber.RATE,
    scrubber.INTERVAL,
    displaced.ENABLE,
    displaced.RATE,
    displaced.MAX_MOVES,
    URL,
)
_LISTED_WHILE_SET = (*RATES, DIRECTORY_RATE, *_OWN)
_FEW = 8
"""A request for at most this number of resources is answered at once. Such an answer also leaves a node whose disk is
stalled, which `cluster health` needs."""
_OPEN_TO_ALL = "allow.everyone.if.no.acl.found"
"""`tautolog tenant add` must know it, because tenants are separate only if it is false."""


def handle(broker: Services, peer: Peer, request: Request) -> DescribeConfigsResponse | None:
    """Describe all configs of each resource, or the requested ones.

    If one resource has an unknown type, all resources get an error, as in Kafka.
    """
    body = request.body
    assert isinstance(body, DescribeConfigsRequest)
    if len(body.resources) <= _FEW:
        return finish(_describing(broker, body))
    check_resources(broker, body, len(body.resources))

    def answering() -> Work:
        broker.answer(request, (yield from _describing(broker, body)))

    now_or_in_slices(broker, peer, request, answering())
    return None


def _describing(broker: Services, body: DescribeConfigsRequest) -> Steps[DescribeConfigsResponse]:
    results = []
    odd = next(
        (resource.resource_type for resource in body.resources if resource.resource_type not in list(Resource)), None
    )
    refused = None if odd is None else Refusal(ErrorCode.INVALID_REQUEST, f"Unsupported resource type {odd}")
    for resource in body.resources:
        kind, name = resource.resource_type, resource.resource_name
        entries = refused or _entries(broker, resource)
        yield RECORD * (1 if isinstance(entries, Refusal) else len(entries))
        if isinstance(entries, Refusal):
            results.append(DescribeConfigsResult(entries.error, entries.message or "", kind, name))
            continue
        if kind == Resource.BROKER and resource.configuration_keys == [sizes.CONFIG]:
            found = [_Result(*one, read_only=True, config_source=Source.DEFAULT) for one in sizes.entries(broker.image)]
            results.append(DescribeConfigsResult(ErrorCode.NONE, "", kind, name, found))
            continue
        if kind == Resource.BROKER and resource.configuration_keys == [releases.FEATURE]:
            entries = [_Result(releases.FEATURE, str(releases.CURRENT), read_only=True, config_source=Source.DEFAULT)]
        wanted = set(resource.configuration_keys or ())
        configs = [entry for entry in entries if not wanted or entry.name in wanted]
        for entry in configs:
            if not body.include_synonyms:
                entry.synonyms = []
            if not body.include_documentation and kind != Resource.BROKER_LOGGER:
                entry.documentation = None
        results.append(DescribeConfigsResult(ErrorCode.NONE, "", kind, name, configs))
    return DescribeConfigsResponse(0, results)


def _entries(broker: Services, resource: DescribeConfigsResource) -> list[_Result] | Refusal:
    kind, name = resource.resource_type, resource.resource_name
    bad = ErrorCode.INVALID_REQUEST
    if kind == Resource.TOPIC:
        return _topic(broker, name)
    if kind == Resource.BROKER:
        if not name:
            return _of_all_brokers(broker)
        return _not_this_broker(broker, name, " or empty string,") or _broker(broker, resource.configuration_keys or ())
    if kind == Resource.BROKER_LOGGER:
        if not name:
            return Refusal(bad, "Broker id must not be empty")
        return _not_this_broker(broker, name, "") or _loggers(broker)
    if kind == Resource.GROUP:
        return _group(broker, name) if name else Refusal(bad, "Group name must not be empty")
    if not name:
        return Refusal(bad, "Client metrics subscription name must not be empty")
    return _client_metrics(broker, name)


def _not_this_broker(broker: Services, name: str, alternative: str) -> Refusal | None:
    bad = ErrorCode.INVALID_REQUEST
    if not re.fullmatch(r"[+-]?[0-9]{1,10}", name):
        return Refusal(bad, f"Broker id must be an integer, but it is: {name}")
    if int(name) != broker.node_id:
        return Refusal(bad, f"Unexpected broker id, expected {broker.node_id}{alternative} but received {name}")
    return None


def _topic(broker: Services, name: str) -> list[_Result] | Refusal:
    problem = names.problem(name)
    if problem is not None:
        return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    topic = broker.image.topics.get(name)
    if topic is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    config = broker.config
    values = effective.topic_values(config, topic.configs)
    entries = {
        d.name: _entry(d, values.get(d.name), effective.topic_synonyms(config, topic.configs, d), "topicconfigs")
        for d in definitions.topic().values()
        if not d.internal or d.name in topic.configs
    }
    default = max((min_insync.by_replicas(state.replicas, state.adding) for state in topic.partitions), default=1)
    if min_insync.raised(config, topic.configs, default):
        _show_default(entries[min_insync.MIN_INSYNC], default)
    return list(entries.values())


def _show_default(entry: _Result, value: int) -> None:
    """Show a default that depends on the cluster, in place of Kafka's."""
    entry.value = str(value)
    entry.config_source = Source.DEFAULT
    entry.synonyms = [DescribeConfigsSynonym(entry.name, entry.value, Source.DEFAULT)]


def _broker(broker: Services, wanted: Collection[str]) -> list[_Result]:
    config = broker.config
    known = definitions.broker()
    given = [
        name
        for name in _LISTED_WHILE_SET
        if any(one.source is not Source.DEFAULT for one in effective.broker_synonyms(config, name)[:1])
    ]
    is_auto = min_insync.is_auto(min_insync.stored(config))
    if is_auto:
        given.append(min_insync.AUTO)
    given += (name for name in (*_OWN, min_insync.AUTO, _OPEN_TO_ALL) if name in wanted)
    listed = {
        name: _entry(d, config.text(name), effective.broker_synonyms(config, name), "brokerconfigs")
        for name, d in known.items()
        if not d.internal or name in given
    }
    factor = default_factor(broker.image, config)
    if not config.is_set(DEFAULT_FACTOR):
        _show_default(listed[DEFAULT_FACTOR], factor)
    if is_auto and config.get_int(min_insync.MIN_INSYNC) == 1:
        _show_default(listed[min_insync.MIN_INSYNC], min_insync.by_replicas(range(factor), adding=()))
    entries = list(listed.values())
    unknown = dict.fromkeys(name for _, layer in config.all_layers() for name in layer if name not in known)
    entries += (_unlisted(config.text(name), effective.broker_synonyms(config, name), name) for name in unknown)
    if problems.CONFIG in wanted:
        entries = [entry for entry in entries if entry.name != problems.CONFIG]  # anybody may set an unknown config
        entries.append(
            _Result(problems.CONFIG, broker.problems.as_json(), read_only=True, config_source=Source.DEFAULT)
        )
    return entries


def _of_all_brokers(broker: Services) -> list[_Result]:
    """The configs that were set as the default for all brokers."""
    entries = []
    stored = config_changes.set_on(broker.image, Resource.BROKER, "")
    for name, text in stored.items():
        if name == min_insync.AUTO and not min_insync.is_auto(stored):
            continue
        all_synonyms = effective.broker_synonyms(broker.config, name)
        synonyms = [synonym for synonym in all_synonyms if synonym.source is Source.DYNAMIC_DEFAULT_BROKER]
        definition = definitions.broker().get(name)
        if definition is None:
            entries.append(_unlisted(text, synonyms, name))
        else:
            entries.append(_entry(definition, text, synonyms, "brokerconfigs"))
    return entries


def _group(broker: Services, name: str) -> list[_Result]:
    overrides = config_changes.set_on(broker.image, Resource.GROUP, name)
    entries = []
    for d in definitions.group().values():
        if d.internal and d.name not in overrides:
            continue
        inherited, _ = effective.inherited(broker.config, d)
        behind = effective.broker_synonyms(broker.config, d.synonyms[0]) if d.synonyms else []
        if d.name in overrides:
            synonyms = [Synonym(d.name, d.shown(overrides[d.name]), Source.DYNAMIC_GROUP), *behind]
        else:
            synonyms = behind or [Synonym(d.name, d.default, Source.DEFAULT)]
        entries.append(_entry(d, overrides.get(d.name, inherited), synonyms, "groupconfigs"))
    return entries


def _client_metrics(broker: Services, name: str) -> list[_Result]:
    overrides = config_changes.set_on(broker.image, Resource.CLIENT_METRICS, name)
    entries = []
    for d in definitions.client_metrics().values():
        value = overrides.get(d.name, d.default)
        source = Source.DYNAMIC_CLIENT_METRICS
        synonyms = [Synonym(d.name, d.shown(value), source)] if d.name in overrides else []
        entries.append(_entry(d, value, synonyms, "clientmetricsconfigs"))
    return entries


def _loggers(broker: Services) -> list[_Result]:
    source = Source.DYNAMIC_BROKER_LOGGER
    levels = broker.loggers.levels
    return [_Result(name, level, read_only=False, config_source=source) for name, level in levels.items()]


def _entry(definition: Definition, value: str | None, synonyms: list[Synonym], chapter: str) -> _Result:
    return _Result(
        definition.name,
        definition.shown(value),
        definition.mode == "static",
        synonyms[0].source if synonyms else Source.DEFAULT,
        definition.sensitive,
        [DescribeConfigsSynonym(*synonym) for synonym in synonyms],
        definition.type_code,
        f"See https://kafka.apache.org/documentation/#{chapter}_{definition.name}",
    )


def _unlisted(value: str | None, synonyms: list[Synonym], name: str) -> _Result:
    """Describe a config that is unknown or belongs to one listener. The value of an unknown config is not shown."""
    definition = definitions.broker().get(definitions.base_name(name))
    if definition is not None:
        entry = _entry(definition, value, synonyms, "brokerconfigs")
        entry.name, entry.read_only = name, True
        return entry
    source = synonyms[0].source if synonyms else Source.DEFAULT
    shown = [DescribeConfigsSynonym(*synonym) for synonym in synonyms]
    return _Result(name, None, read_only=True, config_source=source, is_sensitive=True, synonyms=shown)
