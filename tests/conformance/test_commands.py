"""The commands for operators do the same with three brokers of Tautolog and with three of Apache Kafka.

The tests share one cluster. Each leaves it healthy, and deletes its topics.
"""

import base64
import json
import shutil
import subprocess
from contextlib import closing, contextmanager

import pytest
from kafka import KafkaAdminClient, KafkaProducer

from conformance import runner
from conformance.cluster import Kafka, Ours
from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S, wait_for
from tautolog.client.admin import configs, moves, throttles, transactions
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, connect
from tautolog.core.configs.definitions import STANDARD_AUTHORIZER
from tautolog.experiments.systems.kafka import CLUSTER_ID, ApacheKafka, start_all

pytestmark = [pytest.mark.xdist_group("commands"), pytest.mark.slow]

SETTINGS = {
    "authorizer.class.name": STANDARD_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "2",
    "transaction.state.log.min.isr": "1",
    "broker.heartbeat.interval.ms": "500",
}


class OursWithDisks(Ours):
    needs_help_to_vote = False

    def replace_disk(self, number):
        folder = self.brokers.data / str(number)
        config = (folder / "node.toml").read_bytes()
        shutil.rmtree(folder)
        folder.mkdir()
        (folder / "node.toml").write_bytes(config)


class KafkaWithDisks(Kafka):
    """Its voters can change (KIP-853). That must be chosen when the disks are formatted."""

    needs_help_to_vote = True

    def __init__(self, folder):
        nodes = [ApacheKafka(folder / str(number), heap="256m", node_id=number) for number in (1, 2, 3)]
        super().__init__(nodes)
        addresses = [f"127.0.0.1:{node.controller_port}" for node in nodes]
        disks = [base64.urlsafe_b64encode(bytes([number] * 16)).decode().rstrip("=") for number in (1, 2, 3)]
        voters = ",".join(f"{number + 1}@{addresses[number]}:{disks[number]}" for number in range(3))
        for node in nodes:
            quorum = {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": ",".join(addresses)}
            node.settings = SETTINGS | quorum
            self._format(node, "--initial-controllers", voters)

    def replace_disk(self, number):
        shutil.rmtree(self.nodes[number - 1].folder / "data")
        self._format(self.nodes[number - 1], "--no-initial-controllers")

    def _format(self, node, *options):
        marker = node.folder / "data" / "meta.properties"
        marker.parent.mkdir(parents=True)
        marker.touch()  # so that `prepare` only writes the configs
        node.prepare()
        marker.unlink()
        arguments = "format", "-t", CLUSTER_ID, "-c", str(node.folder / "server.properties"), *options
        subprocess.run(node.java("128m", "kafka.tools.StorageTool", *arguments), check=True, timeout=TIMEOUT_S)


class Operator:
    """Runs commands against a cluster."""

    def __init__(self, brokers):
        self.brokers = brokers
        self.bootstrap = ",".join(f"{host}:{port}" for host, port in brokers.addresses)
        self.warnings = []

    def run(self, line, code=0, stdin=b""):
        result = command(*line.split(), "--bootstrap", self.bootstrap, stdin=stdin)
        assert result[0] == code, result
        return result[1]

    def json(self, line):
        return json.loads(command(*line.split(), "--json", "--bootstrap", self.bootstrap)[1])

    def link(self):
        return connect(Cluster(self.bootstrap, {}, warn=self.warnings.append), CHANGE_MS)

    def problems(self):
        return {problem["kind"] for problem in self.json("cluster health")["problems"]}

    def replicas(self, topic):
        return [one["replicas"] for one in self.json("cluster")["partitions"] if one["topic"] == topic]

    def settle(self):
        self.run(f"cluster health --wait {TIMEOUT_S}")

    @contextmanager
    def topic(self, name, *replicas):
        """A topic with 20 records, and with these replicas for its partitions."""
        with closing(KafkaAdminClient(bootstrap_servers=self.bootstrap)) as admin:
            admin.create_topics({name: {"assignments": dict(enumerate(replicas))}})
        ask_until(lambda: self.replicas(name))
        records = [str(number) for number in range(20)]
        self.run(f"produce {name}", stdin="\n".join(records).encode())
        try:
            yield
            assert sorted(filter(str.isdecimal, self.run(f"consume {name}").split())) == sorted(records)
        finally:
            self.run(f"topic delete {name}")

    @contextmanager
    def stopped(self, number):
        self.brokers.stop(number)
        try:
            ask_until(lambda: all(number not in one["in_sync"] for one in self.json("cluster")["partitions"]))
            yield
        finally:
            self.brokers.start(number)


@pytest.fixture(scope="module", params=["tautolog", pytest.param("kafka", marks=pytest.mark.apache_kafka)])
def shared(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    if request.param == "tautolog":
        with Served(folder, SETTINGS, brokers=3) as served:
            yield Operator(OursWithDisks(served))
        return
    runner.need_kafka()
    kafka = KafkaWithDisks(folder)
    try:
        start_all(kafka.nodes)
        yield Operator(kafka)
    finally:
        for node in kafka.nodes:
            node.stop()


@pytest.fixture
def operator(shared):
    shared.settle()
    shared.warnings.clear()
    return shared


def test_replicas_are_balanced_drained_and_resized(operator):
    with operator.topic("orders", *[[1, 2]] * 6):
        plan = operator.json("cluster balance --dry-run")
        assert sum(3 in move["to"] for move in plan["moves"]) == 4
        assert operator.replicas("orders") == [[1, 2]] * 6
        done = operator.json("cluster balance --throttle 10MB --at-once 3")
        assert (sorted(map(str, done["moves"])), done["throttle_removed"]) == (sorted(map(str, plan["moves"])), True)
        ask_until(lambda: {(one["replicas"], one["leads"]) for one in operator.json("cluster")["brokers"]} == {(4, 2)})
        assert operator.run("cluster balance") == "the cluster is balanced\n"

        assert "too many replicas" in operator.run("cluster drain 2 3", 1)
        assert "first run: tautolog cluster drain 3" in operator.run("cluster remove 3", 1)
        assert "stop it, and run: tautolog cluster remove 3" in operator.run("cluster drain 3")
        assert {frozenset(one) for one in operator.replicas("orders")} == {frozenset({1, 2})}
        assert "still running" in operator.run("cluster remove 3", 1)
        assert operator.json("cluster balance --dry-run")["moves"] == [], "broker 3 is cordoned"
        operator.run("cluster config --broker 3 --delete cordoned.log.dirs")
        wait_for(
            lambda: (
                command(*f"topic alter orders --replication-factor 3 --bootstrap {operator.bootstrap}".split())[0] == 0
            )
        )
        assert {len(one) for one in operator.replicas("orders")} == {3}

        assert "cannot have 4 replicas" in operator.run("topic alter orders --replication-factor 4", 1)
        operator.run("topic alter orders --replication-factor 1")
        assert {len(one) for one in operator.replicas("orders")} == {1}


class ToBroker3:
    """A goal whose moves cannot end while broker 3 is down."""

    leaving = frozenset()

    def __init__(self, topic):
        self.topic = topic

    def plan(self, now):
        return [Move(self.topic, 0, (1, 2), (1, 3))]

    def includes(self, move):
        return False


def interrupt(operator, topic):
    def press_ctrl_c(progress):
        assert progress[:2] == (0, 1)
        raise KeyboardInterrupt

    with operator.link() as link, pytest.raises(KeyboardInterrupt):
        moves.run(link, ToBroker3(topic), press_ctrl_c, throttle=1 << 20)


def test_interrupted_move_keeps_its_throttle_until_it_is_cancelled_redirected_or_finished(operator):
    def lists():
        with operator.link() as link:
            return [configs.of_topics(link, ["slow"])["slow"][name].value for name in throttles.LISTS]

    with operator.topic("slow", [1, 2]):
        with operator.stopped(3):
            interrupt(operator, "slow")
            assert "1 partition, with the throttle" in operator.warnings[0]
            wait_for(lambda: lists() == [f"{throttles.OWN_ENTRIES},{own}" for own in ("0:1,0:2", "0:3")])
            assert operator.run("cluster moves") == "slow\t0\t1,2\t1,3\n"
            assert {"moving", "broker-down"} <= operator.problems()
            assert "broker 3 is down" in operator.run("cluster balance", 1)
            assert operator.run("cluster moves --cancel") == "cancelled 1 move, and removed the throttle\n"
            ask_until(lambda: lists() == ["", ""] and operator.replicas("slow") == [[1, 2]])

            interrupt(operator, "slow")
            assert operator.json("cluster drain 3")["throttle_removed"]
            assert [sorted(one) for one in operator.replicas("slow")] == [[1, 2]]

            interrupt(operator, "slow")
        wait_for(lambda: operator.problems() == {"throttle-left"})
        assert operator.run("cluster moves --wait") == "waited for 0 moves, and removed the throttle\n"
        ask_until(lambda: operator.problems() == set() and lists() == ["", ""])
        assert operator.replicas("slow") == [[1, 3]]


def test_throttle_is_removed_after_an_interruption_between_two_batches(operator):
    def press_ctrl_c(progress):
        if progress.done:
            raise KeyboardInterrupt

    with operator.topic("paused", [1], [1]), operator.link() as link:
        with pytest.raises(KeyboardInterrupt):
            moves.run(link, moves.Resize("paused", 2), press_ctrl_c, throttle=1 << 20, at_once=1)
        assert operator.warnings == ["nothing is moving now; run this command again to finish"]
        wait_for(lambda: sorted(map(len, operator.replicas("paused"))) == [1, 2] and not operator.problems())
        assert len(operator.json("topic alter paused --replication-factor 2")["moves"]) == 1


def test_throttle_of_an_operator_stays(operator):
    rate, listed = "leader.replication.throttled.rate", "leader.replication.throttled.replicas"

    def state():
        with operator.link() as link:
            link.metadata([])
            return throttles.rates(link, [1, 2, 3]), configs.of_topics(link, ["kept"])["kept"][listed].value

    with operator.topic("kept", [1]):
        operator.run(f"cluster config --broker 1 {rate}=5000000")
        operator.run(f"topic alter kept --config {listed}=0:3")
        before = {1: throttles.ThrottleRates({}, [rate])}, "0:3"
        ask_until(lambda: state() == before)
        with operator.link() as link:
            assert moves.run(link, moves.Resize("kept", 2), lambda _: None, throttle=9 << 20).throttle_removed
        assert [f"broker 1 keeps its {rate}" in warning for warning in operator.warnings] == [True]
        ask_until(lambda: state() == before)
        assert operator.json(f"cluster config --broker 1 {rate}")[0]["value"] == "5000000"
        operator.run(operator.run("cluster health").partition(": tautolog ")[2].splitlines()[0])
        ask_until(lambda: not operator.problems())


def test_node_that_this_host_cannot_reach_is_not_removed(operator, monkeypatch):
    operator.run("cluster drain 3")
    unreachable, connection = tuple(operator.brokers.addresses[2]), Cluster.connection

    def refusing(cluster, address, answer_ms):
        if address == unreachable:
            raise ConnectionRefusedError
        return connection(cluster, address, answer_ms)

    with monkeypatch.context() as patch:
        patch.setattr(Cluster, "connection", refusing)
        refusal = operator.run("cluster remove 3 --dry-run", 1)
    operator.run("cluster config --broker 3 --delete cordoned.log.dirs")
    assert "according to the controller" in refusal


def test_config_of_one_broker_wins_over_that_of_the_cluster(operator):
    def shows(*expected):
        rows = operator.json("cluster config message.max.bytes")
        return [(row["value"], row["source"]) for row in rows] == list(expected)

    assert "similar: message.max.bytes" in operator.run("cluster config message.max.byte=1", 64)
    assert "refused" in operator.run("cluster config node.id=7 --dry-run", 1)
    operator.run("cluster config message.max.bytes=2MB")
    operator.run("cluster config message.max.bytes=3MB --broker 2")
    operator.run("cluster config message.max.bytes=4MB --dry-run")
    ask_until(lambda: shows(("2097152", "cluster"), ("3145728", "broker"), ("2097152", "cluster")))
    assert "is not set for broker 1" in operator.run("cluster config --delete message.max.bytes --broker 1", 1)
    operator.run("cluster config --delete message.max.bytes --broker 2")
    operator.run("cluster config --delete message.max.bytes")
    ask_until(lambda: shows(*[("1048588", "default")] * 3))


@contextmanager
def open_transaction(operator, name, topic):
    producer = KafkaProducer(
        bootstrap_servers=operator.bootstrap, transactional_id=name, transaction_timeout_ms=600_000
    )
    with closing(producer):
        producer.init_transactions()
        producer.begin_transaction()
        yield producer.send(topic, b"never committed").get(TIMEOUT_S).offset


def test_open_transaction_is_aborted_by_its_id(operator):
    with operator.topic("invoices", [1, 2]), open_transaction(operator, "billing", "invoices") as offset:
        (found,) = operator.json("transaction list --topic invoices")
        assert (found["state"], found["partitions"]) == ("Ongoing", [{"topic": "invoices", "partition": 0}])
        assert operator.run("transaction describe billing").startswith("billing\tOngoing\t")
        assert operator.json("transaction list --older-than 1h") == []
        assert operator.json("transaction list --hanging --older-than 0") == []
        assert "not hanging" in operator.run(f"transaction abort --topic invoices --partition 0 --offset {offset}", 1)
        assert operator.run("transaction abort billing") == "aborted the transaction of billing in 1 partition\n"
        assert operator.json("transaction list") == []
        assert "billing" in operator.run("transaction list --all")
        assert "has no open transaction" in operator.run("transaction abort billing", 1)
        assert "does not exist" in operator.run("transaction describe nobody", 1)
        operator.run("produce invoices", stdin=b"later")
        ask_until(lambda: operator.run("consume invoices --isolation read_committed").endswith("19\nlater\n"))


def test_hanging_transaction_is_aborted_in_its_partition(operator, monkeypatch):
    with operator.topic("stuck", [1, 2]), open_transaction(operator, "lost", "stuck") as offset:
        with monkeypatch.context() as patch:
            patch.setattr(transactions, "listed", lambda *_, **__: [])  # as if the coordinator had lost its data
            assert operator.json("transaction list --hanging") == [], "it is too young"
            (found,) = operator.json("transaction list --hanging --older-than 0 --topic stuck")
            assert (found["partition"], found["offset"]) == (0, offset)
            assert "no open transaction" in operator.run("transaction abort --topic stuck --partition 0 --offset 0", 1)
            operator.run(f"transaction abort --topic stuck --partition 0 --offset {offset}")
        operator.run("produce stuck", stdin=b"later")
        ask_until(lambda: operator.run("consume stuck --isolation read_committed").endswith("19\nlater\n"))
        operator.run("transaction abort lost")


def test_tenant_is_added_listed_and_deleted(operator):
    added = operator.json("tenant add shop --no-password --quota controller_mutation_rate=2")
    assert (added["prefix"], added["quotas"]["controller_mutation_rate"]) == ("shop.", 2)
    ask_until(lambda: operator.json("tenant list") == [added])
    assert "its user, 3 ACLs and 4 quotas" in operator.run("tenant delete shop --dry-run")
    operator.run("tenant delete shop")
    ask_until(lambda: operator.json("tenant list") == operator.json("quota list") == operator.json("acl list") == [])


def test_new_disk_gets_its_vote_and_a_stopped_broker_is_removed(operator):
    def voters():
        return {row["node"]: row["counts"] for row in operator.json("cluster voters") if row["role"] == "voter"}

    assert operator.json("cluster voters add 3")["change"] == "unchanged"
    with operator.stopped(3):
        assert "node 3 does not count" in operator.run("cluster voters remove 2", 1)
        operator.brokers.replace_disk(3)
    if operator.brokers.needs_help_to_vote:
        # An earlier test may have created the topic of the transactions, with two replicas.
        ask_until(lambda: operator.problems() - {"few-internal-replicas"} == {"voter-disk-replaced"})
        assert "run: tautolog cluster voters add 3" in operator.run("cluster health", 1)
        assert operator.json("cluster voters add 3")["change"] == "replaced"
    else:  # the command competes with the node, and either may be faster
        assert operator.json("cluster voters add 3")["change"] in {"replaced", "unchanged"}
    operator.settle()

    with operator.stopped(1):  # now the cluster needs the vote of node 3
        operator.run("cluster drain 1")
        assert operator.json("cluster remove 1") == {"node": 1, "dry_run": False, "broker": True, "voter": True}
        operator.settle()
        assert voters() == {2: True, 3: True}
    assert operator.json("cluster voters add 1")["change"] == "added"
    ask_until(lambda: voters() == {1: True, 2: True, 3: True})
