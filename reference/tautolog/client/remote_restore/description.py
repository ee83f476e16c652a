"""Reads what a store says about a topic: which clusters have one with this name, its configs, and the segments of each partition.

A leader describes its segments in order, and writes a new start before it deletes the segments below it. So a gap is a loss.
"""

from __future__ import annotations

import re
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.remote_restore.bucket import Bucket, for_each
from tautolog.core.records.errors import RecordsError
from tautolog.core.remote import keys
from tautolog.core.remote.objects import State, decode_published, decode_state
from tautolog.core.remote.segments import RemoteLog, RemoteSegment
from tautolog.core.store_calls import StoredObject

NO_END: Final = 2**63 - 1
ATTEMPTS: Final = 10


class Loss(Failed):
    """An object of partition `index` with the records from `start` on is missing or damaged."""

    def __init__(self, text: str, index: int, start: int) -> None:
        super().__init__(text)
        self.index = index
        self.start = start


class Offsets(NamedTuple):
    """Restore only the records from `start` on, in the segments that end at `end` or before."""

    start: int = 0
    end: int = NO_END


class Source(NamedTuple):
    """One topic of one cluster. `name` is `CLUSTER/TOPIC_ID`, as in the keys."""

    name: str
    folder: str
    objects: list[StoredObject]


class Description(NamedTuple):
    """A topic in `folder`: its newest state, and the segments of each partition."""

    folder: str
    state: State
    logs: list[RemoteLog]


async def find(bucket: Bucket, topic: str, wanted: str | None) -> Source:
    """Return the only topic with this name, or the one of the cluster or the `CLUSTER/TOPIC_ID` in `wanted`."""
    found = []
    for cluster in await bucket.folders(""):
        for topic_id in await bucket.folders(f"{cluster}/{topic}"):
            folder = f"{cluster}/{topic}/{topic_id}"
            objects = await bucket.objects(folder) if re.fullmatch("[0-9a-f]{32}", topic_id) else []
            if any(keys.state_of(one.key) is not None for one in objects):
                found.append(Source(f"{cluster}/{topic_id}", folder, objects))
    if not found:
        raise Failed(f"{bucket.url} has no topic {topic}")
    chosen = [one for one in found if wanted in {None, one.name, one.name.partition("/")[0]}]
    if len(chosen) != 1:
        count = f"{len(chosen)} topics" if chosen else f"no topic in {wanted}, but others"
        choices = " or ".join(f"--source {one.name} ({_summary(one)})" for one in chosen or found)
        raise InvalidInput(f"{bucket.url} has {count} with the name {topic}; choose {choices}")
    return chosen[0]


