"""Limits the bytes that moving replicas copy (KIP-73), with the same configs as `kafka-reassign-partitions.sh`.

A throttle has two parts: a rate on each broker, and lists of replicas on each topic. The rates are set first and removed last. So a
look at the brokers finds each throttle, wherever a command was interrupted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from tautolog.client.admin import configs
from tautolog.client.admin.placement import Move
from tautolog.client.link import Link

RATES: Final = "leader.replication.throttled.rate", "follower.replication.throttled.rate"
LISTS: Final = "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"
ALL_REPLICAS: Final = "*"
"""Only an operator writes this list, so it stays."""


def rates(link: Link, running: Iterable[int]) -> dict[int, int | None]:
    """Return the rate of each throttled broker, in bytes a second. It is None if the broker does not show it."""
    found = {}
    for node_id in running:
        own = [one.value for one in configs.of_broker(link, node_id, RATES).values() if one.source == "broker"]
        if own:
            found[node_id] = min((int(value) for value in own if value and value.isdecimal()), default=None)
    return found


def apply(link: Link, moves: Collection[Move], rate: int | None, running: Collection[int]) -> None:
    """Throttle the old and the new replicas of these moves. Without a `rate`, the brokers keep theirs."""
    copying = [move for move in moves if move.added]
    involved = {node_id for move in copying for node_id in (*move.before, *move.added)}
    for node_id in sorted(involved.intersection(running)) if rate else ():
        configs.change_broker(link, node_id, dict.fromkeys(RATES, str(rate)))
    lists: dict[str, dict[str, list[str]]] = {}
    for move in copying:
        for name, nodes in zip(LISTS, (move.before, move.added), strict=True):
            lists.setdefault(move.topic, {}).setdefault(name, []).extend(f"{move.index}:{node}" for node in nodes)
    changes = {
        topic: {name: ",".join(entries) for name, entries in lists[topic].items() if now.get(name) != ALL_REPLICAS}
        for topic, now in _lists(link, list(lists)).items()
    }
    configs.change_topics(link, {topic: own for topic, own in changes.items() if own})


def remove(link: Link, throttled: Iterable[int]) -> None:
    """Remove the lists of all topics, and then the rates of these brokers."""
    topics = [topic.name for topic in link.metadata().topics if topic.name]
    changes = {
        topic: dict.fromkeys(name for name, value in now.items() if value != ALL_REPLICAS)
        for topic, now in _lists(link, topics).items()
    }
    configs.change_topics(link, {topic: own for topic, own in changes.items() if own})
    for node_id in throttled:
        configs.change_broker(link, node_id, dict.fromkeys(RATES))


def _lists(link: Link, topics: list[str]) -> dict[str, dict[str, str | None]]:
    return {
        topic: {name: one.value for name, one in found.items() if one.source == "topic"}
        for topic, found in configs.of_topics(link, topics, LISTS).items()
    }
