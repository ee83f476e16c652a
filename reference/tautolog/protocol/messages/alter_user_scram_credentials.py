"""AlterUserScramCredentials: generated from `protocol/schemas/alter_user_scram_credentials.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Buffer, Message


class ScramCredentialDeletion(Message):
    """Part of AlterUserScramCredentialsRequest."""

    name: str = ""
    mechanism: int = 0


class ScramCredentialUpsertion(Message):
    """Part of AlterUserScramCredentialsRequest."""

    name: str = ""
    mechanism: int = 0
    iterations: int = 0
    salt: Buffer = b""
    salted_password: Buffer = b""


class AlterUserScramCredentialsRequest(Message):
    """Key 51, versions 0-0."""

    deletions: list[ScramCredentialDeletion] = NEW
    upsertions: list[ScramCredentialUpsertion] = NEW


class AlterUserScramCredentialsResult(Message):
    """Part of AlterUserScramCredentialsResponse."""

    user: str = ""
    error_code: int = 0
    error_message: str | None = ""


class AlterUserScramCredentialsResponse(Message):
    """Key 51, versions 0-0."""

    throttle_time_ms: int = 0
    results: list[AlterUserScramCredentialsResult] = NEW
