"""The audit lines of `audit.changes`: who has changed a topic, a config, an ACL, a quota or a user.

The node that carries a change out writes its line, when the response is ready and so the change is committed. That is
the active controller, except for DeleteRecords and the level of a logger. The broker that forwards a request could not
do this, because it may never get the response.

A line has only the fields that its function here names, so a new field of a request cannot leak a secret.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from operator import itemgetter
from typing import Any, Final, TypeAlias

import attrs

from tautolog.core import api
from tautolog.core.configs import definitions
from tautolog.core.configs.definitions import Resource, base_name
from tautolog.core.controller.config_changes import ConfigOperation
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.node import ITSELF, Peer, Report, Request
from tautolog.core.runtime.runtime import EditingToken
from tautolog.core.security import audit
from tautolog.core.services import Services
from tautolog.protocol import scram
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.alter_configs import AlterConfigsRequest

Details: TypeAlias = Iterator[dict[str, str]]
"""The fields of each line."""
Describe: TypeAlias = Callable[[Peer, Any, Any], Details]
"""Gets the sender, the request and the response."""

HIDDEN: Final = "hidden"
_OWN_REQUEST: Final = attrs.evolve(ITSELF, principal="Node", host="localhost")
_TEXTS: Final = frozenset({"string", "list", "class", "password"})


def audited(table: api.Table) -> api.Table:
    """Return handlers that also write the lines."""
    return {
        (key, version): partial(_handle, _DESCRIBE[key], handle) if key in _DESCRIBE else handle
        for (key, version), handle in table.items()
    }


def _handle(describe: Describe, handle: api.Handle, broker: Services, peer: Peer, request: Request) -> Message | None:
    body = request.body
    if getattr(body, "validate_only", False):
        return handle(broker, peer, request)

    def write(response: Message) -> None:
        sender = _OWN_REQUEST if peer is ITSELF else peer
        for details in describe(peer, body, response):
            line = audit.line("changed", sender, request=type(body).__name__.removesuffix("Request"), **details)
            broker.outbox.append(Report(audit.AUDIT, line))

    token = EditingToken(request.token, write)
    response = handle(broker, peer, Request(request.key, request.version, request.client_id, body, token))
    if response is not None:
        write(response)
    return response


def _successful(results: Iterable[Any]) -> Iterator[Any]:
    return (result for result in results if not result.error_code)


def _created_topics(_peer: Peer, body: Any, response: Any) -> Details:
    configs = {topic.name: topic.configs for topic in body.topics}
    for topic in _successful(response.topics):
        values = (f"{config.name}={_shown(Resource.TOPIC, config)}" for config in configs[topic.name])
        yield {"resource": f"Topic:{topic.name}", "configs": ",".join(values)}


def _deleted_topics(_peer: Peer, _body: Any, response: Any) -> Details:
    for topic in _successful(response.responses):
        yield {"resource": f"Topic:{topic.name}"}


def _created_partitions(_peer: Peer, body: Any, response: Any) -> Details:
    counts = {topic.name: topic.count for topic in body.topics}
    for topic in _successful(response.results):
        yield {"resource": f"Topic:{topic.name}", "partitions": str(counts[topic.name])}


def _deleted_records(_peer: Peer, _body: Any, response: Any) -> Details:
    for topic in response.topics:
        for partition in _successful(topic.partitions):
            index = str(partition.partition_index)
            yield {"resource": f"Topic:{topic.name}", "partition": index, "before": str(partition.low_watermark)}


def _reassignments(_peer: Peer, body: Any, response: Any) -> Details:
    targets = {(topic.name, part.partition_index): part.replicas for topic in body.topics for part in topic.partitions}
    for topic in response.responses:
        for partition in _successful(topic.partitions):
            replicas = targets[topic.name, partition.partition_index]
            target = "cancelled" if replicas is None else ",".join(map(str, replicas))
            yield {"resource": f"Topic:{topic.name}", "partition": str(partition.partition_index), "replicas": target}


def _configs(peer: Peer, body: Any, response: Any) -> Details:
    """Such a request passes two handlers. The first one changes the loggers, and forwards the rest."""
    resources = {(resource.resource_type, resource.resource_name): resource for resource in body.resources}
    for result in _successful(response.responses):
        kind = Resource(result.resource_type)
        if peer.forwarder is None and kind is not Resource.BROKER_LOGGER:
            continue
        name = {"resource": f"{kind.name.title().replace('_', '')}:{result.resource_name}"}
        if isinstance(body, AlterConfigsRequest):  # it replaces all configs of the resource
            yield name | {"operation": "DeleteAll"}
        for config in resources[kind, result.resource_name].configs:
            operation = ConfigOperation(getattr(config, "config_operation", ConfigOperation.SET))
            details = name | {"operation": operation.name.title(), "config": config.name}
            if operation is not ConfigOperation.DELETE:
                details["value"] = _shown(kind, config)
            yield details


def _shown(kind: Resource, config: Any) -> str:
    """Any text of a broker may have a secret, such as an address with a login, or a key in place of its path."""
    if kind is Resource.BROKER_LOGGER:
        return str(config.value)
    definition = definitions.of(kind).get(base_name(config.name))
    if definition is None or definition.sensitive or (kind is Resource.BROKER and definition.type in _TEXTS):
        return HIDDEN
    return config.value or ""


def _created_acls(_peer: Peer, body: Any, response: Any) -> Details:
    for creation, result in zip(body.creations, response.results, strict=False):  # a former controller has no results
        if not result.error_code:
            yield _acl(creation, creation.resource_pattern_type)


def _deleted_acls(_peer: Peer, _body: Any, response: Any) -> Details:
    for result in _successful(response.filter_results):
        for acl in _successful(result.matching_acls):
            yield _acl(acl, acl.pattern_type)


def _acl(acl: Any, pattern_type: int) -> dict[str, str]:
    return {
        "resource": f"{ResourceType(acl.resource_type).title}:{acl.resource_name}",
        "pattern": PatternType(pattern_type).title,
        "permission": Permission(acl.permission_type).title,
        "operation": Operation(acl.operation).title,
        "acl_principal": acl.principal,
        "acl_host": acl.host,
    }


def _quotas(_peer: Peer, body: Any, response: Any) -> Details:
    changed = {_entity(entry) for entry in _successful(response.entries)}
    for entry in body.entries:
        if _entity(entry) in changed:
            names = {kind: "<default>" if name is None else name for kind, name in _entity(entry)}
            for change in entry.ops:
                yield names | {"quota": change.key, "value": "removed" if change.remove else f"{change.value:.15g}"}


def _entity(entry: Any) -> tuple[tuple[str, str | None], ...]:
    return tuple(sorted(((part.entity_type, part.entity_name) for part in entry.entity), key=itemgetter(0)))


def _users(_peer: Peer, body: Any, response: Any) -> Details:
    changed = {result.user for result in _successful(response.results)}
    mechanisms = {mechanism.number: name for name, mechanism in scram.BY_NAME.items()}
    for operation, credentials in (("Delete", body.deletions), ("Set", body.upsertions)):
        for credential in credentials:
            if credential.name in changed:
                mechanism = mechanisms[credential.mechanism]
                yield {"resource": f"User:{credential.name}", "operation": operation, "mechanism": mechanism}


_DESCRIBE: Final[Mapping[int, Describe]] = {
    api_keys.CREATE_TOPICS: _created_topics,
    api_keys.DELETE_TOPICS: _deleted_topics,
    api_keys.CREATE_PARTITIONS: _created_partitions,
    api_keys.DELETE_RECORDS: _deleted_records,
    api_keys.ALTER_PARTITION_REASSIGNMENTS: _reassignments,
    api_keys.ALTER_CONFIGS: _configs,
    api_keys.INCREMENTAL_ALTER_CONFIGS: _configs,
    api_keys.CREATE_ACLS: _created_acls,
    api_keys.DELETE_ACLS: _deleted_acls,
    api_keys.ALTER_CLIENT_QUOTAS: _quotas,
    api_keys.ALTER_USER_SCRAM_CREDENTIALS: _users,
}
