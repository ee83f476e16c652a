"""Finds the abandoned members for which a group waits in a rebalance.

A client that gets UNKNOWN_MEMBER_ID for several commits may drop a new member id for each of them, and join again. Its
process lives, so `sessions` does not remove these members, and the group waits until their sessions expire. The service
can do nothing meanwhile. A group waits for an abandoned member if all of this is true:

* The broker says that the group rebalances, and that it has this member. It does not list an id that it has only
  reserved with MEMBER_ID_REQUIRED, but it keeps that id for the session timeout of the request.
* Another member waits: the broker holds its JoinGroup or SyncGroup, or it has joined with the protocol of KIP-848.
* The member has sent nothing since then, and the broker holds none of its requests.

So a member that sends heartbeats, but never joins again, counts as abandoned only until its next heartbeat.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from typing import Any, Final

import attrs

from tautolog.client.traffic import Exchange
from tautolog.local.programs.state import AbandonedMember
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest

HELD: Final = frozenset({api_keys.JOIN_GROUP, api_keys.SYNC_GROUP})
"""The requests that the broker holds until the other members have sent theirs."""
OF_MEMBERS: Final = HELD | {api_keys.HEARTBEAT, api_keys.OFFSET_COMMIT, api_keys.CONSUMER_GROUP_HEARTBEAT}
REBALANCING: Final = frozenset({"PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"})

Tell = Callable[[int, int, Message], Awaitable[list[Any]]]
"""Sends a request with this API key and version to all brokers, and returns their responses."""


@attrs.define
class KnownMember:
    """A member id, and the time of its last request."""

    group: str
    id: str
    heard_at: float
    joined_at: float = -math.inf
    """When it has joined with the protocol of KIP-848."""
    reserved_until: float = -math.inf


class Members:
    """The member ids that one run has used."""

    def __init__(self) -> None:
        self._members: dict[tuple[str, str], KnownMember] = {}
        self._held: list[tuple[Exchange, float]] = []
        """The requests in `HELD` that have no response yet, each with its time."""

    def note(self, exchange: Exchange, now: float) -> None:
        """Look at a request, and later at its response."""
        if exchange.key not in OF_MEMBERS:
            return
        request, response = exchange.request, exchange.answer
        if response is None:
            if exchange.key in HELD:
                self._held.append((exchange, now))
            self._hear(exchange, request.member_id, now)
            return
        self.drop_requests([exchange])
        if exchange.key in {api_keys.JOIN_GROUP, api_keys.CONSUMER_GROUP_HEARTBEAT} and not request.member_id:
            self._hear(exchange, response.member_id, now)

    def _hear(self, exchange: Exchange, member_id: str | None, now: float) -> None:
        if not member_id:
            return
        request, response = exchange.request, exchange.answer
        key = request.group_id, member_id
        member = self._members.setdefault(key, KnownMember(*key, now))
        member.heard_at = now
        if exchange.key == api_keys.CONSUMER_GROUP_HEARTBEAT and request.member_epoch == 0:
            member.joined_at = now
        elif exchange.key == api_keys.JOIN_GROUP:
            is_reserved = response is not None and response.error_code == ErrorCode.MEMBER_ID_REQUIRED
            member.reserved_until = now + request.session_timeout_ms / 1000 if is_reserved else -math.inf

    def drop_requests(self, exchanges: Collection[Exchange]) -> None:
        """Note that the run no longer waits for the responses to these requests."""
        self._held = [(held, sent_at) for held, sent_at in self._held if all(held is not other for other in exchanges)]

    def forget(self, group: str, member_id: str) -> None:
        """Note that a member is no longer in its group."""
        self._members.pop((group, member_id), None)

    def waits(self) -> Iterator[tuple[str, float]]:
        """Yield the group of each member that may wait for others, with the time at which it has begun to wait."""
        yield from ((exchange.request.group_id, sent_at) for exchange, sent_at in self._held)
        yield from ((member.group, member.joined_at) for member in self._members.values())

    def silent(self, waits: Collection[tuple[str, float]]) -> list[KnownMember]:
        """Return the members that have sent nothing since one of the `waits` has begun, and do not wait themselves."""
        waiting = {(exchange.request.group_id, exchange.request.member_id) for exchange, _ in self._held}
        return [
            member
            for key, member in self._members.items()
            if key not in waiting and any(group == member.group and since > member.heard_at for group, since in waits)
        ]


async def abandoned(runs: Sequence[Members], tell: Tell, now: float) -> list[AbandonedMember]:
    """Return the members of these runs for which a group waits in vain. Ask the brokers only about silent ones."""
    waits = [wait for members in runs for wait in members.waits()]
    silent = [(members, member) for members in runs for member in members.silent(waits)]
    groups = await _describe(sorted({member.group for _, member in silent}), tell) if silent else []
    rebalancing = {group.group_id for group in groups if group.group_state in REBALANCING}
    listed = {(group.group_id, member.member_id) for group in groups for member in group.members}
    awaited = []
    for members, member in silent:
        if (member.group, member.id) in listed or now < member.reserved_until:
            if member.group in rebalancing:
                awaited.append(AbandonedMember(member.group, member.heard_at))
        elif any(group.group_id == member.group for group in groups):
            members.forget(member.group, member.id)
    return awaited


async def _describe(names: list[str], tell: Tell) -> list[Any]:
    """Each API describes only the groups of its own protocol."""
    responses = await tell(api_keys.DESCRIBE_GROUPS, 5, DescribeGroupsRequest(names))
    responses += await tell(api_keys.CONSUMER_GROUP_DESCRIBE, 0, ConsumerGroupDescribeRequest(names))
    return [group for response in responses for group in response.groups if not group.error_code]
