"""Copies the segments of a topic into another folder, and checks each byte on its way. It never changes the source.

The new cluster gets its own objects, because the old one may still run and delete its ones.

The copies lack the states of the producers. The new cluster gives out the same producer ids again, and would take the first batches of
its producers for repetitions. A transaction whose marker was never uploaded would also stay open for ever. The index still says which
transactions were aborted.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Final

from tautolog.client.remote_restore.bucket import Bucket, for_each
from tautolog.client.remote_restore.description import Description, loss
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.remote import keys
from tautolog.core.remote.objects import Chunk, decode_index, encode_published
from tautolog.core.remote.segments import RemoteLog, RemoteSegment
from tautolog.core.runtime.store_calls import MOST_OBJECT_BYTES
from tautolog.protocol.records.errors import RecordsError

_NO_PRODUCERS: Final = bytes(ProducerStates().encode())

MOST_INDEX_BYTES: Final = 256 << 20

Progress = Callable[[int, int], None]
"""Gets the bytes that are done, and all bytes."""


def copied_logs(description: Description) -> list[RemoteLog]:
    """Return the segments as they are after the copy."""
    return [RemoteLog(log.start_offset, list(map(_copy_of, log.segments)), log.size_bytes) for log in description.logs]


def _copy_of(segment: RemoteSegment) -> RemoteSegment:
    return segment._replace(producers_bytes=len(_NO_PRODUCERS))


async def copy(
    source: Bucket, description: Description, target: Bucket | None, folder: str, progress: Progress
) -> None:
    """Copy each segment that `folder` of the target lacks. Without a target, only check them. Raises `Failed`."""
    present: Counter[tuple[str, keys.UploadName]] = Counter()
    for found in [] if target is None else await target.objects(folder):
        if upload := keys.upload_of(found.key):
            present[found.key.rpartition("/")[0], upload[0]] += found.size
    done, total = 0, sum(log.size_bytes for log in description.logs)

    async def copy_segment(item: tuple[int, RemoteSegment]) -> None:
        nonlocal done
        index, segment = item
        new, there = _copy_of(segment), f"{folder}/{index}"
        size = new.size_bytes + new.index_bytes + new.producers_bytes + len(encode_published(new))
        if present[there, keys.name_of(segment)] != size:
            await _copy_segment(source, f"{description.folder}/{index}", index, segment, target, there)
        done += segment.size_bytes
        progress(done, total)

    # The oldest come first, because the retention of a cluster that still runs deletes them first.
    segments = [(index, segment) for index, log in enumerate(description.logs) for segment in log.segments]
    await for_each(sorted(segments, key=lambda item: item[1].newest_ms), copy_segment)


async def _copy_segment(
    source: Bucket, here: str, index: int, segment: RemoteSegment, target: Bucket | None, there: str
) -> None:
    async def get(key: str, size: int) -> bytes:
        if (content := await source.get(key, size)) is None:
            text = f"{key} is missing (if its cluster has just deleted it, run the command again)"
            raise loss(text, index, segment.base_offset, segment.end_offset)
        return content

    async def put(key: str, content: bytes) -> None:
        if target is not None:
            await target.put(key, content)

    key = keys.index_key(here, segment)
    try:
        index_bytes = await get(key, min(segment.index_bytes, MOST_INDEX_BYTES))
        chunks = _by_part(segment, decode_index(segment, index_bytes).chunks)
        for part in range(segment.parts):
            content = await get(key := keys.part_key(here, segment, part), sum(chunk.size for chunk in chunks[part]))
            for chunk in chunks[part]:
                chunk.check(memoryview(content)[chunk.position : chunk.position + chunk.size])
            await put(keys.part_key(there, segment, part), content)
    except RecordsError as error:
        raise loss(f"{key} is damaged: {error}", index, segment.base_offset, segment.end_offset) from None
    await put(keys.index_key(there, segment), index_bytes + _NO_PRODUCERS)
    await put(keys.published_key(there, segment), encode_published(_copy_of(segment)))


def _by_part(segment: RemoteSegment, chunks: list[Chunk]) -> dict[int, list[Chunk]]:
    """Raises `RecordsError` unless the chunks are the whole segment. Otherwise some of its bytes would not be checked."""
    parts: defaultdict[int, list[Chunk]] = defaultdict(list)
    sizes: Counter[int] = Counter()
    for chunk in chunks:
        if chunk.part >= segment.parts or chunk.position != sizes[chunk.part] or not chunk.size:
            raise RecordsError("its ranges are not contiguous")
        parts[chunk.part].append(chunk)
        sizes[chunk.part] += chunk.size
    found = len(parts), sizes.total(), chunks[-1].end_offset if chunks else -1
    if found != (segment.parts, segment.size_bytes, segment.end_offset) or max(sizes.values()) > MOST_OBJECT_BYTES:
        raise RecordsError("its ranges do not match its segment")
    return parts
