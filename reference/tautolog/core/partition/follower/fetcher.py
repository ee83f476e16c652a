"""The follower's side of replication: one fetcher for each leader, for all partitions that this broker follows there.

The offset of a fetch tells the leader which records this broker has. With `--fsync always` these records are synced before the
fetch is sent. The answer has whole batches with the leader's offsets. The follower checks and appends them, and the next fetch
lists the partitions that have changed. A large answer is appended in slices, and the next fetch waits for the last of them.

If the log has records that the leader does not have, the follower removes them first. `core/replication/truncation.py` says which, and
`shortening` does it.

A partition that waits for the throttle leaves the session, so the fetches of the other partitions go on. So does a replica that a
move adds, while it syncs its copy: the fetch that shows it caught up may end the move, and then a power cut must not take the old records.

A follower gives up a fetch after `replica.socket.timeout.ms` without a byte. If this config is not set, the follower first tries a new
connection after 3 s, because a dead connection delays all commits. That second fetch has the default of 30 s.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from tautolog.common.steps import ENTRY, FILE, RECORD, bytes_cost
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Source
from tautolog.core.errors import InvariantBroken
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.truncation_guard import TruncationGuard
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.throttles import Throttle
from tautolog.core.remote.backpressure import Backpressure
from tautolog.core.replication import truncation
from tautolog.core.runtime.node import CONTROLLERS, Durable, Failure, FailureKind, Outcome
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.fetch import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)
from tautolog.protocol.messages.fetch import ReplicaState as Replica
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition

CHANGES = Part.REPLICATION

FETCH: Final = api_keys.FETCH, (17, 18)
CHANNEL: Final = "replication"
ANSWER_MS: Final = 2500
"""Unless `replica.socket.timeout.ms` is set, a fetch is repeated on a new connection after its maximal wait and this time without a byte.

