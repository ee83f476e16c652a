"""The fetch loop of a follower. There is one fetcher for each leader, for all partitions that this broker follows there.

    `_fetch`      sends the end offsets that have changed
    `_fetched`    gets the response; after a failure, it starts a new session
    `_applying`   appends or truncates in each partition, in slices, and then calls `_fetch` again

The offset of a fetch acknowledges all earlier records. So with `--fsync always`, the server syncs them before it sends the fetch.
A partition with held records is left out until they are durable (`flushing.py`).

If the leader reports a diverging epoch, the follower truncates its log; `core/replication/truncation.py` says where. Before that,
it asks the `TruncationGuard`, which steps in only if the leader may have lost committed records. Skip those calls on a first
reading. A log that cannot be continued starts again at the leader's start (`restarts.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from tautolog.common.steps import ENTRY, FILE, RECORD, Steps, bytes_cost
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import IllegalChange, InvariantBroken, require
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.retention.deletion import StillThere
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.follower.flushing import FlushingPartitions
from tautolog.core.partition.follower.leader_health import TIMEOUT, LeaderHealth
from tautolog.core.partition.follower.restarts import LogRestart, decoding
from tautolog.core.partition.follower.session import FetchStage, FetchState, SessionChanges
from tautolog.core.partition.follower.throttling import ThrottledPartitions
from tautolog.core.partition.losses.truncation_guard import TruncationGuard
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import NO_SNAPSHOT
from tautolog.core.partition.throttles import Throttle
from tautolog.core.partition.tiered_epochs import continues_remote, starts_in_remote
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

RELOAD_AFTER_EXCEPTION = Part.REPLICATION

FETCH: Final = api_keys.FETCH, (17, 18)
CHANNEL: Final = "replication"
RETRY_MS: Final = 20
"""The pause before the next request, if the leader did not respond, refused the last one, or does not lead the partition yet."""
BEFORE_ANY_START: Final = -1
"""A fetch from this offset asks for the start of the leader's log. It acknowledges nothing."""


