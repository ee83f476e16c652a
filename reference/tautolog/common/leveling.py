"""Evens out the loads of brokers, where a unit of load can move only to some of them.

If the fullest broker has nothing that an empty one may take, a chain can help: it gives to a third broker, which gives
something else to the empty one. These chains are the augmenting paths of a flow, so the result is as even as the offers
permit: it has the lowest maximum, the highest minimum and the lowest sum of squares.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import TypeVar

_Node = TypeVar("_Node", bound=Hashable)
_Step = TypeVar("_Step")


def level(
    loads: dict[_Node, int], offers: Callable[[_Node], Iterable[tuple[_Node, _Step]]], take: Callable[[_Step], None]
) -> None:
    """Shift load until no node can pass any to one that has at least two less, and keep `loads` current.

    `offers` yields the nodes that a node can give to, each with its step. Earlier offers are preferred. `take` carries
    a step out. A node that is not in `loads` only passes load on.
    """
    unsettled = dict(loads)
    settled: set[_Node] = set()
    while unsettled:
        fullest = max(reversed(unsettled), key=unsettled.__getitem__)
        limit = loads[fullest] - 2
        if min(unsettled.values()) > limit:
            return
        reached = [fullest]
        for taker, chain in _chains(fullest, offers, settled):
            if taker in loads and loads[taker] <= limit:
                for step in chain:
                    take(step)
                unsettled[fullest] = loads[fullest] = loads[fullest] - 1
                unsettled[taker] = loads[taker] = loads[taker] + 1
                break
            reached.append(taker)
        else:  # these nodes are nearly as full as the fullest, and can give only to each other
            settled.update(reached)
            unsettled = {node: load for node, load in unsettled.items() if node not in settled}


def _chains(
    first: _Node, offers: Callable[[_Node], Iterable[tuple[_Node, _Step]]], settled: set[_Node]
) -> Iterator[tuple[_Node, list[_Step]]]:
    """Yield the shortest chain to each node that `first` can reach. Its steps do not disturb each other."""
    chains: dict[_Node, list[_Step]] = {first: []}
    givers = deque([first])
    while givers:
        giver = givers.popleft()
        for taker, step in offers(giver):
            if taker not in chains and taker not in settled:
                chains[taker] = [*chains[giver], step]
                givers.append(taker)
                yield taker, chains[taker]