def _summary(source: Source) -> str:
    written = time.gmtime(max(one.modified_ms for one in source.objects) // 1000)
    size = sum(one.size for one in source.objects)
    return f"{size / 1e6:.1f} MB, last written at {time.strftime('%Y-%m-%d %H:%M:%S', written)} UTC"


async def follow(
    bucket: Bucket,
    topic: str,
    wanted: str | None,
    limits: Mapping[int, Offsets],
    use: Callable[[Description], Awaitable[None]],
) -> Description:
    """Describe a topic for `use`. Begin again if it misses records that a cluster which still runs has deleted meanwhile."""
    last: Loss | None = None
    was_described = False
    for _ in range(ATTEMPTS):
        source = await find(bucket, topic, wanted)
        wanted, found = source.name, None
        try:
            found = await describe(bucket, source, limits)
            if last is not None and was_described and found.logs[last.index].start_offset <= last.start:
                break  # the cluster still counts on these records
            await use(found)
        except Loss as error:
            if last is not None and error.message == last.message:
                break
            last, was_described = error, found is not None
        else:
            return found
    assert last is not None
    raise last


async def describe(bucket: Bucket, source: Source, limits: Mapping[int, Offsets]) -> Description:
    """Read the description of a topic. Raises `Failed` if a part of it is missing or damaged."""
    state_keys: dict[int, str] = {}
    marks: defaultdict[int, list[str]] = defaultdict(list)
    states: dict[int, State] = {}

    def note(objects: list[StoredObject]) -> None:
        for key in sorted(one.key for one in objects):
            if found := re.fullmatch("([0-9]{1,9})/[^/]+", key.removeprefix(f"{source.folder}/")):
                if keys.state_of(key) is not None:
                    state_keys[int(found[1])] = key
                elif (upload := keys.upload_of(key)) is not None and upload[1] == keys.PUBLISHED:
                    marks[int(found[1])].append(key)

    async def newest_state(index: int) -> bytes:
        """A cluster that still runs replaces it after each election and each move of the start."""
        for _ in range(ATTEMPTS):
            if (content := await bucket.get(state_keys[index])) is not None:
                return content
            marks[index].clear()
            note(await bucket.objects(f"{source.folder}/{index}"))
        raise Failed(f"{state_keys[index]} was just replaced by its cluster; run the command again")

    async def read_state(index: int) -> None:
        try:
            states[index] = decode_state(await newest_state(index))
        except RecordsError as error:
            if index not in limits:
                advice = f"to restore the partition without it, name its first offset: --offsets {index}:START:"
                raise Failed(f"{state_keys[index]} is damaged: {error}; {advice}") from None

    note(source.objects)
    await for_each(list(state_keys), read_state)
    if not states:
        raise Failed(f"{source.folder} has no description that can be read")
    newest = states[max(states, key=lambda index: keys.state_of(state_keys[index]) or 0)]
    count = max(newest.partitions, *(index + 1 for index in (*states, *marks)))
    for index in limits:
        if index >= count:
            raise InvalidInput(f"--offsets: the topic has no partition {index}")
    logs = [
        await _log(bucket, index, states.get(index), marks[index], limits.get(index, Offsets()))
        for index in range(count)
    ]
    return Description(source.folder, newest, logs)


async def _log(bucket: Bucket, index: int, state: State | None, marks: list[str], limits: Offsets) -> RemoteLog:
    """Until a partition has described its start, it begins with its first segment."""
    start = -1 if state is None else state.start_offset
    removed_below_epoch = 0 if state is None else state.removed_below_epoch
    names = {
        key: upload[0]
        for key in marks
        if (upload := keys.upload_of(key)) and upload[0].leader_epoch >= removed_below_epoch
    }
    if start < 0 and not names:
        return RemoteLog()
    start = max(limits.start, start if start >= 0 else min(name.base_offset for name in names.values()))
    segments: list[RemoteSegment] = []

    async def read(key: str) -> None:
        base = names[key].base_offset
        try:
            if (content := await bucket.get(key)) is not None:
                segments.append(decode_published(content))
        except RecordsError as error:
            if base >= start:  # else it has expired, or leaves a gap
                later = (name.base_offset for name in names.values() if name.base_offset > base)
                raise loss(f"{key} is damaged: {error}", index, base, min(later, default=None)) from None

    await for_each((key for key, name in names.items() if name.base_offset < limits.end), read)
    log = RemoteLog(start)
    log.extend([one for one in chain(index, start, segments) if one.end_offset <= limits.end])
    return log


def chain(index: int, start: int, segments: list[RemoteSegment]) -> list[RemoteSegment]:
    """Return the segments that follow each other from `start`.

    After `tautolog recover`, the store can also have segments of the metadata that was given up. They have lower epochs.
    """
    found: list[RemoteSegment] = []
    end, epoch = start, -1
    for segment in sorted(segments, key=lambda one: (max(one.base_offset, start), -one.leader_epoch)):
        if segment.end_offset <= end or segment.leader_epoch < epoch:
            continue
        if segment.base_offset > end:
            text = f"offsets {end} to {segment.base_offset - 1} of partition {index} are missing"
            raise loss(text, index, end, segment.base_offset)
        if found and segment.base_offset < end:
            text = f"two segments of partition {index} have offset {segment.base_offset}"
            raise loss(text, index, segment.base_offset, end)
        found.append(segment)
        end, epoch = segment.end_offset, segment.leader_epoch
    return found


def loss(text: str, index: int, start: int, end: int | None) -> Loss:
    """Return the error for lost offsets of a partition. A log has no gaps, so the user must choose a side."""
    after = "" if end is None else f", or those after it with --offsets {index}:{end}:"
    return Loss(f"{text}; restore the records before the loss with --offsets {index}::{start}{after}", index, start)
