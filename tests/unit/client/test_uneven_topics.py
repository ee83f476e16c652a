"""`balance` with `each_topic`, for the placement of release 0.11."""

from collections import Counter

from tautolog.client.admin import placement

BROKERS = range(1, 7)
PILED = [(0, 1, 2), (1, 0, 3), (2, 0, 1), (3, 1, 0), (4, 0, 1), (5, 1, 0)]
"""Two brokers have each partition. It is another pair for each topic, so the totals are even."""
ASSIGNMENT = {
    (f"topic-{turn}", index): tuple((broker + turn) % 6 + 1 for broker in replicas)
    for turn in range(6)
    for index, replicas in enumerate(PILED)
}


def test_plain_plan_copies_nothing_and_the_uneven_topics_are_named():
    assert placement.new_replicas(placement.balance(ASSIGNMENT, {}, BROKERS)) == []
    with_small_topic = ASSIGNMENT | {("small", 0): (1, 2, 3)}
    assert placement.uneven_topics(with_small_topic, {}, BROKERS) == [f"topic-{turn}" for turn in range(6)]


def test_no_topic_is_named_if_the_plain_plan_would_undo_the_advice():
    racks = {1: "a", 2: "b", 3: "a"}
    replicas = {"pairs": [(3, 2), (1, 2), (2, 3)], "singles": [(1,), (3,), (1,)]}
    assignment = {(topic, index): replicas[topic][index] for topic in replicas for index in range(3)}
    assert placement.new_replicas(placement.balance(assignment, racks, racks, each_topic=True))
    assert placement.uneven_topics(assignment, racks, racks) == []


def test_each_topic_gets_even_with_the_fewest_copies():
    moves = placement.balance(ASSIGNMENT, {}, BROKERS, each_topic=True)
    result = ASSIGNMENT | {move.topic_partition: move.after for move in moves}
    counts = Counter((topic, node_id) for (topic, _), replicas in result.items() for node_id in replicas)
    assert set(counts.values()) == {3}
    assert len(placement.new_replicas(moves)) == 6 * 6
