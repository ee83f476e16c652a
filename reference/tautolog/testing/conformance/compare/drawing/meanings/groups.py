"""The fields of classic groups, consumer groups (KIP-848) and their offsets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.drawing.knowledge import JANITOR, Actor
from tautolog.testing.conformance.compare.drawing.meanings import topics
from tautolog.testing.conformance.compare.requests import Values, role_of, topic_of

GROUPS: Final = ("~simple", "~classic", "~consumer", "~share", "~unused")
_TIMEOUT_MS: Final = 120_000
"""No timeout may end during an example, because the two sides have different clocks."""
_STATES: Final = (["Stable"], ["Empty"], ["PreparingRebalance", "CompletingRebalance"], ["Reconciling", "Assigning"])
_PROTOCOLS: Final = (["range"], ["range"], ["range", "roundrobin"], ["roundrobin", "range"], ["sticky", "range"])


def group_of(draw: Draw, member: str) -> str:
    """The group of a member. In some examples, the members of both protocols share one."""
    if role_of(member) == "consumer":
        return str(draw.trait("group of consumers", *["~consumer"] * 5, "~classic"))
    return f"~{role_of(member)}" if member else "~simple"


def instance_of(draw: Draw, member: str) -> Any:
    """The instance id of a static member. Two members can have the same one."""
    if role_of(member) not in {"classic", "consumer"} or not draw.trait("static", False, False, True):  # noqa: FBT003  # values
        return None
    own = [f"s{member[-1]}"]
    return draw.trait(f"instance of {member}", *own, *own, None, "s1")


def _speaker(draw: Draw) -> Actor:
    """The member for which the request speaks. An admin names the group of a member, but is none."""
    return draw.known.actors[draw.member] if draw.member and draw.role not in {"admin", "auditor"} else Actor()


def _group(draw: Draw) -> str:
    if "share" in draw.api:
        return str(draw("~share", unusual=["~classic", "~simple", "~unused"]))
    return str(draw(group_of(draw, draw.member), unusual=GROUPS))


def _groups(draw: Draw) -> list[Values]:
    own = "~share" if "share" in draw.api else group_of(draw, draw.member)
    return [{"group_id": name} for name in draw.several(lambda: draw(*[own] * 6, *GROUPS))]


def _member_id(draw: Draw) -> str:
    return str(draw.latest(_speaker(draw).ids, "", "", "nobody#0"))


def _joining_member_id(draw: Draw) -> str:
    """A member that restarts has forgotten its id."""
    if draw.actor.has_left:
        return str(draw("", unusual=draw.actor.ids[-1:], weight=3))
    current = draw.latest(draw.actor.ids, "", "nobody#0")
    return "" if draw.rarely(4 if instance_of(draw, draw.client) else 24) else str(current)


def _leaving_members(draw: Draw) -> list[Values]:
    """An admin removes static members by their instance ids."""
    by_instance = {"member_id": "", "group_instance_id": instance_of(draw, draw.member) or "s1"}
    unknown = {"member_id": "nobody#0", "group_instance_id": None}
    if draw.client == JANITOR:
        return [unknown | {"member_id": member_id} for member_id in draw.known.abandoned_member_ids()]
    if draw.role == "admin":
        members = [
            {"member_id": draw.known.actors[name].ids[-1], "group_instance_id": None}
            for name in draw.known.members("classic", "consumer")
        ]
        return list(draw([by_instance], members[:1], members, [unknown, *members[-1:]]))
    return list(draw([{}], unusual=[[], [{}, unknown], [unknown, {}], [{}, {}], [by_instance]]))


def _committed_topics(draw: Draw) -> list[Values] | None:
    """A member of a consumer group usually commits what it owns, even if that is nothing."""
    owned = _speaker(draw).owned
    if not owned or not draw(True, unusual=[False], weight=4):  # noqa: FBT003  # a value
        return topics.topics(draw)
    return [
        {"TOPIC": topic_of(topic), "partitions": [{"PARTITION": index} for index in topic["partitions"]]}
        for topic in owned[-1]
    ]


def subscription(draw: Draw) -> list[str]:
    """A member mostly keeps its topics."""
    own = draw.trait(f"topics of {draw.client}", "a", "a", "ab")
    return [f"~{letter}" for letter in draw(*[own] * 8, "a", "b", "ab", "ac", unusual=[""])]


def _protocol_type(draw: Draw) -> str:
    return str(draw.trait("protocol type", *["consumer"] * 5, "connect"))


def _protocols(draw: Draw) -> list[Values]:
    own = draw.trait(f"protocols of {draw.client}", *_PROTOCOLS)
    names = draw(*[own] * 9, own[::-1], unusual=[["roundrobin"], ["sticky"], []], weight=2)
    subscribed = subscription(draw)
    if _protocol_type(draw) != "consumer":
        return [{"name": name, "metadata": {"text": f"{name}\xff\0{len(subscribed)}"}} for name in names]
    metadata = draw({"topics": [{"name": name} for name in subscribed]}, unusual=[{"text": ""}])
    return [{"name": name, "metadata": metadata} for name in names]


def _assignments(draw: Draw) -> list[Values]:
    """The leader deals the partitions of one topic to the members. It may leave one out, or add a stranger."""
    members = draw.actor.followers
    members = draw(members, unusual=[members[1:], members[:-1], [*members, "nobody#0"]], weight=3)
    indexes = range(draw.known.partitions.get("~a", 1))
    shift = draw(0, 1, 2)
    assignments = []
    for position, member_id in enumerate(members):
        own = [index for index in indexes if (index + shift) % len(members) == position]
        assignments.append({"member_id": member_id, "assignment": {"topics": [{"name": "~a", "partitions": own}]}})
    return assignments


def is_outside(actor: Actor) -> bool:
    """Whether the next heartbeat of a member must join."""
    return actor.has_left or not actor.epochs


def own_member_id(draw: Draw) -> str:
    """A member of the newer protocols chooses its id. After it has left, it keeps that id, or is a new process."""
    ids = draw.actor.ids
    is_new = not ids or (draw.actor.has_left and draw.api.endswith("heartbeat") and draw.rarely(2))
    return str(draw(f"{draw.client}#{len(ids) + 1}" if is_new else ids[-1], unusual=["nobody#0", ""]))


def _member_epoch(draw: Draw) -> int:
    if is_outside(draw.actor):
        return int(draw(0, unusual=[1, -1, -3]))
    current = draw.latest(draw.actor.epochs, 0, 0, -2, weight=4)
    return int(draw(*[current] * (5 if draw.role == "share" else 12), -1, -2 if instance_of(draw, draw.client) else 0))


def when_joining(draw: Draw, value: Any, unchanged: Any = None) -> Any:
    """A field of a heartbeat that a member sends when it joins, and later only now and then."""
    sent = value if draw.rarely(3) or draw.entry["member_epoch"] == 0 else unchanged
    return draw(sent, unusual=[unchanged])


def _regex(draw: Draw) -> Any:
    """A valid one could match the topics of other users, and a broker resolves it in its own time."""
    return draw(None, unusual=["(", ""])


def _assignor(draw: Draw) -> Any:
    own = draw.trait("assignor", "range", "range", "range", None, "uniform")
    return draw(when_joining(draw, own), unusual=["odd"])


def _owned(draw: Draw) -> Any:
    if draw.entry["member_epoch"] == 0:
        return draw([], unusual=[None, draw.actor.owned[-1] if draw.actor.owned else []])
    current = draw.latest(draw.actor.owned, [], [], weight=4)
    return None if draw.rarely() else list(current)


def _fetching_member_id(draw: Draw) -> str | None:
    return _member_id(draw) if draw.role == "consumer" else None


def _metadata(draw: Draw) -> Any:
    note = f"é{len(draw.actor.sent)}"
    return draw("", "", None, note, note, unusual=["m" * 4096, "m" * 4097], weight=2)


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "group_id key": _group,
    "groups groups_names group_ids coordinator_keys": _groups,
    "key_type": lambda draw: draw(0, 0, 1, unusual=[9]),
    "member_id": _member_id,
    "join_group.member_id": _joining_member_id,
    "offset_fetch.member_id": _fetching_member_id,
    "offset_fetch.member_epoch": lambda draw: draw.latest(draw.actor.epochs, -1) if draw.role == "consumer" else -1,
    "generation_id generation_id_or_member_epoch": lambda draw: draw.latest(_speaker(draw).epochs, -1, -1, weight=4),
    "group_instance_id instance_id": lambda draw: draw(
        instance_of(draw, draw.member) if draw.role != "admin" else None, unusual=[None, "s1", "s9"]
    ),
    "members": _leaving_members,
    "offset_commit.topics txn_offset_commit.topics": _committed_topics,
    "committed_metadata": _metadata,
    "retention_time_ms": lambda draw: draw(-1, 86_400_000),
    "session_timeout_ms": lambda draw: draw(_TIMEOUT_MS, unusual=[1, 5999, 1_800_000, 1_800_001]),
    "rebalance_timeout_ms": lambda _: _TIMEOUT_MS,
    "protocol_type": lambda draw: draw(_protocol_type(draw), unusual=["other", ""]),
    "protocol_name": lambda draw: draw(draw.actor.protocol, unusual=["other", None]),
    "protocols": _protocols,
    "protocols.metadata": lambda _: {"text": ""},
    "sync_group.assignments": _assignments,
    "assignments.assignment": lambda _: {"text": ""},
    "reason": lambda draw: draw(None, "a reason"),
    "rack_id": lambda draw: draw.trait("rack", None, "rack-1"),
    "states_filter": lambda draw: draw([], [], *_STATES, unusual=[["stable"], ["Odd"], ["Dead"]]),
    "types_filter": lambda draw: draw([], [], ["Classic"], ["consumer"], ["share", "classic"], unusual=[["odd"]]),
    "consumer_group_heartbeat.member_id": own_member_id,
    "member_epoch": _member_epoch,
    "consumer_group_heartbeat.rebalance_timeout_ms": lambda draw: when_joining(draw, _TIMEOUT_MS, -1),
    "subscribed_topic_names": lambda draw: when_joining(draw, subscription(draw)),
    "subscribed_topic_regex": _regex,
    "server_assignor": _assignor,
    "topic_partitions": _owned,
}
