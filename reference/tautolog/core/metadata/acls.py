"""Access control lists (ACLs), and the operations that they permit. The rules are those of Kafka's StandardAuthorizer.

An ACL allows or denies one operation, for a principal on a host, on the resources with a name or a prefix. A denial wins over an
allowance. Some allowed operations include another one, for example Read includes Describe. A denied operation includes no other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping
from enum import IntEnum
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from tautolog.core.metadata.subjects import comparable, has_kafka_spelling

WILDCARD: Final = "*"
ALL_USERS: Final = "User:*"
CLUSTER_NAME: Final = "kafka-cluster"
"""The name of the only resource of the type Cluster."""
ANY: Final = 1
"""In a filter, this number matches all resource types, pattern types, operations or permissions."""
MATCH: Final = 2
"""In a filter, this pattern type selects all ACLs that apply to the resource with this name."""

_MOST_CACHED: Final = 20_000
_LONGEST_CACHED: Final = 255


class _Code(IntEnum):
    """A number of Kafka's protocol."""

    @property
    def title(self) -> str:
        """The name in Kafka's documentation, such as `DescribeConfigs`."""
        return self.name.title().replace("_", "")


class ResourceType(_Code):
    """The kinds of resources."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(_Code):
    """Whether an ACL has a whole name or a prefix."""

    LITERAL = 3
    PREFIXED = 4


class Operation(_Code):
    """The operations on resources."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


class Permission(_Code):
    """The effect of an ACL."""

    DENY = 2
    ALLOW = 3


EVERYTHING: Final = sum(1 << operation for operation in Operation)
"""A set of operations has one bit for each, as in the protocol (KIP-430). This is the set of all."""

_INCLUDES: Final[dict[int, int]] = {
    Operation.READ: 1 << Operation.DESCRIBE,
    Operation.WRITE: 1 << Operation.DESCRIBE,
    Operation.DELETE: 1 << Operation.DESCRIBE,
    Operation.ALTER: 1 << Operation.DESCRIBE,
    Operation.ALTER_CONFIGS: 1 << Operation.DESCRIBE_CONFIGS,
}


class Acl(NamedTuple):
    """One ACL. The fields have the same order in all messages and records. `host` is an address, a network or `*`."""

    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int

    def covers(self, name: str) -> bool:
        """Whether this ACL applies to the resource with this name."""
        if self.pattern_type == PatternType.PREFIXED:
            return name.startswith(self.resource_name)
        return self.resource_name in {name, WILDCARD}

    def covers_host(self, host: str) -> bool:
        """Whether this ACL applies to a client with this address."""
        return self.host == WILDCARD or self._has(normal_address(host))

    def _has(self, address: str) -> bool:
        try:
            return ip_address(address) in ip_network(normal_address(self.host), strict=False)
        except ValueError:
            return address == self.host


class Filter(NamedTuple):
    """Selects ACLs. None and `ANY` match all values."""

    resource_type: int = ANY
    resource_name: str | None = None
    pattern_type: int = ANY
    principal: str | None = None
    host: str | None = None
    operation: int = ANY
    permission_type: int = ANY

    def matches(self, acl: Acl) -> bool:
        """Whether this filter selects the ACL."""
        if self.resource_name is not None:
            covered = (
                acl.covers(self.resource_name)
                if self.pattern_type == MATCH
                else acl.resource_name == self.resource_name
            )
            if not covered:
                return False
        return (
            self.resource_type in {ANY, acl.resource_type}
            and self.pattern_type in {ANY, MATCH, acl.pattern_type}
            and self.principal in {None, acl.principal}
            and self.host in {None, acl.host}
            and self.operation in {ANY, acl.operation}
            and self.permission_type in {ANY, acl.permission_type}
        )


def _keys(acl: Acl) -> tuple[Hashable, ...]:
    """The keys of an ACL in the index: its pattern, its pattern with its principal, and its principal."""
    keys = acl[:3], acl[:4], acl.principal
    if acl.permission_type == Permission.DENY and has_kafka_spelling(acl.principal):
        return *keys, (*acl[:3], comparable(acl.principal))
    return keys


