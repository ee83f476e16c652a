"""A broker registers, whatever its disk says about its last run."""

from tautolog.core.lifecycle import PATH
from tautolog.sim.choices import Seeded
from tautolog.sim.stepped.cluster import SteppedCluster
from tautolog.sim.stepped.networks import OrderedCalls


def test_a_broker_starts_although_its_last_epoch_cannot_be_read():
    cluster = SteppedCluster(Seeded(0).stream("cluster"), [1], network=OrderedCalls).start()
    process = cluster.processes[1]
    process.stop()
    process.disk.fail("read", PATH, times=10**6)
    process.start()
    assert cluster.run(20_000, lambda: process.ready)
