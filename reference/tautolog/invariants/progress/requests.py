"""Each request gets its response in time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.invariants.observer import Asked, Due, Node
from tautolog.invariants.progress.facts import Facts
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest
from tautolog.sim.guarantees import Guarantee

_MAX_REQUEST_MS: Final = 70_000
"""A forwarded request may wait twice for the controller, each time for `TIMEOUT_MS` of `core/channel.py`."""
_OF_REBALANCES: Final = (JoinGroupRequest, SyncGroupRequest)
"""These requests wait for other members. `coordinators` limits that time."""


def check_timeouts(node: Node, slack_ms: int) -> None:
    """A fetch gets its response within its `max_wait_ms`, and any other request within the longest timeout."""
    for asked in node.asked.values():
        kind = type(asked.body)
        if kind in _OF_REBALANCES:
            continue
        limit_ms = max(asked.body.max_wait_ms, 0) if kind is FetchRequest else _MAX_REQUEST_MS
        waited_ms = node.now_ms - asked.at_ms
        if waited_ms > limit_ms + slack_ms:
            node.fail(f"a {kind.__name__} has no answer after {waited_ms} ms", Guarantee.ANSWERED)


def check_waiting_fetches(node: Node) -> None:
    """A broker keeps no more waiting fetches than it has fetches without a response, or it would leak them."""
    unanswered = sum(type(asked.body) is FetchRequest for asked in node.asked.values())
    if len(node.broker.fetches.waiting) > unanswered:
        node.fail("a fetch still waits, although it was answered or its connection has ended", Guarantee.PROGRESS)


def due(facts: Facts) -> Iterator[Due]:
    """The requests that have a shorter limit, unless the broker is disturbed."""
    for token, asked in facts.node.asked.items():
        if type(asked.body) is ProduceRequest:
            yield from _produce_keeps_its_timeout(asked)
        elif type(asked.body) in _OF_REBALANCES:
            yield from _member_waits_only_in_a_rebalance(token, asked, facts)


def _produce_keeps_its_timeout(asked: Asked) -> Iterator[Due]:
    """A produce request gets its response within its `timeout_ms`.

    One of a transaction is exempt, because it may first wait for the coordinator to verify its partitions.
    """
    if asked.body.transactional_id is None:
        yield _no_response(asked), max(asked.body.timeout_ms, 0)


def _member_waits_only_in_a_rebalance(token: Any, asked: Asked, facts: Facts) -> Iterator[Due]:
    """A JoinGroup or SyncGroup that no member of its group holds waits at most for a write of the coordinator."""
    group = facts.node.broker.groups.groups.get(asked.body.group_id)
    if isinstance(group, ClassicGroup) and _is_held(token, group):
        return
    yield f"{_no_response(asked)}, and waits for no rebalance,", facts.max_config("offsets.commit.timeout.ms")


def _is_held(token: Any, group: ClassicGroup) -> bool:
    """Whether the group keeps the request with this token for a member. It may have wrapped the token."""
    held = [request for member in group.members.values() for request in (member.join, member.sync)]
    tokens = [request.token for request in held if request is not None]
    return any(token is getattr(kept, "token", kept) for kept in tokens)


def _no_response(asked: Asked) -> str:
    return f"the {type(asked.body).__name__} of connection {asked.peer.connection} at {asked.at_ms} has no answer"
