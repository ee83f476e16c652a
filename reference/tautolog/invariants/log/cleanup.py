"""A log loses only the records that its configs or a request allow it to lose.

* Retention removes only committed records that are too old or beyond the size limit. DeleteRecords removes only what it names.
* These records were due while the cluster had that retention, whatever the broker believes.
* A follower deletes by time only what a leader has deleted.
* A tiered log deletes only records that are published or below the start offset in the metadata.
* After tiered storage is switched off, a leader may give up what a follower has deleted.
* The cleaner removes a record only if it was aborted, or if a later committed record has its key. It changes none.
* A tombstone and a marker stay for `delete.retention.ms`, and as long as the records that they cancel.
* A recovery point is durable, and a recovery finds all records that were confirmed as durable.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any, TypeAlias

from tautolog.core.configs import effective
from tautolog.core.log.config import LogConfig
from tautolog.core.log.segments.segment import CLEANED, SWAP, Segment
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.slices import Work
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_records import DeleteRecordsRequest, DeleteRecordsResponse
from tautolog.protocol.records.record import Record
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_Limits: TypeAlias = tuple[bool, int, int, int, int]


class FormerConfigs(Rule):
    """Notes what was due at the moment in which the cluster has replaced the configs of a topic."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._end_offset = 0
        self._current: dict[bytes, tuple[dict[str, str], LogConfig]] = {}
        self._due: dict[tuple[bytes, _Limits], dict[tuple[int, bool], int]] = {}
        """For a topic and its former limits: the end of the due records, by partition and by whether only local copies are meant."""

    def stepped(self, node: Node) -> None:
        """A change is in force when the first node has applied it."""
        broker = node.broker
        if broker.metadata.end_offset <= self._end_offset:
            return
        self._end_offset = broker.metadata.end_offset
        for topic in broker.image.topics.values():
            texts, before = self._current.get(topic.topic_id, (None, None))
            if texts != topic.configs:
                config = effective.log_config(broker.config, topic.configs)
                self._current[topic.topic_id] = dict(topic.configs), config
                if before is not None:
                    self._due[topic.topic_id, _limits(before)] = self._due_now(topic.topic_id, before)
                self._due.pop((topic.topic_id, _limits(config)), None)

    def _due_now(self, topic_id: bytes, config: LogConfig) -> dict[tuple[int, bool], int]:
        ends: dict[tuple[int, bool], int] = {}
        replicas = (replica for node in self.observer.nodes.values() for replica in node.replicas.values())
        for replica in (replica for replica in replicas if replica.partition.topic_id == topic_id):
            entries, size = replica.history(0, replica.end), 0
            for entry in reversed(entries):
                age_ms = self.observer.latest_wall_ms - entry.batch.max_timestamp
                for is_local in (False, True):
                    if is_expired(config.local if is_local else config, age_ms, size):
                        key = replica.partition.index, is_local
                        ends[key] = max(ends.get(key, 0), entry.end)
                size += len(entry.data)
        return ends

    @no_hook
    def allow(self, replica: Replica, config: LogConfig, entry: Entry, *, in_store: bool = False) -> bool:
        """Whether these configs are in force, or let the batch go while they were."""
        ends = self._due.get((replica.partition.topic_id, _limits(config)))
        is_local = config.remote_storage_enable and not in_store
        return ends is None or entry.end <= ends.get((replica.partition.index, is_local), 0)


def _limits(config: LogConfig) -> _Limits:
    local = config.local
    return config.deletes, config.retention_ms, config.retention_bytes, local.retention_ms, local.retention_bytes


