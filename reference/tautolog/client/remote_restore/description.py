"""Reads what a store says about a topic: which clusters have one with this name, its configs, and the segments of each partition.

A leader describes its segments in order, and writes a new start before it deletes the segments below it. So a gap is a loss. It also
describes an empty partition, and the end of its segments. So a partition without a state, or one that ends earlier, is a loss, too. The
user names the offsets that are to count for such a partition.

Two clusters with the same ids may have written segments for the same offsets. The one that has the store calls the others foreign.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from itertools import islice, pairwise
from typing import Final, NamedTuple

from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.remote_restore.bucket import Bucket, for_each
from tautolog.core.configs.tiering import ENABLE
from tautolog.core.remote import keys
from tautolog.core.remote.objects import PartitionDescription, decode_published, decode_state
from tautolog.core.remote.segments import RemoteLog, RemoteSegment
from tautolog.core.runtime.store_calls import StoredObject
from tautolog.protocol.records.errors import RecordsError

NO_END: Final = 2**63 - 1
ATTEMPTS: Final = 10
PAUSE_S: Final = 0.5
"""A cluster that still runs writes the next object of a description within this time."""
UPLOAD_PAUSES: Final = 6
_NAMED: Final = 20
_RECOVERED_EPOCHS: Final = 5000
"""A gap of this number of leader epochs between two segments with the same offset shows a recovery, because only a
recovery skips that many. A recovery skips twice as many."""
_PARTITION: Final = re.compile("(0|[1-9][0-9]{0,8})/[^/]+")


class Loss(Failed):
    """An object of partition `index` with the records from `start` on is missing or damaged."""

    def __init__(self, text: str, index: int, start: int) -> None:
        super().__init__(text)
        self.index = index
        self.start = start


class OffsetRange(NamedTuple):
    """Restore only the records from `start` on, in the segments that end at `end` or before."""

    start: int = 0
    end: int = NO_END


class SourceTopic(NamedTuple):
    """One topic of one cluster. `name` is `CLUSTER/TOPIC_ID`, as in the keys."""

    name: str
    folder: str
    objects: list[StoredObject]


class Description(NamedTuple):
    """A topic in `folder`: its newest state, and the segments of each partition.

    `unmarked` has, for each such partition, the offset of an upload after its end that has its index, which is sent last. Its leader
    has ended before the mark, or the mark is lost. A crash leaves parts without an index, and they mean nothing.
    `strays` are the folders that cannot be partitions of the topic. `foreign` is the number of segments of another cluster.
    """

    folder: str
    state: PartitionDescription
    logs: list[RemoteLog]
    unmarked: dict[int, int]
    strays: list[str]
    foreign: int


async def find(bucket: Bucket, topic: str, wanted: str | None) -> SourceTopic:
    """Return the only topic with this name, or the one of the cluster or the `CLUSTER/TOPIC_ID` in `wanted`."""
    found, undescribed = [], []
    for cluster in await bucket.folders(""):
        for topic_id in await bucket.folders(f"{cluster}/{topic}"):
            folder = f"{cluster}/{topic}/{topic_id}"
            objects = await bucket.objects(folder) if re.fullmatch("[0-9a-f]{32}", topic_id) else []
            if any(keys.state_of(one.key) is not None for one in objects):
                found.append(SourceTopic(f"{cluster}/{topic_id}", folder, objects))
            elif any(keys.upload_of(one.key) for one in objects):
                undescribed.append(SourceTopic(f"{cluster}/{topic_id}", folder, objects))
    # An unfinished restore has no states either, so such a folder counts only if it is named, or there is no other one.
    found += [one for one in undescribed if not found or wanted == one.name]
    if not found:
        raise Failed(
            f"{bucket.url} has no topic {topic}: check the name, and that the URL is the one that its cluster used"
        )
    chosen = [one for one in found if wanted in {None, one.name, one.name.partition("/")[0]}]
    if len(chosen) != 1:
        count = f"{len(chosen)} topics" if chosen else f"no topic in {wanted}, but others"
        choices = " or ".join(f"--source {one.name} ({_summary(one)})" for one in chosen or found)
        raise InvalidInput(f"{bucket.url} has {count} with the name {topic}; choose {choices}")
    return chosen[0]


def _summary(source: SourceTopic) -> str:
    written = time.gmtime(max(one.modified_ms for one in source.objects) // 1000)
    size = sum(one.size for one in source.objects)
    return f"{size / 1e6:.1f} MB, last written at {time.strftime('%Y-%m-%d %H:%M:%S', written)} UTC"


async def follow(
    bucket: Bucket,
    topic: str,
    wanted: str | None,
    limits: Mapping[int, OffsetRange],
    use: Callable[[Description], Awaitable[None]],
    *,
    foreign: bool = False,
) -> Description:
    """Describe a topic for `use`. Begin again if it misses records that a cluster which still runs has deleted meanwhile."""
    last: Loss | None = None
    was_described = False
    for _ in range(ATTEMPTS):
        source = await find(bucket, topic, wanted)
        wanted, found = source.name, None
        try:
            found = await describe(bucket, source, limits, foreign=foreign)
            if last is not None and was_described and found.logs[last.index].start_offset <= last.start:
                break  # the cluster still counts on these records
            await use(found)
        except Loss as error:
            if last is not None and error.message == last.message:
                break
            last, was_described = error, found is not None
            await asyncio.sleep(0 if was_described else PAUSE_S)
        else:
            return found
    assert last is not None
    raise last


async def describe(
    bucket: Bucket, source: SourceTopic, limits: Mapping[int, OffsetRange], *, foreign: bool = False
) -> Description:
    """Read the description of a topic. Raises `Failed` if a part of it is missing or damaged.

    With `foreign`, each partition continues with its foreign segments from the first one on.
    """
    state_keys: dict[int, str] = {}
    marks: defaultdict[int, list[str]] = defaultdict(list)
    uploads: defaultdict[int, set[keys.UploadName]] = defaultdict(set)
    disowned: defaultdict[int, set[keys.UploadName]] = defaultdict(set)
    states: dict[int, PartitionDescription] = {}
    others: set[str] = set()

    def note(objects: list[StoredObject]) -> None:
        for key in sorted(one.key for one in objects):
            rest, upload = key.removeprefix(f"{source.folder}/"), keys.upload_of(key)
            if upload is None and keys.state_of(key) is None:
                continue
            if not (found := _PARTITION.fullmatch(rest)):
                others.add(rest.rpartition("/")[0])
            elif upload is None:
                state_keys[int(found[1])] = key
            elif upload[1] == keys.PUBLISHED:
                marks[int(found[1])].append(key)
            elif upload[1] == keys.INDEX:
                uploads[int(found[1])].add(upload[0])
            elif upload[1] == keys.FOREIGN:
                disowned[int(found[1])].add(upload[0])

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
    copies = {index for index, state in states.items() if index >= state.partitions}  # as of a partition's folder
    for index in copies:
        del states[index]
        marks.pop(index, None)
    count = max([0, *(state.partitions for state in states.values()), *(one + 1 for one in marks if one in limits)])
    for index in limits:
        if index >= count:
            raise InvalidInput(f"--offsets: the topic has no partition {index}")
    _require_states(source, count, {*states, *limits}, [index for index in marks if index >= count and marks[index]])
    foreign_count = sum(map(len, disowned.values()))
    if foreign and not foreign_count:
        raise Failed(f"{source.folder} has no foreign segments: leave out --foreign")
    logs, unmarked = [], {}
    for index in range(count):
        state = states.get(index)
        chosen = _of_one_cluster(marks[index], disowned[index], foreign=foreign)
        log = await _log(bucket, index, state, chosen, limits.get(index, OffsetRange()))
        logs.append(log)
        if state is not None and not (foreign and disowned[index]) and limits.get(index, OffsetRange()).end == NO_END:
            _require_end(index, state, log)
            later = [name for name in uploads[index] - disowned[index] if name.base_offset >= log.end_offset]
            if bases := [name.base_offset for name in later if name.leader_epoch >= state.removed_below_epoch]:
                unmarked[index] = min(bases)
    if states:
        newest = states[max(states, key=lambda index: keys.state_of(state_keys[index]) or 0)]
    else:  # no retention of the new cluster shall delete what may have been kept for ever
        newest = PartitionDescription(
            source.folder.split("/")[1], count, 1, {ENABLE: "true", "retention.ms": "-1"}, -1, 0
        )
    return Description(source.folder, newest, logs, unmarked, sorted({*others, *map(str, copies)}), foreign_count)


def _of_one_cluster(marks: list[str], disowned: set[keys.UploadName], *, foreign: bool) -> list[str]:
    """Both clusters have the segments before the first foreign one."""
    fork = min((name.base_offset for name in disowned), default=NO_END) if foreign else NO_END
    names = {key: upload[0] for key in marks if (upload := keys.upload_of(key))}
    return [key for key, name in names.items() if (foreign if name in disowned else name.base_offset < fork)]


def _require_states(source: SourceTopic, count: int, described: set[int], beyond: list[int]) -> None:
    """`count` is from the store, so nothing here grows with it."""
    missing = [*islice((index for index in range(count) if index not in described), _NAMED), *beyond][:_NAMED]
    if missing:
        more = count - len(described) + len(beyond) - len(missing)
        which = ", ".join(map(str, missing)) + (f" and {more} others" if more else "")
        options = " ".join(f"--offsets {index}::" for index in missing)
        text = f"{source.folder} lacks the state of partition {which}, so records may be lost"
        stray = "; or move the folder away if it is not a partition" if beyond else ""
        raise Loss(f"{text}; restore what is left with {options}{stray}", missing[0], NO_END)
    if not count:
        raise Failed(f"{source.folder} has no description that can be read")


def _require_end(index: int, state: PartitionDescription, log: RemoteLog) -> None:
    """The start 0 comes with the first segment. That is all that a state without an end tells."""
    end = max(log.end_offset, 0)
    if end < state.end_offset or (state.end_offset < 0 and state.start_offset == log.end_offset == 0):
        lost = f"{end} to {state.end_offset - 1}" if state.end_offset > 0 else "from 0 on"
        raise loss(f"offsets {lost} of partition {index} are missing", index, end, None)


async def still_unmarked(bucket: Bucket, description: Description) -> dict[int, int]:
    """Return those of `unmarked` that no cluster finishes within a few seconds."""
    left = dict(description.unmarked)

    async def look(index: int) -> None:
        found = filter(None, (keys.upload_of(one.key) for one in await bucket.objects(f"{description.folder}/{index}")))
        later = {suffix for name, suffix in found if name.base_offset >= left[index]}
        if keys.PUBLISHED in later or keys.INDEX not in later:
            del left[index]

    for number in range(UPLOAD_PAUSES):
        await asyncio.sleep(PAUSE_S if number and left else 0)
        await for_each(list(left), look)
    return left


async def _log(
    bucket: Bucket, index: int, state: PartitionDescription | None, marks: list[str], limits: OffsetRange
) -> RemoteLog:
    """Return the remote log of a partition.

    Until the partition has described its start, the log begins with its first segment.
    """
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
                segments.append(_segment_of(names[key], content))
        except RecordsError as error:
            if base >= start:  # else it has expired, or leaves a gap
                later = (name.base_offset for name in names.values() if name.base_offset > base)
                raise loss(f"{key} is damaged: {error}", index, base, min(later, default=None)) from None

    await for_each((key for key, name in names.items() if name.base_offset < limits.end), read)
    log = RemoteLog(start)
    log.extend([one for one in chain(index, start, segments) if one.end_offset <= limits.end])
    return log


def _segment_of(name: keys.UploadName, content: bytes) -> RemoteSegment:
    segment = decode_published(content)
    if keys.name_of(segment) != name:
        raise RecordsError("it describes another segment")
    return segment


def chain(index: int, start: int, segments: list[RemoteSegment]) -> list[RemoteSegment]:
    """Return the segments that follow each other from `start`.

    After `tautolog recover`, the store can also have segments of the metadata that was given up. They have lower epochs.
    """
    found: list[RemoteSegment] = []
    end, epoch = start, -1
    ordered = sorted(segments, key=lambda one: (max(one.base_offset, start), -one.leader_epoch))
    for first, second in pairwise(one for one in ordered if one.end_offset > start):
        is_recovered = first.leader_epoch - second.leader_epoch >= _RECOVERED_EPOCHS
        if first.base_offset == second.base_offset and not is_recovered:
            text = (
                f"two segments of partition {index} have offset {first.base_offset}, so two clusters have written there"
            )
            raise loss(text, index, first.base_offset, None)
    for segment in ordered:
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
