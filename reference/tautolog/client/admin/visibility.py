"""Finds out whether the user may describe all topics, or all transactional ids. A list leaves the others out without a word.

A client cannot ask for its permissions, and often does not know its principal. But a broker checks the permission for a name before it
looks whether the name exists. So this module asks for a name that nobody uses, and for one name of each pattern in the ACLs.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import Final

from tautolog.client.admin.acls import DESCRIBE_ACLS
from tautolog.client.link import Link, Unsupported
from tautolog.client.protocol import METADATA, Api
from tautolog.client.reading.partitions import AT_ONCE
from tautolog.core.metadata.acls import ANY, WILDCARD, PatternType, ResourceType
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.describe_acls import DescribeAclsRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

DESCRIBE_TRANSACTIONS: Final = Api(api_keys.DESCRIBE_TRANSACTIONS, 0, 0)
_NOUNS: Final = {ResourceType.TOPIC: "topics", ResourceType.TRANSACTIONAL_ID: "transactional ids"}


def hidden(link: Link, kind: ResourceType, *, by_acls: bool = True) -> str | None:
    """Return a sentence that says what the user may not describe, or None.

    Without `by_acls`, or without Describe on the cluster, this misses names that an ACL takes out of a general permission.
    """
    unused = f"tautolog-probe-{secrets.token_hex(8)}"
    names = {unused: f"all {_NOUNS[kind]}"}
    for name, pattern in _patterns(link, kind) if by_acls else ():
        if pattern == PatternType.PREFIXED:
            names[name + unused] = f"the {_NOUNS[kind]} that begin with {name}"
        elif name != WILDCARD:
            names[name] = f"the {_NOUNS[kind].removesuffix('s')} {name}"
    asked = list(names)
    for first in range(0, len(asked), AT_ONCE):
        refused = _refused(link, kind, asked[first : first + AT_ONCE])
        if (what := next((what for name, what in names.items() if name in refused), None)) is not None:
            return f"this user is not authorized to describe {what}"
    return None


def _patterns(link: Link, kind: ResourceType) -> list[tuple[str, int]]:
    try:
        answer = link.ask(
            link.to_controller(), DESCRIBE_ACLS, DescribeAclsRequest(kind, None, ANY, None, None, ANY, ANY)
        )
    except Unsupported:
        return []
    return [(one.resource_name, one.pattern_type) for one in answer.resources]


def _refused(link: Link, kind: ResourceType, names: Sequence[str]) -> set[str]:
    if kind is ResourceType.TOPIC:
        body = MetadataRequest([MetadataRequestTopic(name=name) for name in names], allow_auto_topic_creation=False)
        topics = link.ask(link.to_controller(), METADATA, body).topics
        return {one.name for one in topics if one.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    states = link.ask(link.to_controller(), DESCRIBE_TRANSACTIONS, DescribeTransactionsRequest(list(names)))
    code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    return {one.transactional_id for one in states.transaction_states if one.error_code == code}
