"""A disk that a recovery has given up returns beside its replacement. It stops, whichever node it meets first."""

import pytest

from support.clusters.sim_lab import Lab, files, kinds
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.runtime.runtime import Runtime
from tautolog.sim import directories

pytestmark = pytest.mark.slow


def lose_majority(lab, *, also_recovered=False):
    """Recover node 3, and give the others new disks. Return another machine with the old disk of node 1."""
    lab.write(5)
    first, second, third = lab.brokers
    disks = {broker: broker.node.quorum.directory_id for broker in lab.brokers}
    for broker in lab.brokers:
        broker.kill()

    def recover(process, node_id, lost):
        runtime = Runtime(process.disk, lab.world.choices.stream("recovery"))
        runtime.now = process.instant()
        ClusterRecovery(runtime, node_id, disks[process], lost).write()

    recover(third, 3, [1, 2])
    if also_recovered:
        recover(first, 1, [2, 3])
    old = first.clone(lab.world.machine("returned"))
    lab.world.add(old)
    directories.put(old.machine, directories.put(first.machine, None))
    directories.put(second.machine, None)
    return old


def start(lab, *processes):
    for process in processes:
        process.start()
        lab.run(1500)


def is_recovered(lab):
    return lab.cluster.is_ready() and all(kinds(broker) <= {"removals-paused"} for broker in lab.brokers)


def assert_stops_alone(lab, old):
    assert lab.until(lambda: lab.said(old, "recovered without this disk"), 15_000)
    assert files(old, "*/given-up")
    assert lab.until(lambda: is_recovered(lab))
    assert len(lab.read_all()) == 5


@pytest.mark.quick
def test_lost_disk_that_meets_its_replacement_first_is_silent_until_a_voter_stops_it():
    """It must stay rejected, because two lost disks that reach no other voter would form a second cluster."""
    with Lab(3) as lab:
        old = lose_majority(lab)
        _, *voters = lab.brokers
        start(lab, *lab.brokers)
        assert lab.until(lambda: is_recovered(lab))
        for voter in voters:
            lab.world.network.cut(old.host, voter.host)
        old.start()
        lab.run(5000)
        assert lab.said(old, "this node is rejected")
        for voter in voters:
            lab.world.network.heal(old.host, voter.host)
        assert_stops_alone(lab, old)


def test_lost_disk_stops_although_it_was_rejected_before_its_replacement_knew_the_recovery():
    with Lab(3) as lab:
        old = lose_majority(lab)
        start(lab, *lab.brokers[:2], old)
        assert kinds(old) == {"duplicate-node-id"}
        lab.brokers[2].start()
        assert_stops_alone(lab, old)


def test_rejected_process_keeps_a_disk_that_was_recovered_too():
    """It may have the only copy of the records that its part of the split has acknowledged."""
    with Lab(3) as lab:
        old = lose_majority(lab, also_recovered=True)
        start(lab, old)
        old.node.identity.first = lab.broker.host, 9093  # it registers with itself too fast to lose a comparison
        start(lab, *lab.brokers)
        lab.run(15_000)
        assert not files(old, "*/given-up")
        assert old.node.quorum.directory_id in lab.brokers[2].node.quorum.voters.lost
