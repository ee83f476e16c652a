"""What the leader 1 may commit, and when it takes a follower for lagging. Its epoch began at offset 4 and at the time 0."""

import pytest

from tautolog.core.replication import membership
from tautolog.core.replication.commits import InSync, fence
from tautolog.protocol.errors import ErrorCode

END, BROKER_EPOCH, LAG_MS = 10, 7, 1000


def leader(positions, isr=(1, 2, 3), replicas=(1, 2, 3)):
    state = InSync(1, replicas, isr, epoch_start=4, now_ms=0, without=frozenset())
    for node_id, offset in positions.items():
        state.fetched(node_id, BROKER_EPOCH, offset, END, 0)
    return state


@pytest.mark.parametrize(
    ("epoch", "error"), [(4, ErrorCode.FENCED_LEADER_EPOCH), (5, ErrorCode.NONE), (6, ErrorCode.UNKNOWN_LEADER_EPOCH)]
)
def test_only_a_fetch_in_the_epoch_of_the_leader_passes(epoch, error):
    assert fence(5, epoch) is error


@pytest.mark.parametrize(
    ("state", "committed"),
    [
        pytest.param(leader({2: 6, 3: 8}), 6, id="the slowest member decides"),
        pytest.param(leader({2: 6}), 0, id="a member has not fetched yet"),
        pytest.param(leader({2: 6, 3: 8}, isr=(1, 3)), 8, id="a follower outside the ISR holds nothing up"),
        pytest.param(leader({2: 6, 3: 8}, isr=(1,)), 0, id="too few are in sync"),
        pytest.param(leader({}, isr=(1,), replicas=(1,)), END, id="an only replica needs no other"),
    ],
)
def test_commit_with_a_minimum_of_two_replicas(state, committed):
    assert state.committed(END, 2) == committed


@pytest.mark.parametrize(("isr", "proposed"), [((1, 3), (1, 2, 3)), ((1, 2, 3), (1, 3))], ids=["joins", "leaves"])
def test_commit_waits_for_a_follower_while_the_controller_decides_about_it(isr, proposed):
    state = leader({2: 6, 3: 8}, isr)
    membership.propose(state, proposed, "t-0")
    assert state.committed(END, 2) == 6


def test_position_of_a_former_replica_does_not_count_when_it_returns():
    state = leader({2: 6, 3: 8})
    state.update((1, 2), (1, 2))
    assert state.committed(END, 2) == 6
    state.update((1, 2, 3), (1, 2, 3))
    assert state.committed(END, 2) == 0


@pytest.mark.parametrize(
    ("fetches", "lags"),
    [
        pytest.param([], True, id="it has never fetched"),
        pytest.param([(7, 9, 9, 1500)], False, id="its first fetch was at the end"),
        pytest.param([(7, 8, 9, 1500)], True, id="its first fetch was behind"),
        pytest.param([(7, 5, 8, 100), (7, 9, 9, 1500)], False, id="it has reached the end"),
        pytest.param([(7, 5, 8, 1400), (7, 8, 9, 1500)], False, id="it keeps up with a steady load"),
        pytest.param([(7, 5, 8, 1400), (7, 7, 9, 1500)], True, id="it fetches, but falls behind"),
        pytest.param([(7, 8, 8, 1400), (8, 0, 9, 1500)], True, id="it has restarted with an empty log"),
        pytest.param([(7, END, END, 100)], False, id="it is silent, but has all records"),
    ],
)
def test_follower_lags_if_it_has_not_caught_up_in_time(fetches, lags):
    """A fetch has a broker epoch, an offset, the end of the leader's log and a time."""
    state = leader({}, isr=(1, 2))
    for fetch in fetches:
        state.fetched(2, *fetch)
    assert list(membership.lagging(state, END, 2000, LAG_MS)) == [2] * lags


def test_new_leader_gives_each_follower_the_whole_time():
    assert list(membership.lagging(leader({}), END, LAG_MS, LAG_MS)) == []


def test_follower_of_an_idle_partition_does_not_lag_when_records_arrive():
    """A fetch session leaves an idle partition out, so the last fetch that has named it is old."""
    state, now_ms = leader({2: END}, isr=(1, 2)), 10 * LAG_MS
    assert list(membership.lagging(state, END, now_ms, LAG_MS)) == []
    state.fetched(2, BROKER_EPOCH, END + 1, END + 2, now_ms + 1)
    assert list(membership.lagging(state, END + 2, now_ms + 2, LAG_MS)) == []
    assert list(membership.lagging(state, END + 2, now_ms + LAG_MS + 1, LAG_MS)) == [2]
