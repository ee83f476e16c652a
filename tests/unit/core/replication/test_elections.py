"""Elections. Each row is one situation of the three replicas 1, 2 and 3."""

from __future__ import annotations

import pytest

from tautolog.core.controller.partition_changes import change_record
from tautolog.core.metadata.doubts import Doubts, LostReplica
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.replication.elections import Roles, Rules, elect


def partition(leader=1, isr=(1, 2, 3), elr=(), last_known=()):
    return PartitionImage([1, 2, 3], list(isr), leader, 5, 7, elr=list(elr), last_known_elr=list(last_known))


def rules(*alive, min_isr=2, **options):
    return Rules(lambda node: node in alive, min_isr, **options)


@pytest.mark.parametrize(
    ("before", "isr", "alive", "after"),
    [
        pytest.param(partition(), [2, 3], {2, 3}, Roles(2, [2, 3], [], recovering=False), id="the leader dies"),
        pytest.param(partition(), [1, 3], {1, 3}, Roles(1, [1, 3], [], recovering=False), id="a follower dies"),
        pytest.param(
            partition(isr=(1, 3)),
            [3],
            {2, 3},
            Roles(3, [3], [1], recovering=False),
            id="the dead leader stays eligible",
        ),
        pytest.param(
            partition(3, (3,), (1,)), [], {1, 2}, Roles(1, [1], [3], recovering=False), id="an eligible replica leads"
        ),
        pytest.param(
            partition(3, (3,), (1,)),
            [],
            {2},
            Roles(NO_LEADER, [], [3, 1], recovering=False),
            id="a replica without all records does not lead",
        ),
        pytest.param(
            partition(NO_LEADER, (), (), (3,)),
            [],
            {2, 3},
            Roles(3, [3], [], recovering=True),
            id="the last leader is back",
        ),
        pytest.param(
            partition(NO_LEADER, (), (), (3,)),
            [],
            {2},
            Roles(NO_LEADER, [], [], recovering=False),
            id="it is not back yet",
        ),
    ],
)
def test_clean_election(before, isr, alive, after):
    assert elect(before, rules(*alive), isr=isr) == after


def test_unclean_election_chooses_any_live_replica():
    assert elect(partition(3, (3,)), rules(2, unclean=True), isr=[]) == Roles(2, [2], [], recovering=True)


def test_replica_that_may_have_lost_records_is_not_eligible():
    assert elect(partition(isr=(1, 3)), rules(2, 3), isr=[3], lost=[1]).elr == []


def test_preferred_leader_is_elected_only_on_request():
    before = partition(leader=2)
    assert elect(before, rules(1, 2, 3)).leader == 2
    assert elect(before, rules(1, 2, 3, prefer_first=True)).leader == 1


def test_change_record_contains_only_changed_fields():
    before = partition()
    assert change_record(bytes(16), 0, before, elect(before, rules(1, 2, 3))) is None
    record = change_record(bytes(16), 0, before, elect(before, rules(2, 3), isr=[2, 3]))
    assert (record.leader, record.isr, record.replicas, record.eligible_leader_replicas) == (2, [2, 3], None, None)


def test_doubts_about_a_removed_replica_do_not_hold_up_the_one_that_stays():
    doubts = Doubts([LostReplica(2, bytes(16))], disputed=True)
    waiting = PartitionImage([1, 2], [], -1, 5, 7, last_known_elr=[1], adding=[2], doubts=doubts)
    by_logs = Rules(lambda _: True, 2, by_logs=True)
    assert (elect(waiting, by_logs).leader, elect(waiting, by_logs, replicas=[1]).leader) == (-1, 1)
