"""Nodes without a cluster ask each other, and played members.

* A new cluster needs answers from all servers, with one list and different ids. Only the lowest id founds it, and the others take its id.
* A node joins a cluster that has had an election, also if other servers are silent. It does not count itself among the first voters.
* A node joins no cluster with another id than its own.
"""

import pytest

from tautolog.core.quorum.discovery import ASK_AGAIN_MS, Discovery, Found
from tautolog.core.runtime.node import Answer, Call, Failure, FailureKind, Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import fetch
from tautolog.protocol.messages.describe_cluster import DescribeClusterBroker, DescribeClusterResponse
from tautolog.sim.choices import SeededStream
from tautolog.sim.disk import SimDisk
from tautolog.sim.stepped.cluster import CLIENT, callee_of, host_of

VOTERS = {node_id: (host_of(node_id), 1) for node_id in (1, 2, 3)}
NOW = Instant(0, 0)


def new(node_id, **fields):
    """A node without a cluster. A member of a cluster is only its cluster id and its epoch."""
    usual = {"servers": list(VOTERS.values()), "controller": True, "cluster_id": None}
    return {"node_id": node_id, "new_id": f"id-{node_id}"} | usual | fields


JOINED = Found("old", {node_id: VOTERS[node_id] for node_id in (2, 3)})
CASES = [
    ("all are new", 1, {1: new(1), 2: new(2), 3: new(3)}, Found("id-1", VOTERS)),
    ("another one is the lowest", 2, {1: new(1), 2: new(2), 3: new(3)}, None),
    ("the lowest has founded it", 2, {1: ("id-1", 0), 2: new(2), 3: new(3)}, Found("id-1", VOTERS)),
    ("one has a cluster id", 1, {1: new(1), 2: new(2, cluster_id="set"), 3: new(3)}, Found("set", VOTERS)),
    ("one is silent", 1, {1: new(1), 2: new(2)}, None),
    ("one is silent, and one had no election", 1, {1: new(1), 2: ("old", 0)}, None),
    ("the lists differ", 1, {1: new(1), 2: new(2), 3: new(3, servers=[VOTERS[1], VOTERS[3]])}, None),
    ("two have one id", 1, {1: new(1), 2: new(2), 3: new(2)}, None),
    ("the others know it by another id", 2, {1: ("id-1", 0), 2: new(3), 3: new(2)}, None),
    ("it is not in the list", 0, {0: new(0), 1: new(1), 2: new(2), 3: new(3)}, None),
    ("one had an election", 1, {1: new(1), 2: ("old", 0), 3: ("old", 4)}, JOINED),
    ("one had an election, and one is silent", 1, {1: new(1), 3: ("old", 1)}, JOINED),
    ("one does not say its epoch", 1, {1: new(1), 2: new(2), 3: ("old", -1)}, None),
    ("one refuses the request", 1, {1: new(1), 2: new(2), 3: ("", -1)}, None),
    ("one refuses, and one had an election", 1, {1: new(1), 2: ("", -1), 3: ("old", 1)}, JOINED),
    ("one has no epoch, and one had an election", 1, {1: new(1), 2: ("old", -1), 3: ("old", 1)}, JOINED),
    ("one is only a broker", 1, {1: new(1), 2: new(2), 3: new(3, controller=False)}, None),
    ("a list is longer", 1, {1: new(1), 2: new(2), 3: new(3, servers=[*VOTERS.values(), (host_of(4), 1)])}, None),
    (
        "only it has a cluster id",
        1,
        {1: new(1, cluster_id="set", servers=[*VOTERS.values()] * 2), 2: new(2), 3: new(3)},
        Found("set", VOTERS),
    ),
    ("they have two clusters", 1, {1: new(1), 2: ("old", 1), 3: ("other", 1)}, None),
    ("its id tells two clusters apart", 1, {1: new(1, cluster_id="old"), 2: ("old", 1), 3: ("other", 5)}, JOINED),
    ("it is only a broker", 4, {4: new(4, controller=False), 2: ("old", 0)}, Found("old", VOTERS)),
    ("a broker has the id of a voter", 0, {0: new(1, controller=False), 2: ("old", 1)}, None),
]

"""The situation, the host that asks, what runs on each host, and what the asking node finds."""


@pytest.mark.parametrize(("host", "hosts", "expected"), [pytest.param(*case, id=what) for what, *case in CASES])
def test_node_finds_its_cluster_or_asks_again(host, hosts, expected):
    disk, chance = SimDisk(), SeededStream(0, "discovery")
    servers = {at: Discovery(disk, chance, **one) if isinstance(one, dict) else one for at, one in hosts.items()}
    node = servers[host]
    node.start(NOW)
    answer_all(node, {})
    node.wake(Instant(ASK_AGAIN_MS, 0))
    answer_all(node, servers)
    assert node.found == expected
    assert (node.next_wake() is None) == bool(expected)


def answer_all(node, servers):
    while node.outbox:
        if type(call := node.outbox.pop(0)) is Call:
            node.answered(NOW, call.number, outcome(call, servers.get(callee_of(call))))


def outcome(call, server):
    if server is None:
        return Failure(FailureKind.REFUSED)
    if isinstance(server, Discovery):
        server.receive(NOW, CLIENT, Request(call.key, 1, None, call.body, None))
        reply = server.outbox.pop()
        return Answer(1, reply.message) if type(reply) is Reply and reply.message else Failure(FailureKind.RESET)
    if isinstance(call.body, fetch.FetchRequest):
        data = fetch.PartitionData(current_leader=fetch.LeaderIdAndEpoch(-1, server[1]))
        return Answer(
            17, fetch.FetchResponse(responses=[fetch.FetchableTopicResponse(partitions=[data])] * (server[1] >= 0))
        )
    voters = [DescribeClusterBroker(node_id, *address) for node_id, address in VOTERS.items()]
    return Answer(
        1,
        DescribeClusterResponse(
            0, ErrorCode.MISMATCHED_ENDPOINT_TYPE * (not server[0]), cluster_id=server[0], brokers=voters
        ),
    )
