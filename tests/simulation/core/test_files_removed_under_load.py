"""A cleanup job removes each file of a data directory in turn, on all brokers at once, while a producer writes."""

from fnmatch import fnmatchcase

import pytest

from support.clusters.sim_lab import Lab, kinds
from support.sizes import sweep
from tautolog.core.repair.removed_files import PASS_MS, TURN_MS
from tautolog.net.disk.directory import LOCK, PID
from tautolog.sim import directories, server_process
from tautolog.sim.cluster import Topic
from tautolog.sim.disk import ROOT

METADATA = "__cluster_metadata-0"
OF_A_LOG = "*.log", "log-checkpoint", "leader-epoch-checkpoint"
NOTES = (
    "quorum-state",
    "required-end",
    "committed",
    "broker-epoch",
    "founding",
    "kept-configs",
    "*.checkpoint",
)
WRITTEN_AGAIN = [
    "journal-*",
    *("meta.properties", "last-run", LOCK, PID, "manifest-*", "metadata-end"),
    *(f"{METADATA}/{name}" for name in (*OF_A_LOG, *NOTES)),
    *(f"orders-0@*/{name}" for name in (*OF_A_LOG, "*00000000000000000000.log", "*.snapshot")),
]
NOT_NEEDED = ["*.index", "*.timeindex"]
EVERYTHING = "*"


@pytest.fixture(autouse=True)
def enough_descriptors(monkeypatch):
    """A segment that is removed after it was closed is gone. The unit tests check that it is repaired or reported."""
    monkeypatch.setattr(server_process, "DESCRIPTORS", (256,))


class Run:
    """`orders` loses its files, and `other` does so only with `EVERYTHING`. Each has a producer of its own."""

    def __init__(self, lab):
        self.lab = lab
        topics = [
            Topic(name, 1, {"segment.bytes": str(1 << 20), "segment.ms": "20000"}) for name in ("orders", "other")
        ]
        for broker in lab.brokers:
            broker.disk.checks = None  # they find each file by its name
        lab.cluster.start(topics)
        lab.cluster.wait(lab.cluster.is_ready, "the partitions are open")
        self.producers = {topic.name: lab.producer(f"to-{topic.name}", retries=0) for topic in topics}
        self.acknowledged = {name: [] for name in self.producers}
        self.write_for(1000)
        self.restart("stop")
        for broker in lab.brokers:
            broker.server.driver.step(lambda _now, node=broker.node: node.quorum.write_snapshot_now())
        self.write_for(1000)

    def write_for(self, milliseconds):
        for _ in range(milliseconds // 1000):
            for topic, producer in self.producers.items():
                value = b"%d" % len(self.acknowledged[topic])
                assert self.lab.sent(producer, value, topic=topic).outcome == "ok"
                self.acknowledged[topic].append(value)
            self.lab.run(1000)

    def paths(self, broker, pattern):
        present = [*directories.files(broker.machine), LOCK, PID]
        return [path for path in present if fnmatchcase(path, pattern) and broker.disk.system.find(f"{ROOT}/{path}")]

    def remove(self, pattern):
        for broker in self.lab.brokers:
            paths = self.paths(broker, pattern)
            assert paths, pattern
            for path in paths:
                broker.disk.system.unlink(f"{ROOT}/{path}")

    def restart(self, how):
        lab = self.lab
        for broker in lab.brokers:
            broker.stop() if how == "stop" else broker.kill()
        assert lab.until(lambda: all(broker.node is None for broker in lab.brokers))
        for broker in lab.brokers:
            broker.start()
        assert lab.until(lab.is_healthy), lab.reports[-10:]
        self.producers = {topic: lab.producer(f"to-{topic}-{lab.now_ms}", retries=0) for topic in self.producers}

    def check(self):
        for topic, values in self.acknowledged.items():
            assert self.lab.read_all(f"from-{topic}-{self.lab.now_ms}", topic) == values


def lose_each_file(count, end, patterns):
    with Lab(count, {"log.retention.ms": "-1"}, started=False) as lab:
        run = Run(lab)
        known = [*WRITTEN_AGAIN, *NOT_NEEDED, "other-0@*"]
        for path in run.paths(lab.broker, EVERYTHING):
            assert any(fnmatchcase(path, pattern) for pattern in known), f"nothing removes {path}"
        for pattern in patterns:
            run.remove(pattern)
            run.write_for(1000 if end == "stop" else PASS_MS + 2 * TURN_MS)
            for broker in lab.brokers if end == "kill" else ():
                assert kinds(broker) <= {"segment-removed"}, pattern
                assert run.paths(broker, pattern) or pattern in NOT_NEEDED, pattern
            run.restart(end)
            assert all(broker.kept_data for broker in lab.brokers), pattern
            run.check()


@pytest.mark.slow
@sweep()
@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("count", [1, 2, 3])
def test_no_write_fails_and_no_record_is_lost(count, end):
    """A clean stop comes before the periodic check, and a kill after it."""
    lose_each_file(count, end, [*WRITTEN_AGAIN, *NOT_NEEDED, EVERYTHING])


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_broker_starts_again_after_it_has_lost_all_files(end):
    lose_each_file(1, end, [EVERYTHING])
