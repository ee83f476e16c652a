"""The plans of `balance`, `drain` and `resize`, for random clusters. Small ones are compared with a search through all placements."""

from collections import Counter
from itertools import combinations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tautolog.client.admin import placement
from tautolog.core.free_space import FreeSpace
from tautolog.protocol.messages import describe_log_dirs as dirs

pytestmark = pytest.mark.slow


@st.composite
def clusters(draw, most_partitions=30, *, with_racks=True):
    """An assignment that uses only the first brokers, and the racks."""
    brokers = range(1, draw(st.integers(2, 6)) + 1)
    names = st.sampled_from("abc") if with_racks and draw(st.booleans()) else st.none()
    racks = {node_id: draw(names) for node_id in brokers}
    used = list(brokers)[: draw(st.integers(1, len(brokers)))]
    random = draw(st.randoms(use_true_random=True))
    factors = {topic: random.randint(1, min(4, len(used))) for topic in "stu"}
    assignment = {}
    for index in range(draw(st.integers(1, most_partitions))):
        topic = random.choice("sttu")
        assignment[topic, index] = tuple(random.sample(used, factors[topic]))
    return assignment, racks


def after(assignment, moves):
    assert all(assignment[move.topic_partition] == move.before != move.after for move in moves)
    assert all(len(set(move.after)) == len(move.after) for move in moves)
    return assignment | {move.topic_partition: move.after for move in moves}


def squares(items):
    """The smaller this is, the more evenly the items occur."""
    return sum(number**2 for number in Counter(items).values())


def crowding(replicas, racks):
    return squares(racks[node_id] for node_id in replicas)


def best_for_racks(candidates, racks):
    least = min(crowding(one, racks) for one in candidates)
    return [one for one in candidates if crowding(one, racks) == least]


def most_even(choices):
    """The lowest `squares` of all ways to take one choice for each partition."""
    loads = {()}
    for candidates in choices:
        loads = {tuple(sorted((*load, *one))) for load in loads for one in candidates}
    return min(map(squares, loads))


def all_replicas(assignment):
    return [node_id for replicas in assignment.values() for node_id in replicas]


def copied(moves):
    return sum(len(move.added) for move in moves)


@given(clusters())
def test_balance_keeps_the_factors_spreads_over_the_racks_and_is_then_done(cluster):
    assignment, racks = cluster
    result = after(assignment, placement.balance(assignment, racks, racks))
    for partition, replicas in result.items():
        assert len(replicas) == len(assignment[partition])
        assert tuple(sorted(replicas)) in best_for_racks(list(combinations(racks, len(replicas))), racks)
    assert placement.balance(result, racks, racks) == []


@given(clusters(6))
def test_no_placement_is_more_even_than_that_of_balance(cluster):
    assignment, racks = cluster
    result = after(assignment, placement.balance(assignment, racks, racks))
    choices = [best_for_racks(list(combinations(racks, len(one))), racks) for one in assignment.values()]
    assert squares(all_replicas(result)) == most_even(choices)
    leaders = [[(node_id,) for node_id in replicas] for replicas in result.values()]
    assert squares(replicas[0] for replicas in result.values()) == most_even(leaders)


@given(clusters(with_racks=False))
def test_without_racks_no_even_placement_needs_fewer_copies(cluster):
    assignment, racks = cluster
    loads = sorted((all_replicas(assignment).count(node_id) for node_id in racks), reverse=True)
    share, rest = divmod(sum(loads), len(loads))
    moves = placement.balance(assignment, racks, racks)
    assert copied(moves) == sum(max(0, load - share - (place < rest)) for place, load in enumerate(loads))
    result = all_replicas(after(assignment, moves))
    assert {result.count(node_id) for node_id in racks} <= {share, share + 1}


