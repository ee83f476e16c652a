"""The plans of `balance`, `drain` and `resize`, for random clusters. Small ones are compared with a search through all placements."""

import math
from collections import Counter
from itertools import combinations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from support.evenness import lowest_squares, lowest_squares_by_topic, racks_of_brokers, spread, squares
from support.sizes import sweep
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


def assert_most_even(result, changeable, place):
    """No order of the `changeable` partitions spreads this place better: first in each topic, and then in total."""
    chosen = [(topic, replicas[place]) for (topic, _), replicas in result.items()]
    choices = {at: replicas[place : None if at in changeable else place + 1] for at, replicas in result.items()}
    assert (squares(chosen), squares(node_id for _, node_id in chosen)) == lowest_squares_by_topic(choices)


def assert_successors_are_most_even(result, changeable):
    for leader in {replicas[0] for replicas in result.values() if replicas[1:]}:
        led = {at: replicas for at, replicas in result.items() if replicas[0] == leader and replicas[1:]}
        assert_most_even(led, changeable, 1)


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
    assert_most_even(result, result, 0)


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


@st.composite
def large_clusters(draw):
    """Many small topics and a large one on the first of up to twelve brokers, and the racks."""
    racks = draw(racks_of_brokers(min_brokers=2))
    used = list(racks)[: draw(st.integers(1, len(racks)))]
    random = draw(st.randoms(use_true_random=True))
    sizes = {"large": draw(st.integers(1, 36))} | dict(zip("abcdefgh", draw(st.lists(st.integers(1, 4))), strict=False))
    factors = {topic: random.randint(1, min(3, len(used))) for topic in sizes}
    partitions = [(topic, index) for topic, size in sizes.items() for index in range(size)]
    return {partition: tuple(random.sample(used, factors[partition[0]])) for partition in partitions}, racks


@given(large_clusters())
def test_balance_spreads_leaders_and_successors_in_each_topic_and_then_in_total(cluster):
    assignment, racks = cluster
    result = after(assignment, placement.balance(assignment, racks, racks))
    assert_most_even(result, result, 0)
    assert_successors_are_most_even(result, result)
    assert placement.balance(result, racks, racks) == []


@given(large_clusters())
def test_drain_spreads_the_leaders_and_successors_of_the_partitions_that_it_moves(cluster):
    assignment, racks = cluster
    assume(max(map(len, assignment.values())) < len(racks))
    result = after(assignment, placement.drain(assignment, racks, racks, [1]))
    moved = {partition for partition, replicas in assignment.items() if 1 in replicas}
    assert_most_even(result, moved, 0)
    assert_successors_are_most_even(result, moved)


@given(racks_of_brokers(min_brokers=3), st.integers(1, 40), st.integers(2, 3))
def test_more_replicas_are_as_even_as_the_racks_allow(racks, partitions, factor):
    assignment = {("t", index): (1 + index % len(racks),) for index in range(partitions)}
    result = after(assignment, placement.resize(assignment, racks, racks, "t", factor, assignment))
    assert squares(all_replicas(result)) == lowest_squares(racks, factor, list(assignment.values()))
    assert_successors_are_most_even(result, result)


def most_taken_over(assignment, brokers):
    """How many partitions of one stopped leader a survivor takes at most, beyond an equal share."""
    pairs = Counter(replicas[:2] for replicas in assignment.values())
    led = Counter(replicas[0] for replicas in assignment.values())
    return max(count - math.ceil(led[leader] / (brokers - 1)) for (leader, _), count in pairs.items())


@sweep()
@pytest.mark.parametrize(("topics", "partitions"), [(1, 60), (1, 240), (10, 12), (120, 1)])
@pytest.mark.parametrize("brokers", [4, 6, 9, 12])
def test_survivors_share_a_failover_after_replicas_or_brokers_were_added(brokers, topics, partitions):
    names = [(f"t{number}", index) for number in range(topics) for index in range(partitions)]
    single = {partition: (1 + number % brokers,) for number, partition in enumerate(names)}
    for factor in (2, 3):
        moves = placement.replicate(single, {}, range(1, brokers + 1), factor)
        assert most_taken_over(after(single, moves), brokers) <= (0 if topics == 1 else 2)
    on_three = dict(zip(names, round_robin("", len(names)).values(), strict=True))
    assert most_taken_over(after(on_three, placement.balance(on_three, {}, range(1, brokers + 1))), brokers) <= 2


def test_new_broker_leads_its_part_of_each_of_six_topics():
    assignment = {at: replicas for topic in "abcdef" for at, replicas in round_robin(topic, 12).items()}
    moves = placement.balance(assignment, {}, [1, 2, 3, 4])
    assert copied(moves) == 6 * 9
    leaders = Counter((topic, replicas[0]) for (topic, _), replicas in after(assignment, moves).items())
    assert list(leaders.values()) == [3] * 24


def squares_by_topic(assignment):
    topics = sorted({topic for topic, _ in assignment})
    return {topic: squares(all_replicas(of_topic(assignment, topic))) for topic in topics}


def of_topic(assignment, topic):
    return {partition: replicas for partition, replicas in assignment.items() if partition[0] == topic}


@given(large_clusters())
def test_balance_of_each_topic_is_as_even_as_the_racks_allow_and_is_then_done(cluster):
    assignment, racks = cluster
    result = after(assignment, placement.balance(assignment, racks, racks, each_topic=True))
    for topic, reached in squares_by_topic(result).items():
        partitions = list(of_topic(assignment, topic).values())
        assert reached == lowest_squares(racks, len(partitions[0]), [()] * len(partitions))
    if len(set(racks.values())) == 1:
        assert spread(all_replicas(result), racks) <= 1
    assert_most_even(result, result, 0)
    assert placement.balance(result, racks, racks, each_topic=True) == []


@given(large_clusters())
def test_uneven_topics_are_those_that_balance_of_each_topic_improves_for_good(cluster):
    assignment, racks = cluster
    plain = after(assignment, placement.balance(assignment, racks, racks))
    before = squares_by_topic(plain)
    advised = after(plain, placement.balance(plain, racks, racks, each_topic=True))
    reached = squares_by_topic(advised)
    improved = [topic for topic in before if reached[topic] < before[topic]]
    is_undone = placement.new_replicas(placement.balance(advised, racks, racks))
    assert placement.uneven_topics(plain, racks, racks) == ([] if is_undone else improved)
