"""Brokers on the clock and the network of `examples/test_own_network.py`."""

import pytest
from examples import test_own_network as example
from hypothesis.stateful import run_state_machine_as_test

from tautolog.core.broker import Broker
from tautolog.core.runtime.ports import SyncFailed
from tautolog.embedded import Node, memory_disk
from tautolog.sim.disk import SimDisk


class Alone:
    def __init__(self, **options):
        self.clock, self.disk, self.options = example.Clock(), memory_disk(), options
        self.start()
        assert self.ask(self.node.create_topic("t")).value == "t"

    def start(self):
        self.node = Node(1, [1], clock=self.clock, network=None, disk=self.disk, **self.options)
        self.node.start()
        self.clock.run(20_000)

    def ask(self, response):
        self.clock.run(100)
        return response


def acknowledged(cluster):
    return [value for value, response in cluster.sent if response.value is not None]


@pytest.mark.slow
def test_state_machine_of_the_example_holds():
    run_state_machine_as_test(example.ThreeBrokers, settings=example.TestThreeBrokers.settings)


@pytest.mark.slow
def test_isolated_leader_acknowledges_nothing_and_is_replaced():
    cluster = example.ThreeBrokers()
    cluster.produce(20)
    (leader,) = (one for one, (_, response) in zip(example.IDS, cluster.sent, strict=True) if response.value == 0)
    cluster.isolate(leader)
    cluster.produce(10_000)
    assert len(acknowledged(cluster)) == 1
    cluster.produce(5000)
    assert len(acknowledged(cluster)) == 2
    cluster.teardown()


@pytest.mark.slow
def test_example_finds_a_loss(monkeypatch):
    monkeypatch.setitem(Node.__init__.__kwdefaults__, "fsync", "never")
    monkeypatch.setattr(example, "memory_disk", lambda _: SimDisk())  # its power cut takes all unsynced writes
    cluster = example.ThreeBrokers()
    cluster.produce(20)
    for one in example.IDS:
        cluster.nodes[one].kill()
        cluster.cut_the_power(one)
    with pytest.raises(AssertionError):
        cluster.teardown()


def test_records_expire_without_a_confirmation_if_the_clock_skips_days():
    alone = Alone(settings={"clock.settle.ms": "1000", "log.retention.check.interval.ms": "1000"})
    assert alone.ask(alone.node.produce("t", b"pears")).value == 0
    alone.node.kill()
    alone.clock.run(8 * 86_400_000)
    alone.start()
    assert not alone.ask(alone.node.fetch("t")).value


def test_record_is_acknowledged_after_its_sync_and_survives_a_power_cut():
    alone = Alone()
    response = alone.node.produce("t", b"pears")
    assert response.value is None
    assert alone.ask(response).value == 0
    alone.node.kill()
    alone.disk.power_cut()
    assert alone.node.fetch("t").error == "BROKER_NOT_AVAILABLE"
    alone.start()
    assert alone.ask(alone.node.fetch("t")).value == {0: b"pears"}
    assert alone.ask(alone.node.fetch("other")).error == "UNKNOWN_TOPIC_OR_PARTITION"


def test_failed_sync_stops_the_node_without_an_acknowledgement():
    alone = Alone()
    alone.disk.fail("sync", "*")
    assert alone.ask(alone.node.produce("t", b"pears")).value is None
    assert isinstance(alone.node.failure, SyncFailed)
    assert not alone.node.ready


def test_bug_of_the_broker_is_raised_by_the_clock(monkeypatch):
    alone = Alone()
    monkeypatch.setattr(Broker, "wake", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        alone.clock.run(60_000)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"voters": [2]}, "include the node 1"),
        ({"settings": {"num.partitions": "x"}}, "num.partitions"),
        ({"settings": {"remote.storage.url": "/tmp/store"}}, "no object store"),
        ({"without": ["NOTHING"]}, "NOTHING"),
        ({"voters": [1, 1, 2]}, "distinct"),
        ({"fsync": "often"}, "often"),
    ],
)
def test_wrong_option_is_refused(options, text):
    with pytest.raises(ValueError, match=text):
        Node(1, **{"voters": [1], "clock": example.Clock(), "network": None, "disk": memory_disk(), **options})


def test_empty_disk_does_not_vote_in_the_place_of_the_lost_one():
    cluster = example.ThreeBrokers()
    cluster.isolate(3)
    cluster.clock.run(12_000)
    cluster.produce(500)
    assert len(acknowledged(cluster)) == 1
    cluster.isolate(1)
    cluster.nodes[2].kill()
    cluster.disks[2] = memory_disk()
    cluster.start(2)
    cluster.clock.run(25_000)
    cluster.produce(500)
    assert len(acknowledged(cluster)) == 1  # neither 2 nor 3 has the first record
    cluster.teardown()


def test_disk_of_another_node_is_refused():
    alone = Alone()
    with pytest.raises(RuntimeError, match="kill it first"):
        Node(1, [1], clock=alone.clock, network=None, disk=alone.disk).start()
    assert alone.ask(alone.node.produce("t", b"pears")).value == 0
    alone.disk.power_cut()
    assert not alone.node.ready
    with pytest.raises(ValueError, match="belongs to the node 1, not to 2"):
        Node(2, [2], clock=alone.clock, network=None, disk=alone.disk).start()
    alone.start()
    assert alone.ask(alone.node.fetch("t")).value == {0: b"pears"}


def test_fetch_reads_all_segments():
    alone = Alone(settings={"log.roll.ms": "50"})
    sent = {alone.ask(alone.node.produce("t", value)).value: value for value in (b"a", b"b", b"c")}
    assert sum(path.startswith("t-0") and path.endswith(".log") for path in alone.disk.files()) == 3
    assert alone.ask(alone.node.fetch("t")).value == sent
