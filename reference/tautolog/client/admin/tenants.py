"""Adds, lists and deletes tenants: users that own a prefix of the names of topics, groups and transactional ids.

A cluster stores no tenants. A tenant is a user with one ACL for each of the three types, which allows all operations on its prefix. So
other tools can show and change it, and a call that was interrupted can be repeated.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from tautolog.client.admin import acls, configs, quotas, users
from tautolog.client.admin.acls import OPEN_TO_ALL
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import CHANGE_MS, connect
from tautolog.common.text import count
from tautolog.core.metadata import names
from tautolog.core.metadata.acls import (
    ALL_USERS,
    ANY,
    WILDCARD,
    Acl,
    Filter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from tautolog.protocol import scram

QUOTAS: Final = {
    "producer_byte_rate": 10 << 20,
    "consumer_byte_rate": 20 << 20,
    "request_percentage": 50,
    "controller_mutation_rate": 10,
}
"""The quotas of a new tenant, unless the caller chooses others."""
_OWNED: Final = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID


class Tenant(NamedTuple):
    """A tenant, with the quotas of its user and the topics that have its prefix."""

    name: str
    prefix: str
    quotas: dict[str, float]
    topics: list[str]


def listed(cluster: Cluster) -> list[Tenant]:
    """Return the tenants, ordered by name."""
    owners = _owners(_allowing(cluster))
    limits, topics = quotas.describe(cluster), _topics(cluster)
    return [
        Tenant(name, prefix, _own(limits, name), [topic for topic in topics if topic.startswith(prefix)])
        for name, prefix in owners
    ]


def add(
    cluster: Cluster, name: str, prefix: str | None, wanted: Mapping[str, float], password: bytes | None
) -> tuple[Tenant, bool]:
    """Add a tenant, or change the quotas and the password of one. Return it, and whether it existed.

    The default prefix is the name with a dot. The password comes last, so that the user never works without its quotas.
    """
    allowing = _allowing(cluster)
    owners = _owners(allowing)
    before = [owned for owner, owned in owners if owner == name]
    prefix = prefix if prefix is not None else next(iter(before), f"{name}.")
    _check_names(name, prefix, owners)
    _check_brokers(cluster)
    if password is not None and not before:
        with connect(cluster, CHANGE_MS) as link:
            if name in users.by_name(link):
                raise Failed(f"user {name} already exists and is not a tenant: add --no-password to keep its password")
    limits = ({} if before else QUOTAS) | _own(quotas.describe(cluster), name) | dict(wanted)
    if limits:
        quotas.change(cluster, {"user": name}, [(key, float(value), False) for key, value in limits.items()])
    own = _acls(name, prefix)
    acls.create(cluster, own).check()
    if password is not None:
        with connect(cluster, CHANGE_MS) as link:
            users.set_password(link, name, password, scram.BY_NAME, scram.ITERATIONS[0])
    if more := sum(one.principal in {f"User:{name}", ALL_USERS} and one not in own for one in allowing):
        cluster.warn(f"tenant {name} also has the permissions of {count(more, 'other ACL')}; see tautolog acl list")
    topics = [topic for topic in _topics(cluster) if topic.startswith(prefix)]
    if topics and not before:
        cluster.warn(f"tenant {name} now owns {count(len(topics), 'existing topic')}, such as {topics[0]}")
    return Tenant(name, prefix, dict(sorted(limits.items())), topics), bool(before)


def delete(cluster: Cluster, name: str, *, dry_run: bool = False) -> Tenant:
    """Delete the user of a tenant, its quotas and all ACLs that allow it something. Its topics and groups stay.

    The ACLs come last, because a second call finds the tenant by them.
    """
    tenant = next((one for one in listed(cluster) if one.name == name), None)
    if tenant is None:
        raise Failed(f"tenant {name} does not exist on {cluster}")
    if dry_run:
        return tenant
    with connect(cluster, CHANGE_MS) as link:
        if name in users.by_name(link):
            users.delete(link, name)
    if tenant.quotas:
        quotas.change(cluster, {"user": name}, [(key, 0.0, True) for key in tenant.quotas])
    acls.revoke(cluster, name)
    return tenant


def permissions(cluster: Cluster, name: str) -> list[Acl]:
    """Return the ACLs that `delete` deletes."""
    return acls.matching(cluster, [acls.granted_to(name)])


def _acls(name: str, prefix: str) -> list[Acl]:
    return [
        Acl(kind, prefix, PatternType.PREFIXED, f"User:{name}", WILDCARD, Operation.ALL, Permission.ALLOW)
        for kind in _OWNED
    ]


def _allowing(cluster: Cluster) -> list[Acl]:
    return acls.matching(cluster, [Filter(ANY, None, ANY, None, None, ANY, Permission.ALLOW)])


def _owners(allowing: Sequence[Acl]) -> list[tuple[str, str]]:
    """The name and the prefix of each tenant."""
    present = set(allowing)
    pairs = {(one.principal.removeprefix("User:"), one.resource_name) for one in present}
    return sorted(pair for pair in pairs if pair[0] != WILDCARD and present.issuperset(_acls(*pair)))


def _own(limits: Sequence[tuple[dict[str, str], str, float]], name: str) -> dict[str, float]:
    return dict(sorted((key, value) for owner, key, value in limits if owner == {"user": name}))


def _topics(cluster: Cluster) -> list[str]:
    with connect(cluster) as link:
        return sorted(topic.name for topic in link.metadata().topics if topic.name)


def _check_names(name: str, prefix: str, owners: Sequence[tuple[str, str]]) -> None:
    if not name or not name.isprintable() or name in {WILDCARD, "ANONYMOUS"}:
        raise InvalidInput(
            f"{name!r} is not a valid tenant name: use printable characters, and neither * nor ANONYMOUS"
        )
    if not prefix or names.problem(f"{prefix}a") or prefix.startswith("_"):  # internal topics begin with it
        allowed = "letters, digits, '.', '_' and '-', but no '_' at the beginning"
        raise InvalidInput(f"{prefix!r} is not a valid topic prefix: choose a --prefix of {allowed}")
    for owner, owned in owners:
        if owner == name and owned != prefix and (name, prefix) not in owners:
            raise Failed(f"tenant {name} has the prefix {owned}: delete the tenant before you give it another one")
        # Kafka refuses a topic whose name differs from another only in '.' and '_', and its answer names the other one.
        ours, theirs = names.collision_key(prefix), names.collision_key(owned)
        if owner != name and (ours.startswith(theirs) or theirs.startswith(ours)):
            raise Failed(f"the prefix {prefix} overlaps with {owned} of tenant {owner}: choose another --prefix")


def _check_brokers(cluster: Cluster) -> None:
    """Refuse a cluster in which the ACLs would not limit a tenant."""
    with connect(cluster) as link:
        for node_id in sorted(broker.node_id for broker in link.metadata([]).brokers):
            found = configs.of_broker(link, node_id, [OPEN_TO_ALL]).get(OPEN_TO_ALL)
            if found is not None and found.value is None:  # Apache Kafka hides the value
                cluster.warn(f"broker {node_id} sets {OPEN_TO_ALL}: tenants are isolated only if it is false")
            elif found is not None and found.value == "true":
                raise Failed(
                    f"broker {node_id} has {OPEN_TO_ALL}=true, so a tenant could also use names outside its prefix: "
                    "give the other users the ACLs that they need, then set it to false"
                )
