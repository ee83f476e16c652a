"""What the target offers: its brokers, the versions that it shares with the reference, and its settings."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import attrs

from tautolog.core import api as handlers
from tautolog.core.configs import definitions
from tautolog.core.configs.broker import BrokerConfig
from tautolog.protocol import schema
from tautolog.protocol.errors import ErrorCode
from tautolog.testing.conformance.compare.requests import DETAIL, FAILURE, Request, Values, coordinator_of, find
from tautolog.testing.conformance.compare.sides.brokers import Side
from tautolog.testing.conformance.compare.sides.client import Client, Layout
from tautolog.testing.stateful.brokers.unusable import MissingApiError, UnusableKafkaError

SECONDS: Final = 20
"""How long a request may take that prepares the comparison, or cleans up after it."""
_ANY: Final = 1
"""In a filter for ACLs."""
_ESSENTIAL: Final = ("metadata", "create_topics")
_LAST_OF_CLIENTS: Final = {"add_partitions_to_txn": 3}
"""The later versions are for brokers."""
_BEFORE_TRANSACTIONS_2: Final = {"end_txn": 4, "txn_offset_commit": 4}
_SWITCHED: Final = {"consumer_group_describe": "consumer_group", "share_group_describe": "share"}
"""A broker can advertise the APIs with these words although they are switched off. Each key shows that."""
_DELAYS: Final = {
    "group.consumer.assignment.interval.ms": "consumer_group",
    "group.share.assignment.interval.ms": "share",
}
"""With such a config, the responses of the APIs with this word depend on the time. Each group can switch it off."""
_COPIED: Final = re.compile(
    r"num\.partitions|default\.replication\.factor|min\.insync\.replicas(\.auto)?"
    r"|(auto\.create\.topics|delete\.topic)\.enable"
    r"|(message|fetch|offset\.metadata)\.max\.bytes|compression\.type|transaction\.max\.timeout\.ms"
    r"|log\.(retention\.(ms|minutes|hours|bytes)|cleanup\.policy|message\.timestamp\..*|segment\.bytes|roll\..*)"
    r"|log\.cleaner\.(delete\.retention\.ms|min\.cleanable\.ratio|m..\.compaction\.lag\.ms)|log\.index\.interval\.bytes"
    r"|group\.(m..\.session\.timeout\.ms|max\.size|consumer\.(assignors|migration\.policy|max\.size))"
    r"|group\.(consumer|share)\.(m..\.)?heartbeat\.interval\.ms|group\.share\.(m..\.)?(delivery|record|partition)\..*"
)
"""The broker configs that decide a response."""


@attrs.frozen
class Offer:
    """The reference is built from this, so it is all that an example knows about the target."""

    brokers: int
    versions: Mapping[str, Sequence[int]]
    """The common versions of each API that both have, in ascending order."""
    settings: Mapping[str, str]
    prefix_length: int

    def request(self, api: str, values: Values, client: str = "admin") -> Request:
        """A request in the newest version. `values` may also have the fields of other versions."""
        return Request(api, self.versions[api][-1], client, values)


def layout_of(brokers: Side, versions: Mapping[str, Sequence[int]]) -> Layout:
    """Ask for the brokers. Raises `UnusableKafkaError`."""
    request = Request("metadata", versions["metadata"][-1], "admin", {"topics": []})
    metadata = _required(brokers, request)
    addresses = {broker["node_id"]: (broker["host"], broker["port"]) for broker in metadata["brokers"]}
    if not addresses:
        raise UnusableKafkaError("the response to Metadata has no broker")
    return Layout(addresses, metadata.get("controller_id", -1), versions.get("find_coordinator", [0])[-1])


def require_life(brokers: Side) -> None:
    """Raise `UnusableKafkaError` if the brokers no longer respond at all."""
    _required(brokers, Request("api_versions", 0, "admin", {}))


def discover(brokers: Side, apis: Collection[str], max_versions: Mapping[str, int | None]) -> tuple[Offer, Layout]:
    """Ask the target about these APIs. `max_versions` is that of `ExternalKafka`. Raises `UnusableKafkaError`."""
    entries = _required(brokers, Request("api_versions", 0, "admin", {}))["api_keys"]
    advertised = {entry["api_key"]: (entry["min_version"], entry["max_version"]) for entry in entries}
    versions = _common_versions(brokers, advertised, [*apis, "describe_acls"], max_versions)
    acl_versions = versions.pop("describe_acls", ())
    for api in _ESSENTIAL:
        if api not in versions:
            raise MissingApiError(f"the comparison needs {Request(api, 0, '', {}).title}, which this Kafka lacks")
    layout = attrs.evolve(layout_of(brokers, versions), advertised=advertised)
    not_compared = _without_coordinator(versions)
    versions = {api: common for api, common in versions.items() if api not in not_compared}
    client = Client(brokers, layout)
    offer = Offer(len(layout.addresses), versions, {}, len(client.symbols.prefix))
    try:
        key_types = [0] if 0 in map(coordinator_of, versions) else []
        if "end_txn" in versions:
            key_types.append(1)
        start_coordinators(client, layout.find_coordinator, key_types)
        for api, word in _SWITCHED.items():
            if api in versions and _is_unsupported(client, offer.request(api, {"group_ids": ["~unused"]})):
                versions = {name: common for name, common in versions.items() if word not in name}
        configs = _configs(client, offer)
        not_compared |= _with_delays(versions, configs)
        versions = {api: common for api, common in versions.items() if api not in not_compared}
        layout = attrs.evolve(layout, may_deny=_may_deny(client, acl_versions), not_compared=not_compared)
        return attrs.evolve(offer, versions=versions, settings=_settings(configs, offer.brokers)), layout
    finally:
        client.close()


def start_coordinators(client: Client, version: int, key_types: Iterable[int]) -> None:
    """The first search for a coordinator creates its topic, which can take seconds."""
    for key_type in key_types:
        values = {"key": "~unused", "coordinator_keys": ["~unused"], "key_type": key_type}
        client.ask(Request("find_coordinator", version, "admin", values), SECONDS)


def _without_coordinator(versions: Mapping[str, Sequence[int]]) -> dict[str, str]:
    """The APIs whose coordinator no client can find. Only FindCoordinator starts one, and version 0 only for groups."""
    if "find_coordinator" not in versions:
        return {api: "they need FindCoordinator" for api in versions if coordinator_of(api) is not None}
    if versions["find_coordinator"][-1] == 0:
        return {api: "they need FindCoordinator v1" for api in versions if coordinator_of(api) == 1}
    return {}


def _with_delays(versions: Mapping[str, Sequence[int]], configs: Mapping[str, str | None]) -> dict[str, str]:
    """The APIs of the groups whose assignments come at a time that the comparison cannot control."""
    if "incremental_alter_configs" in versions:
        return {}
    return {
        api: f"they need IncrementalAlterConfigs, or {name}=0"
        for name, word in _DELAYS.items()
        for api in versions
        if word in api and configs.get(name) not in {None, "0"}
    }


def _required(brokers: Side, request: Request) -> Values:
    client = Client(brokers, Layout())
    try:
        response = client.ask(request, SECONDS)
    finally:
        client.close()
    if FAILURE in response:
        detail = f": {response[DETAIL]}" if DETAIL in response else ""
        raise UnusableKafkaError(f"the broker {response[FAILURE]} at {request.title} v{request.version}{detail}")
    return response


def _common_versions(
    brokers: Side,
    advertised: Mapping[int, tuple[int, int]],
    apis: Collection[str],
    max_versions: Mapping[str, int | None],
) -> dict[str, list[int]]:
    theirs = {key: range(first, last + 1) for key, (first, last) in advertised.items()}
    ours = handlers.handlers()
    versions = {}
    for api in apis:
        described = schema.load(api)
        limit = max_versions.get(described.request.name.removesuffix("Request"), schema.MAX_VERSION)
        last = min(ours[described.key].last, _LAST_OF_CLIENTS.get(api, schema.MAX_VERSION))
        common = [version for version in theirs.get(described.key, ()) if version in described.request.versions]
        versions[api] = [version for version in common if limit is not None and version <= min(last, limit)]
    if not _has_transactions_2(brokers, versions.get("api_versions", [])):
        for api, last in _BEFORE_TRANSACTIONS_2.items():
            versions[api] = [version for version in versions.get(api, ()) if version <= last]
    return {api: common for api, common in versions.items() if common}


def _has_transactions_2(brokers: Side, versions: Sequence[int]) -> bool:
    """Clients use the versions of KIP-890 only if the cluster has finalized that feature."""
    if 3 not in versions:
        return False
    values = {"client_software_name": "tautolog", "client_software_version": "1"}
    features = _required(brokers, Request("api_versions", 3, "admin", values)).get("finalized_features", ())
    return any(entry["name"] == "transaction.version" and entry["max_version_level"] >= 2 for entry in features)


def _is_unsupported(client: Client, request: Request) -> bool:
    response = client.ask(request, SECONDS)
    return FAILURE in response or ErrorCode.UNSUPPORTED_VERSION in find(response, "error_code")


def _may_deny(client: Client, versions: Sequence[int]) -> bool:
    """Ask for the ACLs of a topic of the run, because the error shows a cluster without an authorizer."""
    if not versions:
        return True
    values = {
        "resource_name_filter": "~unused",
        "resource_type_filter": _ANY,
        "operation": _ANY,
        "permission_type": _ANY,
    }
    response = client.ask(Request("describe_acls", versions[-1], "admin", values), SECONDS)
    return bool(response.get("error_code") != ErrorCode.SECURITY_DISABLED)


def _configs(client: Client, offer: Offer) -> dict[str, str | None]:
    if "describe_configs" not in offer.versions:
        return {}
    resource = {"resource_type": definitions.Resource.BROKER, "resource_name": "broker#0", "configuration_keys": None}
    response = client.ask(offer.request("describe_configs", {"resources": [resource]}), SECONDS)
    return {config["name"]: config["value"] for configs in find(response, "configs") for config in configs}


def _settings(configs: Mapping[str, str | None], brokers: int) -> dict[str, str]:
    """A broker that does not describe its configs is expected to have Kafka's defaults."""
    defaults = definitions.broker_defaults()
    settings = {name: value for name, value in configs.items() if value is not None and _COPIED.fullmatch(name)}
    if settings.get("default.replication.factor", "") not in map(str, range(1, brokers + 1)):
        settings.pop("default.replication.factor", None)  # a broker that names more than it has cannot mean it
    return {
        name: value
        for name, value in settings.items()
        if value != defaults.get(name) and not BrokerConfig.check({name: value})
    }
