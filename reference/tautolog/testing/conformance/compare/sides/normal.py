"""The normal form of a response: in symbols, in one order, and without what two correct brokers choose differently.

For example, a broker lists the topics `b` and `a` of this example, and one of another user:

>>> symbols = Symbols(prefix="run7-", transactional_prefix="run-", wall_ms=0, node_ids=[5])
>>> topics = [{"name": "run7-b", "error_code": 3}, {"name": "payroll"}, {"name": "run7-a", "error_code": 0}]
>>> response = {"throttle_time_ms": 20, "controller_id": 5, "topics": topics}
>>> normal = Normalizer(symbols, {5: ("127.0.0.1", 9092)}).entry(response)
>>> normal.pop("topics")
[{'name': '~a', 'error_code': 'NONE'}, {'name': '~b', 'error_code': 'UNKNOWN_TOPIC_OR_PARTITION'}]
>>> normal
{'controller_id': '<broker>'}

The order of the topics, the foreign topic, the throttle time and the choice of the controller are gone, because another
correct broker would differ in them. What remains must be equal, so `differences` can compare it field by field.

The normal form has no name of another user, no host and no error message, so a report can quote all of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tautolog.core.configs import definitions
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.errors import RecordsError
from tautolog.testing.conformance.compare.drawing.config_values import TOPIC_CONFIGS
from tautolog.testing.conformance.compare.requests import OWN, Values, find
from tautolog.testing.conformance.compare.sides import batches
from tautolog.testing.conformance.compare.sides.brokers import Address
from tautolog.testing.conformance.compare.sides.symbols import FOREIGN, ID_FIELDS, Symbols

SOME: Final = "<some>"
BROKER: Final = "<broker>"
OFFSETS_TOPIC: Final = "__consumer_offsets"
_ERRORS: Final = {code.value: code.name for code in ErrorCode}
_LEFT_OUT: Final = frozenset(
    [
        *("throttle_time_ms", "rack", "node_endpoints", "total_bytes", "usable_bytes", "coordinator_epoch"),
        *("api_keys", "supported_features", "finalized_features", "finalized_features_epoch", "producer_snapshot"),
    ]
)
"""They describe the installation, and not the requests."""
_ONLY_PRESENCE: Final = frozenset(
    [
        *("error_message", "acknowledge_error_message", "batch_index_error_message", "documentation"),
        *("log_dir", "cluster_id", "client_host", "host", "port", "partition_size"),
    ]
)
_NAMES: Final = frozenset(
    [
        *("name", "topic", "topic_name", "group_id", "transactional_id", "key", "resource_name"),
        *("subscribed_topic_names", "subscribed_topic_regex", "entity_name"),
    ]
)
_NODES: Final = frozenset(["node_id", "leader_id", "controller_id", "broker_id"])
_NODE_LISTS: Final = frozenset(["replica_nodes", "isr_nodes", "replicas", "offline_replicas"])
_TIMES: Final = frozenset(
    ["timestamp", "max_timestamp", "last_timestamp", "log_append_time_ms", "transaction_start_time_ms"]
)
_LISTINGS: Final = frozenset(["topics", "groups", "transaction_states", "config_resources"])
"""These lists can have the entries of other users."""
_NAMING: Final = (
    *("groups", "topics", "topic_names", "resources", "responses", "results"),
    *("partitions", "partition_indexes", "partition_responses", "members"),
)
"""The lists in which a request can name something twice, and those that have the results."""
_ORDERED: Final = frozenset(["synonyms", "acquired_records"])
_IDENTITY: Final = (
    *("name", "topic", "topic_name", "resource_name", "group_id", "transactional_id", "key", "topic_id"),
    *("partition_index", "partition", "index", "partition_id", "client_id", "member_id", "producer_id"),
    *("first_offset", "batch_index"),
)


def identity(item: Any) -> str:
    """What tells an item from the others in its list."""
    if type(item) is not dict:
        return str(item)
    if "batch" in item:
        return f"offset {item['offset']}"
    if "transactional_id" in item:  # beside an error, its producer id is 0, which a real producer can have too
        return str(item["transactional_id"])
    return " ".join([str(item[name]) for name in _IDENTITY if item.get(name) not in {None, ""}])


class Normalizer:
    """For the responses of one side in one example."""

    def __init__(self, symbols: Symbols, addresses: Mapping[int, Address]) -> None:
        self._symbols = symbols
        self._addresses = addresses
        self._batches: dict[bytes, list[Values]] = {}

    def entry(self, values: Values) -> Values:
        """A response, or a structure in one."""
        normal = {name: self._field(name, value) for name, value in values.items() if name not in _LEFT_OUT}
        if values.get("port", 0) > 0:
            node_id = values["node_id"] if "node_id" in values else values["broker_id"]
            if self._addresses.get(node_id) != (values["host"], values["port"]):
                normal["host"] = "<not the address in Metadata>"
        if values.get("resource_type") == definitions.Resource.BROKER:
            normal["configs"] = sorted(config["name"] for config in values.get("configs", ()))
        elif values.get("configs"):
            normal |= _configs(values["configs"])
        if values.get("topic") == OFFSETS_TOPIC:  # its partition depends on the name of the group
            return {"topic": OFFSETS_TOPIC}
        return normal

    def _field(self, name: str, value: Any) -> Any:
        kind = type(value)
        if kind is list:
            return [] if name == "configs" else self._list(name, value)
        if kind is dict:
            return self.entry(value)
        if name.endswith("error_code"):
            return _ERRORS.get(value) or f"error {value}"
        if name in ID_FIELDS:
            return self._symbols.id_symbol(ID_FIELDS[name], value)
        if name == "records":
            return self._records(value or b"")
        if name in _ONLY_PRESENCE:
            return SOME if value and value != -1 else value
        if kind is str:
            return self._symbols.name_of(value) if name in _NAMES else value
        if kind is bytes:
            return value.replace(self._symbols.prefix.encode(), OWN.encode()).decode("latin-1")
        if name in _NODES:
            return BROKER if value in self._addresses else value
        if name in _TIMES:
            return self._symbols.time_symbol(value)
        return value

    def _list(self, name: str, items: list[Any]) -> list[Any]:
        if name in _NODE_LISTS:
            brokers = set(items) & self._addresses.keys()
            return [BROKER] * len(brokers) + ["<unknown or repeated>"] * (len(items) - len(brokers))
        if name == "values":  # the keys of quotas are no names
            return sorted(items, key=identity)
        if name in _LISTINGS:
            items = [item for item in items if not self._is_foreign(item)]
        normal = [self._field(name, item) for item in items]
        if len(normal) > 1 and name not in _ORDERED:
            normal.sort(key=identity)
        return normal

    def _is_foreign(self, item: Values) -> bool:
        name = item.get("name") or item.get("group_id") or item.get("transactional_id") or item.get("resource_name")
        return bool(name) and self._symbols.name_of(str(name)) == FOREIGN

    def _records(self, data: bytes) -> list[Values] | str:
        records = []
        for batch in batches.split(data):
            if batch not in self._batches:
                try:
                    self._batches[batch] = [self._record(record) for record in batches.decode(batch)]
                except RecordsError as error:
                    return f"unreadable: {error}"
            records += self._batches[batch]
        return records

    def _record(self, record: Values) -> Values:
        symbols = self._symbols
        record["timestamp"] = symbols.time_symbol(record["timestamp"])
        record["max_timestamp"] = symbols.time_symbol(record["max_timestamp"])
        record["producer_id"] = symbols.id_symbol("producer", record["producer_id"])
        return record


def regrouped(response: Values, request: Values) -> Values:
    """A normal response with one entry for each topic, and one result for each name that the request repeats.

    A broker may list a topic once for each run of its partitions, and may respond to each copy of a name or only once.
    Other duplicates stay, and so do two different results for one name.
    """
    lists = [items for name in _NAMING for items in find(request, name) if items]
    return _regrouped(response, has_repeats=any(len(set(map(identity, items))) < len(items) for items in lists))


def _regrouped(entry: Values, *, has_repeats: bool) -> Values:
    lists = {}
    for name, items in entry.items():
        if name in _NAMING and items and type(items[0]) is dict:
            joined = _joined(items, has_repeats=has_repeats) if name in {"topics", "responses"} else items
            results = [_regrouped(item, has_repeats=has_repeats) for item in joined]
            lists[name] = list({str(item): item for item in results}.values()) if has_repeats else results
    return entry | lists


def _joined(topics: list[Values], *, has_repeats: bool) -> list[Values]:
    """A topic with a result of its own is more than a heading for its partitions, so it stays."""
    joined: list[Values] = []
    for topic in topics:
        field = "partition_responses" if "partition_responses" in topic else "partitions"
        if joined and identity(joined[-1]) == identity(topic) and field in topic and "error_code" not in topic:
            partitions = sorted(joined[-1][field] + topic[field], key=identity)
            is_disjoint = len(set(map(identity, partitions))) == len(partitions)
            if is_disjoint or has_repeats or any(True for _ in find(partitions, "records")):
                joined[-1] = topic | {field: partitions}
                continue
        joined.append(topic)
    return joined


def _configs(configs: list[Values]) -> Values:
    """The drawn configs in full, and the names of the others, whose values can be secrets or name other users."""
    drawn = []
    others = []
    for config in sorted(configs, key=lambda config: str(config["name"])):
        if config["name"] in TOPIC_CONFIGS:
            drawn.append(_config(config))
        elif not getattr(definitions.topic().get(config["name"]), "own", False):
            others.append(config["name"])
    return {"configs": drawn, "other_configs": others}


def _config(config: Values) -> Values:
    """The reference gets the target's defaults as static configs, so only the topic's own level can be compared."""
    normal = dict(config)
    if config["config_source"] >= definitions.Source.DYNAMIC_TOPIC:
        is_own = config["config_source"] == definitions.Source.DYNAMIC_TOPIC
        normal["config_source"] = "topic" if is_own else "inherited"
    if "synonyms" in config:
        own = [synonym for synonym in config["synonyms"] if synonym["source"] == definitions.Source.DYNAMIC_TOPIC]
        normal["synonyms"] = own
    if config.get("documentation"):
        normal["documentation"] = SOME
    return normal
