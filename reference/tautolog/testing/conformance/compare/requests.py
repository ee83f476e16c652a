"""A request in symbols. Its values are JSON with the names of the schema, and so are those of a response.

| symbol | stands for |
|---|---|
| `~a` | a topic, group or transactional id of the example, whose real name has a prefix |
| `~a#2` | the id of the second topic with that name; `#0` is an id that no broker has given |
| `classic-1#2`, `idempotent-1#1` | the second member id, or the first producer id, that this client has got |
| `broker#0` | the broker with the lowest node id |
| `t+10` | a timestamp: 10 ms after the example's own zero, which lies in the past |
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, Literal, TypeAlias

import attrs

from tautolog.protocol import schema

Values: TypeAlias = dict[str, Any]
OWN: Final = "~"
FAILURE: Final = "failure"
"""The key of a response that is none. Its value says what the broker has done instead."""
DETAIL: Final = "detail"
"""Beside `FAILURE`, it has the field and the bytes of a malformed response."""
TRANSACTIONAL_IDS: Final = ("~tx-1", "~tx-2")
IDLE_CONSUMER: Final = "session-idle"
"""This client has a fetch session at the end of a log, and its incremental fetches wait for the next write."""
ERROR_FIELDS: Final = ("error_code", "partition_error_code", "acknowledge_error_code")
_READS: Final = frozenset(["api_versions", "fetch", "find_coordinator", "offset_fetch", "offset_for_leader_epoch"])
_PARTITION_LISTS: Final = ("partitions", "partition_data", "partition_responses", "partition_indexes")


@attrs.frozen
class Request:
    """One request of a client. The name of a client begins with its role, as in `classic-1`."""

    api: str
    version: int
    client: str
    values: Values
    purpose: Literal["step", "barrier", "setup"] = "step"
    """A barrier is repeated until its response is right. The response to a setup is not compared."""
    route: int | Literal["right", "wrong"] = "right"
    """The broker that is responsible for the request, another one, or the one with this index."""
    unusual: tuple[str, ...] = ()
    """The fields that were drawn stale, invalid or extreme."""
    usual: Request | None = None
    """If one field is unusual: the same request with a usual value there."""

    @classmethod
    def from_json(cls, entry: Values) -> Request:
        """The inverse of `attrs.asdict`."""
        usual = entry.get("usual") and cls.from_json(entry["usual"])
        return attrs.evolve(cls(**entry), unusual=tuple(entry["unusual"]), usual=usual)

    @property
    def title(self) -> str:
        """The name of the API, as Kafka writes it."""
        return schema.load(self.api).request.name.removesuffix("Request")

    @property
    def is_change(self) -> bool:
        """Whether the request can change the state of a broker."""
        if self.api == "fetch":
            return bool(self.values.get("session_epoch", -1) >= 0 or self.values.get("session_id"))
        if self.api == "metadata":
            return bool(self.values.get("allow_auto_topic_creation", True))
        return not is_read(self.api)


def is_read(api: str) -> bool:
    """Whether an API usually changes nothing."""
    return api in _READS or api.startswith("list_") or "describe" in api


def coordinator_of(api: str) -> int | None:
    """The key type of the coordinator without which an API is of no use: 0 for groups, and 1 for transactions."""
    if "txn" in api or "transaction" in api:
        return 1
    if "group" in api or "share" in api or api in {"heartbeat", "offset_commit", "offset_fetch", "offset_delete"}:
        return 0
    return None


def role_of(client: str) -> str:
    """The first word of a client's name."""
    return client.partition("-")[0]


def find(value: Any, *names: str) -> Iterator[Any]:
    """The values of all fields with these names, at any depth.

    >>> list(find({"a": 1, "b": [{"a": 2}, {"c": 3}]}, "a"))
    [1, 2]
    """
    if type(value) is list:
        for item in value:
            yield from find(item, *names)
    elif type(value) is dict:
        for name, inner in value.items():
            if name in names:
                yield inner
            elif type(inner) in {dict, list} and name not in {"records", "configs"}:
                yield from find(inner, *names)


def errors_of(response: Any) -> set[str]:
    """The names of all errors in a response, or in a part of one."""
    return set(find(response, *ERROR_FIELDS)) - {"NONE"}


def topic_of(entry: Values) -> str:
    """The topic that an entry names, also by its id."""
    name = entry.get("name") or entry.get("topic") or entry.get("topic_name")
    return str(name or (entry.get("topic_id") or "").partition("#")[0])


def index_of(partition: Values | int) -> int:
    """The number of a partition, for which the schemas have several names."""
    if isinstance(partition, int):
        return partition
    return int(next(partition[name] for name in ("partition_index", "partition", "index") if name in partition))


def partitions_of(values: Values) -> Iterator[tuple[str, int, Any]]:
    """The topic, the index and the entry of each partition in a request or a response.

    >>> list(partitions_of({"topics": [{"topic_id": "~a#1", "partitions": [2]}]}))
    [('~a', 2, 2)]
    """
    for topic in values.get("topics") or values.get("topic_data") or values.get("responses") or ():
        for name in _PARTITION_LISTS:
            for partition in topic.get(name, ()):
                yield topic_of(topic), index_of(partition), partition
