"""Nodes that know only `controller.quorum.bootstrap.servers` find one cluster, and never found a second one."""

from functools import partial

import pytest

from support.sizes import seeds
from tautolog.core.broker import Broker
from tautolog.core.quorum.discovery import Discovery
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import NODE_PORT, PORT
from tautolog.sim.world import World

pytestmark = pytest.mark.slow

HOSTS = ("a", "b", "c")


class Hosts:
    """Each process runs a `Discovery` until it has stored a result, and then a `Broker`, as `tautolog.net.run` does."""

    def __init__(self, seed):
        self.world = World(Seeded(seed))
        self.stored = {}
        self.said = {}

    def add(self, host, node_id, servers=HOSTS, cluster_id=None, roles="broker,controller"):
        make = partial(self._node, node_id, [(name, NODE_PORT) for name in servers], cluster_id, roles)
        process = self.world.add_server(host, PORT, make, node_port=NODE_PORT)
        process.report = lambda _level, text: self.said.setdefault(host, []).append(text)
        process.start()
        return process

    def _node(self, node_id, servers, cluster_id, roles, disk, process):
        chance = self.world.choices.stream(f"{process.host}/chance")
        found = self.stored.get(process.host)
        if found is None:
            options = {"controller": "controller" in roles, "cluster_id": cluster_id, "new_id": chance.uuid().hex()}
            return Discovery(disk, chance, servers=servers, node_id=node_id, **options)
        return Broker(
            disk,
            chance,
            node_id=node_id,
            directory_id=bytes([*bytes(14), disk.number, node_id]),
            cluster_id=found.cluster_id,
            endpoint=(process.host, PORT),
            node_endpoint=(process.host, NODE_PORT),
            settings={"process.roles": roles},
            voters=[Voter(one, bytes(16), [VoterEndpoint(CONTROLLERS, *at)]) for one, at in found.voters.items()],
        )

    def _searched(self):
        return [one for one in self.world.processes.values() if getattr(one.node, "found", None)]

    def run(self, milliseconds, until=lambda: False):
        end_ms = self.world.now_ms + milliseconds
        while self.world.now_ms < end_ms and not until():
            self.world.run_for(end_ms - self.world.now_ms, lambda: bool(self._searched()) or until())
            for process in self._searched():
                self.stored[process.host] = process.node.found
                process.kill()
                process.start()
        return until()

    def brokers(self):
        return [one.node for one in self.world.processes.values() if isinstance(one.node, Broker)]

    def form_one_cluster(self, brokers, voters):
        def formed():
            return len(self.brokers()) == len(self.world.processes) and all(
                sum(one.active for one in node.image.brokers.values()) == brokers
                and node.quorum.voters.complete
                and node.quorum.voters.ids == voters
                for node in self.brokers()
            )

        return self.run(30_000, formed) and len({node.cluster_id for node in self.brokers()}) == 1

    def replace_disk(self, host):
        process = self.world.processes[host]
        process.kill()
        process.disk.wipe()
        del self.stored[host]
        process.start()


@pytest.fixture
def hosts(request):
    made = Hosts(request.getfixturevalue("seed") if "seed" in request.fixturenames else 0)
    yield made
    made.world.close()


def three(hosts):
    for node_id, host in enumerate(HOSTS, 1):
        hosts.add(host, node_id)
    assert hosts.form_one_cluster(3, [1, 2, 3])


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_nodes_form_one_cluster_although_they_crash_during_the_start(hosts, seed):
    stream = hosts.world.choices.stream("test")
    processes = [hosts.add(host, node_id) for host, node_id in zip(HOSTS, (7, 3, 5), strict=True)]
    processes.append(hosts.add("d", 1, servers=["c"], roles="broker"))
    for _ in range(8):
        hosts.run(stream.between(1, 200))
        victim = stream.pick(processes)
        victim.kill()
        hosts.run(stream.between(1, 100))
        victim.start()
    assert hosts.form_one_cluster(4, [3, 5, 7]), seed
    assert sum(node.quorum.is_voter for node in hosts.brokers()) == 3


def test_majority_without_data_waits_for_the_silent_node(hosts):
    hosts.add("a", 1)
    hosts.add("b", 2)
    hosts.world.machine("c")
    hosts.run(6000)
    assert not hosts.stored
    assert "c:9093 is not responding" in hosts.said["a"][0]
    hosts.add("c", 3, cluster_id="orders")
    assert hosts.form_one_cluster(3, [1, 2, 3])
    assert hosts.stored["a"].cluster_id == "orders"


def test_two_new_disks_do_not_outvote_the_node_with_the_data(hosts):
    three(hosts)
    cluster_id = hosts.stored["c"].cluster_id
    hosts.world.isolate("c")
    hosts.replace_disk("a")
    hosts.replace_disk("b")
    hosts.run(6000)
    assert list(hosts.stored) == ["c"]
    hosts.world.rejoin("c")
    assert hosts.run(20_000, lambda: len(hosts.brokers()) == 3)
    assert {node.cluster_id for node in hosts.brokers()} == {cluster_id}
    assert not hosts.run(6000, lambda: any(node.quorum.leader for node in hosts.brokers()))


def test_new_disk_joins_while_another_server_is_unreachable(hosts):
    three(hosts)
    hosts.add("d", 4, servers=["a", "nowhere", "d"])
    assert hosts.form_one_cluster(4, [1, 2, 3])
    hosts.replace_disk("a")
    assert hosts.form_one_cluster(4, [1, 2, 3])


@pytest.mark.parametrize(
    ("second", "complaint"),
    [
        ({"node_id": 1}, "the same node.id"),
        ({"node_id": 2, "servers": ["b", "a", "c"]}, "needs the same list"),
        ({"node_id": 2, "cluster_id": "other"}, "b:9093 has cluster.id other, not orders"),
        ({"node_id": 2, "roles": "broker"}, "b:9093 is not responding"),
    ],
)
def test_contradicting_configs_found_nothing(hosts, second, complaint):
    hosts.add("a", 1, servers=["a", "b"], cluster_id="orders")
    hosts.add("b", **{"servers": ["a", "b"]} | second)
    hosts.run(5500)
    assert not hosts.stored
    assert complaint in hosts.said["a"][0]


@pytest.mark.quick
def test_broker_with_the_id_of_a_controller_does_not_join(hosts):
    hosts.add("a", 1, servers=["a"])
    hosts.add("b", 1, servers=["a"], roles="broker")
    hosts.run(5500)
    assert list(hosts.stored) == ["a"]
    assert "node.id 1 belongs to a controller" in hosts.said["b"][0]
