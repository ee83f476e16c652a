"""The common part of ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe: errors, epochs and members."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from tautolog.core.api.describe_groups import ALL_OPERATIONS
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.metadata import features
from tautolog.core.runtime.node import Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message

G = TypeVar("G", bound=EpochGroup)


def answer_groups(
    broker: Services,
    request: Request,
    find: Callable[[str], G | None],
    described: Callable[..., Any],
    response: Callable[..., Message],
    details: Callable[[G], dict[str, Any]],
    *,
    kind: str,
    feature: str,
) -> None:
    """Describe each group, or answer with an error for it. `details` returns the assignor and the members of a group."""
    body: Any = request.body
    if features.switched_off(broker.image, feature):
        refused = [described(ErrorCode.UNSUPPORTED_VERSION, group_id=group_id) for group_id in body.group_ids]
        broker.reply(request.token, response(groups=refused))
        return
    groups = []
    for group_id in body.group_ids:
        error = broker.groups.journal.check(group_id) if group_id else ErrorCode.INVALID_GROUP_ID
        group = None if error else find(group_id)
        if error:
            groups.append(described(error, group_id=group_id))
        elif group is None:
            problem = f"is not a {kind} group" if group_id in broker.groups.groups else "not found"
            groups.append(described(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id:.200} {problem}.", group_id))
        else:
            one = described(
                group_id=group_id,
                group_state=group.state_name(),
                group_epoch=group.epoch,
                assignment_epoch=group.assignment_epoch,
                **details(group),
            )
            if body.include_authorized_operations:
                one.authorized_operations = ALL_OPERATIONS
            groups.append(one)
    broker.groups.journal.reply(body.group_ids, request.token, response(groups=groups))
