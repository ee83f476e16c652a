"""`tautolog restore --remote-storage`: restore a topic from an object store."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import Final, NamedTuple

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.server.serve import store_url
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.remote_restore import copying, description, restoring
from tautolog.client.remote_restore.bucket import Bucket
from tautolog.client.remote_restore.description import NO_END, Description, OffsetRange
from tautolog.core.metadata import names

_NAMED: Final = 20


class RestoreOptions(NamedTuple):
    """The options of the command. `configs_from` gets the saved configs, and returns those of the new topic."""

    url: str
    topic: str
    source: str | None
    offsets: tuple[str, ...]
    check: bool
    new_name: str | None
    replication_factor: int | None
    configs_from: Callable[[dict[str, str]], dict[str, str]]
    foreign: bool = False
    is_retention_chosen: bool = False


def restore(cluster: Cluster, options: RestoreOptions) -> None:
    """Restore the topic, or only check its objects."""
    for name in filter(None, (options.topic, options.new_name)):
        if problem := names.problem(name):
            raise Usage(problem)
    if (options.replication_factor or 0) >= 2**15:
        raise Usage(f"--replication-factor: choose at most {2**15 - 1}")
    limits = dict(map(_offsets, options.offsets))
    if len(limits) < len(options.offsets):
        raise Usage("--offsets: name each partition once")
    found = asyncio.run(_run(cluster, options, Bucket(store_url(options.url), read_only=True), limits))
    name = options.new_name or options.topic
    for index, log in enumerate(found.logs):
        held = f"offsets {log.start_offset} to {log.end_offset - 1}" if log.segments else "no records"
        printing.line(f"partition {index}: {held}")
    size = f"{sum(log.size_bytes for log in found.logs) / 1e6:.1f} MB"
    if found.strays:
        printing.problem(f"skipping these folders, which are not partitions of the topic: {_some(found.strays, ', ')}")
    if found.foreign and not options.foreign:
        text = f"skipping {printing.count(found.foreign, 'segment')} from another cluster with the same ids"
        printing.problem(f"{text}; to get their records, restore with --foreign")
    if found.unmarked:
        uploads = _some(
            [f"from offset {offset} of partition {index}" for index, offset in found.unmarked.items()], ", "
        )
        doubt = f"the objects {uploads} are not marked as complete: their upload never finished, or the mark was lost"
        if options.check:
            before = _some([f"--offsets {index}::{offset}" for index, offset in found.unmarked.items()], " ")
            raise Failed(f"{doubt}; a restore skips them, as with {before}")
        printing.problem(f"{doubt}; they are skipped")
    if options.check:
        result = "has all objects of the chosen offsets" if limits or options.foreign else "is complete"
        printing.line(f"{found.folder} {result}: {size}")
    else:
        printing.line(f"restored {size} to topic {name}")


async def _run(
    cluster: Cluster, options: RestoreOptions, bucket: Bucket, limits: dict[int, OffsetRange]
) -> Description:
    with printing.status() as show:

        def progress(done: int, total: int) -> None:
            show(f"{done / 1e6:.0f} of {total / 1e6:.0f} MB")

        async def use(found: Description) -> None:
            if options.check:
                await copying.copy(bucket, found, None, "", progress)
                return
            factor = options.replication_factor or found.state.replication_factor
            wanted = restoring.RestoredTopic(
                options.new_name or options.topic,
                factor,
                options.configs_from(found.state.configs),
                options.is_retention_chosen,
            )
            await restoring.restore(cluster, bucket, found, wanted, progress)

        found = await description.follow(bucket, options.topic, options.source, limits, use, foreign=options.foreign)
        return found._replace(unmarked=await description.still_unmarked(bucket, found))


def _some(texts: list[str], separator: str) -> str:
    return separator.join(texts[:_NAMED]) + (f" and {len(texts) - _NAMED} more" if len(texts) > _NAMED else "")


def _offsets(text: str) -> tuple[int, OffsetRange]:
    """Read a value of `--offsets`.

    >>> _offsets("2:100:500")
    (2, OffsetRange(start=100, end=500))
    """
    found = re.fullmatch("([0-9]{1,9}):([0-9]{0,18}):([0-9]{0,18})", text)
    if found is None or int(found[2] or 0) > int(found[3] or NO_END):
        raise Usage(f"--offsets {text}: write PARTITION:START:END, such as 0:5000: or 0::5000")
    return int(found[1]), OffsetRange(int(found[2] or 0), int(found[3] or NO_END))
