"""`tautolog backup` and `tautolog restore`: copy a topic of any Kafka cluster into a file, and from the file into a new topic.

A backup gets its file name only when it is complete and synced. A restore checks the whole file before it changes the cluster.
Neither command replaces a file or a topic.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, NoReturn

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client import backup_file, nulls, positions
from tautolog.client.admin.topics import change_configs, create_topic, describe_topic
from tautolog.client.backup_file import Content, Header
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.positions import by_index
from tautolog.client.reading.fetching import Fetcher
from tautolog.client.records import Outgoing
from tautolog.client.sending import FLUSH_SECONDS, Sender
from tautolog.net.directory import sync_folder

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, TopicPartition

BATCH_BYTES: Final = 1 << 16
OVERHEAD_BYTES: Final = 128
"""A batch with one record needs fewer bytes than this, in addition to the key, the value and the headers."""
NO_LIMIT: Final = str(2**63 - 1)


@click.command()
@click.argument("topic")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@cluster_options
def backup(topic: str, file: str, *, cluster: Cluster) -> None:
    """Save the records and the configs of TOPIC in a new FILE. `-` is standard output.

    The backup has all records that are committed when it begins, with their keys, headers, timestamps and partitions.
    """
    cluster.ignore("auto.offset.reset", "group.id", "isolation.level")
    with _output(file) as out:
        with cluster.admin() as admin:
            header, starts, ends = _describe(admin, cluster, topic)
        with connect(cluster, CHANGE_MS) as link:
            fetcher = Fetcher(link, topic, by_index(ends), committed=True, unreadable=_damaged, deleted=_deleted)
            count = backup_file.write(out, header, fetcher.read(by_index(starts)))
    printing.line(f"saved {printing.count(count, 'record')} of topic {topic}", err=file == "-")


@contextmanager
def _output(file: str) -> Iterator[IO[bytes]]:
    """Open a temporary file, and give it its name if the block succeeds."""
    if file == "-":
        if sys.stdout.isatty():
            raise Usage("a backup is not text: name a file, or redirect standard output")
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    path = Path(file)
    try:
        if path.exists():
            raise Usage(f"{file} exists: delete it or choose another name")
        with tempfile.TemporaryDirectory(prefix=".tautolog-backup-", dir=path.parent) as folder:
            with (Path(folder) / path.name).open("wb") as out:
                yield out
                out.flush()
                os.fsync(out.fileno())
            Path(out.name).replace(path)
        sync_folder(path.parent)
    except OSError as error:
        raise Usage(f"{file}: {error.strerror}") from None


def _describe(
    admin: KafkaAdminClient, cluster: Cluster, topic: str
) -> tuple[Header, dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the topic, and the start and the last stable offset of each partition."""
    from kafka import TopicPartition

    found = describe_topic(admin, cluster, topic)
    if not found["configs"]:  # the client hides the error
        raise Failed(
            f"{cluster} does not show the configs of topic {topic}: the user needs the permission DescribeConfigs"
        )
    configs = {
        name: entry["value"]
        for name, entry in found["configs"].items()
        # throttled replicas are ids of brokers, which mean nothing in another cluster
        if entry["source"] == "DYNAMIC_TOPIC_CONFIG"
        and entry["value"] is not None
        and not name.endswith(".throttled.replicas")
    }
    partitions = {TopicPartition(topic, entry["partition"]): entry for entry in found["partitions"]}
    starts, ends = positions.bounds(admin, list(partitions), committed=True)
    for partition, entry in partitions.items():
        if ends[partition] < (entry["end"] or 0):
            printing.problem(
                f"partition {partition.partition} is saved up to an open transaction at offset {ends[partition]}"
            )
    copies = min(len(entry["replicas"]) for entry in partitions.values())  # a moving partition has more
    return Header(topic, len(partitions), copies, configs), starts, ends


def _damaged(reason: str) -> NoReturn:
    raise Failed(f"the topic cannot be saved: {reason}")


def _deleted(_: str) -> NoReturn:
    raise Failed("the cluster deleted records before they were saved: run the backup again")


