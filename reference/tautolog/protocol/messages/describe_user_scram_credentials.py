"""DescribeUserScramCredentials: generated from `protocol/schemas/describe_user_scram_credentials.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class UserName(Message):
    """Part of DescribeUserScramCredentialsRequest."""

    name: str = ""


class DescribeUserScramCredentialsRequest(Message):
    """Key 50, versions 0-0."""

    users: list[UserName] | None = NEW


class CredentialInfo(Message):
    """Part of DescribeUserScramCredentialsResponse."""

    mechanism: int = 0
    iterations: int = 0


class DescribeUserScramCredentialsResult(Message):
    """Part of DescribeUserScramCredentialsResponse."""

    user: str = ""
    error_code: int = 0
    error_message: str | None = ""
    credential_infos: list[CredentialInfo] = NEW


class DescribeUserScramCredentialsResponse(Message):
    """Key 50, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
    results: list[DescribeUserScramCredentialsResult] = NEW
