"""Elections by the logs, after events that are too rare for `properties/core/controller/test_outages.py`."""

import pytest

from support.broker.lone_controller import LoneController
from tautolog.core.controller import by_logs
from tautolog.core.controller.by_logs import AT_ONCE, TIMEOUT
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.metadata.doubts import NO_DOUBTS
from tautolog.core.metadata.records import PartitionDoubtsRecord
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog, ReportLogsRequest

WAIT_MS = 5000


class Cluster(LoneController):
    """Three brokers and one topic. `state` is its first partition."""

    def __init__(self, replicas, *, unclean=False, partitions=1):
        super().__init__({"broker.session.timeout.ms": 1 << 30, TIMEOUT: WAIT_MS}, (1, 2, 3))
        configs = {"min.insync.replicas": "2", "unclean.leader.election.enable": str(unclean).lower()}
        self.topic = self.place("events", [replicas] * partitions, configs)
        self.state = self.topic.partitions[0]

    def fence(self, *ids):
        for node_id in ids:
            self.beat(node_id, fenced=True)

    def tell(self, node_id, end_offset, epoch=0, lost_end=0):
        """A broker reports its logs, and asks to be unfenced. A log that retention has emptied has the epoch -1."""
        epochs = [ReportedEpoch(epoch, 0)] * (end_offset > 0 <= epoch)
        logs = [
            ReportedLog(self.topic.topic_id, index, state.leader_epoch, 0, 0, end_offset, epochs, lost_end=lost_end)
            for index, state in enumerate(self.topic.partitions)
        ]
        unknown = ReportedLog()
        self.brokers.by_logs.report(ReportLogsRequest(node_id, self.image.brokers[node_id].epoch, [unknown, *logs]))
        self.beat(node_id)

    def leader_after_the_wait(self):
        self.run(2 * WAIT_MS)
        return self.state.leader

    def accept_the_loss(self):
        """The first write fails, and the operator must learn that."""
        key = self.named("events", 0)
        for self.quorum.refuses in (True, False):
            assert (self.partitions.elect([key], UNCLEAN)[key] is not None) == self.quorum.refuses


def test_new_replica_without_records_does_not_lead():
    cluster = Cluster([1, 2], unclean=True)
    cluster.partitions.reassign({cluster.named("events", 0): [1, 3]}, resize=False)
    cluster.fence(2, 1)
    cluster.tell(3, 0)
    assert cluster.leader_after_the_wait() == -1


def test_election_uses_no_epoch_that_a_log_has():
    cluster = Cluster([1, 2])
    cluster.fence(2, 1)
    cluster.tell(2, 5, epoch=500)
    cluster.tell(1, 5)
    assert cluster.state.leader_epoch > 500


def test_each_outage_has_its_own_wait_and_its_own_reports():
    cluster = Cluster([1, 2])
    for _ in range(2):
        cluster.fence(2, 1)
        cluster.tell(1, 5)
        assert not cluster.run(WAIT_MS - 1, lambda: cluster.state.leader > 0)
        assert cluster.leader_after_the_wait() == 1
    cluster.fence(1)
    cluster.beat(1)
    cluster.tell(2, 5)
    assert cluster.state.leader == -1


def test_election_waits_for_a_last_leader_that_has_crashed_before_an_upgrade():
    cluster = Cluster([1, 2, 3])
    cluster.fence(3, 2, 1)
    for node_id in (1, 2):
        cluster.register(node_id, clean=False)
    cluster.controller.write([PartitionDoubtsRecord(cluster.topic.topic_id, 0, NO_DOUBTS)])  # 0.3 has stored none
    cluster.tell(3, 1)
    assert cluster.leader_after_the_wait() == -1
    cluster.tell(1, 5)
    assert cluster.leader_after_the_wait() == 1


@pytest.mark.parametrize(("logs", "leader"), [([(5, 0), (4, 1), (6, 2)], 1), ([(5, 0), (5, 0), (6, -1)], 3)])
def test_newest_epoch_alone_wins_no_election(logs, leader):
    """Broker 1 is eligible, 2 has crashed, and 3 was behind. A log is its end and its epoch."""
    cluster = Cluster([1, 2, 3])
    cluster.fence(3, 2, 1)
    cluster.register(2, clean=False)
    for node_id, log in enumerate(logs, 1):
        cluster.tell(node_id, *log)
    assert cluster.state.leader == leader


