"""An operator who types what `cluster health` advises gets a healthy cluster. The commands also keep one from harm."""

import json
import re
from contextlib import closing
from types import SimpleNamespace

import pytest
from confluent_kafka import Producer
from kafka import KafkaAdminClient

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S
from tautolog.client.admin import brokers, moves, reassignments
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import Cluster
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.client.outcomes import of_partitions
from tautolog.client.reading import fetching, partitions

SETTINGS = {
    "broker.heartbeat.interval.ms": 300,
    "offsets.topic.num.partitions": 2,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1,
}


class Operator:
    def __init__(self, served):
        self.served = served

    def run(self, line, code=0, stdin=b""):
        result = command(*line.split(), "--bootstrap", self.served.bootstrap, stdin=stdin)
        assert result[0] == code, result
        return result[1]

    def problems(self, line="cluster health"):
        found = json.loads(command(*line.split(), "--json", "--bootstrap", self.served.bootstrap)[1])["problems"]
        return {problem["kind"]: problem for problem in found}

    def create(self, name, *replicas):
        with closing(KafkaAdminClient(bootstrap_servers=self.served.bootstrap)) as admin:
            admin.create_topics({name: {"assignments": dict(enumerate(replicas))}})
        self.run(f"cluster health --wait {TIMEOUT_S}")

    def follow(self, kind):
        """Run the commands in the advice for this problem."""
        ask_until(lambda: kind in self.problems())
        steps = re.findall(r"tautolog (.+?)(?=, |;|$)", self.problems()[kind]["advice"])
        assert steps
        for step in steps:
            self.run(step)

    def kill(self, node_id):
        self.served.kill(node_id)
        ask_until(lambda: "broker-down" in self.problems() and "no-controller" not in self.problems())

    def assert_green(self):
        self.run(f"cluster health --wait {TIMEOUT_S}")


@pytest.fixture
def operator(tmp_path):
    with Served(tmp_path, SETTINGS, brokers=3) as served:
        yield Operator(served)


@pytest.mark.parametrize("first", ["broker-down", "no-leader", "voter-silent"])
def test_dead_broker_with_the_only_replica(operator, first):
    operator.create("alone", [3])
    operator.create("safe", [3, 1])
    operator.run("produce safe", stdin=b"kept\n")
    operator.kill(3)
    ask_until(lambda: {"no-leader", "under-replicated"} <= operator.problems().keys())
    operator.follow(first)
    if first != "broker-down":
        operator.follow("broker-down")
    operator.assert_green()
    operator.run("produce alone", stdin=b"new\n")
    assert (operator.run("consume safe"), operator.run("consume alone")) == ("kept\n", "new\n")
    assert operator.problems().keys() == {"two-voters"}
    operator.served.restart(3)
    ask_until(lambda: "two-voters" in operator.problems() and "\n3\t" in operator.run("cluster"))
    operator.run(re.search(r"tautolog (.+)", operator.problems()["two-voters"]["advice"])[1].replace("ID", "3"))
    ask_until(lambda: "two-voters" not in operator.problems())


def test_partition_is_not_given_up_onto_a_drained_broker(operator):
    operator.create("alone", [3])
    operator.create("other", [1])
    operator.run("cluster drain 2")
    operator.kill(3)
    ask_until(lambda: "no-leader" in operator.problems())
    assert "empty log on broker 1" in operator.run("cluster give-up alone:0")


def test_transaction_whose_marker_was_given_up(operator, tmp_path, monkeypatch):
    operator.create("orders", [2, 3])
    producer = Producer({"bootstrap.servers": operator.served.bootstrap, "transactional.id": "shop", "log_level": 0})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("orders", b"first")
    assert producer.flush(TIMEOUT_S) == 0
    assert "hanging-transaction" not in operator.problems()
    operator.served.end(3)
    producer.commit_transaction(TIMEOUT_S)
    del producer
    ask_until(lambda: command("transaction", "list", "--bootstrap", operator.served.bootstrap) == (0, ""))
    operator.served.end(2)
    operator.served.restart(3)
    ask_until(lambda: {"no-leader"} == operator.problems().keys() & {"no-leader", "no-controller"})
    operator.run("cluster give-up orders:0")
    operator.served.restart(2)
    operator.run("produce orders", stdin=b"later\n")
    monkeypatch.chdir(tmp_path)
    operator.follow("records-set-aside")
    assert list((tmp_path / "DIRECTORY").iterdir())
    with monkeypatch.context() as patch:
        patch.setattr(fetching, "TRANSACTION_SECONDS", 1.0)
        assert "an open transaction hides orders:0 from offset 0 on" in operator.run("consume orders", 1)
    ask_until(lambda: operator.problems().keys() <= {"hanging-transaction"})
    operator.run("cluster health", 1)
    operator.follow("hanging-transaction")
    operator.assert_green()
    ask_until(lambda: operator.run("consume orders --isolation read_committed") == "later\n")


