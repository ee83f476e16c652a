"""The fields that name topics and partitions, and those that create them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.requests import Values

_LONGEST_NAME: Final = 249
_OF_ALL_TOPICS: Final = frozenset(["create_topics", "delete_topics", "metadata", "describe_topic_partitions"])
_MAY_REPEAT: Final = _OF_ALL_TOPICS | {"create_partitions", "list_offsets", "offset_fetch", "offset_delete"}
_FIRST_WITH_IDS: Final = {"metadata": 12, "delete_topics": 6}


def is_pinned(draw: Draw) -> bool:
    """Whether the client uses one partition only. A session belongs to one broker, and each side places its leaders."""
    if draw.role == "share" and draw.trait("partitions of the share group", "one", "several") == "one":
        return True
    return draw.offer.brokers > 1 and draw.role in {"session", "share"}


def topic(draw: Draw) -> str:
    """Most requests go to few topics, so that they meet each other."""
    if is_pinned(draw):
        return "~a"
    if draw.api in _OF_ALL_TOPICS:
        longest = "~" + "l" * (_LONGEST_NAME - draw.offer.prefix_length)
        strange = ["~A", "~x.y", "~x_y", "~b@d", "~b d", "~é", longest, longest + "l"]
        # An existing name would hide most faults of a request to create it.
        new = [name for name in ("~c", "~d", "~e") if name not in draw.known.partitions][:1]
        more = new * 4 if draw.api == "create_topics" else sorted(draw.known.partitions)[:4]
        return str(draw("~a", "~a", "~b", "~c", *more, unusual=strange))
    names = [f"~{letter}" for letter in draw.trait("topics", "a", "aab", "aaaaabbbc")]
    names = [name if name in draw.known.named else "~a" for name in names]
    focus = draw.known.focus[0] if draw.known.focus[0] in names else "~a"
    return str(draw(*names, focus, focus, unusual=["~c", "~b@d"]))


def topics(draw: Draw) -> list[Values] | None:
    """The topics of a request. Null means all of them."""
    if draw.role == "founder":
        return [{"TOPIC": f"~{letter}"} for letter in draw("a", "ab", "ab", "ab")]
    if draw.role == "auditor" and draw.offer.brokers == 1:
        return [{"TOPIC": name} for name in sorted(draw.known.partitions)]
    if draw.is_nullable and draw.rarely(3):
        return None
    return named_topics(draw)


def named_topics(draw: Draw) -> list[Values]:
    """The same where null would change the topics of other users."""
    names = draw.several(lambda: topic(draw))
    unusual = [[], names * 2] if draw.api in _MAY_REPEAT else [[]]
    return [{"TOPIC": name} for name in draw(names, unusual=unusual if draw.role == "admin" else ())]


def _by_name_or_id(draw: Draw) -> list[Values] | None:
    chosen = topics(draw)
    if chosen is None:
        return None
    if draw.version >= _FIRST_WITH_IDS[draw.api] and draw.rarely(3):
        return [entry | draw({"name": None}, unusual=[{}]) for entry in chosen]
    return [entry | {"topic_id": None} for entry in chosen]


def _topic_id(draw: Draw) -> str:
    unknown = f"{draw.entry['TOPIC']}#0"
    return str(draw.latest(draw.known.topic_ids.get(draw.entry["TOPIC"], ()), unknown, unknown))


def partitions(draw: Draw) -> list[Values]:
    """The partitions of the current topic."""
    count = draw.known.partitions.get(draw.entry["TOPIC"], 1)
    if is_pinned(draw):
        return [{"PARTITION": 0}]
    if draw.role == "auditor" and draw.offer.brokers == 1:
        return [{"PARTITION": index} for index in range(count)]
    focus = draw.known.focus[1] % count
    indexes = draw.several(lambda: draw(0, 0, focus, focus, 1 % count, count - 1, unusual=[count, count, -1]))
    if draw.api == "list_offsets":
        indexes = draw(indexes, unusual=[indexes * 2])
    return [{"PARTITION": index} for index in indexes]


def _brokers(draw: Draw, replicas: int) -> list[Any]:
    valid = [f"broker#{index}" for index in range(replicas)]
    return list(draw(valid, unusual=[[9999], [], valid * 2]))


def _assignments(draw: Draw) -> list[Values]:
    if draw.entry["num_partitions"] == draw.entry["replication_factor"] == -1:
        indexes = draw([], [0], [0, 1], [1, 0], unusual=[[1], [0, 0], [0, 2]])
    else:
        indexes = draw([], unusual=[[0]])
    return [{"partition_index": index, "broker_ids": _brokers(draw, 1)} for index in indexes]


def _replication_factor(draw: Draw) -> int:
    default = -1 if draw.version >= 4 else 1
    return int(draw(min(3, draw.offer.brokers), default, 1, unusual=[0, -1, -2, draw.offer.brokers + 1]))


def _new_assignments(draw: Draw) -> list[Values] | None:
    new = max(0, draw.entry["count"] - draw.known.partitions.get(draw.entry["TOPIC"], 1))
    count = draw(None, None, new, unusual=[0, new + 1])
    return None if count is None else [{"broker_ids": _brokers(draw, min(3, draw.offer.brokers))} for _ in range(count)]


def _cursor(draw: Draw) -> Values | None:
    first = min(entry["name"] for entry in draw.entry["topics"])
    last = max(entry["name"] for entry in draw.entry["topics"])
    if not draw.rarely(2):
        return None
    return {"topic_name": draw(first, last, unusual=["~z"]), "partition_index": draw(0, 1, 2, unusual=[9, -1])}


def _replicas(draw: Draw) -> Any:
    """A true move would take time, and change leader epochs in ways that depend on the placement."""
    same = ["broker#0"] if draw.offer.brokers == 1 else None
    return draw(None, same, unusual=[[], [9999], ["broker#0"] * 2])


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "topics topic_data topic_names": topics,
    "elect_leaders.topic_partitions describe_log_dirs.topics": named_topics,
    "metadata.topics delete_topics.topics": _by_name_or_id,
    # An empty list means all topics here, and a page of them would depend on other users.
    "describe_topic_partitions.topics": lambda draw: named_topics(draw) or [{"TOPIC": "~a"}],
    "name topic topic_name": lambda draw: draw.entry["TOPIC"],
    "topic_id": _topic_id,
    "partitions partition_data partition_indexes": partitions,
    "partition partition_index index": lambda draw: draw.entry["PARTITION"],
    "timeout_ms": lambda _: 20_000,
    "num_partitions": lambda draw: draw(2, 1, 3, -1 if draw.version >= 4 else 4, unusual=[0, -1, -2]),
    "replication_factor": _replication_factor,
    "create_topics.assignments": _assignments,
    "create_partitions.assignments": _new_assignments,
    "broker_ids": lambda draw: _brokers(draw, 1),
    "count": lambda draw: draw.known.partitions.get(draw.entry["TOPIC"], 1) + draw(1, 1, 2, 0, -1, unusual=[-9]),
    "validate_only": lambda draw: draw.role != "founder" and draw.rarely(),
    "allow_auto_topic_creation": lambda draw: draw.rarely(3),
    "response_partition_limit": lambda draw: draw(2000, 1, 2, 3),
    "cursor": _cursor,
    "election_type": lambda draw: draw(0, 1),
    "replicas": _replicas,
    "allow_replication_factor_change": lambda draw: not draw.rarely(2),
}