def test_election_waits_while_the_only_complete_log_is_away():
    cluster = Cluster([1, 2, 3])
    cluster.fence(3, 2, 1)
    cluster.register(2, clean=False)
    cluster.tell(3, 1)
    cluster.register(1, clean=False, disk=1)
    assert cluster.leader_after_the_wait() == -1


def test_only_replica_leads_with_all_its_records_or_if_an_operator_accepts_the_loss():
    cluster = Cluster([1])
    cluster.tell(1, 5)
    for end_offset, lost_end, leader in ((4, 5, -1), (4, 0, -1), (5, 5, 1), (4, 5, -1)):
        cluster.register(1)
        cluster.tell(1, end_offset, lost_end=lost_end)
        assert cluster.state.leader == leader
    cluster.accept_the_loss()
    assert cluster.state.leader == 1


def test_loss_of_a_record_that_no_other_replica_has_is_named_until_an_operator_accepts_it():
    cluster = Cluster([1, 2])
    cluster.fence(2, 1)
    cluster.tell(1, 3, lost_end=4)
    cluster.tell(2, 3)
    assert cluster.state.leader > 0
    assert [one.node_id for one in cluster.state.doubts.losses] == [1]
    cluster.accept_the_loss()
    assert cluster.state.doubts.losses == []


def test_more_partitions_than_fit_into_one_step_are_all_elected():
    cluster = Cluster([1, 2], partitions=AT_ONCE + 2)
    cluster.fence(1, 2)
    cluster.tell(1, 1)
    cluster.run(2 * WAIT_MS)
    assert {one.leader for one in cluster.topic.partitions} == {1}


@pytest.mark.parametrize("trouble", [None, "next controller", "refused write"])
def test_returning_broker_gets_its_many_partitions_in_slices(trouble):
    cluster = Cluster([1], partitions=3 * AT_ONCE)
    cluster.fence(1)
    cluster.register(1)
    cluster.beat(1)
    assert sum(one.leader == 1 for one in cluster.topic.partitions) == AT_ONCE
    if trouble == "next controller":
        cluster.fail_over()
    for cluster.quorum.refuses in (trouble == "refused write", False):
        cluster.run(1000)
    assert {one.leader for one in cluster.topic.partitions} == {1}


def test_waiting_partition_costs_nothing_until_its_wait_ends(monkeypatch):
    cluster, looks = Cluster([1, 2]), []
    cluster.fence(1, 2)
    cluster.register(1, clean=False)
    cluster.tell(1, 1)
    cluster.run(1000)
    elected = cluster.brokers.by_logs.elected
    monkeypatch.setattr(cluster.brokers.by_logs, "elected", lambda *given: looks.append(given) or elected(*given))
    cluster.run(WAIT_MS - 1100)
    assert (looks, cluster.state.leader) == ([], -1)
    cluster.run(1000)
    assert cluster.state.leader == 1


@pytest.mark.slow
def test_refused_write_late_in_a_long_look_is_repeated(monkeypatch):
    monkeypatch.setattr(by_logs, "LOOK_MS", 1)  # so the look lasts longer than the pause between two
    cluster = Cluster([1], partitions=6 * AT_ONCE)
    cluster.fence(1)
    cluster.register(1)
    cluster.beat(1)
    while cluster.topic.partitions[4 * AT_ONCE].leader != 1:
        cluster.run(1)
    assert cluster.topic.partitions[-1].leader == -1
    for cluster.quorum.refuses in (True, False):
        cluster.run(10)
    assert {one.leader for one in cluster.topic.partitions} == {1}


def test_shorter_timeout_counts_although_it_applies_later_than_its_record():
    cluster = Cluster([1, 2])
    cluster.config.change(for_all={TIMEOUT: str(100 * WAIT_MS)}, for_this={})
    cluster.fence(1, 2)
    cluster.register(1, clean=False)
    cluster.tell(1, 1)
    assert cluster.leader_after_the_wait() == -1
    cluster.config.change(for_all={}, for_this={})
    assert cluster.leader_after_the_wait() == 1