class Acls:
    """All ACLs of the cluster. The time for a decision does not depend on the ACLs for other resources or other principals."""

    def __init__(self) -> None:
        self.by_id: dict[bytes, Acl] = {}
        self._all: dict[Acl, bytes] = {}
        self._index: dict[Hashable, dict[Acl, bytes]] = {}
        self._lengths: Counter[int] = Counter()
        """The lengths of the prefixes in ACLs. Only prefixes of these lengths need a lookup."""
        self._cache: dict[tuple[str, str, int, str], int | None] = {}

    def __contains__(self, acl: Acl) -> bool:
        return acl in self._all

    def copy(self) -> Acls:
        """Return the same ACLs. Later changes of one object do not change the other."""
        other = Acls()
        other.by_id, other._all, other._lengths = self.by_id.copy(), self._all.copy(), self._lengths.copy()
        other._index = self._index.copy()
        for key, acls in self._index.items():
            other._index[key] = acls.copy()
        return other

    def add(self, acl_id: bytes, acl: Acl) -> None:
        """Add an ACL that does not exist yet."""
        self.by_id[acl_id] = acl
        self._all[acl] = acl_id
        for key in _keys(acl):
            self._index.setdefault(key, {})[acl] = acl_id
        self._changed(acl, 1)

    def remove(self, acl_id: bytes) -> None:
        acl = self.by_id.pop(acl_id)
        del self._all[acl]
        for key in _keys(acl):
            del self._index[key][acl]
            if not self._index[key]:
                del self._index[key]
        self._changed(acl, -1)

    def _changed(self, acl: Acl, step: int) -> None:
        self._cache.clear()
        if acl.pattern_type == PatternType.PREFIXED:
            length = len(acl.resource_name)
            self._lengths[length] += step
            if not self._lengths[length]:
                del self._lengths[length]

    def candidates(self, wanted: Filter) -> Mapping[Acl, bytes]:
        """Return the ACLs that `select` has to compare with a filter, and their ids."""
        if wanted.resource_type != ANY and wanted.resource_name is not None and wanted.pattern_type not in {ANY, MATCH}:
            return self._index.get(wanted[:3] if wanted.principal is None else wanted[:4], {})
        return self._all if wanted.principal is None else self._index.get(wanted.principal, {})

    def select(self, wanted: Filter) -> dict[bytes, Acl]:
        """Return the ACLs that match a filter, by id."""
        return {acl_id: acl for acl, acl_id in self.candidates(wanted).items() if wanted.matches(acl)}

    def permitted(self, principal: str, host: str, kind: int, name: str) -> int | None:
        """Return the set of operations that a client may do on a resource. None means that the resource has no ACL for any client."""
        key = principal, host, kind, name
        if key not in self._cache:
            if len(name) > _LONGEST_CACHED:
                return self._decide(*key)
            if len(self._cache) >= _MOST_CACHED:
                self._cache.clear()
            self._cache[key] = self._decide(*key)
        return self._cache[key]

    def _decide(self, principal: str, host: str, kind: int, name: str) -> int | None:
        patterns = [(kind, name, PatternType.LITERAL), (kind, WILDCARD, PatternType.LITERAL)]
        patterns += ((kind, name[:length], PatternType.PREFIXED) for length in self._lengths if length <= len(name))
        used = [pattern for pattern in patterns if pattern in self._index]
        users = principal, comparable(principal), ALL_USERS
        found = [acl for pattern in used for user in users for acl in self._index.get((*pattern, user), ())]
        allowed = denied = 0
        for acl in found:
            if acl.covers_host(host):
                operations = EVERYTHING if acl.operation == Operation.ALL else 1 << acl.operation
                if acl.permission_type == Permission.ALLOW:
                    allowed |= operations | _INCLUDES.get(acl.operation, 0)
                else:
                    denied |= operations
        return allowed & ~denied if used else None


def normal_address(host: str) -> str:
    """Return the same text for all notations of an IP address.

    >>> normal_address("/0:0:0:0:0:0:0:1"), normal_address("::ffff:10.0.0.7")
    ('::1', '10.0.0.7')
    """
    host = host.removeprefix("/")
    try:
        address = ip_address(host)
    except ValueError:
        return host
    return str(getattr(address, "ipv4_mapped", None) or address)
