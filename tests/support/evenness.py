"""Oracles for choices that must be even. They use NetworkX, and share nothing with the code that chooses."""

from collections import Counter

import networkx as nx
from hypothesis import strategies as st


def squares(items):
    """The smaller this is, the more evenly the items occur."""
    return sum(number**2 for number in Counter(items).values())


def spread(items, holders):
    """The difference between the holder that occurs most often in `items`, and the one that occurs least often."""
    counts = Counter(items)
    return max(counts[holder] for holder in holders) - min(counts[holder] for holder in holders)


def lowest_squares_by_topic(choices):
    """The lowest sum of the `squares` of all topics, and the lowest `squares` in total that it allows.

    `choices` has for each partition the brokers of which it needs one.
    """
    topic_weight = len(choices) ** 2 + 1
    graph = nx.MultiDiGraph()
    graph.add_node("end", demand=len(choices))
    for (topic, index), brokers in choices.items():
        graph.add_node((topic, index, None), demand=-1)
        for node_id in brokers:
            graph.add_edge((topic, index, None), (topic, node_id), capacity=1)
            in_topic = graph.number_of_edges((topic, node_id), node_id)
            graph.add_edge((topic, node_id), node_id, capacity=1, weight=(2 * in_topic + 1) * topic_weight)
            graph.add_edge(node_id, "end", capacity=1, weight=2 * graph.number_of_edges(node_id, "end") + 1)
    return divmod(nx.min_cost_flow_cost(graph), topic_weight)


@st.composite
def racks_of_brokers(draw, min_brokers=1):
    """The rack of each of up to twelve brokers: none, equally large ones, or any."""
    brokers = range(1, draw(st.sampled_from(range(min_brokers, 13))) + 1)
    count = draw(st.integers(2, 4))
    shape = draw(st.sampled_from(["none", "in turn", "any"]))
    if shape == "none":
        return dict.fromkeys(brokers)
    if shape == "in turn":
        return {node_id: "abcd"[node_id % count] for node_id in brokers}
    return {node_id: draw(st.sampled_from("abcd"[:count])) for node_id in brokers}


def lowest_crowding(racks, factor, kept=()):
    """The lowest `squares` of the racks of a partition's replicas, if the replicas `kept` stay."""
    used = Counter(racks[node_id] for node_id in kept)
    sizes = Counter(racks.values())
    for _ in range(factor - len(kept)):
        used[min((rack for rack in sizes if used[rack] < sizes[rack]), key=used.__getitem__)] += 1
    return squares(used.elements())


def lowest_squares(racks, factor, partitions, others=()):
    """The lowest `squares` of the replicas, if each of the `partitions` is filled up to `factor`, and racks come first.

    `others` names the broker of each further replica.
    """
    held = Counter([*others, *(node_id for kept in partitions for node_id in kept)])
    missing = sum(factor - len(kept) for kept in partitions)
    rack_weight = (held.total() + missing) ** 2 + 1
    graph = nx.MultiDiGraph()
    graph.add_node("end", demand=missing)
    for kept, count in Counter(map(tuple, partitions)).items():
        graph.add_node(kept, demand=count * (len(kept) - factor))
        for rack in set(racks.values()):
            used = sum(racks[node_id] == rack for node_id in kept)
            for crowding in range(used, factor):
                graph.add_edge(kept, (kept, rack), capacity=count, weight=crowding * rack_weight)
        for node_id in racks.keys() - set(kept):
            graph.add_edge((kept, racks[node_id]), node_id, capacity=count)
    for node_id in racks:
        for load in range(held[node_id], held[node_id] + len(partitions)):
            graph.add_edge(node_id, "end", capacity=1, weight=2 * load + 1)
    return squares(held.elements()) + nx.min_cost_flow_cost(graph) % rack_weight
