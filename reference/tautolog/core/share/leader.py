"""The share-partitions that this broker leads: a group reads a partition here.

The leader reads the state of a share-partition from the share coordinator when a member fetches for the first time. It writes changes
back, one write after the other, and confirms an acknowledgement when its write is stored. When a group has no share session here any
more, its share-partitions are forgotten.

A dead letter takes three steps: the leader stores the state ARCHIVING, writes the dead letter, and stores the state ARCHIVED. After a failure,
this leader or the next one repeats the steps.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from tautolog.core.channel import BrokerChannel
from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource, Value
from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.purgatory import WaitingConsumer
from tautolog.core.partition.replicas import Replicas
from tautolog.core.remote import searching
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Timer, TimerName
from tautolog.core.share.batches import NO_OFFSET, Batch, Stored, overlay
from tautolog.core.share.dead_letters import DeadLetters
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType, InFlight, Limits, StateChanges
from tautolog.core.share.records import Key
from tautolog.core.share.states import States
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.SHARE

Then: TypeAlias = Callable[[ErrorCode], None]

ARCHIVE_AGAIN_MS: Final = 2000

_UNITS_MS: Final = {"D": 86_400_000, "H": 3_600_000, "M": 60_000, "S": 1000}


class SharePartition:
    """One share-partition, in one leader epoch.

    `in_flight` is None until the state was read, and `error` is set if it cannot be read. `waiting` has the fetches that wait for records
    which are released. `owed` has the changes that no member waits for, and whose write has failed.
    """

    __slots__ = (
        "archives",
        "durable_to",
        "error",
        "in_flight",
        "key",
        "leader_epoch",
        "owed",
        "partition",
        "queue",
        "state_epoch",
        "timer",
        "waiting",
        "writes",
    )

    def __init__(self, key: Key, partition: Partition) -> None:
        self.key = key
        self.partition = partition
        self.leader_epoch = partition.leader_epoch
        self.state_epoch = 0
        self.durable_to = partition.log.checkpoints.recovery_point
        self.error = ErrorCode.NONE
        self.in_flight: InFlight | None = None
        self.waiting: dict[WaitingConsumer, None] = {}
        self.timer: Timer | None = None
        self.queue: list[tuple[StateChanges, Then]] = []
        self.owed: tuple[Batch, ...] = ()
        self.writes = False
        self.archives = False

    @property
    def current(self) -> bool:
        """Whether this broker still leads the partition in the same epoch."""
        return self.partition.leads and self.partition.leader_epoch == self.leader_epoch

    def wake(self) -> None:
        """Records may be available again: let the waiting fetches look."""
        for fetch in list(self.waiting):
            fetch.complete()


class ShareLeader:
    """The share-partitions of one broker."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        replicas: Replicas,
        channel: BrokerChannel,
        dead_letters: DeadLetters,
    ) -> None:
        self._dead_letters = dead_letters
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._replicas = replicas
        self.remote_reads = replicas.remote_reads
        self._states = States(runtime, metadata, config, channel)
        self._groups: dict[str, dict[Key, SharePartition]] = {}
        self._unused: set[str] = set()

    # -- configs

    def setting(self, group_id: str, name: str) -> Value | None:
        """The value of a config of a group."""
        overrides = self._metadata.image.configs.get((Resource.GROUP, group_id), {})
        return effective.group_value(self._config, overrides, name)

    def limits(self, group_id: str) -> Limits:
        """The limits of a group."""
        return Limits(
            self._number(group_id, "share.delivery.count.limit"),
            self._number(group_id, "share.record.lock.duration.ms"),
            self._number(group_id, "share.partition.max.record.locks"),
            dead_letters=bool(self._dead_letters.topic_of(group_id)),
        )

    def _number(self, group_id: str, name: str) -> int:
        value = self.setting(group_id, name)
        assert isinstance(value, int)
        return value

    # -- loading

    def _leading(self, key: Key) -> Partition | ErrorCode:
        topic = self._metadata.image.by_id.get(key.topic_id)
        return ErrorCode.UNKNOWN_TOPIC_ID if topic is None else self._replicas.leader(topic.name, key.partition)

    def check(self, key: Key) -> ErrorCode:
        """Return an error unless this broker leads the partition."""
        leading = self._leading(key)
        return leading if isinstance(leading, ErrorCode) else ErrorCode.NONE

    def find(self, key: Key) -> SharePartition | ErrorCode:
        """Return a share-partition, or an error if this broker does not lead it. Read its state if necessary."""
        leading = self._leading(key)
        if isinstance(leading, ErrorCode):
            return leading
        self._unused.discard(key.group_id)
        group = self._groups.setdefault(key.group_id, {})
        known = group.get(key)
        if known is None or known.partition is not leading or not known.current:
            known = group[key] = SharePartition(key, leading)
            self._states.read(key, known.leader_epoch, partial(self._loaded, known))
        elif known.error:
            self._forget(known)
            return known.error
        elif known.in_flight is not None:
            known.in_flight.limits = self.limits(key.group_id)
            known.in_flight.delete_records(leading.log_start_offset)
        return known

    def get(self, key: Key) -> SharePartition | None:
        """Return a share-partition if this broker leads it and has read its state."""
        known = self._groups.get(key.group_id, {}).get(key)
        return known if known is not None and known.in_flight is not None and known.current else None

    def _loaded(self, shared: SharePartition, state: Stored | ErrorCode) -> None:
        """Start with the stored state (`change_leader` in the model)."""
        if state is ErrorCode.COORDINATOR_NOT_AVAILABLE:  # no error for the members: their fetches read the state again
            self._forget(shared)
        elif isinstance(state, ErrorCode):
            fenced = state is ErrorCode.FENCED_LEADER_EPOCH
            shared.error = ErrorCode.NOT_LEADER_OR_FOLLOWER if fenced else ErrorCode.UNKNOWN_SERVER_ERROR
        elif state.start_offset == NO_OFFSET and not shared.current:  # the log may be deleted or truncated
            shared.error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif state.start_offset == NO_OFFSET:
            self._find_first_offset(shared, partial(self._begin_at, shared, state))
            return
        else:
            shared.state_epoch = state.state_epoch
            shared.in_flight = self.begin(shared, state)
            self._archive(shared)
        shared.wake()
        self._forget_unused(shared)

    def begin(self, shared: SharePartition, state: Stored) -> InFlight:
        """Return the records in flight of a leader that has read this state."""
        in_flight = InFlight(state, self.limits(shared.key.group_id), self._runtime.without)
        in_flight.delete_records(shared.partition.log_start_offset)
        return in_flight

    def _find_first_offset(self, shared: SharePartition, then: Callable[[int | str], None]) -> None:
        """Give `then` the offset at which a new group begins (`share.auto.offset.reset`), or the reason why there is none."""
        partition = shared.partition
        reset, _, duration = str(self.setting(shared.key.group_id, "share.auto.offset.reset")).partition(":")
        if not duration:
            then(partition.log_start_offset if reset == "earliest" else partition.high_watermark)
            return
        age_ms = sum(
            _UNITS_MS[unit] * float(number) for number, unit in re.findall(r"([-\d.]+)([A-Z])", duration.upper())
        )
        timestamp, end_offset = self._runtime.now.wall_ms - int(age_ms), partition.high_watermark

        def searched(found: searching.Result) -> None:
            if isinstance(found, ErrorCode):
                then(f"the search in the object store has ended with {found.name}")
            else:
                then(end_offset if found is None else min(found.offset, end_offset))

        def work() -> Work:
            log = partition.log
            try:
                local = yield from log.reader.searching(timestamp, partition.log_start_offset)
            except (StorageError, RecordsError) as problem:
                then(str(problem))
                return
            if partition.log is not log:  # a closed log has no records, and the group would skip them all
                then("its log was opened again")
            elif segments := searching.candidates(partition, timestamp, local):
                search = searching.Search(partition, segments, timestamp, local, searched)
                self._replicas.searches.add(search, self._config.get_int(searching.TIMEOUT))
            else:
                searched(local)

        self._runtime.slices.start("the search for the start of a share group", work())

    def _begin_at(self, shared: SharePartition, state: Stored, offset: int | str) -> None:
        """The start is stored before the first fetch. Otherwise the next leader could choose a later one, and records would be lost."""
        if not shared.current:
            self._loaded(shared, ErrorCode.FENCED_LEADER_EPOCH)
        elif isinstance(offset, str):
            name = f"{shared.partition.topic}-{shared.key.partition}"
            self._runtime.report(
                "error",
                f"share group {shared.key.group_id} cannot determine its start offset in {name}: {offset}; if this persists, see `tautolog cluster health`",
            )
            self._loaded(shared, ErrorCode.UNKNOWN_SERVER_ERROR)
        else:
            first = state._replace(start_offset=offset, finished=0)
            self._write_state(shared, first, lambda error: self._loaded(shared, error or first))

    def _forget(self, shared: SharePartition) -> None:
        """Forget a share-partition. The next fetch reads its state again."""
        shared.leader_epoch = -1
        group = self._groups.get(shared.key.group_id, {})
        if group.get(shared.key) is shared:
            del group[shared.key]
            if not group:
                del self._groups[shared.key.group_id]
                self._unused.discard(shared.key.group_id)

    def forget_former(self) -> None:
        """Forget the share-partitions of former leader epochs and deleted topics, and wake the fetches that wait for them."""
        for shared in [one for group in self._groups.values() for one in group.values()]:
            if not shared.current or self._leading(shared.key) is not shared.partition:
                if not shared.writes:  # the queue still needs the leader epoch
                    self._forget(shared)
                shared.wake()

    def forget_all(self) -> None:
        """Forget all share-partitions, and wake the fetches that wait for them."""
        known = [shared for group in self._groups.values() for shared in group.values()]
        for shared in known:
            self._forget(shared)
        for shared in known:
            shared.wake()

    # -- changes

    def acknowledge(self, key: Key, member_id: str, batches: Sequence[Acknowledged], then: Then) -> None:
        """Take the answers of a member. `then` is called when they are stored, or with an error."""
        shared = self.get(key)
        if shared is None or shared.in_flight is None:
            then(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            return
        renews = self.setting(key.group_id, "share.renew.acknowledge.enable")
        if not renews and any(AcknowledgeType.RENEW in batch.answers for batch in batches):
            then(ErrorCode.INVALID_RECORD_STATE)
            return
        changes = shared.in_flight.acknowledge(member_id, batches, self._runtime.now.monotonic_ms)
        if isinstance(changes, ErrorCode):
            then(changes)
        elif changes.batches or batches[0].first_offset < changes.start_offset:
            # Records below the start offset may be finished only in memory. The next leader would deliver them again.
            self._store(shared, changes, then)
        else:
            then(ErrorCode.NONE)

    def end_session(self, group_id: str, member_id: str, *, last: bool) -> None:
        """Release all records of a member. `last` means that the group has no other session on this broker."""
        if last and group_id in self._groups:
            self._unused.add(group_id)
        for shared in list(self._groups.get(group_id, {}).values()):
            if shared.in_flight is not None:
                self._freed(shared, shared.in_flight.end_session(member_id))

    def watch_locks(self, shared: SharePartition) -> None:
        """Start the timer of the lock that expires next."""
        if shared.timer is None and shared.in_flight is not None:
            deadline_ms = shared.in_flight.next_deadline()
            if deadline_ms is not None:
                shared.timer = self._runtime.timers.at(deadline_ms, partial(self._expire, shared))

    def _expire(self, shared: SharePartition) -> None:
        shared.timer = None
        self._free_expired(shared)

    def _free_expired(self, shared: SharePartition) -> None:
        if not shared.current:
            shared.owed = ()
            self._forget_unused(shared)
        elif shared.in_flight is not None:
            self._freed(shared, shared.in_flight.expire(self._runtime.now.monotonic_ms))
            self.watch_locks(shared)

    def _freed(self, shared: SharePartition, changes: StateChanges) -> None:
        """Records are available again. Their delivery counts are stored (`write_state`), but nobody waits for that."""
        if changes.batches or shared.owed:
            changes, shared.owed = changes._replace(batches=[*shared.owed, *changes.batches]), ()
            self._store(shared, changes, partial(self._repeat_if_failed, shared, changes))
            shared.wake()
        else:
            self._forget_unused(shared)

    def _repeat_if_failed(self, shared: SharePartition, changes: StateChanges, error: ErrorCode) -> None:
        """No member would repeat this write. Without it, the next leader could deliver a record more often than permitted.

        After other errors, the state belongs to another leader or has been replaced.
        """
        if error is ErrorCode.COORDINATOR_NOT_AVAILABLE and shared.current:
            if not shared.owed:
                self._runtime.after(RETRY_MS, partial(self._free_expired, shared), TimerName.SHARE_WRITE, shared)
            shared.owed = overlay(shared.owed, changes.batches, 0)

    def _store(self, shared: SharePartition, changes: StateChanges, then: Then) -> None:
        shared.queue.append((changes, then))
        if not shared.writes:
            self._write(shared)

    def _write(self, shared: SharePartition) -> None:
        """Write all changes that wait, and the start offset (`write_start_offset`), as one request."""
        queue, shared.queue = shared.queue, []
        shared.writes = True
        last = queue[-1][0]
        batches = tuple(batch for changes, _ in queue for batch in changes.batches)
        state = Stored(shared.state_epoch, shared.leader_epoch, last.start_offset, batches, last.finished)
        self._write_state(shared, state, partial(self._written, shared, queue))

    def _write_state(self, shared: SharePartition, state: Stored, then: Then) -> None:
        """Write a state when the records that it names are durable. After a power cut, it would apply to new records at their offsets."""
        log = shared.partition.log
        end_offset = log.end_offset

        def flushed() -> None:
            shared.durable_to = end_offset
            self._states.write(shared.key, state, then)

        named_to = max([state.start_offset, *(batch.last_offset + 1 for batch in state.batches)])
        if self._runtime.syncs_at_intervals and named_to > shared.durable_to:
            self._runtime.sync_folder(log.folder, flushed)
        else:
            self._states.write(shared.key, state, then)

    def _written(self, shared: SharePartition, queue: list[tuple[StateChanges, Then]], error: ErrorCode) -> None:
        in_flight = shared.in_flight
        assert in_flight is not None
        for changes, then in queue:
            in_flight.settle(changes.number, self._runtime.now.monotonic_ms, stored=not error)
            then(error)
        shared.writes = (
            False  # not earlier: `then` can end the last session, and the queue still needs the leader epoch
        )
        if shared.queue:
            self._write(shared)
            self._archive(shared)
        elif error and error is not ErrorCode.COORDINATOR_NOT_AVAILABLE:
            self._forget(shared)  # the state was changed by somebody else, so it must be read again
        else:
            self.watch_locks(shared)
            self._archive(shared)
            self._forget_unused(shared)
        shared.wake()

    def _forget_unused(self, shared: SharePartition) -> None:
        if shared.key.group_id in self._unused and not (shared.writes or shared.archives or shared.owed):
            self._forget(shared)

    # -- dead letters

    def _archive(self, shared: SharePartition) -> None:
        """Write the dead letters that are due, unless others are being written."""
        in_flight = shared.in_flight
        if in_flight is None or shared.archives or not shared.current:
            return
        records = in_flight.undeliverable()
        if not records:
            return

        def stored(error: ErrorCode) -> None:
            if error or not shared.current:
                written(None)
            else:
                self._dead_letters.write(shared.key.group_id, shared.partition, records, written)

        def written(offset: int | None) -> None:
            if offset is None or not shared.current:
                self._runtime.after(ARCHIVE_AGAIN_MS, again)
            else:
                changes = in_flight.archive(records, offset)
                self._store(shared, changes, partial(archived, changes))

        def archived(changes: StateChanges, error: ErrorCode) -> None:
            self._repeat_if_failed(shared, changes, error)
            again()

        def again() -> None:
            shared.archives = False
            self._archive(shared)
            self._forget_unused(shared)

        shared.archives = True
        # This write fails for a former leader, whose locks expire while its successor delivers the same records.
        self._store(shared, in_flight.archive(records, NO_OFFSET), stored)
