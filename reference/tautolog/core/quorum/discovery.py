"""Finds the cluster of a node that knows only the addresses in `controller.quorum.bootstrap.servers`.

Apache Kafka gets the cluster id and the first voters from `kafka-storage format`. Tautolog has no such step, so a node asks all these
servers before it starts, again and again, until one of the following is true:

    the answers                                                     the node
    a server has a cluster that has had an election                 joins it, and does not count itself among the first voters
    all servers answer, have the same list, and had no election     is a first voter; the lowest id chooses the cluster id

A server that does not answer may have the data of a cluster. So silence never founds one, and two nodes with new disks cannot outvote
the third. A node that joins a running cluster learns from the metadata log whether it is a voter with this disk.

`Discovery` is a node of its own, which runs before the broker and writes nothing. The caller must store the result durably before the
broker starts, because the other first voters take the cluster id from this broker.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, cast

from tautolog.core.quorum.member import TOPIC
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Address, Disconnect, Durable, Failure, Left, Outcome, Peer, Ready, Request
from tautolog.core.runtime.ports import Chance, Instant, Storage
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from tautolog.protocol.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic

RELOAD_AFTER_EXCEPTION = Part.QUORUM

CONTROLLER_ENDPOINTS: Final = 2
"""The endpoint type of DescribeCluster that asks for the controllers (KIP-919)."""
CHANNEL: Final = "discovery"
ASK_AGAIN_MS: Final = 200
TIMEOUT_MS: Final = 2000
WARN_MS: Final = 5000
WARN_AGAIN_MS: Final = 30_000

_DESCRIBE: Final = api_keys.DESCRIBE_CLUSTER, (1, 2)
OFFERED: Final = {api_keys.API_VERSIONS: (0, 0), _DESCRIBE[0]: _DESCRIBE[1]}
"""The APIs of a node that still looks for its cluster, with their versions."""
_FETCH: Final = api_keys.FETCH, (17, 18)
_WAITING: Final = ErrorCode.LEADER_NOT_AVAILABLE
"""The error of a node that still looks for its cluster. In such an answer, `controller_id` is the id of that node, and
`brokers` are its bootstrap servers."""


class Found(NamedTuple):
    """The id of the cluster, and the voters with which this node starts, by node id."""

    cluster_id: str
    voters: Mapping[int, Address]


class _Server(NamedTuple):
    """The answer of one server. `epoch` is its epoch of the quorum, or None if it still looks for its cluster."""

    answer: DescribeClusterResponse
    epoch: int | None = None

    @property
    def addresses(self) -> set[Address]:
        return {(node.host, node.port) for node in self.answer.brokers}

    @property
    def voters(self) -> dict[int, Address]:
        return {node.broker_id: (node.host, node.port) for node in self.answer.brokers}


class Discovery(Runtime):
    """Looks for the cluster. The effect `Ready` says that `found` has the result.

    `cluster_id` is the id that the cluster must have, if it is known. `new_id` is a random id for a new cluster. Only a `controller`
    can be a first voter.
    """

    def __init__(
        self,
        storage: Storage,
        chance: Chance,
        *,
        servers: Sequence[Address],
        node_id: int,
        controller: bool,
        cluster_id: str | None,
        new_id: str,
        limits: NodeLimits = SHIPPED,
    ) -> None:
        super().__init__(storage, chance, limits=limits)
        self.found: Found | None = None
        self._servers = list(dict.fromkeys(servers))
        self._node_id = node_id
        self._controller = controller
        self._cluster_id = cluster_id
        self._new_id = new_id
        self._answers: dict[Address, _Server | str] = {}
        """The answers of this round, or why a server has none."""
        self._warn_ms = 0
        # By the random text this node recognises its own answer, whatever address the others use for it.
        self._own_text = f"Node {node_id} has no cluster yet (start {chance.uuid().hex()})."

    # called by the server

    def start(self, now: Instant) -> None:
        self.now = now
        self._warn_ms = now.monotonic_ms + WARN_MS
        self._ask_all()

    def receive(self, now: Instant, sender: Peer, message: Request) -> None:
        """Tell another node that this node has no cluster yet.

        No votes and no fetches arrive here, because `OFFERED` lacks their APIs.
        """
        self.now = now
        if message.key == api_keys.API_VERSIONS:
            keys = [ApiVersion(key, *versions) for key, versions in OFFERED.items()]
            self.reply(message.token, ApiVersionsResponse(ErrorCode.NONE, keys), Durable.NOTHING)
        elif message.key == api_keys.DESCRIBE_CLUSTER and self._controller:
            servers = [DescribeClusterBroker(-1, *address) for address in self._servers]
            answer = DescribeClusterResponse(
                0, _WAITING, self._own_text, CONTROLLER_ENDPOINTS, self._cluster_id or "", self._node_id, servers
            )
            self.reply(message.token, answer, Durable.NOTHING)
        else:
            self.outbox.append(Disconnect(sender, "", Durable.NOTHING))

    def disconnected(self, now: Instant, sender: Peer) -> None:
        """No request stays open."""

    def leave(self, now: Instant) -> None:  # noqa: ARG002  # as every node
        """No other node depends on this one."""
        self.outbox.append(Left())

    def stop(self, now: Instant) -> None:
        """There is nothing to close."""

    # asking

    def _ask_all(self) -> None:
        self._answers = {}
        body = DescribeClusterRequest(endpoint_type=CONTROLLER_ENDPOINTS)
        for address in self._servers:
            then = partial(self._described, address)
            self.call(address, CHANNEL, *_DESCRIBE, body, then, timeout_ms=TIMEOUT_MS, after=Durable.NOTHING)

    def _described(self, address: Address, outcome: Outcome) -> None:
        if isinstance(outcome, Failure):
            self._note(address, f"is not responding ({outcome.text or outcome.kind.value})")
            return
        answer = cast("DescribeClusterResponse", outcome.message)
        if answer.error_code == _WAITING:
            self._note(address, _Server(answer))
        elif answer.error_code:
            self._note(address, f"is not a controller listener ({answer.error_message})")
        else:
            # Each member answers a fetch with its epoch, also without a leader. This fetch has no replica id, so it
            # counts for nothing.
            wanted = FetchPartition(0, current_leader_epoch=-1, fetch_offset=0, partition_max_bytes=1)
            body = FetchRequest(max_wait_ms=0, topics=[FetchTopic(TOPIC, METADATA_TOPIC_ID, [wanted])])
            body.cluster_id = answer.cluster_id
            then = partial(self._fetched, address, answer)
            self.call(address, CHANNEL, *_FETCH, body, then, timeout_ms=TIMEOUT_MS, after=Durable.NOTHING)

    def _fetched(self, address: Address, described: DescribeClusterResponse, outcome: Outcome) -> None:
        topics = [] if isinstance(outcome, Failure) else cast("FetchResponse", outcome.message).responses
        if topics and topics[0].partitions:
            self._note(address, _Server(described, topics[0].partitions[0].current_leader.leader_epoch))
        else:
            self._note(address, "did not report its epoch")

    def _note(self, address: Address, result: _Server | str) -> None:
        """Save an answer, and decide after the last one of this round."""
        self._answers[address] = result
        if len(self._answers) < len(self._servers):
            return
        decision = self._decide()
        if isinstance(decision, Found):
            self.found = decision
            self.outbox.append(Ready())
            return
        if self.now.monotonic_ms >= self._warn_ms:
            self._warn_ms = self.now.monotonic_ms + WARN_AGAIN_MS
            self.report("warning", f"waiting for the cluster of controller.quorum.bootstrap.servers: {decision}")
        self.after(ASK_AGAIN_MS, self._ask_all)

    # deciding

    def _decide(self) -> Found | str:
        """Return the cluster, or why this node must wait."""
        servers: dict[Address, _Server] = {}
        problems = []
        for address in self._servers:
            result = self._answers[address]
            if isinstance(result, str):
                problems.append(f"{_shown(address)} {result}")
            elif self._cluster_id and result.answer.cluster_id not in {"", self._cluster_id}:
                problems.append(f"{_shown(address)} has cluster.id {result.answer.cluster_id}, not {self._cluster_id}")
            else:
                servers[address] = result
        ids = sorted({server.answer.cluster_id for server in servers.values()} - {""})
        if len(ids) > 1:
            return f"they belong to different clusters, {' and '.join(ids)}: set cluster.id"
        started = [server for server in servers.values() if server.epoch is not None]
        newest = max(started, key=lambda server: server.epoch or 0, default=None)
        if newest is not None and (newest.epoch or not self._controller):
            return self._join(newest)
        if problems:
            return "; ".join(problems) + ("; a new cluster needs all of them" if self._controller else "")
        return self._first_voters(servers, newest, ids[0] if ids else self._new_id)

    def _join(self, server: _Server) -> Found | str:
        others = {node_id: address for node_id, address in server.voters.items() if node_id != self._node_id}
        if not others or (self._node_id in server.voters and not self._controller):
            return f"node.id {self._node_id} belongs to a controller of this cluster"
        return Found(server.answer.cluster_id, others)

    def _first_voters(
        self, servers: Mapping[Address, _Server], started: _Server | None, cluster_id: str
    ) -> Found | str:
        """All servers have answered, and none has had an election."""
        if not any(server.answer.error_message == self._own_text for server in servers.values()):
            return "they have not bootstrapped it yet, and this node is not one of them"
        for address, server in servers.items():
            if server.addresses != set(servers):  # two different lists could elect two leaders
                theirs = ",".join(map(_shown, sorted(server.addresses)))
                return f"{_shown(address)} has the controllers {theirs}, but a new cluster needs the same list on every controller"
        if started is not None:
            own = next(at for at, server in servers.items() if server.answer.error_message == self._own_text)
            if started.voters.get(self._node_id) != own:
                return f"the others do not know {_shown(own)} as node.id {self._node_id}"
            return Found(cluster_id, started.voters)
        voters = {server.answer.controller_id: address for address, server in servers.items()}
        if len(voters) < len(servers):
            return "two of them have the same node.id, or one is listed twice"
        if self._node_id != min(voters):  # if two nodes chose a cluster id, they could choose different ones
            return f"node {min(voters)} has not bootstrapped it yet; see its log"
        return Found(cluster_id, dict(sorted(voters.items())))


def _shown(address: Address) -> str:
    return f"{address[0]}:{address[1]}"
