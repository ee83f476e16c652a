"""Reads and changes the configs of brokers and topics, over a `Link`. A refusal raises `Failed`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

from tautolog.client.errors import Failed
from tautolog.client.link import Link, Unsupported
from tautolog.client.outcomes import Outcomes
from tautolog.client.protocol import Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_configs as replace
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import incremental_alter_configs as alter
from tautolog.protocol.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResult,
)

DESCRIBE_CONFIGS: Final = Api(api_keys.DESCRIBE_CONFIGS, 1, 4)
ALTER_CONFIGS: Final = Api(api_keys.INCREMENTAL_ALTER_CONFIGS, 0, 1)
REPLACE_CONFIGS: Final = Api(api_keys.ALTER_CONFIGS, 0, 2)
MIN_INSYNC: Final = "min.insync.replicas"
TOPIC, BROKER = 2, 4
SET, DELETE, APPEND = 0, 1, 2
AT_ONCE: Final = 200
"""The number of topics in one request. A larger request would delay the other clients of the broker."""
SOURCES: Final = {1: "topic", 2: "broker", 3: "cluster", 4: "file", 5: "default"}
"""Where a value comes from. The first three were set while the cluster ran."""

Changes: TypeAlias = Mapping[str, str | None]
"""The new value of each config. None removes a config."""


class Appended(str):
    """A value of `Changes` whose entries are added to a list. The cluster does that, so two such changes cannot undo each other."""

    __slots__ = ()


class Config(NamedTuple):
    """One config. A broker does not show the value of a password, or of a config that it does not know."""

    value: str | None
    source: str
    read_only: bool
    sensitive: bool


def of_broker(link: Link, node_id: int | None, names: Sequence[str] | None = None) -> dict[str, Config]:
    """Return these or all configs of a running broker. Without a `node_id`, return those that are set for the whole cluster."""
    resource = DescribeConfigsResource(BROKER, _name(node_id), None if names is None else list(names))
    asked = link.to_controller() if node_id is None else node_id
    (result,) = link.ask(asked, DESCRIBE_CONFIGS, DescribeConfigsRequest([resource])).results
    link.cluster.check(_subject(node_id), result)
    return _configs(result)


def of_topics(link: Link, topics: Sequence[str], names: Sequence[str] | None = None) -> dict[str, dict[str, Config]]:
    """Return these or all configs of each topic that still exists."""
    keys = None if names is None else list(names)
    found = {}
    for first in range(0, len(topics), AT_ONCE):
        resources = [DescribeConfigsResource(TOPIC, topic, keys) for topic in topics[first : first + AT_ONCE]]
        for result in link.ask(link.to_controller(), DESCRIBE_CONFIGS, DescribeConfigsRequest(resources)).results:
            if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                link.cluster.check(f"the configs of topic {result.resource_name}", result)
                found[result.resource_name] = _configs(result)
    return found


def min_insync_replicas(link: Link, topics: Sequence[str], *, only_chosen: bool = False) -> dict[str, int]:
    """Return this config of the topics, or nothing if it cannot be read. It only adds detail to a message.

    `only_chosen` leaves out the default, which follows the number of replicas.
    """
    try:
        found = of_topics(link, topics, [MIN_INSYNC])
    except Failed:
        return {}
    entries = {topic: own[MIN_INSYNC] for topic, own in found.items() if MIN_INSYNC in own}
    return {
        topic: int(entry.value or 1) for topic, entry in entries.items() if not only_chosen or entry.source != "default"
    }


def change_broker(link: Link, node_id: int | None, changes: Changes, *, validate_only: bool = False) -> None:
    """Make all these changes or none, for one running broker or for the whole cluster."""
    request = alter.IncrementalAlterConfigsRequest([_resource(BROKER, _name(node_id), changes)], validate_only)
    # Only the broker itself can check its configs, for example whether it can read a certificate.
    answer = (
        link.ask_controller(ALTER_CONFIGS, request) if node_id is None else link.ask(node_id, ALTER_CONFIGS, request)
    )
    link.cluster.check(_subject(node_id), *answer.responses)


def change_topic(link: Link, name: str, changes: Changes) -> None:
    """Make all these changes or none. Unlike `change_topics`, fail if the topic does not exist."""
    if not changes:
        return
    try:
        request = alter.IncrementalAlterConfigsRequest([_resource(TOPIC, name, changes)])
        answer = link.retrying(lambda: link.ask(link.any_broker(), ALTER_CONFIGS, request))
    except Unsupported:  # before Kafka 2.3, a request replaces all configs of the topic
        found = of_topics(link, [name]).get(name)
        if found is None:
            raise Failed(link.cluster.refusal(f"topic {name}", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, None)) from None
        wanted = {**{key: one.value for key, one in found.items() if one.source == "topic"}, **changes}
        configs = [replace.AlterableConfig(key, value) for key, value in wanted.items() if value is not None]
        whole = replace.AlterConfigsRequest([replace.AlterConfigsResource(TOPIC, name, configs)])
        answer = link.ask(link.any_broker(), REPLACE_CONFIGS, whole)
    link.cluster.check(f"the configs of topic {name}", *answer.responses)


def change_topics(link: Link, changes: Mapping[str, Changes]) -> None:
    """Change the configs of each topic that still exists. A failure is raised after all were tried."""
    outcomes = Outcomes(link.cluster, changes, lambda topic: f"the configs of topic {topic}")
    topics = list(changes)
    for first in range(0, len(topics), AT_ONCE):
        chunk = topics[first : first + AT_ONCE]
        request = alter.IncrementalAlterConfigsRequest([_resource(TOPIC, topic, changes[topic]) for topic in chunk])
        with outcomes.sending(chunk):
            for result in link.ask_controller(ALTER_CONFIGS, request).responses:
                if result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    outcomes.succeed(result.resource_name)
                else:
                    outcomes.respond(result.resource_name, result.error_code, result.error_message)
    outcomes.check()


def _name(node_id: int | None) -> str:
    return "" if node_id is None else str(node_id)


def _subject(node_id: int | None) -> str:
    return "the configs of the cluster" if node_id is None else f"the configs of broker {node_id}"


def _configs(result: DescribeConfigsResult) -> dict[str, Config]:
    return {
        one.name: Config(one.value, SOURCES.get(one.config_source, "unknown"), one.read_only, one.is_sensitive)
        for one in result.configs
    }


def _resource(kind: int, name: str, changes: Changes) -> alter.AlterConfigsResource:
    configs = [
        alter.AlterableConfig(key, DELETE if value is None else APPEND if isinstance(value, Appended) else SET, value)
        for key, value in changes.items()
    ]
    return alter.AlterConfigsResource(kind, name, configs)
