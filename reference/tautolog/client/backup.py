"""Copies a topic of any Kafka cluster into a file. `restore.py` makes a new topic from it.

A backup has each record that was committed at its start and still exists. So it waits for the transactions that were
open then, because they hide the committed records behind them. Records that expire before they are read are reported.

It also has a value for each key that has existed all the time. The cleaner may remove an old value that the backup has
not read yet, because a new one lies behind the backup's end. So after a pass with a gap in its offsets, another pass
reads on to the new end of that partition.

A backup gets its file name only when it is complete and synced, and it never replaces a file.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Final, NoReturn

from tautolog.client import backup_file
from tautolog.client.admin.topics import describe_topic, id_of
from tautolog.client.backup_file import Header
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, Failed, InvalidInput
from tautolog.client.letters.states import with_saved_states
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.client.positions import by_index
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading.fetching import Fetched, TopicReader
from tautolog.client.reading.partitions import all_offsets, of_topic
from tautolog.common.durable import full_sync, sync_name

MAX_PASSES: Final = 5
OF_RECORDS: Final = frozenset(
    {
        "cleanup.policy",
        "compression.type",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.type",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
    }
)
"""The configs that decide which records a topic accepts and keeps, and in which form. They are saved even if inherited.

Those for replicas and disks, such as `min.insync.replicas`, are not: another cluster has chosen them for its own hosts.
"""


@contextmanager
def new_file(file: str) -> Iterator[IO[bytes]]:
    """Open a temporary file, and give it its name if the block succeeds. Only its owner can read it."""
    path = Path(file)

    def require_free_name() -> None:
        if os.path.lexists(path):
            raise InvalidInput(f"{file} exists: delete it or choose another name")

    try:
        require_free_name()
        with tempfile.TemporaryDirectory(prefix=".tautolog-backup-", dir=path.parent) as folder:
            unfinished = Path(folder) / path.name
            unfinished.touch(0o600)
            with unfinished.open("wb") as out:
                yield out
                out.flush()
                full_sync(out.fileno())
            require_free_name()
            unfinished.replace(path)
        sync_name(path)
    except OSError as error:
        raise InvalidInput(f"{file}: {error.strerror}") from None


def save(cluster: Cluster, topic: str, out: IO[bytes]) -> int:
    """Write the configs of a topic, and all records that are committed now. Return the number of records."""
    with connect(cluster, CHANGE_MS) as link:
        described = describe_topic(link, topic)
        header = _header(cluster, described)
        records = _records(link, header, described["id"])
        return backup_file.write(out, header, with_saved_states(link, topic, records))


def _header(cluster: Cluster, described: dict[str, Any]) -> Header:
    topic = described["topic"]
    if not described["configs"]:
        raise Failed(f"{cluster} does not show the configs of topic {topic}: the user needs DescribeConfigs permission")
    own, inherited = {}, {}
    for name, entry in described["configs"].items():
        # Throttled replicas are ids of brokers, which mean nothing in another cluster.
        if entry["value"] is None or name.endswith(".throttled.replicas"):
            continue
        if entry["source"] == "DYNAMIC_TOPIC_CONFIG":
            own[name] = entry["value"]
        elif name in OF_RECORDS:
            inherited[name] = entry["value"]
    copies = min(len(entry["replicas"]) for entry in described["partitions"])  # a moving partition has more
    return Header(topic, len(described["partitions"]), copies, own, inherited)


def _records(link: Link, header: Header, topic_id: str | None) -> Iterator[Fetched]:
    topic = header.topic
    is_compacted = "compact" in (header.inherited | header.configs).get("cleanup.policy", "")
    starts = by_index(all_offsets(link, [(topic, index) for index in range(header.partitions)], EARLIEST))
    for _ in range(MAX_PASSES):
        ends = by_index(all_offsets(link, [(topic, index) for index in starts], LATEST))
        reader = TopicReader(link, topic, ends, committed=True, unreadable=_damaged)
        yield from reader.read(starts)
        # With `compact,delete`, retention can also take the old value of a key whose new one lies behind the end.
        with_gaps = (reader.compacted | reader.expired) if is_compacted else reader.compacted
        starts = {index: reader.positions[index] for index in sorted(with_gaps)}
        if not starts:
            break
    else:
        if by_index(all_offsets(link, [(topic, index) for index in starts], LATEST)) != starts:
            raise Failed(
                f"topic {topic} is compacted faster than it is read, so the backup could lack keys after {MAX_PASSES} "
                "passes: raise its min.compaction.lag.ms, and run the backup again"
            )
    if id_of(of_topic(link, topic)) != topic_id:
        raise Failed(f"topic {topic} was deleted and created again during the backup")


def _damaged(error: ClientError) -> NoReturn:
    raise type(error)(f"the topic cannot be saved: {error.message}")
