"""A correct broker whose disk is wiped takes no step that a model forbids."""

import pytest

from tautolog.testing import Cluster, SimulatedKafka


def test_follower_may_lose_its_disk_after_a_new_part_has_begun_within_the_epoch():
    with Cluster(SimulatedKafka(brokers=3, check_models=True)) as cluster:
        cluster.create_topic("orders", config={"min.insync.replicas": 2})
        cluster.start_producer("shop")
        cluster.send("shop", "orders")
        cluster.configure_topic("orders", {"min.insync.replicas": 1})
        cluster.send("shop", "orders")
        follower = cluster.leader("orders").value % 3 + 1
        cluster.fault("wipe", follower, for_ms=500)
        cluster.wait(4000)
        assert cluster.send("shop", "orders").ok
    report = cluster.model_reports["replication-elr"]
    assert report.checked
    assert not report.ended


@pytest.mark.quick("replication-elr")
@pytest.mark.parametrize("model", ["replication-elr", "transactions", "groups-848"])
def test_traces_end_when_all_disks_are_wiped_and_a_new_cluster_begins(model):
    def work(topic, transactions):
        cluster.create_topic(topic)
        cluster.start_producer("shop", transactional_id="shop")
        cluster.start_consumer(f"reader-of-{topic}", "billing", [topic], protocol="consumer")
        cluster.wait(1000)
        for _ in range(transactions):
            cluster.poll(f"reader-of-{topic}")
            cluster.commit(f"reader-of-{topic}")
            assert cluster.send("shop", topic).ok
            assert cluster.commit_transaction("shop").ok

    with Cluster(SimulatedKafka(brokers=3, check_models=[model])) as cluster:
        cluster.accept_loss()
        work("orders", 2)
        cluster.fault("wipe", "all", for_ms=500)
        cluster.wait(4000)
        work("events", 3)
    report = cluster.model_reports[model]
    assert report.checked
    assert "a new cluster has begun" in report.ended
