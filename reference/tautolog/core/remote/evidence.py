"""Checks that the store of this broker has the copy of a local segment, before that segment is deleted.

The metadata says only that some leader has put the objects into some store. This broker may have another store, a person or a lifecycle
rule may have deleted them since, or a copy of the cluster may take them for garbage. So a replica waits until a claim has followed the
publication, and then lists the objects itself. If one is missing, the local segment may be the last copy, and it stays.

An older copy of the cluster that adopts the store removes each unknown upload without a mark. So the list must show the mark, too, and the
claim must still be the own one afterwards. Then each later holder sees that mark.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import attrs

from tautolog.common.steps import ENTRY, RECORD, Steps, restarting
from tautolog.core.log.log import Log
from tautolog.core.log.retention.expiry import count_expired, loading_candidates
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS, Task, longer
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.problems import OwnProblem, deletion, named
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import Page, StoreFailure
from tautolog.protocol.topic_partition import TopicPartition

LISTS_AT_ONCE: Final = 4
VALID_MS: Final = 10_000
"""The result of a list is used at once, or not at all."""


def unwanted_below(log: Log, below: int, expiry_ms: int) -> Steps[int]:
    """Return the end of the segments below an offset that the local retention does not keep. Raises `StorageError`."""
    expiry = Expiry(expiry_ms)  # each jump of the date counts, because the store has a copy

    def count(retention_ms: int) -> int:
        config = log.config.local._replace(retention_ms=retention_ms)
        return count_expired(log.segments, config, expiry, log.start_offset, log.end_offset, below)

    yield len(log.segments) * ENTRY
    yield from restarting(
        lambda: loading_candidates(log.segments, log.config.local, expiry, count(-1)), lambda: log.version
    )
    expired = count(log.config.local.retention_ms)
    return log.integrity.end_of(log.segments[expired - 1]) if expired else -1


@attrs.define
class _Check:
    """The question whether the store has the records of a replica below `wanted`."""

    partition: Partition
    wanted: int
    metadata_offset: int
    """The end of the batch that has published them, or a later offset."""
    removed_below_epoch: int
    """The partition's `removed_below_epoch` when the check began. If that value grows, the same records get other
    segments, which `metadata_offset` does not cover."""
    backoff_ms: int = 0


class Evidence:
    """The checks of one broker.

    `look` is called for a partition when it may delete more, or should ask again. `sweep` is called when a check has waited for long.
    """

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        store: ObjectStore,
        claim: ClaimView,
        look: Callable[[TopicPartition], None],
        cluster_id: str,
        *,
        sweep: Callable[[TopicPartition], None],
    ) -> None:
        self._sweep = sweep
        self._runtime = runtime
        self._metadata = metadata
        self._store = store
        self._claim = claim
        self._look = look
        self._cluster_id = cluster_id
        self._published: dict[TopicPartition, int] = {}
        self._checks: dict[TopicPartition, _Check] = {}
        self._waiting: dict[TopicPartition, _Check] = {}
        self._running = 0
        self._found: dict[TopicPartition, tuple[_Check, RemoteSegment, int]] = {}
        """The last segment of a check that the store has, and the time until which this counts."""
        self._lacking: dict[TopicPartition, tuple[Partition, RemoteSegment]] = {}
        runtime.problems.watch(self._problems)

    def note_change(self, key: TopicPartition) -> None:
        """The metadata of a partition has changed just now."""
        self._published[key] = self._metadata.end_offset

    def forget(self, key: TopicPartition) -> None:
        """This broker no longer has the tiered replica that it had for this key."""
        for known in (self._published, self._checks, self._waiting, self._found, self._lacking):
            known.pop(key, None)

    def is_awaited(self, key: TopicPartition) -> bool:
        """Whether a local segment waits for the claim or for the store."""
        return key in self._checks

    def permitted(self, key: TopicPartition, partition: Partition, wanted: int) -> int:
        """Return the offset up to `wanted` below which local records may be deleted now. If it is less, a check begins."""
        if Protection.REMOTE_CHECK_BEFORE_DELETE in self._runtime.without:
            return wanted
        end_offset = -1
        if key in self._found:
            check, segment, until_ms = self._found[key]
            if check.partition is partition and _has(partition, segment) and self._runtime.now.monotonic_ms < until_ms:
                end_offset = min(segment.end_offset, check.wanted) if self._claim.may_write else -1
        if max(end_offset, partition.log.start_offset) < wanted and key not in self._checks:
            offset = self._published.get(key, self._metadata.end_offset)
            self._checks[key] = self._waiting[key] = _Check(
                partition, wanted, offset, partition.remote.removed_below_epoch
            )
            if self._claim.covers(offset):
                self.begin()
        return min(end_offset, wanted)

    def begin(self) -> None:
        """Begin the checks that the claim covers, as far as there is room."""
        while self._running < LISTS_AT_ONCE:
            key = next((key for key, one in self._waiting.items() if self._claim.covers(one.metadata_offset)), None)
            if key is None:
                return
            check = self._waiting.pop(key)
            self._running += 1
            valid = partial(self._is_open, key, check)
            task = Task(self._runtime, f"the check of the copies of {key[0]}-{key[1]}", valid, self._ended)
            task.start(self._checking(task, key, check))

    def counting_stored(
        self, task: Task, partition: Partition, segments: list[RemoteSegment]
    ) -> Steps[int | StoreFailure]:
        """Return how many of the first of these segments have all their bytes in the store."""
        return (yield from self._counting(task, partition, segments, set()))

    def _counting(
        self, task: Task, partition: Partition, segments: list[RemoteSegment], marked: set[keys.UploadName]
    ) -> Steps[int | StoreFailure]:
        """Also add those with a mark to `marked`."""
        folder = self._folder(partition)
        sizes = dict.fromkeys(map(keys.name_of, segments), 0)
        after, last = keys.before(folder, segments[0].base_offset), keys.before(folder, segments[-1].base_offset + 1)
        while after < last:
            page: Page | StoreFailure = yield from task.outcome(partial(self._store.list_objects, folder, after))
            if isinstance(page, StoreFailure):
                return page
            for found in page.objects:
                if found.key > last:
                    break
                upload = keys.upload_of(found.key)
                if upload is not None and upload[0] in sizes:
                    if upload[1] == keys.PUBLISHED:
                        marked.add(upload[0])
                    else:
                        sizes[upload[0]] += found.size
                yield RECORD
            after = page.objects[-1].key if page.more else last
        whole = (sizes[keys.name_of(one)] == one.size_bytes + one.index_bytes + one.producers_bytes for one in segments)
        return next((place for place, is_whole in enumerate(whole) if not is_whole), len(segments))

    def _folder(self, partition: Partition) -> str:
        return keys.partition_folder(self._cluster_id, partition.topic, partition.topic_id, partition.index)

    def _is_open(self, key: TopicPartition, check: _Check) -> bool:
        return self._checks.get(key) is check

    def _ended(self) -> None:
        self._running -= 1
        self.begin()

    def _checking(self, task: Task, key: TopicPartition, check: _Check) -> Work:
        partition, remote = check.partition, check.partition.remote
        if remote.removed_below_epoch != check.removed_below_epoch:
            self._close(key, check)
            return
        first = remote.place_of(partition.log.start_offset)
        segments = remote.segments[first : remote.place_of(check.wanted - 1) + 1]
        folder = self._folder(partition)
        marked: set[keys.UploadName] = set()
        count = (yield from self._counting(task, partition, segments, marked)) if segments else 0
        if isinstance(count, StoreFailure):
            self._again_later(key, check)
            return
        safe = next((place for place in range(count) if keys.name_of(segments[place]) not in marked), count)
        if safe:
            until_ms = self._runtime.now.monotonic_ms + VALID_MS
            if not (yield from self._claim.checking(task)):
                self._again_later(key, check)
                return
            self._found[key] = check, segments[safe - 1], until_ms
            self._look(key)
        if safe < count and _has(partition, segments[safe]):
            if check.backoff_ms < longer(check.backoff_ms) == LONGEST_BACKOFF_MS:
                self._sweep(key)  # the mark may be lost
            self._again_later(key, check)
        elif count < len(segments) and _has(partition, segments[count]):
            if self._lacking.get(key) != (partition, segments[count]):
                text = f"keeps its segments from offset {segments[count].base_offset} on, because {folder} lacks their copy; see `tautolog cluster health`"
                self._runtime.report("error", f"{partition.log.folder} {text}")
            self._lacking[key] = partition, segments[count]
            # The check stays open, because only a later list ends the report, and no further deletion may ask for one.
            self._runtime.after(LONGEST_BACKOFF_MS, partial(self._again, key, check))
        else:
            self._lacking.pop(key, None)
            self._close(key, check)

    def _again_later(self, key: TopicPartition, check: _Check) -> None:
        """Repeat a check after a backoff. Meanwhile the check is not in the queue, so that other partitions go on."""
        check.backoff_ms = longer(check.backoff_ms)
        self._runtime.after(check.backoff_ms, partial(self._again, key, check))

    def _again(self, key: TopicPartition, check: _Check) -> None:
        if self._is_open(key, check):
            self._waiting[key] = check
            self.begin()

    def _close(self, key: TopicPartition, check: _Check) -> None:
        if self._is_open(key, check):
            del self._checks[key]
            self._look(key)

    def _problems(self) -> Iterator[OwnProblem]:
        if lacking := [key for key, (partition, segment) in self._lacking.items() if _has(partition, segment)]:
            text = f"keeps local segments of {named(lacking)}, because its store lacks their remote copies"
            end_offset = self._lacking[lacking[0]][1].end_offset
            advice = f"restore the objects; or back up the topic, and delete all records before offset {end_offset}: "
            advice += f"tautolog backup {lacking[0][0]} FILE, then {deletion(lacking[0], end_offset)}"
            yield OwnProblem("remote-data-missing", text, advice, lacking)


def _has(partition: Partition, segment: RemoteSegment) -> bool:
    """Whether a segment is still published. Tiered storage may have been switched off and on again."""
    return partition.remote.segment_at(segment.end_offset - 1) == segment