class Retention(Rule):
    """Checks each new start of a log."""

    requests = (DeleteRecordsRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._requests: dict[Asked, Node] = {}
        self._deleted_copies: dict[tuple[bytes, int], int] = {}
        """For each tiered partition, the highest offset below which some replica has deleted its records."""
        self._highest_starts: dict[tuple[bytes, int], int] = {}
        """For each partition, the highest start that this rule has accepted of some replica."""
        self._timed_out: dict[tuple[tuple[bytes, int], int], int] = {}
        """For a partition and a leader epoch, the highest offset of a request that may apply after its timeout."""
        self._ended: defaultdict[tuple[int, str], list[tuple[int, int]]] = defaultdict(list)
        """For a node and a folder, the offsets at which its segments have ended, each with the time of day."""

    def opened(self, replica: Replica) -> None:
        """A tiered log may count the age of its records from the end of their segment."""
        log, broker = replica.log, replica.node.broker
        ended = self._ended[broker.node_id, log.folder]
        ended += [(segment.base_offset, segment.created_ms) for segment in log.segments[-1:]]

        def roll(roll: Callable[[Segment], None], segment: Segment) -> None:
            ended.append((segment.base_offset, broker.now.wall_ms))
            roll(segment)

        probes.LOG_ROLL.around(log.local, roll)

    def _ended_long_ago(self, replica: Replica, configs: list[LogConfig]) -> int:
        broker = replica.node.broker
        old = (
            offset
            for offset, wall_ms in self._ended[broker.node_id, replica.log.folder]
            if any(is_expired(config, broker.now.wall_ms - wall_ms, -1) for config in configs)
        )
        return min(max(old, default=0), replica.partition.remote.end_offset)

    def removing(self, replica: Replica) -> None:
        """Each batch below the new start was named by a request or by a leader, or has expired."""
        committed, start = replica.committed, replica.log.start_offset
        if start <= replica.start:
            return
        told = committed.starts.since(replica.leader_epoch)
        allowed = max(replica.start, self._requested(replica) if replica.leads else told)
        highest = self._highest_starts.get(_key(replica), 0)
        self._highest_starts[_key(replica)] = max(highest, start)
        for election in replica.partition.doubts.elections[-1:]:  # its winner adopts the start of another log
            allowed = max(allowed, min(election.start_offset, highest))
        configs, remote = replica.configs[-2:], replica.partition.remote
        former = self.observer.rule(FormerConfigs)
        if remote.start_offset >= 0 or replica.log.config.remote_storage_enable:
            allowed = self._allowed_by_store(replica, allowed)
            self._deleted_copies[_key(replica)] = max(start, self._deleted_copies.get(_key(replica), 0))
            configs = [config.local if config.remote_storage_enable else config for config in configs]
            allowed = max(allowed, self._ended_long_ago(replica, configs))
        elif replica.leads and remote.removed_below_epoch:
            allowed = max(allowed, self._start_of_followers(replica))
        elif not replica.leads and not replica.partition.leads:  # its own clock does not count
            configs = [config._replace(retention_ms=-1) for config in configs]
        size = sum(len(entry.data) for entry in replica.entries)
        for entry in replica.between(replica.start, start) if start > allowed else ():
            size -= len(entry.data)
            age_ms = replica.node.broker.now.wall_ms - entry.batch.max_timestamp
            if entry.end > allowed and not any(
                is_expired(config, age_ms, size) and former.allow(replica, known, entry)
                for known, config in zip(replica.configs[-2:], configs, strict=True)
            ):
                text = f"offset {entry.base} is deleted at the age of {age_ms} ms, with {size} bytes after it"
                replica.fail(f"{text}, but no config and no request allows it", Guarantee.RETENTION)
        if start > allowed and not replica.between(replica.start, start) and replica.at(start - 1) is not None:
            replica.fail(f"the log starts at {start}, but only {allowed} was requested", Guarantee.RETENTION)
        if replica.leads:
            committed.starts.add(replica.partition.leader_epoch, start)

    def _start_of_followers(self, leader: Replica) -> int:
        """Return the offset up to which the deletions of other replicas count for the leader.

        These deletions were checked already: those of the followers, if the records were in the store, and those of an
        earlier leader.
        """
        later = (one.base for one in leader.entries if one.epoch >= leader.partition.remote.removed_below_epoch)
        deleted = max(self._deleted_copies.get(_key(leader), 0), leader.committed.starts.since(0))
        return min(deleted, next(later, leader.end))

    @staticmethod
    def _allowed_by_store(replica: Replica, allowed: int) -> int:
        """Check that the store has the deleted records. Return the offset below which they need not have expired on this disk."""
        log, remote, committed = replica.log, replica.partition.remote, replica.committed
        # A follower may be told a start that its metadata does not have yet. Until the first segment, it is the leader's own.
        told = 0 if replica.leads else max(committed.starts.since(replica.leader_epoch), _newest_remote_start(replica))
        if log.start_offset > max(remote.end_offset, told):
            text = f"the records below offset {log.start_offset} are deleted, but only those below {remote.end_offset}"
            replica.fail(f"{text} are in the store", Guarantee.REMOTE_RECORDS)
        continues_remote = not log.segments and not replica.partition.leads
        needs_room = replica.node.broker.tiering.needs_room
        # A damaged segment that no replica can repair goes at once, because the store has a good copy.
        early = continues_remote or needs_room or replica.is_damaged
        return max(allowed, told, remote.end_offset if early else remote.start_offset)

    def leading(self, replica: Replica) -> None:
        """The followers take the start that this replica had reached as a follower. `LogStarts` checks it."""
        replica.committed.starts.add(replica.leader_epoch, replica.start)

    def _requested(self, replica: Replica) -> int:
        offsets = [
            replica.log.high_watermark if part.offset == -1 else part.offset
            for asked, node in self._requests.items()
            if node is replica.node
            for topic in asked.body.topics
            for part in topic.partitions
            if (topic.name, part.partition_index) == (replica.committed.topic, replica.committed.partition)
        ]
        allowed = max(offsets, default=0) if any(config.deletes for config in replica.configs[-2:]) else 0
        return max(allowed, self._timed_out.get((_key(replica), replica.leader_epoch), 0))

    def received(self, node: Node, asked: Asked) -> None:
        """The request allows its deletions until it is answered."""
        self._requests[asked] = node

    def answered(self, node: Node, asked: Asked, answer: DeleteRecordsResponse) -> None:
        """The leader and its in-sync followers no longer have the records."""
        for replica in node.replicas.values():
            replica.update()
        del self._requests[asked]
        wanted = {
            (topic.name, part.partition_index): part.offset for topic in asked.body.topics for part in topic.partitions
        }
        for topic in answer.topics:
            for part in topic.partitions:
                key = topic.name, part.partition_index
                leader = node.replicas.get(key)
                if leader is not None and part.error_code == ErrorCode.REQUEST_TIMED_OUT:
                    term = _key(leader), leader.leader_epoch
                    offset = leader.log.high_watermark if wanted[key] == -1 else wanted[key]
                    self._timed_out[term] = max(offset, self._timed_out.get(term, 0))
                if leader is None or part.error_code or len(wanted) > 1:  # with several, the ISR may have changed since
                    continue
                published = leader.partition.remote.start_offset  # each later leader has it in its metadata
                for node_id in leader.partition.isr:
                    member = self.observer.nodes[node_id].replicas.get(key)
                    if member is None or member.committed is not leader.committed:
                        continue
                    if member.leader_epoch == leader.leader_epoch and max(member.start, published) < wanted[key]:
                        text = f"the deletion below {wanted[key]} is confirmed, but replica {node_id} starts at {member.start}"
                        leader.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)


