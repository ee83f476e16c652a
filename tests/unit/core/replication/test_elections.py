"""Elections. Each row is one situation of the three replicas 1, 2 and 3."""

from __future__ import annotations

import attrs
import pytest

from tautolog.core.controller.partition_changes import change_record
from tautolog.core.errors import IllegalChange
from tautolog.core.metadata.doubts import Doubts, LostReplica
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.replication.elections import Roles, Rules, elect, needs_logs, not_eligible_after_start, with_leader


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
        pytest.param(
            partition(NO_LEADER, (), (1,), (3,)),
            [],
            {3},
            Roles(NO_LEADER, [], [1], recovering=False),
            id="the last leader waits for an eligible replica",
        ),
        pytest.param(
            partition(NO_LEADER, (1,), (), (3,)),
            [1],
            {3},
            Roles(NO_LEADER, [1], [], recovering=False),
            id="the last leader waits for an in-sync replica that shuts down",
        ),
        pytest.param(
            partition(NO_LEADER, (), (), (2, 3)),
            [],
            {2, 3},
            Roles(NO_LEADER, [], [], recovering=False),
            id="it is not known which replica has led last",
        ),
        pytest.param(
            partition(isr=(1,)),
            [1],
            {2, 3},
            Roles(1, [1], [], recovering=False),
            id="a leader that shuts down goes on until a follower can take over",
        ),
    ],
)
def test_clean_election(before, isr, alive, after):
    assert elect(before, rules(*alive), isr=isr, blindly=True) == after


def test_unclean_election_chooses_any_live_replica():
    assert elect(partition(3, (3,)), rules(2, unclean=True), isr=[], blindly=True) == Roles(2, [2], [], recovering=True)
    assert elect(partition(3, (3,)), rules(unclean=True), isr=[], blindly=True).leader == NO_LEADER


def test_topic_that_allows_unclean_elections_still_prefers_an_in_sync_replica():
    assert elect(partition(3, (2, 3)), rules(1, 2, unclean=True), isr=[2]).leader == 2


def test_eligible_replica_does_not_lead_before_the_logs_are_compared():
    assert elect(partition(3, (3,), (1,)), rules(1, 2), isr=[]).leader == NO_LEADER


def test_replica_that_may_have_lost_records_is_not_eligible():
    assert elect(partition(isr=(1, 3)), rules(2, 3), isr=[3], lost=[1]).elr == []


def test_preferred_leader_is_elected_only_on_request():
    before = partition(leader=2)
    assert elect(before, rules(1, 2, 3)).leader == 2
    assert elect(before, rules(1, 2, 3, prefer_first=True)).leader == 1
    assert elect(partition(leader=3), rules(2, 3, prefer_first=True)).leader == 3, "only the first one is preferred"


def test_change_record_contains_only_changed_fields():
    before = partition()
    assert change_record(bytes(16), 0, before, elect(before, rules(1, 2, 3))) is None
    record = change_record(bytes(16), 0, before, elect(before, rules(2, 3), isr=[2, 3]))
    assert (record.leader, record.isr, record.replicas, record.eligible_leader_replicas) == (2, [2, 3], None, None)


def test_doubts_about_a_removed_replica_do_not_hold_up_the_one_that_stays():
    doubts = Doubts([LostReplica(2, bytes(16))], disputed=True)
    waiting = PartitionImage([1, 2], [], -1, 5, 7, last_known_elr=[1], adding=[2], doubts=doubts)
    by_logs = Rules(lambda _: True, 2)
    assert (elect(waiting, by_logs).leader, elect(waiting, by_logs, replicas=[1]).leader) == (-1, 1)


def test_removed_replica_is_neither_in_sync_nor_eligible():
    assert elect(partition(), rules(1, 2, 3), replicas=[2, 4]) == Roles(2, [2], [], recovering=False)


@pytest.mark.parametrize(("clean_epoch", "lost"), [(70, ()), (69, (1,)), (-1, (1,))])
def test_broker_stays_eligible_only_with_all_writes_of_its_last_process(clean_epoch, lost):
    assert not_eligible_after_start(1, 70, clean_epoch, frozenset()) == lost


def with_loss(before, node_id):
    return attrs.evolve(before, doubts=Doubts([LostReplica(node_id, bytes(16))]))


def test_only_replica_needs_no_comparison_unless_it_has_lost_its_log():
    only, by_logs = PartitionImage([1], [], NO_LEADER, 5, 7), rules(1)
    assert (needs_logs(only, by_logs), needs_logs(with_loss(only, 1), by_logs)) == (False, True)


def test_replica_with_a_loss_is_eligible_only_until_the_next_election():
    before = with_loss(partition(NO_LEADER, (), (1, 2, 3)), 2)
    assert with_leader(before, rules(), NO_LEADER) == Roles(NO_LEADER, [], [1, 2, 3], recovering=False)
    assert with_leader(before, rules(), 1) == Roles(1, [1], [3], recovering=False)
    assert with_leader(before, rules(), 2).recovering


def test_successor_of_a_leader_that_may_lack_records_may_lack_them_too():
    assert with_leader(attrs.evolve(partition(NO_LEADER, (), (1,)), recovering=True), rules(), 1).recovering


def test_controller_stores_no_impossible_roles():
    Roles(1, [1], [2], recovering=False).check()
    Roles(NO_LEADER, [], [2], recovering=False).check()
    for isr, elr in (([2], []), ([1, 2], [2])):
        with pytest.raises(IllegalChange):
            Roles(1, isr, elr, recovering=False).check()
