"""The check of one request. A rule has three ways to act.

* `require` refuses the whole request. The handler does not run.
* `remove` takes forbidden parts out of the request. The handler gets the rest, and the errors are added to its answer.
* A function in `edits` changes the answer, for example to hide topics.

Each missing permission that causes an error is one line in the audit log. A request with more than `MOST_REFUSED` refused parts closes its
connection: an error for each part would be a long step that any client could cause.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from functools import cache
from typing import Any, Final

from tautolog.core.controller.creation import Refusal
from tautolog.core.groups.classic.answers import in_version
from tautolog.core.metadata.acls import (
    CLUSTER_NAME,
    Operation,
    ResourceType,
)
from tautolog.core.permissions.authorizer import Authorizer
from tautolog.core.permissions.refusals import Shape, add_result, empty_answer, name_of, parts_of, refuse, shape_of
from tautolog.core.runtime.node import Peer, Report, Request
from tautolog.core.security import audit
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.join_group import JoinGroupResponse

MOST_LINES: Final = 20
"""The maximum number of audit lines for one request."""
MOST_REFUSED: Final = 10_000


class Denied(Exception):  # noqa: N818  # it is a decision, not a mistake
    """The whole request is refused with this answer."""

    def __init__(self, answer: Message) -> None:
        self.answer = answer


class Check:
    """One request and its sender. `request` is a copy, which the handler gets after the check."""

    __slots__ = (
        "_logged",
        "_refused",
        "api",
        "authorizer",
        "body",
        "broker",
        "edits",
        "peer",
        "request",
        "shape",
        "version",
    )

    def __init__(self, broker: Services, authorizer: Authorizer, api: str, peer: Peer, request: Request) -> None:
        self.broker = broker
        self.authorizer = authorizer
        self.api = api
        self.peer = peer
        self.version = request.version
        self.shape = shape_of(api, request.version)
        # a broker may forward the same message again, so it must keep all parts
        self.body: Any = request.body if peer.forwarder is None else copy(request.body)
        self.request = Request(
            request.key, request.version, request.client_id, self.body, request.token, request.bundle
        )
        self.edits: list[Callable[[Any], None]] = []
        self._logged: set[tuple[Operation, ResourceType, str]] = set()
        self._refused = 0

    def allows(self, operation: Operation, kind: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Whether the sender has a permission. This writes no audit line."""
        return self.authorizer.allows(self.peer, operation, kind, name)

    def lacks(self, operation: Operation, kind: ResourceType, part: Any = CLUSTER_NAME) -> Refusal | None:
        """Return the error if the sender lacks a permission, and write the audit line.

        `part` is the name of the resource, or a part of a message with a name or a topic id.
        """
        topic_id = getattr(part, "topic_id", ZERO_UUID)
        if topic_id == ZERO_UUID:
            name = name_of(part) or ""
        elif topic := self.broker.image.by_id.get(topic_id):
            name = topic.name
        else:  # a handler that waits might find this topic later
            return Refusal(ErrorCode.UNKNOWN_TOPIC_ID)
        if self.authorizer.allows(self.peer, operation, kind, name):
            return None
        if (operation, kind, name) not in self._logged and len(self._logged) < MOST_LINES:
            self._logged.add((operation, kind, name))
            self.audit(operation=operation.title, resource=f"{kind.title}:{name}")
        return _missing(operation, kind)

    def count_refused(self, part: Any, shape: Shape = ()) -> None:
        """Count a refused part of the request and the parts inside it. Raise `ProtocolError` if there are too many."""
        self._refused += 1
        if self._refused > MOST_REFUSED:
            raise ProtocolError(f"{self.api} has more than {MOST_REFUSED} parts that the client may not use")
        for inner in parts_of(part, shape):
            self.count_refused(inner, shape[1:])

    def audit(self, **details: str) -> None:
        """Write a line about a refusal to the audit log."""
        self.broker.outbox.append(Report(audit.AUDIT, audit.line("denied", self.peer, request=self.api, **details)))

    def require(
        self, operation: Operation, kind: ResourceType, name: str = CLUSTER_NAME, *, repeat: bool = False
    ) -> None:
        """Raise `Denied` if the sender lacks a permission.

        Each part of the request gets the error if the answer has no error code of its own, or with `repeat`.
        """
        refusal = self.lacks(operation, kind, name)
        if refusal is not None:
            answer = empty_answer(self.body)
            shape = self.shape if repeat or not hasattr(answer, "error_code") else ()
            self.count_refused(self.body, shape)
            refuse(answer, self.body, shape, refusal)
            raise Denied(in_version(answer, self.request.version) if isinstance(answer, JoinGroupResponse) else answer)

    def remove(self, refusal_of: Callable[[Any], Refusal | None], shape: Shape = ()) -> None:
        """Take the parts with an error out of the request, and add their results to the answer."""
        edit = remove_parts(self, self.body, shape or self.shape, refusal_of)
        if edit is not None:
            self.edits.append(edit)

    def edit(self, answer: Message) -> None:
        """Apply all changes to the answer of the handler."""
        for edit in self.edits:
            edit(answer)


@cache
def _missing(operation: Operation, kind: ResourceType) -> Refusal:
    text = f"{kind.title} authorization failed: this request needs the permission {operation.title}."
    return Refusal(ErrorCode[f"{kind.name}_AUTHORIZATION_FAILED"], text)


def remove_parts(
    check: Check, asked: Message, shape: Shape, refusal_of: Callable[[Any], Refusal | None]
) -> Callable[[Any], None] | None:
    """Take the parts with an error out of a message. If there are some, return the function that adds their results to the answer."""
    kept, refused = [], []
    for part in getattr(asked, shape[0][0]):
        refusal = refusal_of(part)
        if refusal is None:
            kept.append(part)
        else:
            check.count_refused(part, shape[1:])
            refused.append((part, refusal))
    if not refused:
        return None
    setattr(asked, shape[0][0], kept)

    def edit(answer: Message) -> None:
        if not getattr(answer, "error_code", ErrorCode.NONE):
            for part, refusal in refused:
                add_result(answer, part, shape, refusal)

    return edit
