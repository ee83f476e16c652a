"""Creates, lists and deletes the ACLs of a cluster. A refusal raises `Failed`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from tautolog.client.admin import configs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, FIRST, ask_any, connect
from tautolog.client.outcomes import Outcomes
from tautolog.client.protocol import Api
from tautolog.core.metadata.acls import (
    ANY,
    WILDCARD,
    Acl,
    Filter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from tautolog.protocol.messages.describe_acls import DescribeAclsRequest

DESCRIBE_ACLS: Final = Api(api_keys.DESCRIBE_ACLS, 1, 3)
CREATE_ACLS: Final = Api(api_keys.CREATE_ACLS, 1, 3)
DELETE_ACLS: Final = Api(api_keys.DELETE_ACLS, 1, 3)
COLUMNS: Final = "principal", "permission", "operation", "resource", "pattern", "name", "host"
OPEN_TO_ALL: Final = "allow.everyone.if.no.acl.found"


class NoAuthorizer(Failed):
    """The cluster has no ACLs, and allows everything."""


def rows(found: Iterable[Acl]) -> list[tuple[str, ...]]:
    """Return the `COLUMNS` of each ACL in Kafka's words, sorted."""
    return sorted(
        (
            one.principal,
            Permission(one.permission_type).title,
            Operation(one.operation).title,
            ResourceType(one.resource_type).title,
            PatternType(one.pattern_type).title,
            one.resource_name,
            one.host,
        )
        for one in set(found)
    )


def create(cluster: Cluster, acls: Sequence[Acl]) -> Outcomes[Acl]:
    """Add these ACLs."""
    outcomes = Outcomes(cluster, acls, lambda acl: f"the ACL {' '.join(rows([acl])[0])}")
    request = CreateAclsRequest([AclCreation(*acl) for acl in acls])
    with connect(cluster, CHANGE_MS) as link, outcomes.sending(acls):
        for acl, result in zip(acls, link.ask(FIRST, CREATE_ACLS, request).results, strict=False):
            outcomes.respond(acl, result.error_code, result.error_message)
    return outcomes


def matching(cluster: Cluster, filters: Sequence[Filter]) -> list[Acl]:
    """Return the ACLs that match one of the filters. All are read, because a request has only one filter."""
    answer = ask_any(cluster, DESCRIBE_ACLS, DescribeAclsRequest(ANY, None, ANY, None, None, ANY, ANY))
    if answer.error_code == ErrorCode.SECURITY_DISABLED:
        raise NoAuthorizer(cluster.refusal("the list of ACLs", answer.error_code, answer.error_message))
    cluster.check("the list of ACLs", answer)
    acls = [_read(resource, entry) for resource in answer.resources for entry in resource.acls]
    return [one for one in acls if any(wanted.matches(one) for wanted in filters)]


def delete(cluster: Cluster, filters: Sequence[Filter]) -> tuple[list[Acl], Outcomes[Filter]]:
    """Delete the ACLs that match one of the filters. Return the deleted ones, and the outcome of each filter."""
    outcomes = Outcomes(cluster, filters, _deletion)
    request = DeleteAclsRequest([DeleteAclsFilter(*wanted) for wanted in filters])
    deleted: list[Acl] = []
    with connect(cluster, CHANGE_MS) as link, outcomes.sending(filters):
        for wanted, result in zip(filters, link.ask(FIRST, DELETE_ACLS, request).filter_results, strict=False):
            deleted += (_read(entry, entry) for entry in result.matching_acls if not entry.error_code)
            worst = next((entry for entry in result.matching_acls if entry.error_code), result)
            outcomes.respond(wanted, worst.error_code, worst.error_message)
    return deleted, outcomes


def granted_to(user: str) -> Filter:
    """Return the filter for the ACLs that allow this user something by its name."""
    return Filter(ANY, None, ANY, f"User:{user}", None, ANY, Permission.ALLOW)


def revoke(cluster: Cluster, user: str) -> list[Acl]:
    """Delete the ACLs that allow a user something, and return them.

    With `OPEN_TO_ALL`, the deletion of a resource's last ACL would open it to everybody. So such a resource first gets
    an ACL for `Deleted:USER`, which no client can be.
    """
    granted = granted_to(user)
    existing = matching(cluster, [Filter()])
    protected = {acl[:3] for acl in existing if not granted.matches(acl)}
    last = [acl for acl in existing if acl[:3] not in protected]
    if last and _may_be_open_to_all(cluster):
        nobody = f"Deleted:{user}"
        placeholders = {Acl(*acl[:3], nobody, WILDCARD, Operation.ALL, Permission.DENY) for acl in last}
        create(cluster, sorted(placeholders)).check()
        cluster.warn(f"added deny ACLs for {nobody}, because {OPEN_TO_ALL} may open a resource that has no ACL")
    deleted, outcomes = delete(cluster, [granted])
    outcomes.check()
    return deleted


def _may_be_open_to_all(cluster: Cluster) -> bool:
    """Apache Kafka lists the config only if it is set, and hides its value."""
    try:
        with connect(cluster) as link:
            described = [configs.of_broker(link, broker.node_id, [OPEN_TO_ALL]) for broker in link.metadata([]).brokers]
    except Failed:  # an administrator of users need not have the permission to read configs
        return True
    return any(config.value != "false" for of_broker in described for config in of_broker.values())


def _deletion(wanted: Filter) -> str:
    text = "the deletion of ACLs"
    if wanted.operation != ANY:
        text += f" for {Operation(wanted.operation).title}"
    if wanted.resource_type != ANY:
        text += f" on {ResourceType(wanted.resource_type).title} {wanted.resource_name}"
    return text


def _read(resource: Any, entry: Any) -> Acl:
    return Acl._make(getattr(resource if number < 3 else entry, name) for number, name in enumerate(Acl._fields))