def test_internal_topic_with_one_replica(operator):
    operator.create("orders", [1, 2, 3])
    operator.run("produce orders", stdin=b"one\n")
    assert operator.run("consume orders --group shop") == "one\n"
    operator.follow("few-internal-replicas")
    ask_until(lambda: not operator.problems())
    assert operator.run("consume orders --group shop") == ""


def test_stop_is_refused_while_another_broker_is_away(operator):
    operator.create("orders", [1, 2])
    assert operator.run("cluster ok-to-stop 1").endswith("node 1 can stop now\n")
    assert operator.problems("cluster ok-to-stop 1 2").keys() == {"only-replicas", "too-few-voters"}
    assert "has no node 7" in operator.run("cluster ok-to-stop 7", 64)
    operator.kill(2)
    ask_until(lambda: operator.problems("cluster ok-to-stop 1").keys() == {"last-in-sync", "lost-majority"})
    assert "would go offline: orders:0" in operator.run("cluster ok-to-stop 1", 1)
    operator.run("cluster ok-to-stop 2")
    operator.served.restart(2)
    operator.run(f"cluster ok-to-stop 1 --wait {TIMEOUT_S}")


def test_moves_go_only_to_disks_with_room(operator, monkeypatch):
    free = {}
    read = partitions._log_dirs

    def with_small_disks(link, nodes):
        answers = read(link, nodes)
        for node_id, answer in answers.items():
            (folder,) = answer.results
            assert 0 < folder.usable_bytes <= folder.total_bytes
            folder.total_bytes, folder.usable_bytes = 1_000_000, 50_000 + free[node_id]
        return answers

    operator.create("orders", [1], [1])
    for index in 0, 1:
        operator.run(f"produce orders --partition {index}", stdin=b"x" * 100_000)
    monkeypatch.setattr(partitions, "_log_dirs", with_small_disks)
    free |= {1: 0, 2: 150_000, 3: 1000}
    for line in "cluster drain 1 --dry-run", "cluster drain 1", "cluster replicate 2":
        assert "but its disk has free space for only" in operator.run(line, 1)
    assert operator.run("cluster moves") == ""
    free[2] = 250_000
    operator.run("cluster drain 1")
    ask_until(lambda: operator.run("cluster --partitions").count("\t2\t2\t2\t") == 2)


def test_move_without_progress_says_why_and_can_be_cancelled(operator, monkeypatch):
    operator.create("orders", [1, 2])
    operator.kill(3)
    said = []

    def stop(text):
        said.append(text)
        raise KeyboardInterrupt

    monkeypatch.setattr(moves, "STALL_SECONDS", 0)
    with connect(Cluster(operator.served.bootstrap, {}, warn=stop), CHANGE_MS) as link:
        reassignments.start(link, [Move("orders", 0, (1, 2), (1, 3))], of_partitions(link.cluster, [], "the move of"))
        with pytest.raises(KeyboardInterrupt):
            moves.finish(link, lambda _: None)
    assert ["broker 3 is down" in line for line in said] == [True]
    assert "broker 3 is down" in operator.problems()["moving"]["text"]
    operator.follow("moving")
    ask_until(lambda: "moving" not in operator.problems())


def test_dead_broker_is_removed_although_the_metadata_lists_it_for_a_moment(operator, monkeypatch):
    operator.kill(3)
    fetches, metadata, late = brokers._fetches, Link.metadata, []

    def then_late(*arguments):
        found = fetches(*arguments)
        late.extend([SimpleNamespace(brokers=[SimpleNamespace(node_id=3)])] * 2)
        return found

    monkeypatch.setattr(brokers, "_fetches", then_late)
    monkeypatch.setattr(Link, "metadata", lambda *given, **named: late.pop() if late else metadata(*given, **named))
    operator.run("cluster remove 3")
    assert "broker-down" not in operator.problems()


def test_three_brokers_with_one_voter(operator):
    operator.run("cluster voters remove 3")
    operator.run("cluster voters remove 2")
    operator.follow("one-voter")
    ask_until(lambda: not operator.problems())


def test_advice_for_one_damaged_log_does_not_undo_that_for_another(serve):
    operator = Operator(serve())
    for entry in ("a-0:1-2", "b-0:3-4"):
        operator.run(f"cluster config log.damage.discard+={entry}")
    ask_until(lambda: "a-0:1-2,b-0:3-4" in operator.run("cluster config log.damage.discard"))


def test_balance_names_the_uneven_topics_and_the_option_that_spreads_them(operator):
    for node_id in (1, 2, 3):
        operator.create(f"on-{node_id}", [node_id], [node_id], [node_id])
    assert json.loads(operator.run("cluster balance --dry-run --json"))["uneven_topics"] == ["on-1", "on-2", "on-3"]
    text = operator.run("cluster balance")
    assert "but not the replicas of 3 topics: on-1, on-2, on-3\n" in text
    assert "copied" not in text
    assert "copied 6 replicas" in operator.run(re.search(r"run: tautolog (.+)", text)[1])
    assert operator.run("cluster balance") == "the cluster is balanced\n"
