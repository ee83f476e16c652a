"""Which topics of their regular expressions the members of one consumer group may describe.

Members with the same expression can be different users. Apache Kafka filters the topics with the permissions of one of
them, so a member without an ACL takes that topic away from the whole group. Here an expression matches a topic while
at least one of its members may describe it, and the assignor gives the topic only to such members.

Only a member's own heartbeat shows its permissions, and the log does not store them. So the assignor counts a member as
permitted until its next heartbeat, after a topic has begun to match and after the coordinator has moved. That heartbeat
starts a new epoch if the member's target has a forbidden topic. The next target may come later, so the forbidden
partitions are withheld until then, as if another member still had them. Fetch checks the permissions itself.

A static member may return as another user, and then has the partitions of the former one. It is not told those that it
may not describe, and it loses them with the next target.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from tautolog.core.groups.epoch_member import Subscription
from tautolog.core.runtime.node import MayUse
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Basis(NamedTuple):
    """All that a check of a member's permissions depends on. The check is repeated only if this changes."""

    pattern: str
    matches: tuple[str, ...] | None
    topics_version: int
    acls_version: int


class View(NamedTuple):
    """The result of a check: the matching topics that the member may not describe, by name and by id."""

    basis: Basis
    hidden: frozenset[str]
    hidden_ids: frozenset[bytes]


class Sender(NamedTuple):
    """A member whose permissions are checked during its heartbeat."""

    member_id: str
    pattern: str
    may_use: MayUse


def hidden_from(view: View | None, pattern: str) -> frozenset[str]:
    """Return the matching topics that a member with this view and this expression may not describe."""
    if view is None or view.basis.pattern != pattern:
        return frozenset()
    return view.hidden


def permitted(
    topics: Collection[str], pattern: str, members: Mapping[str, Subscription], views: Mapping[str, View]
) -> set[str]:
    """Return those of these topics that at least one member with this expression may describe."""
    hidden_from_all = set(topics)
    for member_id, member in members.items():
        if not hidden_from_all:
            break
        if member.pattern == pattern:
            hidden_from_all &= hidden_from(views.get(member_id), pattern)
    return set(topics) - hidden_from_all
