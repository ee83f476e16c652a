"""Ends the sessions of a run that is dead or absent, as the brokers would do after their timeouts.

A group waits 45 s for a member that was killed, and a transaction stays open for a minute. A test with ten kills cannot wait so
long. So the supervisor leaves the groups in the name of the run, and aborts its transactions. The program keeps its own configs.
"""

from __future__ import annotations

import time
from typing import Final

from tautolog.client.traffic import HEARTBEATS, Exchange
from tautolog.local.programs.members import Members, Tell
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity

LEAVING: Final = -1
"""The member epoch in the last heartbeat of a member."""


class Sessions:
    """The memberships and the transactions of one run. All runs share `owners`, which has the last user of each transactional id."""

    def __init__(self, tell: Tell, owners: dict[str, Sessions]) -> None:
        self.members = Members()
        self._tell = tell
        self._owners = owners
        self._leaves: dict[tuple[str, str], tuple[int, int, Message]] = {}
        self._aborts: dict[str, Message] = {}

    def note(self, exchange: Exchange) -> None:
        """Look at a request, and later at its answer."""
        key, request, answer = exchange.key, exchange.request, exchange.answer
        self.members.note(exchange, time.monotonic())
        if key == api_keys.INIT_PRODUCER_ID and (name := request.transactional_id):
            self._owners[name] = self
            self._aborts[name] = InitProducerIdRequest(name, request.transaction_timeout_ms)
        elif key == api_keys.JOIN_GROUP and answer is not None and answer.member_id:
            leave = LeaveGroupRequest(request.group_id, members=[MemberIdentity(answer.member_id)])
            self._leaves[request.group_id, answer.member_id] = api_keys.LEAVE_GROUP, 3, leave
        elif key in HEARTBEATS and answer is not None and (member := answer.member_id or request.member_id):
            last = type(request)(group_id=request.group_id, member_id=member, member_epoch=LEAVING)
            self._leaves[request.group_id, member] = key, exchange.version, last

    async def leave_unknown(self, exchange: Exchange) -> None:
        """Remove the member of an answer that the run will never read, if it cannot know the member's id."""
        if exchange.key == api_keys.JOIN_GROUP and not exchange.request.member_id:
            await self._leave(exchange.request.group_id, exchange.answer.member_id)

    async def leave_groups(self) -> None:
        """Leave each group that the run has joined since the last call."""
        while self._leaves:
            await self._leave(*next(reversed(self._leaves)))

    async def _leave(self, group: str, member_id: str) -> None:
        self.members.forget(group, member_id)
        if leave := self._leaves.pop((group, member_id), None):
            await self._tell(*leave)

    async def abort_transactions(self) -> None:
        """Abort what is open, unless another run has taken over the transactional id."""
        while self._aborts:
            name, request = self._aborts.popitem()
            if self._owners[name] is self:
                await self._tell(api_keys.INIT_PRODUCER_ID, 1, request)