A dead connection would delay all commits. If the leader is only slow, the next fetch waits for the default of that config.
"""
TIMEOUT: Final = "replica.socket.timeout.ms"
WARN_MS: Final = 10_000, 60_000
"""The time without progress until the first warning, and the time between two warnings."""
RETRY_MS: Final = 20
"""The pause before the next request, if the leader did not answer, refused the last one, or does not lead the partition yet."""
GONE_MS: Final = 2000
"""How long a leader counts as gone after its connection has ended. Usually the controller chooses another one earlier."""


class Fetcher:
    """Copies partitions from one leader. `follow` and `leave` change the set of partitions.

    `restart` lets a partition continue after the remote segments below the start of the leader's log, and then follows it again.
    """

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        throttle: Throttle,
        restart: Callable[[Partition, int], None],
        shortening: TruncationGuard,
        *,
        backpressure: Backpressure | None,
        node_id: int,
        leader_id: int,
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._node_id = node_id
        self._leader_id = leader_id
        self._partitions: dict[TopicIdPartition, Partition] = {}
        self._changed: dict[TopicIdPartition, None] = {}
        self._forgotten: dict[TopicIdPartition, None] = {}
        self._trusted: set[TopicIdPartition] = set()
        """The partitions whose logs are not compared with the leader's. It is empty unless a protection is switched off."""
        self._asked: dict[TopicIdPartition, tuple[int, int]] = {}
        """The leader epoch and the offset of the last request for each partition."""
        self._failing: set[TopicIdPartition] = set()
        """The partitions whose last append has failed. Only the first failure is logged."""
        self._throttle = throttle
        self._backpressure = backpressure
        self._restart = restart
        self._shortening = shortening
        self._lagging: dict[TopicIdPartition, None] = {}
        """The partitions that may lack committed records. The one that got records last is at the end, so they take turns."""
        self._held: dict[TopicIdPartition, None] = {}
        """The partitions that wait for the throttle."""
        self._arriving: set[TopicIdPartition] = set()
        """The replicas that a move adds, until they have reached the leader's high watermark."""
        self._syncing: dict[TopicIdPartition, Action] = {}
        """The partitions in `_arriving` that wait for a sync, each with the action that fetches the partition again."""
        self._looks_later = False
        self._has_turn = False
        """Whether the next fetch ignores the throttle. Otherwise the fetcher of another leader could always be first."""
        self._session_epoch = 0
        self._busy = self._patient = False
        self._exact = any(TIMEOUT in layer for source, layer in config.all_layers() if source is not Source.DEFAULT)
        self._quick_ms = self._warn_ms = 0
        self._stuck: dict[TopicIdPartition | None, int] = {}
        """The time of the first failure in a row, for each partition and for the whole fetch (None)."""
        self._ended_ms: int | None = None

    @property
    def gone(self) -> bool:
        """Whether the leader's connection has just ended, so that probably its process has ended, too."""
        return self._ended_ms is not None and self._runtime.now.monotonic_ms < self._ended_ms + GONE_MS

    def follow(self, partition: Partition, *, compares: bool = True) -> None:
        """Start to copy a partition. `compares` says that the logs may be different, so the leader must compare them."""
        key = partition.topic_id, partition.index
        self._trusted.discard(key)
        if Protection.KIP_101_TRUNCATE_BY_EPOCH in self._runtime.without:
            compares = False
        if not compares:
            self._trusted.add(key)
        self._partitions[key] = partition
        self._lagging[key] = None
        self._changed[key] = None
        self._forgotten.pop(key, None)
        self._ended_ms = None  # the controller has just chosen this leader
        topic = self._metadata.image.by_id.get(partition.topic_id)
        moves_here = topic is not None and self._node_id in topic.partitions[partition.index].adding
        if moves_here and self._node_id not in partition.isr and not partition.log.integrity.watch.syncs_always:
            self._arriving.add(key)
            self._sync_copy(partition)  # it may have caught up with the last leader, or in the last process
        self._start()

    def _sync_copy(self, partition: Partition) -> None:
        """Name no position in this partition until its log is durable."""
        key, again = (partition.topic_id, partition.index), self._next_fetch(partition)

        def durable() -> None:
            if self._syncing.get(key) is again:  # else the partition has left meanwhile
                del self._syncing[key]
                again()

        if partition.log.start_offset < partition.log.end_offset:
            self._syncing[key], self._forgotten[key] = again, None
            self._runtime.when_durable(durable, Durable.DATA)

    def leave(self, partition: Partition) -> None:
        """Stop copying a partition."""
        key = partition.topic_id, partition.index
        if self._partitions.pop(key, None) is not None:
            self._asked.pop(key, None)
            self._stuck.pop(key, None)
            if not self._partitions:
                self._stuck.clear()
            self._failing.discard(key)
            self._arriving.discard(key)
            self._syncing.pop(key, None)
            self._lagging.pop(key, None)
            self._held.pop(key, None)
            self._changed.pop(key, None)
            self._forgotten[key] = None

    def resume(self, partition: Partition) -> None:
        """Copy a partition again if it waits for the throttle."""
        key = partition.topic_id, partition.index
        if key in self._held:
            del self._held[key]
            self._forgotten.pop(key, None)
            self._lagging[key] = self._changed[key] = None
            self._start()

    def _hold_back(self) -> None:
        """Take the partitions that must wait for the throttle out of the session."""
        if not self._has_turn and self._throttle.wait_ms():
            for key in [key for key in self._lagging if self._is_throttled(self._partitions[key])]:
                del self._lagging[key]
                self._held[key] = self._forgotten[key] = None
        if self._held:
            self._changed = {key: None for key in self._changed if key not in self._held}
            self._look_later()

    def _is_throttled(self, partition: Partition) -> bool:
        return self._node_id not in partition.isr and self._throttle.covers(partition)

    def _look_later(self) -> None:
        if self._held and not self._looks_later:
            self._looks_later = True
            self._runtime.after(self._throttle.wait_ms(), self._look_at_held)

    def _look_at_held(self) -> None:
        self._looks_later = False
        has_room = not self._throttle.wait_ms()
        self._has_turn = self._has_turn or (has_room and bool(self._held))
        for partition in [self._partitions[key] for key in self._held]:
            if has_room or not self._is_throttled(partition):
                self.resume(partition)
        self._look_later()

    def _start(self) -> None:
        """Fetch now, or after the current fetch."""
        if not self._busy and self._partitions:
            self._busy = True
            self._runtime.when_durable(self._fetch, Durable.NOTHING)

    def _fetch(self) -> None:
        leader = self._metadata.image.brokers.get(self._leader_id)
        own = self._metadata.image.brokers.get(self._node_id)
        address = None if leader is None else leader.endpoint(CONTROLLERS)
        if not self._partitions or address is None or own is None:
            self._busy = False
            if self._partitions:
                self._runtime.after(RETRY_MS, self._start)
            return
        if self._session_epoch == 0:
            self._changed = dict.fromkeys(self._partitions)
            self._forgotten.clear()
        self._hold_back()
        for key in self._changed:
            if self._partitions[key].flushing:
                # The offset of a fetch tells the leader that these records are safe (`flushes`).
                self._runtime.sync_folder(self._partitions[key].log.folder, self._fetch)
                return
        timeout_ms = self._config.get_int(TIMEOUT)
        wait_ms = min(self._config.get_int("replica.fetch.wait.max.ms"), max(timeout_ms // 2, 1))
        body = FetchRequest(
            replica_state=Replica(self._node_id, own.epoch),
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=self._config.get_int("replica.fetch.response.max.bytes"),
            session_id=1 if self._session_epoch else 0,
            session_epoch=self._session_epoch,
            topics=self._positions(),
            forgotten_topics_data=[ForgottenTopic("", topic_id, [index]) for topic_id, index in self._forgotten],
        )
        self._changed, self._forgotten, self._has_turn = {}, {}, False
        self._quick_ms = self._runtime.now.monotonic_ms + wait_ms + ANSWER_MS // 2
        if not (self._patient or self._exact):
            timeout_ms = min(timeout_ms, wait_ms + ANSWER_MS)
        self._runtime.call(address, CHANNEL, *FETCH, body, self._fetched, timeout_ms=timeout_ms)

    def _positions(self) -> list[FetchTopic]:
        """Return the position in each partition that has changed."""
        topics: dict[bytes, list[FetchPartition]] = {}
        limit = self._config.get_int("replica.fetch.max.bytes")
        for key in self._changed:
            topic_id, index = key
            partition = self._partitions[key]
            if key in self._syncing:
                continue
            if partition.truncating:
                self._later(partition, RETRY_MS)
                continue
            log = partition.log
            self._asked[key] = partition.leader_epoch, log.end_offset
            wanted = FetchPartition(
                index,
                partition.leader_epoch,
                log.end_offset,
                log.epochs.epoch_at(log.end_offset - 1) if key not in self._trusted and log.end_offset else -1,
                log.start_offset,
                limit,
            )
            topics.setdefault(topic_id, []).append(wanted)
        return [FetchTopic("", topic_id, partitions) for topic_id, partitions in topics.items()]

    def _fetched(self, outcome: Outcome) -> None:
        if isinstance(outcome, Failure):
            self._session_epoch = 0
            self._busy = False
            self._patient = outcome.kind is FailureKind.TIMED_OUT
            self._no_progress(None, outcome.text or outcome.kind.value)
            if self._ended_ms is None and outcome.kind in {FailureKind.RESET, FailureKind.REFUSED}:
                self._ended_ms = self._runtime.now.monotonic_ms
            pause_ms = RETRY_MS * (1 + len(self._partitions) // 200)  # each attempt names all partitions
            self._runtime.after(0 if outcome.kind is FailureKind.RESET else pause_ms, self._start)
            return
        self._ended_ms = None
        answer = cast("FetchResponse", outcome.message)
        if self._patient:
            self._patient = self._runtime.now.monotonic_ms > self._quick_ms
        if answer.error_code:
            self._no_progress(None, f"error {answer.error_code}")
            self._session_epoch = 0
            self._busy = False
            self._runtime.after(RETRY_MS, self._start)
            return
        self._session_epoch += 1
        self._stuck.pop(None, None)
        self._take_all(
            [((topic.topic_id, data.partition_index), data) for topic in answer.responses for data in topic.partitions]
        )

    def _take_all(self, parts: list[tuple[TopicIdPartition, PartitionData]]) -> None:
        if self._runtime.slices.urgent.start("the replication", self._taking(parts)).running:
            for _, data in parts:  # the server uses its buffer again after this step
                data.records = data.records and bytearray(data.records)

    def _taking(self, parts: list[tuple[TopicIdPartition, PartitionData]]) -> Work:
        """Handle an answer, and fetch again. After each slice, a partition may be deleted, or have another leader."""
        cost = 0
        for key, data in parts:
            more = True
            while more:
                yield cost  # before each part and not after the last one, because the next fetch acknowledges the records
                partition = self._partitions.get(key)
                # The controller may have changed the leader and chosen this one again while the answer was on its way.
                if partition is None or self._asked.get(key) != (partition.leader_epoch, partition.log_end_offset):
                    cost = ENTRY
                    break
                cost, more = self._take(partition, data)
        self._fetch()

    def _take(self, partition: Partition, data: PartitionData) -> tuple[int, bool]:
        """Handle the answer for one partition. Return the cost, and whether `data` has more records to append."""
        key = partition.topic_id, partition.index
        try:
            if data.error_code:
                self._refused(partition, ErrorCode(data.error_code), data)
                return RECORD, False
            if self._stuck:
                self._stuck.pop(key, None)
            if data.diverging_epoch.epoch >= 0:
                self._diverges(partition, data)
                return 5 * FILE, False
            if data.high_watermark < 0:  # the leader could not compare the logs (`Partition.check_follower`)
                if self._shortening.disputes_epoch(partition, self._next_fetch(partition)):
                    return RECORD, False
                if data.log_start_offset == partition.log_end_offset:
                    if not self._shortening.keeps_first(partition, self._next_fetch(partition)):
                        partition.discard(self._next_fetch(partition))
                    return 5 * FILE, False
            if Protection.KIP_320_FENCED_TRUNCATION in self._runtime.without:
                self._trusted.add(key)  # one comparison in an epoch seemed enough
            return self._copy(key, partition, data)
        except (StorageError, RecordsError) as error:
            if key not in self._failing:
                self._failing.add(key)
                self._runtime.report("error", f"{partition.log.folder}: fetched records cannot be appended: {error}")
            self._later(partition, self._config.get_int("replica.fetch.backoff.ms"))
        except (InvariantBroken, SyncFailed):
            raise
        except Exception as error:  # noqa: BLE001  # the other partitions of this answer continue
            self._later(partition, self._config.get_int("replica.fetch.backoff.ms"))
            self._runtime.after(0, partial(self._runtime.recover, f"the replication of {partition.log.folder}", error))
        return FILE, False

    def _diverges(self, partition: Partition, data: PartitionData) -> None:
        """The leader lacks the last records of this log."""
        log, without = partition.log, self._runtime.without
        offset = truncation.common_end(log.epochs, log.end_offset, data.diverging_epoch, without)
        if Protection.KIP_279_EPOCH_LOOKUP in without:
            self._trusted.add((partition.topic_id, partition.index))  # one request seemed enough
        self._runtime.reached.add(Situation.TRUNCATION)
        self._shortening.diverges(partition, offset, data.high_watermark, self._next_fetch(partition))

    def _copy(self, key: TopicIdPartition, partition: Partition, data: PartitionData) -> tuple[int, bool]:
        """`_take` for a log that the leader's continues: append the records, and take over the high watermark and the start offset."""
        log, cost, more = partition.log, RECORD, False
        if data.records:
            if self._waits_for_room(partition, data) or self._begins_earlier(partition, data):
                return 5 * FILE, False
            if key in self._failing:  # a full disk needs the leader's deletions, also if the append fails again
                partition.follow(data.high_watermark, data.log_start_offset)
            segments = len(log.segments)
            in_sync = log.end_offset >= data.high_watermark
            count, size = partition.append_fetched(data.records, self._runtime.now)
            if log.config.remote_storage_enable and self._backpressure is not None:
                self._backpressure.appended((partition.topic, partition.index), size)
            if self._throttle.covers(partition):
                self._throttle.count(size, in_sync=in_sync)
            cost += FILE // 2 + 2 * FILE * (len(log.segments) - segments) + RECORD * count + bytes_cost(size)
            if more := size < len(data.records):
                data.records = memoryview(data.records)[size:]
                self._asked[key] = partition.leader_epoch, log.end_offset
            self._failing.discard(key)
            self._changed[key] = None
        # With all committed records, this replica may be in the ISR before its own metadata says so.
        self._lagging.pop(key, None)
        if log.end_offset < data.high_watermark:
            self._lagging[key] = None
        elif key in self._arriving and not more:
            self._arriving.remove(key)
            self._sync_copy(partition)
        start_offset = partition.log_start_offset
        log.leader_purged_to = data.last_stable_offset  # an older release sends -1
        partition.follow(data.high_watermark, data.log_start_offset)
        if partition.log_start_offset != start_offset:
            self._changed[key] = None  # the leader may wait until the records are deleted here, too
            cost += 4 * FILE
        return cost, more

    def _waits_for_room(self, partition: Partition, data: PartitionData) -> bool:
        """Whether records that wait for their upload have almost filled the disk. Then the partition leaves the session for a while."""
        name, key = (partition.topic, partition.index), (partition.topic_id, partition.index)
        if (
            not partition.log.config.remote_storage_enable
            or self._backpressure is None
            or self._backpressure.may_copy(name)
        ):
            return False
        partition.follow(data.high_watermark, data.log_start_offset)  # only committed segments can leave the disk
        self._changed.pop(key, None)
        self._forgotten[key] = None
        self._later(partition, self._config.get_int("replica.fetch.backoff.ms"))
        return True

    def _begins_earlier(self, partition: Partition, data: PartitionData) -> bool:
        """Whether this log is empty and the first batch begins before it.

        This happens if DeleteRecords has moved the leader's start offset into a batch. Then the log restarts at the begin of the
        batch, and appends it when the restart is durable.
        """
        log, leader_epoch = partition.log, partition.leader_epoch
        if log.start_offset < log.end_offset:
            return False
        data.records = bytes(data.records or b"")
        base_offset = parse(data.records).base_offset
        if base_offset >= log.end_offset:
            return False

        def take() -> None:
            if self._copies(partition, leader_epoch) and log.end_offset == base_offset:
                self._take(partition, data)
                self._start()

        log.restart_at(base_offset, take)
        return True

    def _refused(self, partition: Partition, error: ErrorCode, data: PartitionData) -> None:
        log, out_of_range = partition.log, error is ErrorCode.OFFSET_OUT_OF_RANGE
        behind = out_of_range and data.log_start_offset > log.end_offset
        # If the log seems to continue the remote segments, the metadata of this broker does not have the last of them yet.
        moved = error is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and not partition.continues_remote()
        if (behind or moved) and self._shortening.keeps_first(partition, self._next_fetch(partition)):
            return
        if out_of_range and not behind and 0 < log.start_offset == log.end_offset:
            partition.restart_at(0, self._next_fetch(partition))  # this empty log begins behind the end of the leader's
            return
        if behind:
            self._runtime.reached.add(Situation.BEHIND_LOG_START)
            partition.log.restart_at(data.log_start_offset)  # the leader has deleted everything that is missing here
            self._changed[partition.topic_id, partition.index] = None
            return
        reason = f"{error.name} for {partition.log.folder} at offset {partition.log.end_offset}"
        self._no_progress((partition.topic_id, partition.index), reason)
        if moved:
            self._restart(partition, data.log_start_offset)
            self._later(partition, self._config.get_int("replica.fetch.backoff.ms"))
        else:
            self._later(partition, RETRY_MS)

    def _no_progress(self, key: TopicIdPartition | None, reason: str) -> None:
        """Warn if the fetches, or those of one partition, have failed for some time."""
        now_ms = self._runtime.now.monotonic_ms
        stuck_ms = now_ms - self._stuck.setdefault(key, now_ms)
        if stuck_ms >= WARN_MS[0] and now_ms >= self._warn_ms:
            self._warn_ms = now_ms + WARN_MS[1]
            text = f"replication from broker {self._leader_id} has made no progress for {stuck_ms // 1000} s"
            self._runtime.report("warning", f"{text}: {reason}")

    def _later(self, partition: Partition, delay_ms: int) -> None:
        """Fetch a partition again after a pause, if the leader epoch is still the same."""
        self._runtime.after(delay_ms, self._next_fetch(partition))

    def _next_fetch(self, partition: Partition) -> Action:
        return partial(self._again, partition, partition.leader_epoch)

    def _again(self, partition: Partition, leader_epoch: int) -> None:
        if self._copies(partition, leader_epoch):
            self._changed[partition.topic_id, partition.index] = None
            self._start()

    def _copies(self, partition: Partition, leader_epoch: int) -> bool:
        """Whether this broker still has the partition, and still follows in this leader epoch."""
        key = partition.topic_id, partition.index
        return self._partitions.get(key) is partition and partition.leader_epoch == leader_epoch
