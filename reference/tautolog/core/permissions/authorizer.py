"""Decides whether a client may do an operation on a resource, as Kafka's StandardAuthorizer does (KIP-801).

1. A principal in `super.users` may do everything.
2. Other principals may do nothing until this node has loaded the metadata.
3. If the resource has ACLs, they decide (`tautolog.core.metadata.acls`).
4. Otherwise `allow.everyone.if.no.acl.found` decides.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.acls import (
    ALL_USERS,
    CLUSTER_NAME,
    EVERYTHING,
    Filter,
    Operation,
    PatternType,
    ResourceType,
)
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.node import ITSELF, Peer

_UNUSED: Final = "\0"
"""No topic has this character. So a prefix with it stands for the topics that have no more specific ACL."""


class Authorizer:
    """The permissions according to the committed metadata of this node."""

    def __init__(self, metadata: Metadata, config: BrokerConfig) -> None:
        self._metadata = metadata
        self._super_users = {name.strip() for name in config.get_str("super.users").split(";")} - {""}
        self._default = EVERYTHING if config.get_bool("allow.everyone.if.no.acl.found") else 0

    def is_super_user(self, peer: Peer) -> bool:
        """Whether this peer may do everything."""
        return peer.principal in self._super_users or peer is ITSELF

    def operations(self, peer: Peer, kind: ResourceType, name: str) -> int:
        """Return the set of permitted operations, with one bit for each."""
        if self.is_super_user(peer):
            return EVERYTHING
        if not self._metadata.loaded:
            return 0
        permitted = self._metadata.image.acls.permitted(peer.principal, peer.host, kind, name)
        return self._default if permitted is None else permitted

    def allows(self, peer: Peer, operation: Operation, kind: ResourceType, name: str) -> bool:
        """Whether this operation is permitted."""
        return bool(self.operations(peer, kind, name) >> operation & 1)

    def allows_node(self, peer: Peer) -> bool:
        """Whether this peer may act as a node."""
        return self.allows(peer, Operation.CLUSTER_ACTION, ResourceType.CLUSTER, CLUSTER_NAME)

    def allows_some_topic(self, peer: Peer, operation: Operation) -> bool:
        """Whether this operation, which no other one includes, is permitted on some topic. It need not exist (KIP-679)."""
        allows = partial(self.allows, peer, operation, ResourceType.TOPIC)
        acls = self._metadata.image.acls
        return allows(_UNUSED) or any(
            allows(acl.resource_name + _UNUSED if acl.pattern_type == PatternType.PREFIXED else acl.resource_name)
            for principal in (peer.principal, ALL_USERS)
            for acl in acls.candidates(Filter(principal=principal))
            if acl.resource_type == ResourceType.TOPIC and acl.operation in {operation, Operation.ALL}
        )
