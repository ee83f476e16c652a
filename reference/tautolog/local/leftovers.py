"""Removes what the clients of a test have left in a broker: open transactions, members of groups, and the groups.

A member that nobody polls would delay the next rebalance of its group for minutes. The brokers stay the same, because librdkafka does
not let a process end while it has a commit for a broker that is gone.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest

Ask = Callable[[int, int, Message], Awaitable[Any]]
"""Sends a request with this API key and version to the broker, and returns the answer."""

LEAVING: Final = -1
TRANSACTION_TIMEOUT_MS: Final = 1000
NOTICE_S: Final = 5.5
"""By default, a member hears of its removal within this time, from a heartbeat or an automatic commit. Then it commits no more."""


async def remove(ask: Ask, removed_members: Callable[[], None]) -> bool:
    """Clean one broker, and call `removed_members` if there were any. Return False if a group that is no consumer group still has members."""
    listed = await ask(api_keys.LIST_TRANSACTIONS, 0, ListTransactionsRequest(state_filters=["Ongoing"]))
    for transaction in listed.transaction_states:
        await ask(
            api_keys.INIT_PRODUCER_ID, 4, InitProducerIdRequest(transaction.transactional_id, TRANSACTION_TIMEOUT_MS)
        )
    groups = (await ask(api_keys.LIST_GROUPS, 5, ListGroupsRequest())).groups
    if not groups:
        return True
    others = []
    for group in groups:
        if group.group_state.lower() not in {"empty", "dead"}:
            removed_members()
        if group.group_type.lower() == "classic":
            await _empty_classic_group(ask, group.group_id)
        elif group.group_type.lower() == "consumer":
            await _empty_consumer_group(ask, group.group_id)
        else:
            others.append(group.group_id)
    deleted = await ask(api_keys.DELETE_GROUPS, 2, DeleteGroupsRequest([group.group_id for group in groups]))
    return not any(one.group_id in others and one.error_code == ErrorCode.NON_EMPTY_GROUP for one in deleted.results)


async def _empty_classic_group(ask: Ask, name: str) -> None:
    [group] = (await ask(api_keys.DESCRIBE_GROUPS, 5, DescribeGroupsRequest([name]))).groups
    if members := [MemberIdentity(one.member_id, one.group_instance_id) for one in group.members]:
        await ask(api_keys.LEAVE_GROUP, 3, LeaveGroupRequest(name, members=members))


async def _empty_consumer_group(ask: Ask, name: str) -> None:
    [group] = (await ask(api_keys.CONSUMER_GROUP_DESCRIBE, 0, ConsumerGroupDescribeRequest([name]))).groups
    for member in group.members:
        last = ConsumerGroupHeartbeatRequest(name, member.member_id, LEAVING, member.instance_id)
        await ask(api_keys.CONSUMER_GROUP_HEARTBEAT, 1, last)
