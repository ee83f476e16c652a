"""Creates a new topic from a backup file, with the behaviour and the records of the saved one."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import IO, Final

from tautolog.client import backup_file, expiry, sending
from tautolog.client.admin.configs import change_topic
from tautolog.client.admin.topics import create_topic
from tautolog.client.backup_file import Content, Header
from tautolog.client.cluster import Cluster
from tautolog.client.errors import InvalidInput, RefusedConfig
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.protocol.messages.create_topics import CreatableTopicResult
from tautolog.protocol.records.codecs import Codec

OVERHEAD_BYTES: Final = 128
"""A batch with one record needs fewer bytes than this, in addition to the key, the value and the headers."""
NO_LIMIT: Final = str(2**63 - 1)
_TO_KEEP: Final = "to keep them, restore with --config retention.ms=-1"


def restore(
    cluster: Cluster, file: IO[bytes], name: str, content: Content, wanted: Header, *, is_retention_chosen: bool
) -> None:
    """Create the topic `wanted` with the records of the backup `name`, whose `content` is from `backup_file.verify`."""
    cluster.ignore("acks", "enable.idempotence")
    topic, shape = wanted.topic, (wanted.partitions, wanted.replication_factor)
    with connect(cluster, CHANGE_MS) as link:
        planned = planned_configs(_create(link, topic, *shape, wanted.configs, validate_only=True))
        configs = _differing(wanted.inherited, planned) | wanted.configs
        effective = planned | configs
        if "compact" in effective.get("cleanup.policy", "") and not content.all_have_keys:
            advice = "add --config cleanup.policy=delete"
            raise InvalidInput(f"{name} has records without a key, and a compacted topic refuses them: {advice}")
        if not is_retention_chosen:
            refuse_expired(effective, content.newest_ms)
        # The saved records may have fitted into the size limit only because their producers had compressed them.
        codec = Codec.uncompressed if int(effective.get("retention.bytes", -1)) < 0 else Codec.gzip
        temporary = _temporary_configs(effective, content)
        with sending.sender(cluster, codec=codec) as sender:
            _create(link, topic, *shape, configs | temporary)
            try:
                for record in backup_file.read(file, name):
                    sender.send(topic, record)
                sender.finish()
                change_topic(link, topic, {key: configs.get(key) for key in temporary})
            except BaseException:
                cluster.warn(f"topic {topic} is incomplete: delete it before you restore it again")
                raise
    warn_of_expired(cluster, effective, content.oldest_ms)


def _create(
    link: Link, topic: str, partitions: int, replicas: int, configs: dict[str, str], *, validate_only: bool = False
) -> CreatableTopicResult:
    """A managed cluster may have a maximum retention. Only the user can accept that the records are deleted sooner."""
    try:
        return create_topic(link, topic, partitions, replicas, configs, validate_only=validate_only)
    except RefusedConfig as error:
        if not configs:
            raise
        asked = ", ".join(f"{name}={value}" for name, value in configs.items())
        advice = "change a config with --config NAME=VALUE, or omit it with --delete-config NAME"
        raise RefusedConfig(f"{error.message}; its configs would be {asked}: {advice}") from None


def planned_configs(validated: CreatableTopicResult) -> dict[str, str]:
    """Return all configs that a new topic would have, or none if the cluster does not tell them."""
    return {config.name: config.value for config in validated.configs or () if config.value is not None}


def _differing(inherited: dict[str, str], planned: dict[str, str]) -> dict[str, str]:
    """Return the inherited configs that the new topic needs as its own. Its cluster may not know some of them."""
    if not planned:
        return inherited
    return {name: value for name, value in inherited.items() if planned.get(name, value) != value}


def refuse_expired(configs: Mapping[str, str], newest_ms: int | None) -> None:
    """Raise `InvalidInput` if a topic with these configs would delete even its newest record at once."""
    if _has_expired(configs, newest_ms):
        raise InvalidInput(
            f"all records are older than retention.ms={configs['retention.ms']}, so the cluster would delete them; "
            f"{_TO_KEEP}"
        )


def warn_of_expired(cluster: Cluster, configs: Mapping[str, str], oldest_ms: int | None) -> None:
    """Say that some restored records will go. That is no failure, because the saved topic would delete them, too."""
    if _has_expired(configs, oldest_ms):
        cluster.warn(f"the cluster will delete the records that are older than retention.ms; {_TO_KEEP}")


def _has_expired(configs: Mapping[str, str], timestamp: int | None) -> bool:
    return expiry.has_expired(expiry.retention_ms(configs), timestamp)


def _age_ms(timestamp: int | None) -> float:
    return 0 if timestamp is None else 1000 * time.time() - timestamp


def _temporary_configs(effective: dict[str, str], content: Content) -> dict[str, str]:
    """Return the configs that the topic needs during the restore, so that it accepts each record with its timestamp."""
    configs = {}
    if effective.get("message.timestamp.type") == "LogAppendTime":
        configs["message.timestamp.type"] = "CreateTime"
    for name in ("message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"):
        if effective.get(name, NO_LIMIT) != NO_LIMIT:
            configs[name] = NO_LIMIT
    if -_age_ms(content.newest_ms) > int(effective.get("message.timestamp.after.max.ms", NO_LIMIT)):
        configs["message.timestamp.after.max.ms"] = NO_LIMIT
    needed = content.largest_bytes + OVERHEAD_BYTES  # the first producer may have compressed it
    if needed > int(effective.get("max.message.bytes", NO_LIMIT)):
        configs["max.message.bytes"] = str(needed)
    return configs
