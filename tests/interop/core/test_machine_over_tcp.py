"""`KafkaMachine` and `Cluster` on real sockets: with the brokers of the fixtures, and with a Kafka that is known only by its address."""

import re
import socket

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test
from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition
from kafka.structs import OffsetAndMetadata

from support.command import command
from support.served import wait_for
from support.sizes import size
from tautolog.sim.plan import Plan
from tautolog.testing import Cluster, ExternalKafka, Kafka, KafkaMachine
from tautolog.testing.conformance.report.trial import TrialCluster

pytestmark = pytest.mark.slow

QUICK = {"log.retention.check.interval.ms": 1000, "log.cleaner.backoff.ms": 1000, "log.initial.task.delay.ms": 0}


@pytest.fixture(scope="module")
def brokers():
    with Kafka(3, config=QUICK) as kafka:
        yield kafka


def test_brokers_of_the_fixtures_keep_the_guarantees_of_the_model(brokers):
    options = settings(
        max_examples=size(3, 8),
        stateful_step_count=size(6, 30),
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    with pytest.warns(UserWarning, match="left out: .*isolate, isolate_one_way, power_off, stop$"):
        run_state_machine_as_test(lambda: KafkaMachine(brokers), settings=options)


def test_try_on_real_brokers_gets_the_saved_placement(brokers):
    saved = {"orders": [[[2, 1], [2, 3]]]}  # no controller would choose one leader for both
    with TrialCluster(
        ExternalKafka(brokers.bootstrap), 0, None, repeats=Plan(0, workload={"placement": saved})
    ) as trial:
        trial.create_topic("orders", 2, replicas=2)
    assert trial.findings.plan.workload["placement"] == saved


def test_each_fault_of_the_fixtures_ends_and_loses_nothing(brokers):
    with Cluster(brokers) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        for fault in cluster.faults:
            cluster.fault(fault, cluster.leader("orders").value, for_ms=200)
            cluster.send("shop", "orders")
            assert cluster.heal().ok
        for broker in cluster.brokers:  # none of them could start alone
            cluster.fault("kill", broker, for_ms=200 * broker)
        assert cluster.send("shop", "orders", timeout_ms=60_000).value.number == len(cluster.faults) + 1


def test_external_kafka_is_struck_through_the_functions_of_the_user_and_keeps_what_is_not_ours(brokers):
    theirs = brokers.topic("orders", exact=True)
    consumer = KafkaConsumer(bootstrap_servers=brokers.bootstrap, group_id="billing", enable_auto_commit=False)
    consumer.commit({TopicPartition(theirs, 0): OffsetAndMetadata(0, "", -1)})
    consumer.close()
    calls = []

    def stop(broker):
        calls.append(("stop", broker))
        brokers.brokers[broker - 1].kill()

    def start(broker):
        calls.append(("start", broker))
        brokers.brokers[broker - 1].restart()

    with Cluster(ExternalKafka(brokers.bootstrap, stop=stop, start=start)) as cluster:
        assert (cluster.brokers, cluster.faults) == ((1, 2, 3), ("stop", "cut-off", "lose-responses"))
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        cluster.start_consumer("member", "billing", ["orders"], timeout_ms=60_000)
        leader = cluster.leader("orders").value
        cluster.fault("stop", leader)
        sent = cluster.send("shop", "orders", timeout_ms=60_000)
        assert cluster.poll("member", timeout_ms=60_000).value == [sent.value]
    assert calls == [("stop", leader), ("start", leader)]
    assert brokers.records(theirs) == []
    admin = KafkaAdminClient(bootstrap_servers=brokers.bootstrap)
    try:
        wait_for(lambda: [name for name in admin.list_topics() if not name.startswith("__")] == [theirs])
        assert [group["group_id"] for group in admin.list_groups()] == ["billing"]
    finally:
        admin.close()


def test_failure_on_real_brokers_has_its_steps_and_its_real_names(brokers, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def fail():
        with Cluster(ExternalKafka(brokers.bootstrap)) as cluster:
            assert cluster.faults == ("cut-off", "lose-responses")
            cluster.create_topic("orders")
            cluster.start_producer("shop")
            cluster.send("shop", "orders", timeout_ms=60_000)
            raise KeyError("mine")

    with pytest.raises(KeyError) as caught:
        fail()
    (note,) = caught.value.__notes__
    assert "-> ok: record 1 at orders-0:0" in note
    assert re.search(r"topic tautolog-\w+-orders", note)
    files = dict(re.findall(r"(?m)^(history|picture|steps): (.+)$", note))
    assert command("check", files["history"])[0] == 1
    assert "KeyError" in (tmp_path / files["picture"]).read_text("utf-8")
    code, text = command("replay", files["steps"])
    assert (code, "the steps come from real brokers" in text) == (2, True)


def test_address_without_a_kafka_is_an_error():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{unused.getsockname()[1]}"
        with pytest.raises(ConnectionError, match=f"no Kafka responds at {address}"):
            Cluster(ExternalKafka(address))