@given(clusters(6), st.sets(st.integers(1, 6), min_size=1, max_size=2))
def test_drain_moves_only_the_leaving_replicas_to_the_best_places(cluster, leaving):
    assignment, racks = cluster
    staying = [node_id for node_id in racks if node_id not in leaving]
    if any(len(replicas) > len(staying) for replicas in assignment.values()):
        with pytest.raises(ValueError, match="too many replicas"):
            placement.drain(assignment, racks, racks, leaving)
        return
    moves = placement.drain(assignment, racks, racks, leaving)
    assert all(leaving & {*move.before} for move in moves)
    result, choices = after(assignment, moves), []
    for partition, replicas in assignment.items():
        possible = [one for one in combinations(staying, len(replicas)) if {*one} >= {*replicas} - leaving]
        choices.append(best_for_racks(possible, racks))
        assert tuple(sorted(result[partition])) in choices[-1]
    assert squares(all_replicas(result)) == most_even(choices)


@given(clusters(), st.integers(1, 6))
def test_resize_only_adds_or_only_removes_in_one_topic(cluster, factor):
    assignment, racks = cluster
    assume(factor <= len(racks))
    result = after(assignment, placement.resize(assignment, racks, racks, "t", factor, assignment))
    for partition, old in assignment.items():
        new = result[partition]
        if partition[0] != "t":
            assert new == old
            continue
        possible = [one for one in combinations(racks, factor) if {*one} <= {*old} or {*one} >= {*old}]
        assert tuple(sorted(new)) in best_for_racks(possible, racks)
        assert new[0] == old[0], "the preferred leader stays"


def test_replicate_only_adds_and_spreads_the_new_replicas():
    assignment = {("small", index): (1,) for index in range(6)} | {("large", 0): (1, 2, 3, 4)}
    moves = placement.replicate(assignment, dict.fromkeys((1, 2, 3, 4)), [1, 2, 3, 4], 3)
    assert [(move.topic, move.after[0], len(set(move.after))) for move in moves] == [("small", 1, 3)] * 6
    assert Counter(node_id for move in moves for node_id in move.added) == {2: 4, 3: 4, 4: 4}
    with pytest.raises(ValueError, match="too many replicas"):
        placement.replicate(assignment, dict.fromkeys((1, 2)), [1, 2], 3)


def test_replica_that_is_not_in_sync_leaves_first():
    (move,) = placement.resize({("t", 0): (1, 2, 3)}, {}, [1, 2, 3], "t", 2, {("t", 0): [2, 3]})
    assert move.after == (2, 3)


def round_robin(topic, partitions):
    return {(topic, index): tuple((index + step) % 3 + 1 for step in range(3)) for index in range(partitions)}


def test_new_broker_gets_its_part_of_each_topic():
    assignment = round_robin("__consumer_offsets", 48) | round_robin("orders", 12)
    result = after(assignment, placement.balance(assignment, {}, [1, 2, 3, 4]))
    assert Counter(topic for (topic, _), replicas in result.items() if 4 in replicas) == {
        "__consumer_offsets": 36,
        "orders": 9,
    }
    assert sum(replicas[0] == 4 for (topic, _), replicas in result.items() if topic == "orders") == 3


def test_new_broker_in_a_rack_takes_only_from_this_rack():
    moves = placement.balance(round_robin("t", 12), {1: "a", 2: "b", 3: "c", 4: "a"}, [1, 2, 3, 4])
    assert copied(moves) == 6
    assert all({*move.before} - {*move.after} <= {1} for move in moves)


@given(clusters(), st.randoms(use_true_random=True))
def test_balance_fills_no_disk(cluster, random):
    assignment, racks = cluster
    sizes = {partition: random.choice([0, 1, 10, 50]) for partition in assignment}
    free = {node_id: random.choice([0, 20, 100, 10_000]) for node_id in racks}
    answers = {}
    for node_id in racks:
        held = [at for at, replicas in assignment.items() if node_id in replicas]
        topics = [dirs.DescribeLogDirsTopic(at[0], [dirs.DescribeLogDirsPartition(at[1], sizes[at])]) for at in held]
        answers[node_id] = dirs.DescribeLogDirsResponse(
            0, 0, [dirs.DescribeLogDirsResult(0, "", topics, 0, free[node_id])]
        )
    moves = placement.balance(assignment, racks, racks, FreeSpace(answers))
    assert {len(one) for one in after(assignment, moves).values()} == {len(one) for one in assignment.values()}
    for node_id in racks:
        assert sum(sizes[move.topic_partition] for move in moves if node_id in move.added) <= free[node_id]
