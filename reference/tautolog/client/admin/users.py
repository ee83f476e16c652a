"""Adds, lists and deletes the SCRAM users of a cluster. A password never leaves this process, only its salted hash."""

from __future__ import annotations

import hashlib
import secrets
import shlex
from collections.abc import Collection
from typing import Any, Final

from tautolog.client.admin import acls, configs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, FIRST, Link, connect
from tautolog.client.outcomes import Outcomes
from tautolog.client.protocol import Api
from tautolog.core.metadata import releases
from tautolog.core.metadata.acls import WILDCARD, Acl
from tautolog.protocol import scram
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest

DESCRIBE_USERS: Final = Api(api_keys.DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0)
ALTER_USERS: Final = Api(api_keys.ALTER_USER_SCRAM_CREDENTIALS, 0, 0)


def by_name(link: Link) -> dict[str, dict[str, int]]:
    """Return the iterations of each mechanism of each user."""
    answer = link.ask(
        FIRST, DESCRIBE_USERS, DescribeUserScramCredentialsRequest([])
    )  # Kafka does not answer a refused None
    link.cluster.check("the list of users", answer)
    names = {mechanism.number: name for name, mechanism in scram.BY_NAME.items()}
    return {
        found.user: {names[one.mechanism]: one.iterations for one in found.credential_infos if one.mechanism in names}
        for found in answer.results
    }


def set_password(
    link: Link, name: str, password: bytes, wanted: Collection[str], iterations: int, *, disconnect: bool = False
) -> bool:
    """Give a user this password, for the `wanted` mechanisms and no others. Return whether the user existed.

    With `disconnect`, the brokers close its connections, if they are not `keeping_connections`.
    """
    before = by_name(link).get(name, {})
    outcomes = Outcomes(link.cluster, wanted, lambda mechanism: f"the {mechanism} password of user {name}")
    for mechanism in wanted:
        _change(link, outcomes, mechanism, upsertions=[_upsertion(name, password, mechanism, iterations)])
    outcomes.check(lambda done: f"the new password works for {', '.join(done)}")  # before the old one is removed
    _remove(link, name, [one for one in before if one not in wanted])
    if disconnect and before:
        # This comes last, because the old password must work no more, and this link may be one of those connections.
        mechanism = min(wanted)
        upsertion = _upsertion(name, password, mechanism, iterations, scram.DISCONNECTING_SALT)
        outcomes = Outcomes(
            link.cluster, [mechanism], lambda _: f"the disconnect of user {name}, who has the new password"
        )
        _change(link, outcomes, mechanism, upsertions=[upsertion])
        outcomes.check()
    return bool(before)


def _upsertion(
    name: str, password: bytes, mechanism: str, iterations: int, salt_prefix: bytes = b""
) -> ScramCredentialUpsertion:
    number, digest = scram.BY_NAME[mechanism]
    salt = salt_prefix + secrets.token_bytes(32)
    salted = hashlib.pbkdf2_hmac(digest, password, salt, iterations)
    return ScramCredentialUpsertion(name, number, iterations, salt, salted)


def keeping_connections(cluster: Cluster) -> list[int]:
    """Return the brokers that never end the connections of a replaced password: Apache Kafka, and Tautolog up to 0.14.

    Those name no release. A broker that does not respond is not among them, because it may only be restarting.
    """
    with connect(cluster) as link:

        def names_no_release(node_id: int) -> bool:
            resource = DescribeConfigsResource(configs.BROKER, str(node_id), [releases.FEATURE])
            response = link.maybe(node_id, configs.DESCRIBE_CONFIGS, DescribeConfigsRequest([resource]))
            return response is not None and not any(result.configs for result in response.results)

        brokers = [broker.node_id for broker in link.metadata([]).brokers]
        return sorted(node_id for node_id, keeps in link.each(brokers, names_no_release).items() if keeps)


def delete(link: Link, name: str) -> None:
    """Delete a user with all its mechanisms."""
    users = by_name(link)
    mechanisms = list(users.get(name, ()))
    if not mechanisms:
        raise Failed(f"user {name} does not exist on {link.cluster}")
    if len(users) == 1 and len(mechanisms) > 1:
        # Tautolog may refuse to delete its last user, who must then keep all passwords. It says so for a request with
        # all of them. Otherwise it responds as Kafka does: a request can change a user only once.
        deletions = [ScramCredentialDeletion(name, scram.BY_NAME[mechanism].number) for mechanism in mechanisms]
        response = link.ask(FIRST, ALTER_USERS, AlterUserScramCredentialsRequest(deletions, []))
        if all(result.error_code != ErrorCode.DUPLICATE_RESOURCE for result in response.results):
            link.cluster.check(f"the deletion of user {name}", response.results[0])
            return
    _remove(link, name, mechanisms)


def inherited_acls(cluster: Cluster, name: str) -> list[Acl]:
    """Return the allow ACLs of a name, as far as they can be read. Other tools leave them when they delete a user."""
    try:
        return acls.matching(cluster, [acls.granted_to(name)])
    except Failed:
        return []


def delete_with_acls(cluster: Cluster, name: str) -> list[Acl]:
    """Delete a user and its allow ACLs, so that a later user with this name inherits no permission. Return the ACLs.

    The user comes first, so a refusal leaves its permissions.
    """
    try:
        granted = [] if name == WILDCARD else acls.matching(cluster, [acls.granted_to(name)])
    except acls.NoAuthorizer:
        granted = []
    if granted and cluster.security is not None and cluster.security.user == name:
        raise Failed(
            f"user {name} could not delete its ACLs after itself: run this as another user, or add --keep-acls"
        )
    with connect(cluster, CHANGE_MS) as link:
        delete(link, name)
    try:
        return acls.revoke(cluster, name) if granted else []
    except Failed as error:
        advice = cluster.advise(f"run: tautolog acl delete {shlex.quote(f'User:{name}')}")
        raise Failed(f"user {name} is deleted, but may still have ACLs: {error.message}; {advice}") from None


def _remove(link: Link, name: str, mechanisms: list[str]) -> None:
    outcomes = Outcomes(link.cluster, mechanisms, lambda mechanism: f"the {mechanism} password of user {name}")
    for mechanism in mechanisms:
        _change(link, outcomes, mechanism, deletions=[ScramCredentialDeletion(name, scram.BY_NAME[mechanism].number)])
    outcomes.check(lambda done: f"the password for {', '.join(done)} was removed")


def _change(link: Link, outcomes: Outcomes[str], mechanism: str, **change: Any) -> None:
    """Send one change, because Kafka refuses two changes of a user in one request.

    All changes use the first connection. After a change of the own password, a new one would be refused.
    """
    with outcomes.sending([mechanism]):
        for result in link.ask(FIRST, ALTER_USERS, AlterUserScramCredentialsRequest(**change)).results:
            outcomes.respond(mechanism, result.error_code, result.error_message)
