"""All clients of one example on one side. It finds the responsible broker, and retries as real clients do."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import count
from typing import Final

import attrs

from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.testing.conformance.compare.requests import (
    DETAIL,
    ERROR_FIELDS,
    FAILURE,
    Request,
    Values,
    find,
    partitions_of,
    role_of,
)
from tautolog.testing.conformance.compare.sides import versions, wire
from tautolog.testing.conformance.compare.sides.brokers import Address, Connection, Side
from tautolog.testing.conformance.compare.sides.normal import Normalizer, regrouped
from tautolog.testing.conformance.compare.sides.symbols import Symbols

CLOSED: Final = "closes the connection"
SILENT: Final = "does not respond"
TRANSIENT: Final = frozenset(
    [
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    ]
)
AT_LEADER: Final = frozenset(
    [
        *("produce", "fetch", "list_offsets", "delete_records", "offset_for_leader_epoch", "describe_producers"),
        *("describe_log_dirs", "share_fetch", "share_acknowledge"),
    ]
)
_AT_ALL_BROKERS: Final = {"list_groups": "groups", "list_transactions": "transaction_states"}
_FIRST_BACKOFF_SECONDS: Final = 0.004
_LONGEST_BACKOFF_SECONDS: Final = 0.25


@attrs.frozen
class Layout:
    """The brokers of a cluster. `find_coordinator` is the version in which to ask for a coordinator."""

    addresses: Mapping[int, Address] = attrs.field(factory=dict)
    controller_id: int = -1
    find_coordinator: int = 0
    advertised: Mapping[int, tuple[int, int]] = attrs.field(factory=dict)
    """The first and the last version of each API key, for the report."""
    may_deny: bool = True
    """False if the cluster has said that it has no authorizer."""
    not_compared: Mapping[str, str] = attrs.field(factory=dict)
    """The APIs that the cluster offers, but that need another one which it lacks, each with that reason."""


@attrs.frozen
class Pending:
    """A request whose response has not been taken."""

    request: Request
    node_id: int
    connection: Connection
    correlation_id: int


class Client:
    """A response is `raw` if it has the broker's own values. `normal` turns it into symbols."""

    def __init__(self, brokers: Side, layout: Layout, transactional_prefix: str | None = None) -> None:
        self.brokers = brokers
        self.sent = 0
        prefix = brokers.new_prefix()
        self.symbols = Symbols(prefix, transactional_prefix or prefix, brokers.wall_ms(), sorted(layout.addresses))
        self.layout = layout
        self._normalizer = Normalizer(self.symbols, layout.addresses)
        self._correlation_ids = count(1, 2)
        self._idle: dict[tuple[int, str], Connection] = {}
        self._connections: list[Connection] = []
        self._leaders: dict[tuple[str, int], int] = {}
        self._coordinators: dict[tuple[int, str], int] = {}
        self._last_leaders: dict[str, int] = {}

    def send(self, request: Request, node_id: int | None = None) -> Pending:
        """Send a request on a connection on which no other one waits."""
        if node_id is None:
            node_id = self._route(request)
        connection = self._idle.pop((node_id, _lane(request)), None)
        if connection is None:
            connection = self.brokers.connect(self.layout.addresses.get(node_id))
            self._connections.append(connection)
        correlation_id = next(self._correlation_ids)
        values = self.symbols.resolve(request.values)
        connection.send(wire.encode(request.api, request.version, correlation_id, request.client, values))
        if request.values.get("acks") == 0:  # the response to a second request shows that the first has got none
            connection.send(wire.encode("api_versions", 0, correlation_id + 1, request.client, {}))
        self.sent += 1
        return Pending(request, node_id, connection, correlation_id)

    def receive(self, pending: Pending, seconds: float) -> Values | None:
        """The raw response, or None if the request still waits."""
        request = pending.request
        try:
            frame = pending.connection.receive(seconds)
        except OSError:
            return {FAILURE: CLOSED}
        if frame is None:
            return None
        is_unacknowledged = request.values.get("acks") == 0
        correlation_id = int.from_bytes(frame[:4])
        if is_unacknowledged and correlation_id == pending.correlation_id:
            return {FAILURE: "responds to acks=0"}
        if correlation_id != pending.correlation_id + int(is_unacknowledged):
            return {FAILURE: "sends a wrong correlation id"}
        self._idle[pending.node_id, _lane(request)] = pending.connection
        try:
            return {} if is_unacknowledged else wire.decode(request.api, request.version, frame)
        except ProtocolError as error:
            return {FAILURE: "sends a malformed response", DETAIL: wire.explain(request.api, frame, error)}

    def settle(self, pending: Pending, raw: Values, seconds: float, final: Collection[str] = ()) -> Values:
        """Retry for this time while a response has a transient error that is not `final`. Complete a listing."""
        request = pending.request
        backoff = _FIRST_BACKOFF_SECONDS
        remaining = seconds
        while remaining > 0 and _is_retriable(request, raw, final):
            self.brokers.pause(backoff)
            remaining -= backoff
            backoff = min(2 * backoff, _LONGEST_BACKOFF_SECONDS)
            if request.api != "find_coordinator":
                self._coordinators.clear()
            pending = self.send(request, pending.node_id if request.api in _AT_ALL_BROKERS else None)
            raw = self.receive(pending, max(seconds, 5)) or {FAILURE: SILENT}
        listing = _AT_ALL_BROKERS.get(request.api, "")
        if listing in raw and request.route == "right":
            for index in range(1, len(self.layout.addresses)):
                raw[listing] += self.ask(attrs.evolve(request, route=index), seconds).get(listing, [])
        return raw

    def ask(self, request: Request, seconds: float, final: Collection[str] = ()) -> Values:
        """The raw response to a request that does not wait."""
        pending = self.send(request)
        raw = self.receive(pending, seconds)
        return {FAILURE: SILENT} if raw is None else self.settle(pending, raw, seconds, final)

    def await_config(self, resource: Values, version: int, seconds: float) -> None:
        """Wait until each broker describes the one config that was set, but at most for this time."""
        (config,) = resource["configs"]
        values = {"resources": [resource | {"configuration_keys": [config["name"]]}]}
        waited = 0.0
        for index in range(len(self.layout.addresses)):
            request = Request("describe_configs", version, "admin", values, route=index)
            while waited < seconds:
                configs = [entry for entries in find(self.ask(request, seconds), "configs") for entry in entries]
                if all(entry["value"] == config["value"] for entry in configs):
                    break
                self.brokers.pause(backoff := max(_FIRST_BACKOFF_SECONDS, waited / 2))
                waited += backoff

    def learn(self, request: Request, raw: Values) -> None:
        """Remember the ids and the leaders in a response."""
        self.symbols.learn(request, raw)
        if request.api == "metadata" and len(self.layout.addresses) > 1:
            for topic in raw.get("topics", ()):
                name = self.symbols.name_of(topic["name"] or "")
                self._leaders |= {(name, entry["partition_index"]): entry["leader_id"] for entry in topic["partitions"]}

    def normal(self, request: Request, raw: Values) -> Values:
        """The response in symbols. Call `learn` first, for all responses that have come together."""
        if request.api == "api_versions" and raw.get("error_code") == ErrorCode.NONE:
            raw = raw | versions.oldest_versions(raw)
        return regrouped(self._normalizer.entry(raw), request.values)

    def close(self) -> None:
        """End all connections, and with them the waiting requests. A later request opens a new one."""
        self._idle.clear()
        while self._connections:
            self._connections.pop().close()

    def _route(self, request: Request) -> int:
        node_ids = self.symbols.node_ids
        if len(node_ids) < 2:
            return node_ids[0] if node_ids else -1
        if isinstance(request.route, int):
            return node_ids[request.route % len(node_ids)]
        node_id = self._responsible(request)
        position = node_ids.index(node_id) if node_id in node_ids else 0
        return node_ids[position - 1 if request.route == "wrong" else position]

    def _responsible(self, request: Request) -> int:
        values = request.values
        if request.api in _AT_ALL_BROKERS:
            return -1
        if request.api in AT_LEADER:
            for topic, index, _ in partitions_of(values):
                self._last_leaders[request.client] = self._leaders.get((topic, index), -1)
            return self._last_leaders.get(request.client, -1)  # a request in a session need not name a partition
        for key_type, fields in (
            (0, () if request.api == "add_offsets_to_txn" else ("group_id", "group_ids", "groups_names")),
            (0, ("groups",)),
            (1, ("transactional_id", "transactional_ids")),
        ):
            for key in filter(None, find(values, *fields)):
                return self._coordinator(key_type, key[0] if type(key) is list else key)
        if any(kind == 4 for kind in find(values, "resource_type")):
            return -1  # only the first broker is described, and only it knows its configs
        return self.layout.controller_id

    def _coordinator(self, key_type: int, key: str) -> int:
        if (key_type, key) not in self._coordinators:
            values = {"key": key, "coordinator_keys": [key], "key_type": key_type}
            raw = self.ask(Request("find_coordinator", self.layout.find_coordinator, "admin", values, route=0), 10)
            self._coordinators[key_type, key] = next(find(raw, "node_id"), -1)
        return self._coordinators[key_type, key]


def _lane(request: Request) -> str:
    """A share session ends with its connection, and a refused acks=0 ends one. So these clients have their own."""
    return request.client if role_of(request.client) == "share" or request.values.get("acks") == 0 else ""


def _is_retriable(request: Request, raw: Values, final: Collection[str]) -> bool:
    """A request that has succeeded in part, or has moved a session on, would have its effect twice."""
    codes = set(find(raw, *ERROR_FIELDS))
    if request.route == "wrong" or all(ErrorCode(code).name in final for code in codes & TRANSIENT):
        return False
    return not (request.api in AT_LEADER and request.is_change and ErrorCode.NONE in codes)