def _key(replica: Replica) -> tuple[bytes, int]:
    return replica.partition.topic_id, replica.partition.index


def is_expired(config: LogConfig, age_ms: int, size_after: int) -> bool:
    """Whether retention may remove a batch of this age that has so many bytes after it."""
    return config.deletes and (0 <= config.retention_ms < age_ms or 0 <= config.retention_bytes <= size_after)


class Compaction(Rule):
    """Compares each file that the cleaner has written with the segments that it replaces."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._began_ms: dict[Replica, int] = {}
        """The time of day at which the current round of each log has begun, or an earlier one."""

    def opened(self, replica: Replica) -> None:
        """Observe the cleaner of this log."""
        probes.LOG_CLEANING.around(replica.log.compaction, partial(self._cleaning, replica))
        probes.LOG_REPLACE.around(replica.log.local, partial(self._replace, replica))

    def _cleaning(self, replica: Replica, cleaning: Callable[..., Work], now: Instant, *others: object) -> Work:
        self._began_ms[replica] = min(now.wall_ms, self._began_ms.get(replica, now.wall_ms))
        yield from cleaning(now, *others)
        if not replica.log.compaction.awaits_sync:
            del self._began_ms[replica]

    def _replace(self, replica: Replica, replace: Callable[..., None], old: list[Segment], new: list[Segment]) -> None:
        segments = replica.log.segments
        end = segments[segments.index(old[-1]) + 1].base_offset
        replica.update()
        replace(old, new)
        written: list[Entry] = []
        for segment in new:
            entries = replica.read(segment)
            paths = segment.path(CLEANED), segment.log_path
            content = b"".join(entry.data for entry in entries)
            if not any(replica.disk.durable_read(path, 0, segment.size) == content for path in paths):
                replica.fail(f"{segment.log_path} replaces segments before it is durable", Guarantee.DURABLE)
            written += entries
        repairs = replica.log.repair.in_progress
        if not repairs and not replica.log.config.compacts:
            replica.fail("the cleaner changes a log whose cleanup.policy has no compact", Guarantee.COMPACTION)
        first, last = replica.index(max(new[0].base_offset, replica.start)), replica.index(end)
        after = [entry for entry in written if entry.end > replica.start]
        if not repairs:
            _Rewrite(replica, replica.entries[first:last], after, self._began_ms[replica]).check()
        replica.committed.compacted = True
        # The copy has never had the values of a segment that was missing, so its repair must change them. The file
        # may have bytes by now, because a repair writes the first batches in place.
        bounds = pairwise([*(segment.base_offset for segment in old), end])
        compares = repairs and all(replica.between(base, stop) or stop <= replica.start for base, stop in bounds)
        values = _values(replica) if compares else {}
        replica.replace([*replica.entries[:first], *after, *replica.entries[max(first, last) :]])
        if compares and (changed := sorted(values.items() ^ _values(replica).items())):
            replica.fail(f"a repair changes the value of the key {changed[0][0][:60]!r}", Guarantee.COMPACTION)


def _values(replica: Replica) -> dict[bytes, int]:
    """The offset of the value of each key, for a consumer that reads this replica and then the committed records after it."""
    offsets: dict[bytes, int] = {}
    stable = replica.stable_offset(replica.high_watermark)
    for log, start, end in ((replica, replica.start, stable), (replica.committed, stable, replica.committed.end)):
        for entry in log.between(start, end):
            transaction = log.transaction_at.get(entry.base)
            hidden = transaction is not None and (transaction.marker is None or transaction.aborted)
            for record in () if hidden or entry.batch.is_control else entry.records:
                if record.key is not None and record.offset >= start:
                    offsets[bytes(record.key)] = -1 if record.value is None else record.offset
    return {key: offset for key, offset in offsets.items() if offset >= 0}


class _Rewrite:
    """One rewritten part of a log. The copy of the log still has the batches `before`."""

    def __init__(self, replica: Replica, before: list[Entry], after: list[Entry], began_ms: int) -> None:
        self._replica = replica
        self._before = before
        self._after = {entry.base: entry for entry in after}
        self._began_ms = began_ms
        self._now_ms = replica.node.observer.latest_wall_ms
        self._newest: dict[bytes | None, int] = {}
        """The offset of the newest committed record of each key."""
        self._oldest: dict[bytes | None, int] = {}
        """The offset of the oldest record of each key that stays."""
        rewritten = {entry.base for entry in before}
        for entry in replica.between(replica.start, replica.high_watermark):
            if not entry.batch.is_control and self._is_committed(entry):
                self._newest.update((record.key, record.offset) for record in entry.records)
                stays = self._after.get(entry.base) if entry.base in rewritten else entry
                for record in self._records(stays):
                    self._oldest.setdefault(record.key, record.offset)

    def _records(self, entry: Entry | None) -> list[Record]:
        return [] if entry is None else [record for record in entry.records if record.offset >= self._replica.start]

    def _is_committed(self, entry: Entry) -> bool:
        transaction = self._replica.transaction_at.get(entry.base)
        return transaction is None or not (transaction.is_open(self._replica.high_watermark) or transaction.aborted)

    def _fail(self, text: str) -> None:
        self._replica.fail(f"the cleaner {text}", Guarantee.COMPACTION)

    def check(self) -> None:
        """Raise `CheckFailed` unless the batches after the rewrite are a correct rest of those before."""
        for base in sorted(self._after.keys() - {entry.base for entry in self._before}):
            self._fail(f"writes a batch at offset {base}, where there was none")
        for entry in self._before:
            new = self._after.get(entry.base)
            if new is not None and new.data != entry.data:
                self._check_header(entry, new)
            if entry.batch.is_control:
                if new is None:
                    self._check_marker(entry)
            elif new is None or new.data != entry.data:
                self._check_records(entry, new)
        self._check_completeness()

    def _check_header(self, old: Entry, new: Entry) -> None:
        def identity(entry: Entry) -> tuple[Any, ...]:
            batch = entry.batch
            producer = batch.producer_id, batch.producer_epoch, batch.base_sequence
            return entry.end, entry.epoch, producer, batch.is_transactional, batch.is_control

        if identity(old) != identity(new) or (old.batch.is_control and old.commits != new.commits):
            self._fail(f"changes the header of the batch at offset {old.base}")
        horizon = new.batch.delete_horizon_ms
        keep_ms = min(config.delete_retention_ms for config in self._replica.configs)
        if horizon is not None and horizon != old.batch.delete_horizon_ms and horizon < self._began_ms + keep_ms:
            self._fail(f"keeps the batch at offset {old.base} for {horizon - self._began_ms} ms, and not for {keep_ms}")

    def _is_overdue(self, entry: Entry) -> bool:
        horizon = entry.batch.delete_horizon_ms
        return horizon is not None and horizon <= self._now_ms

    def _check_marker(self, marker: Entry) -> None:
        replica = self._replica
        if not self._is_overdue(marker):
            self._fail(f"removes the marker at offset {marker.base} before delete.retention.ms has passed")
        transaction = replica.transaction_at.get(marker.base)
        for entry in () if transaction is None else replica.between(transaction.first.base, marker.base):
            stays = self._after.get(entry.base) if entry.base >= self._before[0].base else entry
            if replica.transaction_at.get(entry.base) is transaction and self._records(stays):
                self._fail(f"removes the marker at offset {marker.base}, but keeps its records at {entry.base}")

    def _check_records(self, old: Entry, new: Entry | None) -> None:
        replica = self._replica
        kept = {record.offset: record for record in self._records(new)}
        transaction = replica.transaction_at.get(old.base)
        lag_ms = min(config.min_compaction_lag_ms for config in replica.configs)
        for record in self._records(old):
            offset, removes = record.offset, f"removes offset {record.offset}"
            if offset in kept:
                if kept.pop(offset) != record:
                    self._fail(f"changes the record at offset {offset}")
            elif offset >= replica.high_watermark or (transaction and transaction.is_open(replica.high_watermark)):
                self._fail(f"{removes}, which is not committed yet")
            elif lag_ms and self._now_ms - record.timestamp < lag_ms:
                self._fail(f"{removes}, which is younger than min.compaction.lag.ms")
            elif record.key is None or (transaction and transaction.aborted) or self._newest[record.key] > offset:
                continue
            elif record.value is not None:
                self._fail(f"{removes}, which has the newest committed value of the key {record.key[:60]!r}")
            elif not self._is_overdue(old):
                self._fail(f"{removes}, a tombstone, before delete.retention.ms has passed")
            elif record.key in self._oldest:
                self._fail(f"{removes}, a tombstone, but keeps the old value at offset {self._oldest[record.key]}")
        for offset in kept:
            self._fail(f"writes a record at offset {offset}, where there was none")

    def _check_completeness(self) -> None:
        """A rewritten file has no aborted record, and each key once."""
        if len(self._newest) >= self._replica.log.local.limits.cleaner_keys:
            return  # a round may end in the middle of the file
        offsets: dict[bytes | None, int] = {}
        for entry in self._after.values():
            if not entry.batch.is_control and self._is_committed(entry):
                for record in self._records(entry):
                    if offsets.setdefault(record.key, record.offset) != record.offset:
                        self._replica.fail(
                            f"the cleaner keeps offset {offsets[record.key]}, although {record.offset} has the same key",
                            Guarantee.PROGRESS,
                        )


class Recovery(Rule):
    """Compares what a checkpoint and a recovery claim with the disk."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._last: dict[tuple[SimDisk, int, str], Replica] = {}
        """The last copy of each folder on each disk."""
        self._repaired: dict[Replica, tuple[Segment, int, list[Entry]]] = {}
        """The first segment that the last repair has written for a log, the end offset of the last one, and the batches of the log before that."""

    def watch(self, node: Node) -> None:
        """A replica can move away before this process has opened it. If it returns, it begins with an empty log."""

        def delete(delete: Callable[[str], None], folder: str) -> None:
            key = node.disk, node.disk_number, folder
            if (last := self._last.get(key)) is not None:
                state = node.broker.image.partition(last.committed.topic, last.committed.partition)
                if state is None or node.node_id not in state.replicas:
                    del self._last[key]
            delete(folder)

        probes.FOLDERS_DELETE.around(node.broker.replicas.logs.folders, delete)

    def checkpointed(self, replica: Replica) -> None:
        """A recovery does not read the data below the recovery point, so it must be durable."""
        point = replica.log.checkpoints.recovery_point
        if point > replica.recovery_point and not replica.is_durable(point):
            text = f"the recovery point is {point}, but only the records below {replica.durable_end} are durable"
            replica.fail(text, Guarantee.DURABLE)

    def opened(self, replica: Replica) -> None:
        """The log has all durable batches of the last process, up to the first one that a fault has destroyed."""
        key = replica.disk, replica.node.disk_number, replica.log.folder
        last, self._last[key] = self._last.get(key), replica
        probes.LOG_REPLACE.before(replica.log.local, partial(self._replacing, replica))
        if last is None or last.closed:
            return
        intact_end = last.intact_end()
        for entry in (entry for entry in self._durable(last, replica) if entry.end <= intact_end):
            own = replica.at(entry.end - 1)
            # A power cut can undo a round of the cleaner, so the batch may have more records again.
            same = own is not None and (own.data == entry.data or (replica.committed.compacted and replica.has(entry)))
            if not same or replica.start > max(entry.base, last.start):
                text = f"the batch at offset {entry.base} was durable, but the recovered log has the offsets"
                replica.fail(f"{text} {replica.start} to {replica.end} without it", Guarantee.DURABLE)

    def _replacing(self, replica: Replica, _old: list[Segment], new: list[Segment]) -> None:
        if replica.log.repair.in_progress:
            self._repaired[replica] = new[0], replica.log.integrity.end_of(new[-1]), replica.entries.copy()

    def _durable(self, last: Replica, recovered: Replica) -> list[Entry]:
        """A repair also adds batches: copies, and an empty last one. If a power cut has undone its swap, the old batches count instead."""
        entries = last.between(last.start, last.durable_end)
        new, end, before = self._repaired.pop(last, (None, 0, []))
        if new is None or not new.log_path.endswith(SWAP) or all(map(recovered.has, entries)):
            return entries
        old = [one for one in before if max(new.base_offset, last.start) < one.end <= min(end, last.durable_end)]
        return old + [one for one in entries if not new.base_offset < one.end <= end]


def _newest_remote_start(replica: Replica) -> int:
    """Return the newest remote start in the metadata of any broker.

    A leader tells its followers that start before it has deleted anything itself.
    """
    partition = replica.partition
    topics = (node.broker.image.by_id.get(partition.topic_id) for node in replica.node.observer.nodes.values())
    states = (one.partitions[partition.index] for one in topics if one and partition.index < len(one.partitions))
    return max((state.remote.start_offset for state in states), default=0)
