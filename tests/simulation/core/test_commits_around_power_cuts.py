"""Commits that arrive after a power cut, clients whose leader epochs are wrong, and leaders that return late."""

import pytest

from support.clusters.interval_cluster import IntervalCluster
from tautolog.core.metadata.image import MOST_UNCLEAN_EPOCHS
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.partition.tiered_epochs import end_offset_for_epoch
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.sim import requests

pytestmark = pytest.mark.slow


class Orders(IntervalCluster):
    """The topic `orders` has 10 durable records on its sole replica. With several brokers, another one coordinates the group."""

    def __init__(self, brokers):
        super().__init__(brokers)
        self.create_groups()
        coordinator = self.leader(OFFSETS_TOPIC, 0)
        self.owner = max(self.processes, key=lambda node_id: (node_id != coordinator, node_id))
        self.ask(coordinator, requests.place_topic("orders", [[self.owner]]))
        self.run(500)
        self.append("orders", 10)
        self.sync()

    @property
    def epoch(self):
        return self.partition("orders").leader_epoch

    def begin_clean_epoch(self):
        self.processes[self.owner].stop()
        self.restart()

    def lose_unsynced_records(self, new_records=100):
        self.cut_power("orders", self.owner)
        self.restart()
        self.append("orders", new_records, b"new")

    def commit(self, offset, epoch=-1):
        body = requests.commit_offset("billing", "orders", offset)
        body.topics[0].partitions[0].committed_leader_epoch = epoch
        assert self.ask_leader(OFFSETS_TOPIC, body, 7).topics[0].partitions[0].error_code == 0

    def resume(self):
        body = OffsetFetchRequest("billing", [OffsetFetchRequestTopic("orders", [0])])
        return self.ask_leader(OFFSETS_TOPIC, body, 7).topics[0].partitions[0]


@pytest.fixture(params=[1, 3], ids=["local leader", "remote leader"])
def world(request):
    return Orders(request.param)


@pytest.mark.parametrize("survivors", [0, 2])
def test_a_consumer_commits_its_prefetched_records_one_by_one_after_they_are_lost(world, survivors):
    world.begin_clean_epoch()
    epoch = world.epoch
    for _ in range(survivors):
        world.append("orders", 1)
    world.sync()
    world.append("orders", 10)
    world.commit(11, epoch)
    world.lose_unsynced_records(new_records=1)
    for offset in range(14, 20):
        world.commit(offset, epoch)
        assert world.resume().committed_offset == 10 + survivors


def test_a_client_that_always_sends_epoch_0_gets_back_each_commit(world):
    """Sarama's `AddMessageToTxn` does this. A lower offset would make an exactly-once loop write its output again."""
    world.lose_unsynced_records()  # there are none
    for offset in (20, 20, 110):
        world.commit(offset, 0)
        assert world.resume().committed_offset == offset


def test_a_constant_epoch_rewinds_nothing_and_the_next_loss_still_counts(world):
    world.begin_clean_epoch()
    world.append("orders", 10)
    world.sync()
    world.lose_unsynced_records()  # there are none
    world.sync()
    world.append("orders", 10)
    world.commit(125, 0)
    assert world.resume().committed_offset == 125
    world.lose_unsynced_records()
    assert world.resume().committed_offset == 120


def test_a_constant_epoch_does_not_rewind_a_new_group_to_the_start_of_the_log(world):
    world.lose_unsynced_records()
    world.ask_leader("orders", requests.delete_records("orders", 50), 2)
    world.commit(100, 0)
    assert world.resume().committed_offset == 100


def test_a_constant_epoch_does_not_rewind_a_group_to_an_earlier_power_cut():
    world = Orders(1)
    world.lose_unsynced_records()
    world.sync()
    world.append("orders", 200)
    world.commit(100, 0)
    world.commit(290, 0)
    world.lose_unsynced_records()
    world.commit(300, 0)
    assert world.resume().committed_offset == 110


def test_an_epoch_of_another_cluster_does_not_hide_a_loss(world):
    world.append("orders", 10)
    world.commit(20, 5000)
    world.lose_unsynced_records()
    assert world.resume().committed_offset == 10


def test_an_offset_that_no_leader_has_checked_has_an_epoch_for_the_client_to_validate():
    world = Orders(3)
    world.append("orders", 10)
    world.commit(20)
    assert world.resume().committed_leader_epoch == -1
    world.cut_power("orders", world.owner)
    unchecked = world.resume()
    assert unchecked.committed_offset == 20
    world.restart()
    world.append("orders", 100, b"new")
    assert end_offset_for_epoch(world.partition("orders"), unchecked.committed_leader_epoch)[1] == 10


def test_an_idle_group_is_limited_after_more_power_cuts_than_the_metadata_remembers():
    world = Orders(1)
    for number in range(MOST_UNCLEAN_EPOCHS + 2):
        world.sync()
        if number == 1:
            world.append("orders", 10)
            world.commit(120)
        world.lose_unsynced_records()
    assert world.resume().committed_offset == 110


def test_a_clean_restart_after_a_power_cut_limits_nothing(world):
    world.lose_unsynced_records()
    world.commit(5000)
    world.begin_clean_epoch()
    assert world.resume().committed_offset == 5000
