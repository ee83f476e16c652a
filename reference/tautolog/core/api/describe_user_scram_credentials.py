"""DescribeUserScramCredentials, version 0: list users with their SCRAM mechanisms (KIP-554). The answer has no key and no salt."""

from __future__ import annotations

from collections import Counter

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_user_scram_credentials import (
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)


def handle(broker: Services, peer: Peer, request: Request) -> DescribeUserScramCredentialsResponse:  # noqa: ARG001  # every handler is called alike
    """Describe the requested users, or all users."""
    body = request.body
    assert isinstance(body, DescribeUserScramCredentialsRequest)
    users = broker.image.users
    results = []
    for name, count in Counter([user.name for user in body.users or ()] or list(users)).items():
        result = DescribeUserScramCredentialsResult(name, ErrorCode.NONE, None)
        if count > 1:
            result.error_code, result.error_message = ErrorCode.DUPLICATE_RESOURCE, "The request has this user twice."
        elif name not in users:
            result.error_code, result.error_message = ErrorCode.RESOURCE_NOT_FOUND, "The user does not exist."
        else:
            result.credential_infos = [CredentialInfo(one.mechanism, one.iterations) for one in users[name].values()]
        results.append(result)
    return DescribeUserScramCredentialsResponse(0, ErrorCode.NONE, None, results)
