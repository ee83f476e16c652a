"""Creates, lists and deletes the ACLs of a cluster. A refusal raises `Failed`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import ask_any
from tautolog.client.protocol import Api
from tautolog.core.metadata.acls import (
    ANY,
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


def create(cluster: Cluster, acls: Iterable[Acl]) -> None:
    """Add these ACLs."""
    answer = ask_any(cluster, CREATE_ACLS, CreateAclsRequest([AclCreation(*one) for one in acls]))
    cluster.check("the ACLs", *answer.results)


def matching(cluster: Cluster, filters: Sequence[Filter]) -> list[Acl]:
    """Return the ACLs that match one of the filters. All are read, because a request has only one filter."""
    answer = ask_any(cluster, DESCRIBE_ACLS, DescribeAclsRequest(ANY, None, ANY, None, None, ANY, ANY))
    if answer.error_code == ErrorCode.SECURITY_DISABLED:
        raise NoAuthorizer(cluster.refusal("the list of ACLs", answer.error_code, answer.error_message))
    cluster.check("the list of ACLs", answer)
    acls = [_read(resource, entry) for resource in answer.resources for entry in resource.acls]
    return [one for one in acls if any(wanted.matches(one) for wanted in filters)]


def delete(cluster: Cluster, filters: Iterable[Filter]) -> list[Acl]:
    """Delete the ACLs that match one of the filters, and return them."""
    request = DeleteAclsRequest([DeleteAclsFilter(*one) for one in filters])
    results = ask_any(cluster, DELETE_ACLS, request).filter_results
    deleted = [one for result in results for one in result.matching_acls]
    cluster.check("the deletion of ACLs", *results, *deleted)
    return [_read(one, one) for one in deleted]


def _read(resource: Any, entry: Any) -> Acl:
    return Acl._make(getattr(resource if number < 3 else entry, name) for number, name in enumerate(Acl._fields))
