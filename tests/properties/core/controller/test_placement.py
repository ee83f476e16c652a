"""New partitions are spread over the racks, and their leaders, replicas and successors over the brokers."""

import math
from collections import Counter
from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st

from support.broker.lone_controller import LoneController
from support.evenness import lowest_crowding, lowest_squares, racks_of_brokers, spread, squares
from tautolog.core.controller.placement import Candidate, place
from tautolog.protocol.messages.create_partitions import CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic
from tautolog.sim.choices import SeededStream

CHANCES = st.integers(0, 999).map(lambda seed: SeededStream(seed, "placement"))
FACTORS = st.sampled_from([3, 2, 1, 4, 5])


def candidates_of(racks, fenced=()):
    return [Candidate(node_id, rack, node_id in fenced) for node_id, rack in racks.items()]


@pytest.mark.slow
@given(racks_of_brokers(), st.sets(st.integers(1, 12), max_size=4), st.integers(1, 40), FACTORS, CHANCES)
def test_new_topic_is_as_even_as_racks_and_fenced_brokers_allow(racks, fenced, partitions, factor, chance):
    factor = min(factor, len(racks))
    active = {node_id: rack for node_id, rack in racks.items() if node_id not in fenced} or racks
    placed = place(candidates_of(racks, fenced), partitions, factor, chance)
    assert [len(set(replicas)) for replicas in placed] == [factor] * partitions
    assert spread((replicas[0] for replicas in placed), active) <= 1
    if len(active) < factor:
        assert all(set(replicas[: len(active)]) == set(active) for replicas in placed)
        for rack in {racks[node_id] for node_id in racks.keys() - active}:
            assert spread(chain(*placed), [node_id for node_id in racks.keys() - active if racks[node_id] == rack]) <= 1
        return
    assert all(
        squares(active[node_id] for node_id in replicas) == lowest_crowding(active, factor) for replicas in placed
    )
    assert squares(chain(*placed)) == lowest_squares(active, factor, [replicas[:1] for replicas in placed])


@pytest.mark.slow
@given(racks_of_brokers(), st.integers(1, 12), st.lists(st.integers(1, 15), min_size=2, max_size=4), FACTORS, CHANCES)
def test_new_partitions_even_out_their_topic_also_after_brokers_have_joined(racks, first, steps, factor, chance):
    candidates = candidates_of(racks)
    factor = min(factor, first, len(racks))
    existing = place(candidates[:first], steps[0], factor, chance)
    for count in steps[1:]:
        placed = place(candidates, count, factor, chance, existing)
        led = Counter(replicas[0] for replicas in existing + placed)
        assert all(led[replicas[0]] <= min(led[node_id] for node_id in racks) + 1 for replicas in placed)
        best = lowest_squares(racks, factor, [replicas[:1] for replicas in placed], chain(*existing))
        existing += placed
        assert squares(chain(*existing)) == best


@pytest.mark.slow
@given(st.integers(1, 4), st.integers(1, 12), st.integers(1, 300), st.integers(2, 4), CHANCES)
def test_survivors_share_the_partitions_of_a_stopped_leader(rack_count, brokers, partitions, factor, chance):
    """Apache Kafka spreads them over the brokers of the other racks. Even replicas may cost one more."""
    brokers = max(brokers - brokers % rack_count, rack_count, 2)
    racks = {node_id: str(node_id % rack_count) for node_id in range(brokers)}
    placed = place(candidates_of(racks), partitions, min(factor, brokers), chance)
    survivors = brokers - 1 if rack_count == 1 else brokers - brokers // rack_count
    for leader in racks:
        successors = Counter(replicas[1] for replicas in placed if replicas[0] == leader)
        assert max(successors.values(), default=0) <= math.ceil(successors.total() / survivors) + 1


@pytest.mark.quick("1-3000-aaaaaaaaaaaa")
@pytest.mark.parametrize("racks", ["aaaaaaaaaaaa", "abcabcabcabc", "aaaaaaabbbcc", "abbbb"])
@pytest.mark.parametrize(("topics", "partitions"), [(1, 3000), (1500, 1), (500, 3)])
def test_brokers_of_a_rack_get_equally_much_of_one_large_topic_and_of_many_small_ones(racks, topics, partitions):
    chance = SeededStream(0, "placement")
    candidates = candidates_of(dict(enumerate(racks)))
    placed = [replicas for _ in range(topics) for replicas in place(candidates, partitions, 3, chance)]
    for position in (slice(None), slice(0, 1), slice(1, 2)):
        counts = Counter(chain.from_iterable(replicas[position] for replicas in placed))
        for rack in set(racks):
            loads = [counts[node_id] for node_id, name in enumerate(racks) if name == rack]
            mean = sum(loads) / len(loads)
            assert max(abs(load - mean) for load in loads) <= 4 * math.sqrt(mean), "more than chance explains"
            assert topics > 1 or position.start or max(loads) - min(loads) <= 1


def test_controller_gives_each_of_twelve_brokers_its_share_of_a_topic_that_grows():
    cluster = LoneController({}, range(1, 13))
    cluster.controller.create_topics([CreatableTopic("orders", 5, 3)])
    for count in (6, 7, 12):
        cluster.controller.create_partitions([CreatePartitionsTopic("orders", count, None)])
    placed = [state.replicas for state in cluster.image.topics["orders"].partitions]
    assert sorted(replicas[0] for replicas in placed) == list(range(1, 13))
    assert Counter(chain(*placed)) == dict.fromkeys(range(1, 13), 3)


def test_three_replicas_on_three_brokers_are_placed_as_saved_plans_expect():
    """A plan of the simulator repeats a run only if the same draws give the same replicas."""
    chance = SeededStream(0, "placement")
    placed = [place(candidates_of(dict.fromkeys(range(brokers))), 4, brokers, chance) for brokers in (3, 1, 2, 3)]
    assert placed == [
        [[2, 1, 0], [0, 2, 1], [1, 2, 0], [2, 0, 1]],
        [[0], [0], [0], [0]],
        [[1, 0], [0, 1], [1, 0], [0, 1]],
        [[0, 1, 2], [1, 0, 2], [2, 0, 1], [0, 2, 1]],
    ]
