"""Old batches change on the disks of replicas that compact at their own times and start again. The damage is repaired in time.

One replica stays intact, because a new copy needs its whole log.
"""

import pytest

from support.clusters.checked_cluster import CheckedCluster
from support.clusters.checked_writer import Writer
from support.draws import drawn
from support.sizes import size
from tautolog.core.repair import scrubber
from tautolog.sim import damage

TOPIC = "events"
CHECKPOINT_MS, SCRUB_MS, CLEANER_MS = 500, 2000, 300
FOUND_MS = SCRUB_MS + 2000


def write(cluster, writer):
    for _ in range(3):
        writer.write(cluster.draws.between(3, 7))
        if cluster.draws.choose("and a transaction", [False, True]):
            writer.transact()
        cluster.run(CLEANER_MS)
    cluster.wait(cluster.unsettled)
    cluster.run(2 * CHECKPOINT_MS)


def spoil(cluster, node_id):
    process = cluster.processes[node_id]
    log = process.node.replicas.get(TOPIC, 0).log
    for _ in range(cluster.draws.pick([1, 1, 2, 4])):
        choice = cluster.stream.below(1 << 40)
        damage.spoil_old_batch(
            process.disk, choice, lambda folder: log.recent.unchecked_from if folder == log.folder else 0
        )
    cluster.draws.step(f"damage on broker {node_id}, at the offsets {[one.offset for one in process.disk.unrepaired]}")


def unrepaired(cluster):
    for process in cluster.processes.values():
        yield from (f"broker {process.node_id} has not repaired {one.path}" for one in process.disk.unrepaired)
    yield from cluster.unsettled()
    yield from (f"a broker reports {kind}" for kind in cluster.problems())


@pytest.mark.quick("False")
@pytest.mark.parametrize("compacts", [False, True])
@drawn(size(2, 40))
def test_each_replica_gets_its_records_back(compacts, draws):
    settings = {
        scrubber.RATE: draws.choose(scrubber.RATE, [1 << 30, 2 << 20]),
        scrubber.INTERVAL: SCRUB_MS,
        "log.flush.offset.checkpoint.interval.ms": CHECKPOINT_MS,
        "log.cleaner.backoff.ms": CLEANER_MS,
        "log.cleaner.min.cleanable.ratio": 0.01,
    }
    ids, configs = list(range(1, draws.between(2, 3) + 1)), {"internal.segment.bytes": 1024}
    cluster = CheckedCluster(draws, ids, settings, look_ms=500)
    cluster.draw_limits()
    if compacts:
        configs |= {"cleanup.policy": "compact", "delete.retention.ms": draws.pick([100, 86_400_000])}
        if node_id := draws.choose("the broker that keeps what the others remove", [*ids, None]):
            cluster.processes[node_id].settings["log.cleaner.enable"] = "false"
    writer = Writer(cluster, TOPIC, keys=draws.choose("keys", [3, 8]) if compacts else 0)
    cluster.start()
    cluster.create(TOPIC, [ids], configs)
    for _ in range(2):
        write(cluster, writer)
        intact = draws.pick(ids)
        victims = [one for one in ids if one != intact]
        for node_id in victims:
            spoil(cluster, node_id)
        if restarts := draws.happens(350_000):
            cluster.run(FOUND_MS, lambda: any(one.node.repairs.unrepaired for one in cluster.up.values()))
            cluster.run(draws.choose("ms after the damage is found", range(25)))
            cluster.restart(draws.pick(victims))
        writer.write(draws.below(3))
        cluster.wait(lambda: unrepaired(cluster), 2 * FOUND_MS + 20_000 * (restarts or compacts))
    for node_id in ids:
        cluster.elect(TOPIC, 0, node_id)
        cluster.wait(cluster.unsettled)
        offsets = writer.read_all()  # it compares the values
        assert compacts or writer.acknowledged.keys() <= offsets
