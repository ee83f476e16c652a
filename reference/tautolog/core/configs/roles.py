"""Which role of a node uses each broker config, if brokers and controllers are separate nodes.

A value in the file of the other role changes nothing. That is no error, because one file may serve all nodes, so a node
only names such configs at its start. `role_of` has no default: a new config must be sorted into one of the lists.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from fnmatch import fnmatchcase
from typing import Final

from tautolog.core.configs.definitions import base_name


class Role(Enum):
    """The values of `process.roles`."""

    BROKER = "broker"
    CONTROLLER = "controller"
    BOTH = "both"


TOPIC_DEFAULTS: Final = "num.partitions", "default.replication.factor"
"""A broker uses its own values for the topics that it creates automatically. CreateTopics gets the controller's."""

_PATTERNS: Final[Mapping[Role, str]] = {
    Role.CONTROLLER: """
        auto.leader.rebalance.enable leader.imbalance.check.interval.seconds
        auto.replica.rebalance.enable auto.replica.rebalance.max.moves
        controller.quorum.auto.join.enable controller.quorum.election.* controller.quota.*
        delete.topic.enable max.replication.factor first.user.* unclean.* min.insync.replicas.auto
        group.*.min.* group.*.max.*.ms group.*.max.*.limit group.*.max.partition.* group.*.max.standby.replicas
    """,
    Role.BOTH: f"""
        process.roles node.id broker.id broker.heartbeat.interval.ms broker.session.timeout.ms clock.* controller.*
        listeners advertised.listeners listener.security.protocol.map ssl.* sasl.* connections.max.reauth.ms
        connection.failed.authentication.delay.ms authorizer.class.name super.users allow.* audit.changes
        log.dir log.dirs log.dirs.refuse.empty disk.* metadata.* queued.max.bytes config.file.overridden
        log.scrub.* log.initial.task.delay.ms min.insync.replicas {" ".join(TOPIC_DEFAULTS)}
        remote.storage.url remote.log.storage.system.enable remote.log.manager.task.interval.ms
    """,
    Role.BROKER: """
        log.* compression.* message.max.bytes max.decompressed.message.bytes cordoned.log.dirs broker.rack remote.*
        replica.* replication.quota.* *.replication.throttled.rate auto.replica.rebalance.rate
        group.* offsets.* offset.metadata.max.bytes share.* errors.deadletterqueue.*
        transaction.* transactional.id.expiration.ms producer.id.expiration.ms
        old.single.replicas.confirmed
        auto.create.topics.enable fetch.max.bytes max.incremental.fetch.* max.request.partition.size.limit
        quota.* max.connection* connections.max.idle.ms socket.request.max.bytes
    """,
}
"""The first pattern that matches a name decides.

The limits of group configs are the controller's, because it accepts or refuses a change. It also checks a change of a
topic against its own `log.*` configs, but only the values of the brokers decide what happens to records.
"""


def role_of(name: str) -> Role:
    """Return the role that uses a broker config which works. Raises `KeyError` if no list has the name."""
    base = base_name(name)
    for role, patterns in _PATTERNS.items():
        if any(fnmatchcase(base, pattern) for pattern in patterns.split()):
            return role
    raise KeyError(name)
