"""AlterUserScramCredentials, version 0: set or delete the SCRAM credentials of users (KIP-554).

The first user is refused with POLICY_VIOLATION if no client could connect afterwards. So are more than 10,000 users in a request.
The deletion of the last user is refused if a listener would begin to accept anonymous clients.
"""

from __future__ import annotations

from tautolog.core.controller.creation import MAX_RECORDS, TOO_MANY_RECORDS, Refusal
from tautolog.core.controller.user_changes import Change, refuse_opening, user_record
from tautolog.core.metadata.records import RemoveUserScramCredentialRecord
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Change each user, or answer with an error for it."""
    body = request.body
    assert isinstance(body, AlterUserScramCredentialsRequest)
    controller = broker.controller
    changes: list[Change] = [*body.deletions, *body.upsertions]
    by_user: dict[str, list[Change]] = {}
    for change in changes:
        by_user.setdefault(change.name, []).append(change)
    too_many = TOO_MANY_RECORDS if len(by_user) > MAX_RECORDS else None
    # This goes before DUPLICATE_RESOURCE, so a client can learn it before it has deleted the first of two credentials.
    removals = [RemoveUserScramCredentialRecord(deletion.name, deletion.mechanism) for deletion in body.deletions]
    refusal = too_many or (None if body.upsertions else refuse_opening(controller.image, controller.config, removals))
    outcomes = {name: refusal or user_record(controller.image, controller.config, own) for name, own in by_user.items()}
    records = [record for record in outcomes.values() if not isinstance(record, Refusal)]
    failure = refuse_opening(controller.image, controller.config, records) or controller.write(records)
    results = []
    for name, outcome in outcomes.items():
        error, text = outcome if isinstance(outcome, Refusal) else failure or (ErrorCode.NONE, None)
        results.append(AlterUserScramCredentialsResult(name, error, text))
    controller.answer(request.token, AlterUserScramCredentialsResponse(0, results))