class Fetcher:
    """Replicates partitions from one leader. `follow` and `leave` change the set of partitions.

    `restart` and `backpressure` serve tiered storage. `restart` lets a log continue after the remote segments, if the leader no
    longer has its next records on disk.
    """

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        throttle: Throttle,
        restart: Callable[[Partition, int], None],
        guard: TruncationGuard,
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
        self._backpressure = backpressure
        self._restart = restart
        self._guard = guard
        self.followed: dict[TopicIdPartition, FetchState] = {}
        self.health = LeaderHealth(runtime, config, leader_id)
        self._session = SessionChanges()
        self._throttled = ThrottledPartitions(runtime, throttle, self.followed, self._session, self._start)
        self._flushing = FlushingPartitions(runtime, self.followed, self._session, self._throttled.held, self._start)
        self._in_flight = False
        """True from the decision to fetch until the response is applied. So the loop never awaits two fetches."""
        self._awaited: FetchRequest | None = None
        """The fetch that is sent and has no outcome yet, unless it was given up."""
        self._leader_broker_epoch = -1
        """The broker epoch that the leader had in the metadata when the last fetch was sent."""

    def follow(self, partition: Partition, *, compares: bool = True) -> None:
        """Start to replicate a partition. With `compares`, the leader first checks its log for divergence."""
        require(partition.leader == self._leader_id, "a follower fetches from its leader", partition, self._leader_id)
        if Protection.KIP_101_TRUNCATE_BY_EPOCH in self._runtime.without:
            compares = False
        key = partition.topic_id, partition.index
        state = self.followed[key] = FetchState(partition, sends_last_epoch=compares)
        self._throttled.lagging[key] = None
        self._flushing.forget(key)
        self._session.add(key)
        self.health.disconnected_ms = None  # the controller has just elected this leader
        self._notice_restart()
        topic = self._metadata.image.by_id.get(partition.topic_id)
        is_added = topic is not None and self._node_id in topic.partitions[partition.index].adding
        if is_added and self._node_id not in partition.isr and not self._runtime.syncs_always:
            state.stage = FetchStage.CATCHING_UP
            self._sync_copy(key, state)  # it may have caught up with the previous leader, or before a restart
        self._start()

    def leave(self, partition: Partition) -> None:
        """Stop replicating a partition."""
        key = partition.topic_id, partition.index
        if self.followed.pop(key, None) is not None:
            self._session.remove(key)
            self._throttled.forget(key)
            self._flushing.forget(key)
            self.health.stalled_since_ms.pop(key, None)
            if not self.followed:
                self.health.stalled_since_ms.clear()

    def resume(self, partition: Partition) -> None:
        """The replica has joined the ISR, so it no longer waits for the throttle."""
        self._throttled.resume((partition.topic_id, partition.index))

    def is_paused(self, key: TopicIdPartition) -> bool:
        """Whether a partition is left out of the fetches because it waits for the throttle, or for a sync."""
        is_syncing = key in self.followed and self.followed[key].stage is FetchStage.SYNCING
        return is_syncing or key in self._throttled.held or key in self._flushing.since_ms

    # the request

    def _notice_restart(self) -> None:
        """Give up the last fetch if the leader has restarted since. It leads in new epochs then, so `follow` runs.

        A machine that loses its power closes no connection, so that fetch would stop the loop for its whole timeout.
        The next fetch shows whether the connection is dead: the machine resets it, or the fetch times out.
        """
        leader = self._metadata.image.brokers.get(self._leader_id)
        if leader is None or leader.epoch == self._leader_broker_epoch:
            return
        self.health.restarted()
        if self._awaited is not None:
            self._awaited = None
            self._session.epoch = 0
            self._in_flight = False

    def _start(self) -> None:
        """Start the loop, unless it is running."""
        if not self._in_flight and self.followed:
            self._in_flight = True
            self._runtime.when_durable(self._fetch, Durable.NOTHING)

    def _fetch(self) -> None:
        if not self._in_flight:
            raise IllegalChange("a fetch has bypassed `_start`", "a follower has one fetch in flight")
        session = self._session
        leader = self._metadata.image.brokers.get(self._leader_id)
        own = self._metadata.image.brokers.get(self._node_id)
        address = None if leader is None else leader.endpoint(CONTROLLERS)
        if not self.followed or leader is None or address is None or own is None:
            self._in_flight = False
            if self.followed:
                self._runtime.after(RETRY_MS, self._start)
            return
        if session.epoch == 0:
            session.changed = dict.fromkeys(self.followed)
            session.forgotten.clear()
        self._throttled.hold_back()
        if self._flushing.hold_back():
            self._in_flight = False
            return
        timeout_ms = self._config.get_int(TIMEOUT)
        wait_ms = min(self._config.get_int("replica.fetch.wait.max.ms"), max(timeout_ms // 2, 1))
        wait_ms = self._flushing.limit_wait_ms(wait_ms)
        body = FetchRequest(
            replica_state=Replica(self._node_id, own.epoch),
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=self._config.get_int("replica.fetch.response.max.bytes"),
            session_id=1 if session.epoch else 0,
            session_epoch=session.epoch,
            topics=self._positions(),
            forgotten_topics_data=[ForgottenTopic("", topic_id, [index]) for topic_id, index in session.forgotten],
        )
        session.changed, session.forgotten, self._throttled.has_turn = {}, {}, False
        timeout_ms = self.health.start_fetch(wait_ms, timeout_ms)
        self._awaited = body
        self._leader_broker_epoch = leader.epoch
        self._runtime.call(address, CHANNEL, *FETCH, body, partial(self._call_ended, body), timeout_ms=timeout_ms)

    def _positions(self) -> list[FetchTopic]:
        """Return the position in each partition that has changed."""
        topics: dict[bytes, list[FetchPartition]] = {}
        limit = self._config.get_int("replica.fetch.max.bytes")
        for key in self._session.changed:
            state = self.followed[key]
            partition, log = state.partition, state.partition.log
            if state.stage is FetchStage.SYNCING:
                continue
            if partition.truncating:
                self._retry_after(partition, RETRY_MS)
                continue
            leader_epoch, offset = state.requested = partition.leader_epoch, log.local.end_offset
            start_offset = state.sent_start_offset = log.local.start_offset
            last_epoch = log.local.epochs.epoch_at(offset - 1) if state.sends_last_epoch else NO_EPOCH
            if start_offset == offset:
                if state.start_diverges:
                    offset, last_epoch = BEFORE_ANY_START, NO_EPOCH
                elif starts_in_remote(partition):
                    last_epoch = NO_EPOCH
            position = FetchPartition(partition.index, leader_epoch, offset, last_epoch, start_offset, limit)
            topics.setdefault(partition.topic_id, []).append(position)
        return [FetchTopic("", topic_id, positions) for topic_id, positions in topics.items()]

    # the response

    def _call_ended(self, request: FetchRequest, outcome: Outcome) -> None:
        if request is self._awaited:  # otherwise a new session has replaced it
            self._awaited = None
            self._fetched(outcome)

    def _fetched(self, outcome: Outcome) -> None:
        if isinstance(outcome, Failure):
            self.health.failed(outcome)
            pause_ms = RETRY_MS * (1 + len(self.followed) // 200)  # each attempt lists all partitions
            self._new_session_after(0 if outcome.kind is FailureKind.RESET else pause_ms)
            return
        response = cast("FetchResponse", outcome.message)
        self.health.responded(response.error_code)
        if response.error_code:
            self._new_session_after(RETRY_MS)
            return
        self._session.epoch += 1
        parts = [
            ((topic.topic_id, data.partition_index), data) for topic in response.responses for data in topic.partitions
        ]
        if self._runtime.slices.urgent.start("the replication", self._applying(parts)).running:
            for _, data in parts:  # the server reuses its buffer after this step
                data.records = data.records and bytearray(data.records)

    def _new_session_after(self, delay_ms: int) -> None:
        """Nobody knows which positions the leader has seen, so the next fetch sends all of them."""
        self._session.epoch = 0
        self._in_flight = False
        self._runtime.after(delay_ms, self._start)

    def _applying(self, parts: list[tuple[TopicIdPartition, PartitionData]]) -> Work:
        """Apply a response, and fetch again. Between two slices, a partition may be deleted or get another leader."""
        cost = 0
        for key, data in parts:
            more = True
            while more:
                yield cost  # before each part and not after the last one, because the next fetch acknowledges the records
                state = self.followed.get(key)
                # The controller may have changed the leader and chosen this one again while the response was in flight.
                position = state and (state.partition.leader_epoch, state.partition.log.local.end_offset)
                if state is None or state.requested != position:
                    cost = ENTRY
                    break
                cost, more = self._apply(state.partition, data)
        self._fetch()

    def _apply(self, partition: Partition, data: PartitionData) -> tuple[int, bool]:
        """Handle the response for one partition. Return the cost, and whether `data` has more records to append."""
        key = partition.topic_id, partition.index
        state = self.followed[key]
        try:
            if data.error_code:
                self._handle_error(state, ErrorCode(data.error_code), data)
                return RECORD, False
            if self.health.stalled_since_ms:
                self.health.stalled_since_ms.pop(key, None)
            if data.diverging_epoch.epoch >= 0:
                self._truncate(state, data)
                return 5 * FILE, False
            if data.high_watermark < 0:  # the leader could not compare the logs (`check_follower`)
                if self._guard.disputes_epoch(partition, self._next_fetch(partition)):
                    return RECORD, False
                if data.log_start_offset == partition.log_end_offset:
                    if not self._guard.intercepts_restart(partition, self._next_fetch(partition)):
                        partition.discard(self._next_fetch(partition))
                    return 5 * FILE, False
            if Protection.KIP_320_FENCED_TRUNCATION in self._runtime.without:
                state.sends_last_epoch = False  # one comparison in an epoch seemed enough
            return self._append(key, state, data)
        except (StorageError, RecordsError) as error:
            self._failed(state, error)
        except (InvariantBroken, SyncFailed):
            raise
        except Exception as error:  # noqa: BLE001  # the other partitions of this response continue
            self._retry_after(partition, self._config.get_int("replica.fetch.backoff.ms"))
            self._runtime.after(0, partial(self._runtime.recover, f"the replication of {partition.log.folder}", error))
        return FILE, False

    def _append(self, key: TopicIdPartition, state: FetchState, data: PartitionData) -> tuple[int, bool]:
        """Append the records, and adopt the leader's high watermark and start offset. Return the same as `_apply`."""
        partition, log, throttled = state.partition, state.partition.log, self._throttled
        cost, more = RECORD, False
        if data.records:
            if self._waits_for_room(partition, data) or self._starts_inside_batch(state, data):
                return 5 * FILE, False
            if state.append_failed:  # a full disk needs the leader's deletions, even if the append fails again
                partition.follow(data.high_watermark, data.log_start_offset)
            if data.snapshot_id.epoch >= 0 and log.local.start_epoch == NO_EPOCH:
                self._store_leading_gap(key, state, data)
                return 5 * FILE, False
            segments = len(log.segments)
            in_sync = log.local.end_offset >= data.high_watermark
            count, size = partition.append_fetched(data.records, self._runtime.now)
            if log.local.config.remote_storage_enable and self._backpressure is not None:
                self._backpressure.appended((partition.topic, partition.index), size)
            if throttled.throttle.covers(partition):
                throttled.throttle.count(size, in_sync=in_sync)
            cost += FILE // 2 + 2 * FILE * (len(log.segments) - segments) + RECORD * count + bytes_cost(size)
            if more := size < len(data.records):
                data.records = memoryview(data.records)[size:]
                state.requested = partition.leader_epoch, log.local.end_offset
            state.append_failed = False
            self._session.changed[key] = None
        # With all committed records, this replica may be in the ISR before its own metadata says so.
        throttled.lagging.pop(key, None)
        if log.local.end_offset < data.high_watermark:
            throttled.lagging[key] = None
        elif state.stage is FetchStage.CATCHING_UP and not more:
            state.stage = FetchStage.FOLLOWING
            self._sync_copy(key, state)
        log.compaction.leader_purged_to = data.last_stable_offset
        partition.follow(data.high_watermark, data.log_start_offset)
        if log.local.start_offset != state.sent_start_offset:
            self._session.changed[key] = None  # the leader may wait until the records are deleted here, too
            cost += 4 * FILE
        return cost, more

    def _truncate(self, state: FetchState, data: PartitionData) -> None:
        """Remove the end of the log, which has diverged from the leader's."""
        partition, log, without = state.partition, state.partition.log, self._runtime.without
        offset = truncation.common_end(log.epochs, log.end_offset, data.diverging_epoch, without)
        if Protection.KIP_279_EPOCH_LOOKUP in without:
            state.sends_last_epoch = False  # one request seemed enough
        self._runtime.reached.add(Situation.TRUNCATION)
        fetch_again = self._next_fetch(partition)
        if offset < log.start_offset and not starts_in_remote(partition):
            if self._guard.intercepts_lower_start(partition, offset, data.high_watermark, fetch_again):
                return
            state.start_diverges = True
        if log.start_offset == log.end_offset:
            fetch_again()
        elif not self._guard.intercepts_truncation(partition, offset, data.high_watermark, fetch_again):
            partition.truncate(offset, fetch_again)

    def _handle_error(self, state: FetchState, error: ErrorCode, data: PartitionData) -> None:
        """Restart the log if the leader no longer has its next records. After any other error, retry."""
        partition, log, out_of_range = state.partition, state.partition.log, error is ErrorCode.OFFSET_OUT_OF_RANGE
        is_emptied = 0 < log.start_offset == log.end_offset
        asked_for_start = is_emptied and state.start_diverges
        behind = out_of_range and data.log_start_offset > log.end_offset
        # If the log seems to continue the remote segments, the metadata of this broker does not have the last of them yet.
        moved = error is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and not continues_remote(partition)
        if (behind or moved) and self._guard.intercepts_restart(partition, self._next_fetch(partition)):
            return
        if behind or (out_of_range and asked_for_start and data.log_start_offset >= 0):
            self._runtime.reached.add(Situation.BEHIND_LOG_START)
            self._restart_at(
                state, data.log_start_offset, data.snapshot_id.epoch, decoding(bytes(data.producer_snapshot))
            )
        elif out_of_range and is_emptied and data.log_start_offset < 0:
            state.start_diverges = True  # it has no start epoch, but begins after the end of the leader's log
            self._retry_after(partition, RETRY_MS)
        elif error is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and asked_for_start and partition.remote.segments:
            self._restart_at(state, partition.remote.start_offset, NO_EPOCH, decoding(b""))  # and then it is `moved`
        else:
            reason = f"{error.name} for {log.folder} at offset {log.end_offset}"
            self.health.stalled((partition.topic_id, partition.index), reason)
            if moved:
                self._restart(partition, data.log_start_offset)
            self._retry_after(partition, self._config.get_int("replica.fetch.backoff.ms") if moved else RETRY_MS)

    def _restart_at(
        self,
        state: FetchState,
        offset: int,
        start_epoch: int,
        producers: Steps[ProducerStates],
        then: Action = lambda: None,
    ) -> None:
        """Replace the log with an empty one. `then` runs before its position is sent."""
        partition = state.partition

        def is_wanted() -> bool:
            return self.followed.get((partition.topic_id, partition.index)) is state

        def ended(error: Exception | None) -> None:
            if error is None:
                state.start_diverges = False
                self._fetch_again(partition, partition.leader_epoch)
                then()
            else:
                self._failed(state, error)

        state.requested = None  # no response applies until the next position
        LogRestart(self._runtime, partition, offset, start_epoch, is_wanted, ended).begin(producers)

    # rare reasons to pause a partition

    def _sync_copy(self, key: TopicIdPartition, state: FetchState) -> None:
        """Send no position for a new replica until its log is durable (`FetchStage`)."""
        log = state.partition.log
        if log.start_offset < log.end_offset:
            self._pause_until_durable(key, state)

    def _pause_until_durable(self, key: TopicIdPartition, state: FetchState, then: Action = lambda: None) -> None:
        """Leave a partition out of the fetches until the next sync. `then` runs before its next position is sent."""
        next_stage, fetch_again = state.stage, self._next_fetch(state.partition)
        require(next_stage is not FetchStage.SYNCING, "a replica waits for one sync at a time", state.partition)

        def durable() -> None:
            if self.followed.get(key) is state:  # else the partition has left meanwhile
                state.stage = next_stage
                fetch_again()
                then()

        state.stage, self._session.forgotten[key] = FetchStage.SYNCING, None
        self._runtime.when_durable(durable, Durable.DATA)

    def _waits_for_room(self, partition: Partition, data: PartitionData) -> bool:
        """Whether records that wait for their upload have almost filled the disk. Then the partition leaves the session for a while."""
        name, key = (partition.topic, partition.index), (partition.topic_id, partition.index)
        if (
            not partition.log.local.config.remote_storage_enable
            or self._backpressure is None
            or self._backpressure.may_copy(name)
        ):
            return False
        partition.follow(data.high_watermark, data.log_start_offset)  # only committed segments can leave the disk
        self._session.remove(key)
        self._retry_after(partition, self._config.get_int("replica.fetch.backoff.ms"))
        return True

    def _starts_inside_batch(self, state: FetchState, data: PartitionData) -> bool:
        """Whether this log is empty, and starts in the middle of the first fetched batch.

        DeleteRecords can move the leader's start offset there. A batch cannot be split, so the log restarts at its base offset,
        and appends it when the restart is durable.
        """
        log = state.partition.log
        if log.local.start_offset < log.local.end_offset:
            return False
        data.records = bytes(data.records or b"")
        base_offset = parse(data.records).base_offset
        if base_offset >= log.local.end_offset:
            return False
        append = self._deferred_append(state.partition, data, base_offset)
        self._restart_at(state, base_offset, NO_EPOCH, log.producers.copying_below(base_offset), append)
        return True

    def _store_leading_gap(self, key: TopicIdPartition, state: FetchState, data: PartitionData) -> None:
        """Without a start epoch: write the epoch of a `leading_gap`, and append the records when it is durable.

        A recovery cannot find this epoch in the batches, and the leader does not repeat it once this log has passed the gap.
        """
        log, gap = state.partition.log, data.snapshot_id
        log.epochs.truncate_from_end(log.end_offset)  # this broker may have led an epoch without a record
        log.epochs.include({gap.epoch: gap.end_offset}, log.start_offset)
        log.checkpoints.write_epochs()
        data.snapshot_id, data.records = NO_SNAPSHOT, bytes(data.records or b"")
        state.requested = None  # a repetition of this response must not apply
        self._pause_until_durable(key, state, self._deferred_append(state.partition, data, log.end_offset))

    def _deferred_append(self, partition: Partition, data: PartitionData, end_offset: int) -> Action:
        """Return an action that applies `data`, if the log ends at `end_offset` then."""
        leader_epoch = partition.leader_epoch

        def append() -> None:
            if self._still_follows(partition, leader_epoch) and partition.log_end_offset == end_offset:
                self._apply(partition, data)
                # A response in flight still begins at the old end.
                self.followed[partition.topic_id, partition.index].requested = None
                self._start()

        return append

    # retries

    def _failed(self, state: FetchState, error: Exception) -> None:
        """Retry after the log has refused a change. Old segments that wait for their removal are worth no report."""
        if not state.append_failed and not isinstance(error, StillThere):
            state.append_failed = True
            self._runtime.report(
                "error",
                f"{state.partition.log.folder}: fetched records cannot be appended: {error}; "
                "this follower keeps retrying; if it stays out of sync, run tautolog cluster health",
            )
        self._retry_after(state.partition, self._config.get_int("replica.fetch.backoff.ms"))

    def _retry_after(self, partition: Partition, delay_ms: int) -> None:
        """Fetch a partition again after a pause, if the leader epoch is still the same."""
        self._runtime.after(delay_ms, self._next_fetch(partition))

    def _next_fetch(self, partition: Partition) -> Action:
        return partial(self._fetch_again, partition, partition.leader_epoch)

    def _fetch_again(self, partition: Partition, leader_epoch: int) -> None:
        if self._still_follows(partition, leader_epoch):
            self._session.changed[partition.topic_id, partition.index] = None
            self._start()

    def _still_follows(self, partition: Partition, leader_epoch: int) -> bool:
        """Whether this broker still has the partition, and still follows in this leader epoch."""
        state = self.followed.get((partition.topic_id, partition.index))
        return state is not None and state.partition is partition and partition.leader_epoch == leader_epoch

    def check_invariants(self) -> None:
        """Nothing remains of a partition that has left, or of an earlier leader epoch."""
        require(self._session.changed.keys() <= self.followed.keys(), "a fetch lists only followed partitions")
        for state in self.followed.values():
            is_current = state.requested is None or state.requested[0] == state.partition.leader_epoch
            require(is_current, "a request of an earlier leader epoch is forgotten", state.partition, state.requested)
        require(self._flushing.since_ms.keys() <= self.followed.keys(), "only followed partitions wait for a sync")
        self._throttled.check_invariants()