@click.command()
@click.argument("file", type=click.File("rb"))
@click.option("--topic", metavar="NAME", help="Name of the new topic.  [default: as in the backup]")
@click.option(
    "--replication-factor", type=click.IntRange(1), help="Replicas of each partition.  [default: as in the backup]"
)
@click.option("--config", "configs", metavar="NAME=VALUE", multiple=True, help="Set a topic config. Repeatable.")
@click.option("--delete-config", "dropped", metavar="NAME", multiple=True, help="Leave out a saved config. Repeatable.")
@click.option("--check", is_flag=True, help="Only check that the file is complete. This needs no cluster.")
@cluster_options
def restore(
    file: IO[bytes],
    *,
    cluster: Cluster,
    topic: str | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    dropped: tuple[str, ...],
    check: bool,
) -> None:
    """Create a topic from the backup in FILE. `-` is standard input.

    Each record keeps its partition and its order. The offsets begin at 0.
    """
    name, changes = getattr(file, "name", "<stdin>"), pairs(configs, "--config")
    if check and (topic or replication_factor or configs or dropped):
        raise Usage("--check creates no topic: leave out the options for the new topic")
    if not file.seekable():  # the file is read twice
        copy = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115  # click closes it
        shutil.copyfileobj(file, copy)
        file = copy
    content = backup_file.verify(file, name)
    saved, records = content.header, printing.count(content.records, "record")
    if check:
        printing.line(
            f"{name} is complete: topic {saved.topic}, {printing.count(saved.partitions, 'partition')}, {records}"
        )
        return
    for key in dropped:
        if key not in saved.configs:
            known = f"only these configs: {', '.join(sorted(saved.configs))}" if saved.configs else "no configs"
            raise Usage(f"--delete-config {key}: {name} has {known}")
    cluster.ignore("acks", "batch.size", "enable.idempotence")
    topic = topic or saved.topic
    wanted = {key: value for key, value in saved.configs.items() if key not in dropped} | changes
    shape = saved.partitions, replication_factor or saved.replication_factor
    with cluster.admin() as admin:
        planned = create_topic(admin, cluster, topic, *shape, wanted, validate_only=True)
        effective = {key: entry["value"] for key, entry in planned.get("configs", {}).items()} | wanted
        if "compact" in effective.get("cleanup.policy", "") and not content.all_have_keys:
            advice = "add --config cleanup.policy=delete"
            raise Usage(f"{name} has records without a key, and a compacted topic refuses them: {advice}")
        temporary = _temporary_configs(effective, content)
        create_topic(admin, cluster, topic, *shape, wanted | temporary)
        try:
            _produce(cluster, topic, content, backup_file.read(file, name))
            change_configs(admin, cluster, topic, {key: wanted.get(key) for key in temporary})
        except BaseException:
            printing.problem(f"topic {topic} is incomplete: delete it before you restore it again")
            raise
    printing.line(f"restored {records} to topic {topic}")
    retention_ms = int(effective.get("retention.ms", -1))
    if "delete" in effective.get("cleanup.policy", "delete") and 0 <= retention_ms < _age_ms(content.oldest_ms):
        advice = "to keep them, restore with --config retention.ms=-1"
        printing.problem(f"the cluster will delete the records that are older than retention.ms; {advice}")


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
    needed = max(BATCH_BYTES, content.largest_bytes + OVERHEAD_BYTES)  # the first producer may have compressed it
    if needed > int(effective.get("max.message.bytes", NO_LIMIT)):
        configs["max.message.bytes"] = str(needed)
    return configs


def _produce(cluster: Cluster, topic: str, content: Content, records: Iterator[Outgoing]) -> None:
    config = {
        "enable_idempotence": True,
        "linger_ms": 50,
        "value_serializer": nulls.serializer(),
        "batch_size": BATCH_BYTES,
        "max_request_size": max(1 << 20, content.largest_bytes + OVERHEAD_BYTES),
        "delivery_timeout_ms": int(FLUSH_SECONDS * 1000),
    }
    with cluster.producer(**config) as producer, Sender(producer, cluster, topic).watched() as sender:
        for record in records:
            sender.send(record)
        sender.finish()
