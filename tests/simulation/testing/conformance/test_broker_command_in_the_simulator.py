"""Without an address, `tautolog test-broker` runs in the simulator, whatever the environment says."""

import json

import pytest

from support.command import command
from tautolog.testing import Cluster, SimulatedKafka


@pytest.mark.slow
def test_address_in_the_environment_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setenv("TAUTOLOG_BOOTSTRAP", "127.0.0.1:1")
    code, text = command("test-broker", "--minutes", "1ms", "--seed", 0, "--out", tmp_path, "--json")
    verdicts = {row["name"]: row["verdict"] for row in json.loads(text)["guarantees"]}
    assert (code, verdicts["broker-failed"], verdicts["lost-record"]) == (0, "holds", "holds")


def test_hold_can_begin_later():
    with Cluster(SimulatedKafka(brokers=1)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        cluster.hold("Produce", "shop", after_ms=1000)
        assert cluster.send("shop", "orders", timeout_ms=900).ok
        cluster.wait(1000)
        assert cluster.send("shop", "orders", timeout_ms=900).status == "unknown"
