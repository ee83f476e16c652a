"""The checks accept what compaction and repairs leave in place of removed records, and no more."""

from types import SimpleNamespace

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.core.configs.definitions import Resource
from tautolog.invariants.loading.recoveries import Recoveries
from tautolog.invariants.logs import Committed, Entries, Entry
from tautolog.invariants.replicas.replication import Replication
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.record import build
from tautolog.sim import requests


def entry(offset, epoch, count=1):
    data = build([(b"k", b"v")] * count, timestamp=1, base_offset=offset, leader_epoch=epoch)
    return Entry(parse(data), data, "", 0)


@pytest.mark.parametrize(
    ("offset", "epoch", "records", "agrees"), [(2, 0, 0, True), (1, 0, 0, False), (2, 1, 0, False), (2, 0, 1, False)]
)
def test_empty_batch_may_stand_for_the_end_of_a_committed_one(offset, epoch, records, agrees):
    committed, own, last, failures = Committed("t", 0), Entries(), entry(offset, epoch), []
    committed.add(entry(0, 0, 3))
    committed.compacted = True
    last.batch.record_count = records
    own.add(last)
    replica = SimpleNamespace(
        committed=committed,
        between=own.between,
        node=SimpleNamespace(node_id=1),
        fail=lambda *why: failures.append(why),
    )
    Replication._agrees(replica, 0, 3)
    assert (not failures) == agrees


def recovered_after_gap(policies):
    """The live and the recovered log, with one batch after a gap. The topic has had these policies before."""
    world, recoveries = DamagedCluster(brokers=1), Recoveries()
    process, batch = world.processes[world.first], entry(1, 0, 2)
    recoveries.watch(process.broker)
    for policy in policies:
        change = requests.alter_configs("t", {"cleanup.policy": policy}, Resource.TOPIC)
        assert world.ask(world.first, change, 1).responses[0].error_code == 0
        world.run(100)
    partition = process.broker.replicas.get("t", 0)
    live = partition.log
    live.append(batch.data, [batch.batch], process.broker.now)
    return live, recoveries.recover(process.broker, partition, process.disk.copy(live.folder), "the log")


@pytest.mark.parametrize(("policies", "end_offset"), [(["compact", "delete"], 3), ([], 0)])
def test_last_batch_may_follow_a_gap_only_if_the_topic_was_once_compacted(policies, end_offset):
    live, loaded = recovered_after_gap(policies)
    assert not live.config.compacts
    assert (loaded.end_offset, loaded.config) == (end_offset, live.config)


def test_epochs_are_compared_from_the_first_batch_on():
    live, loaded = recovered_after_gap(["compact"])
    assert (live.epochs.entries, loaded.epochs.entries) == ([(0, 0)], [(0, 1)])
    assert not Recoveries().difference_of_replicas(live, loaded, 0)
    loaded.epochs.truncate_from_start(2)
    assert Recoveries().difference_of_replicas(live, loaded, 0)
