"""Copies a topic of any Kafka cluster into a file, and from the file into a new topic.

A backup gets its file name only when it is complete and synced. Neither direction replaces a file or a topic.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final, NoReturn

from tautolog.client import backup_file, positions, sending
from tautolog.client.admin.configs import change_topic
from tautolog.client.admin.topics import create_topic, describe_topic
from tautolog.client.backup_file import Content, Header
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, Failed, InvalidInput
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.client.positions import by_index
from tautolog.client.reading.fetching import TopicReader
from tautolog.common.durable import full_sync, sync_name
from tautolog.protocol.topic_partition import TopicPartition

OVERHEAD_BYTES: Final = 128
"""A batch with one record needs fewer bytes than this, in addition to the key, the value and the headers."""
NO_LIMIT: Final = str(2**63 - 1)


@contextmanager
def new_file(file: str) -> Iterator[IO[bytes]]:
    """Open a temporary file, and give it its name if the block succeeds."""
    path = Path(file)
    try:
        if path.exists():
            raise InvalidInput(f"{file} exists: delete it or choose another name")
        with tempfile.TemporaryDirectory(prefix=".tautolog-backup-", dir=path.parent) as folder:
            with (Path(folder) / path.name).open("wb") as out:
                yield out
                out.flush()
                full_sync(out.fileno())
            Path(out.name).replace(path)
        sync_name(path)
    except OSError as error:
        raise InvalidInput(f"{file}: {error.strerror}") from None


def save(cluster: Cluster, topic: str, out: IO[bytes]) -> int:
    """Write the configs of a topic, and all records that are committed now. Return the number of records."""
    with connect(cluster, CHANGE_MS) as link:
        header, starts, ends = _describe(link, topic)
        fetcher = TopicReader(link, topic, by_index(ends), committed=True, unreadable=_damaged, deleted=_deleted)
        return backup_file.write(out, header, fetcher.read(by_index(starts)))


def _describe(link: Link, topic: str) -> tuple[Header, dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the topic, and the start and the last stable offset of each partition."""
    cluster, found = link.cluster, describe_topic(link, topic)
    if not found["configs"]:
        raise Failed(f"{cluster} does not show the configs of topic {topic}: the user needs DescribeConfigs permission")
    configs = {
        name: entry["value"]
        for name, entry in found["configs"].items()
        # throttled replicas are ids of brokers, which mean nothing in another cluster
        if entry["source"] == "DYNAMIC_TOPIC_CONFIG"
        and entry["value"] is not None
        and not name.endswith(".throttled.replicas")
    }
    partitions = {(topic, entry["partition"]): entry for entry in found["partitions"]}
    starts, ends = positions.bounds(link, list(partitions), committed=True)
    for partition, entry in partitions.items():
        if ends[partition] < (entry["end"] or 0):
            cluster.warn(
                f"partition {partition[1]} is saved up to an open transaction at offset {ends[partition]}; "
                "to save the later records, run the backup again after that transaction has ended"
            )
    copies = min(len(entry["replicas"]) for entry in partitions.values())  # a moving partition has more
    return Header(topic, len(partitions), copies, configs), starts, ends


def _damaged(error: ClientError) -> NoReturn:
    raise type(error)(f"the topic cannot be saved: {error.message}")


def _deleted(_: str) -> NoReturn:
    raise Failed("the cluster deleted records before they were saved: run the backup again")


def restore(cluster: Cluster, file: IO[bytes], name: str, content: Content, wanted: Header) -> bool:
    """Create the topic `wanted` with the records of the backup `name`. `content` is the result of `backup_file.verify`.

    Return whether some records are so old that retention will delete them.
    """
    cluster.ignore("acks", "enable.idempotence")
    topic, configs, shape = wanted.topic, wanted.configs, (wanted.partitions, wanted.replication_factor)
    with connect(cluster, CHANGE_MS) as link:
        planned = create_topic(link, topic, *shape, configs, validate_only=True)
        effective = {one.name: one.value for one in planned.configs or () if one.value is not None} | configs
        if "compact" in effective.get("cleanup.policy", "") and not content.all_have_keys:
            advice = "add --config cleanup.policy=delete"
            raise InvalidInput(f"{name} has records without a key, and a compacted topic refuses them: {advice}")
        temporary = _temporary_configs(effective, content)
        create_topic(link, topic, *shape, configs | temporary)
        try:
            with sending.sender(cluster) as sender:
                for record in backup_file.read(file, name):
                    sender.send(topic, record)
                sender.finish()
            change_topic(link, topic, {key: configs.get(key) for key in temporary})
        except BaseException:
            cluster.warn(f"topic {topic} is incomplete: delete it before you restore it again")
            raise
    retention_ms = int(effective.get("retention.ms", -1))
    return "delete" in effective.get("cleanup.policy", "delete") and 0 <= retention_ms < _age_ms(content.oldest_ms)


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
