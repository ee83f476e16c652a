"""Checks requests that change SCRAM credentials, and returns the records for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.controller.creation import Refusal
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import MetadataRecord, RemoveUserScramCredentialRecord
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import Chance
from tautolog.core.runtime.reloading import Part
from tautolog.protocol import scram
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_user_scram_credentials import ScramCredentialDeletion, ScramCredentialUpsertion

RELOAD_AFTER_EXCEPTION = Part.QUORUM

Change: TypeAlias = ScramCredentialDeletion | ScramCredentialUpsertion

MAX_SALT_BYTES: Final = 1024
"""A broker sends the salt to clients that have not logged in yet."""

_SSL: Final = 1
_WITH_SASL: Final = (2, 3)
"""The numbers of SASL_PLAINTEXT and SASL_SSL."""

LOCKED_OUT: Final = Refusal(
    ErrorCode.POLICY_VIOLATION,
    "A cluster with a user refuses anonymous clients, and this cluster has no listener for logins. "
    "Start it with a SASL listener, or set allow.anonymous.listeners.",
)


def user_record(image: Image, config: BrokerConfig, changes: Sequence[Change]) -> MetadataRecord | Refusal:
    """Return the record for the changes of one user. A request may have only one change for each user."""
    change = changes[0]
    mechanism = scram.BY_NUMBER.get(change.mechanism)
    if not change.name:
        return Refusal(ErrorCode.UNACCEPTABLE_CREDENTIAL, "The name of the user is empty.")
    if mechanism is None:
        return Refusal(ErrorCode.UNSUPPORTED_SASL_MECHANISM, f"Choose {' or '.join(scram.BY_NAME)}.")
    if len(changes) > 1:
        return Refusal(ErrorCode.DUPLICATE_RESOURCE, "A request can change a user only once.")
    if isinstance(change, ScramCredentialDeletion):
        if change.mechanism not in image.users.get(change.name, ()):
            return Refusal(ErrorCode.RESOURCE_NOT_FOUND, "The user has no credential for this mechanism.")
        return RemoveUserScramCredentialRecord(change.name, change.mechanism)
    if change.iterations not in scram.ITERATIONS:
        text = f"The number of iterations must be from {scram.ITERATIONS[0]} to {scram.ITERATIONS[-1]}."
        return Refusal(ErrorCode.UNACCEPTABLE_CREDENTIAL, text)
    if not change.salted_password or len(change.salt) > MAX_SALT_BYTES:
        return Refusal(ErrorCode.UNACCEPTABLE_CREDENTIAL, "The salted password is empty, or the salt is too long.")
    if not image.users and not _stays_reachable(image, config):
        return LOCKED_OUT
    return mechanism.credential(change.name, bytes(change.salted_password), bytes(change.salt), change.iterations)


def refuse_opening(image: Image, config: BrokerConfig, records: Sequence[MetadataRecord]) -> Refusal | None:
    """Return the refusal if these records of one request delete all users, and that would open a listener."""
    removals = [record for record in records if isinstance(record, RemoveUserScramCredentialRecord)]
    if not image.users or len(removals) < len(records):
        return None
    removed = {(record.name, record.mechanism) for record in removals}
    if any((name, mechanism) not in removed for name, mechanisms in image.users.items() for mechanism in mechanisms):
        return None
    for broker in image.brokers.values():
        for endpoint in broker.endpoints:
            name = endpoint.name
            if name == CONTROLLERS or endpoint.security_protocol in _WITH_SASL or config.allows_anonymous(name):
                continue
            if endpoint.security_protocol == _SSL and config.security_of(name)["ssl.client.auth"] == "required":
                continue
            return Refusal(
                ErrorCode.POLICY_VIOLATION,
                f"Without a user, the listener {name} would accept anonymous clients. "
                "Add another user first, or name the listener in allow.anonymous.listeners.",
            )
    return None


def first_user(image: Image, config: BrokerConfig, chance: Chance) -> list[MetadataRecord]:
    """Return the credentials of `first.user.name`, if the cluster has no user."""
    name, password = config.get_str("first.user.name"), config.get_str("first.user.password")
    if image.users or not name or not password:
        return []
    return [mechanism.from_password(name, password, chance.uuid()) for mechanism in scram.BY_NAME.values()]


def _stays_reachable(image: Image, config: BrokerConfig) -> bool:
    """Whether a listener can accept clients when the cluster has a user."""
    endpoints = (end for broker in image.brokers.values() for end in broker.endpoints if end.name != CONTROLLERS)
    return any(end.security_protocol in _WITH_SASL or config.allows_anonymous(end.name) for end in endpoints)
