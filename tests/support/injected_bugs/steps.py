"""Bugs that make one step of a broker wrong. Each one changes a few characters of one function.

The `profile` of each edit has the number of brokers and the features of the runs of `swarm` that must find it.
"""

from tautolog.core.api import _acks, delete_records, list_offsets, write_txn_markers
from tautolog.core.controller import creation, elections
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions
from tautolog.core.controller.spreading import Spreading
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.membership import Membership
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.sessions import Sessions
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.log import cleaning, lookup, retention, rolling
from tautolog.core.log.compaction import Cleaner, swap_in
from tautolog.core.log.log import Log
from tautolog.core.log.producers import ProducerStates
from tautolog.core.log.recovery import Recovery
from tautolog.core.metadata.acls import Acls
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition import reads
from tautolog.core.partition.fetcher import Fetcher
from tautolog.core.partition.fetches import Fetches
from tautolog.core.partition.folders import Folders
from tautolog.core.partition.in_sync import InSync
from tautolog.core.partition.isr_changes import IsrChanges
from tautolog.core.partition.maintenance import Maintenance
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.waiting import WaitingFetches
from tautolog.core.permissions import guard
from tautolog.core.producer_ids import ProducerIds
from tautolog.core.quorum import voter_changes
from tautolog.core.quorum.joining import Joining
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.share.fetches import ShareFetches
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.markers import Markers
from tautolog.net.disk.disk_probe import DiskProbe
from tautolog.net.server import calls
from tautolog.net.server.connection import Connection
from tautolog.net.server.durability import Durability
from tautolog.protocol.records import batch

from .loading import Edit

QUICK = {
    "follower_is_not_waited_for": Edit(
        InSync.committed, "-1 if known is None else known.end_offset", "log_end", "3", "has not reached it"
    ),
    "retention_ignores_the_age": Edit(
        retention.count_expired, "> config.retention_ms", "> 0", "1 retention", "no config and no request"
    ),
    "cleaner_drops_the_newest_value": Edit(
        Cleaner._keeps, "offset >= self._map.get", "offset > self._map.get", "1 compaction", "newest committed value"
    ),
    "checkpoint_does_not_wait_for_its_sync": Edit(
        Log.checkpoint,
        "self._when_durable(partial(self._complete, planned, self.unscanned))",
        "self._complete(planned, self.unscanned)",
        "1 compaction late-syncs",
        "the recovery point is",
    ),
    "fetch_passes_the_stable_offset": Edit(
        reads.read_partition,
        "stable if committed else high_watermark",
        "high_watermark",
        "1 transactions reader",
        "not the next committed batch",
    ),
    "earliest_offset_is_the_end": Edit(
        list_offsets._look_up,
        "0, -1, offset, partition",
        "0, -1, end, partition",
        "1 reader",
        "ListOffsets for the timestamp -2",
    ),
    "answers_do_not_wait_for_syncs": Edit(Durability.hold, "self._always or ", "", "1", "leaves before its record"),
    "coordinator_does_not_wait_for_followers": Edit(
        Journal._reply,
        "partition.high_watermark < partition.log.end_offset",
        "False",
        "3 consumer-group",
        "is confirmed, but",
    ),
    "producers_expire_at_once": Edit(
        ProducerStates.expiring, ">= expiration_ms", ">= 0", "1 retention", "is forgotten before"
    ),
    "producer_id_is_used_again": Edit(
        ProducerIds.take,
        "self._next += 1",
        "self._next = max(self._next, 1)",
        "1 transactions",
        "the producer id 0 is given",
    ),
    "session_ignores_heartbeats": Edit(
        Sessions._check,
        "deadline_ms > self._runtime.now.monotonic_ms",
        "False",
        "1 consumer-group",
        "before any timeout",
    ),
    "group_epoch_stays": Edit(
        HeartbeatSteps.check_topics, "group.epoch + 1", "2", "1 consumer-group", "stores the generation or epoch"
    ),
    "broker_epoch_goes_back": Edit(
        Brokers.register, "epoch = controller.next_offset", "epoch = 1", "1", "gets epoch 1, after 1"
    ),
    "vote_leaves_before_its_sync": Edit(
        Quorum.vote,
        "Durable.METADATA if promises else",
        "Durable.NOTHING if promises else",
        "3",
        "leaves before it is durable",
    ),
    "leader_counts_its_unsynced_records": Edit(
        Leader._end_of, "return self.durable_end", "return self._member.log.end_offset", "3", "have synced it"
    ),
    "controller_answers_before_the_commit": Edit(
        Controller.answer, "when(self.next_offset,", "when(0,", "3", "is confirmed, but the metadata"
    ),
    "cleaner_runs_once": Edit(
        Maintenance._compaction,
        "popleft()\n        self._clean_later()",
        "popleft()",
        "1 compaction",
        "the cleaner does not run again",
    ),
    "segments_never_roll": Edit(
        rolling.must_roll, "latest - first > roll_ms", "False", "1 compaction", "joins a segment that is"
    ),
    "commit_is_not_written": Edit(
        Offsets.commit, "if not commits:", "if len(commits) < 2:", "1 consumer-group", "a commit confirms offset"
    ),
    "offsets_expire_early": Edit(
        Offsets._overdue, "* 60_000", "* 60", "1 classic-group group-expiry", "before it expires"
    ),
    "call_has_no_timeout": Edit(
        calls._Channel.send, "self._expect(pending, call.timeout_ms / 1000)", "pass", "2", "does not have its timeout"
    ),
    "broker_serves_while_it_is_fenced": Edit(Lifecycle.changed, " and broker.active", "", "1", "before it is unfenced"),
    "change_of_a_broker_is_not_published": Edit(
        Changes.note, " | BrokerRegistrationChangeRecord()", "", "1", "do not learn the change of broker"
    ),
    "forwarded_request_is_not_checked": Edit(guard._handle, "if node is peer:", "if True:", "1", "from another broker"),
    "decision_outlasts_its_acl": Edit(Acls._changed, "self._cache.clear()", "pass", "1", "passes with a denial"),
}
"""At least one bug for each module of the checks."""

MORE = {
    "repair_writes_nothing": Edit(
        Log.overwrite,
        "self._storage.overwrite(segment.log_path, position, data)",
        "pass",
        "3 damage",
        "does not repair",
    ),
    "old_data_is_not_checked": Edit(
        Log.read, "if offset < self.unchecked_from:", "if False:", "1 damage reader", "not the next committed batch"
    ),
    "new_disk_does_not_ask_for_its_vote": Edit(
        Joining.caught_up, "member.is_voter or not wanted", "True", "3 new-disks bootstrap-servers", "has no vote"
    ),
    "new_disk_replaces_the_old_one_in_one_change": Edit(
        voter_changes.join,
        "_vacate(quorum, old)",
        "_change(quorum, quorum.voters.plus(old._replace(voter_directory_id=directory_id)))",
        "3 new-disks",
        "more than one disk",
    ),
    "bad_disk_keeps_its_partitions": Edit(Brokers._note_disk, "if offline:", "if False:", "3", "it stays in sync"),
    "bad_disk_is_proposed": Edit(IsrChanges.caught_up, "not disks.stays_out(", "1 or (", "3", "although its disk"),
    "bad_disk_is_not_noticed": Edit(DiskProbe._round, "stall or self._refusal()", "stall", "3", "does not notice"),
    "good_disk_does_not_return": Edit(
        DiskProbe._decide, "self._good < self._needed", "True", "3", "still says|has not returned"
    ),
    "follower_ignores_flush_messages": Edit(
        Partition.append_fetched, "self.flushes is not None", "False", "3 late-syncs", "unsynced records"
    ),
    "answer_gets_no_turn": Edit(Connection.answered, "self.continue_soon()", "pass", "1", "does not send an answer"),
    "snapshot_deletes_topics_by_name": Edit(
        Metadata.restoring,
        "topic.topic_id not in image.by_id",
        "topic.name not in image.topics",
        "1 admin",
        "is deleted",
    ),
    "fenced_broker_gets_a_new_partition": Edit(
        creation._partition_records, " if image.brokers[node].active", "", "3 admin", "are alive"
    ),
    "reassignment_ends_at_once": Edit(
        Partitions._reassign,
        "if _moved(target, adding, removing, partition.isr)",
        "if True",
        "4 reassignment",
        "before the new ones are in sync",
    ),
    "fetch_offset_leaves_before_its_sync": Edit(
        Fetcher._fetch,
        "timeout_ms=timeout_ms)",
        "timeout_ms=timeout_ms, after=Durable.NOTHING)",
        "3",
        "has not synced them",
    ),
    "follower_takes_its_end_as_committed": Edit(
        Partition.follow, "min(high_watermark, self.log.end_offset)", "self.log.end_offset", "3", "but its leaders only"
    ),
    "high_watermark_goes_back": Edit(
        Partition.advance_high_watermark,
        "offset <= self.high_watermark",
        "offset == self.high_watermark",
        "3",
        "goes back",
    ),
    "follower_joins_too_early": Edit(
        InSync.may_join, ">= max(high_watermark, self.epoch_start)", ">= 0", "3", "is proposed for the ISR, but"
    ),
    "idle_follower_lags": Edit(InSync.lagging, "known.end_offset >= log_end", "False", "3", "wants to remove it"),
    "lag_is_checked_once": Edit(IsrChanges.start, "max(lag_ms // 2, 1)", "10**9", "3", "stays at offset"),
    "follower_never_joins": Edit(
        IsrChanges.caught_up, "not broker.active or", "not broker.fenced or", "3", "is not proposed"
    ),
    "retention_passes_the_high_watermark": Edit(
        retention.count_expired, "ends[index] <= high_watermark", "True", "3 retention", "is committed|high watermark"
    ),
    "retention_takes_one_segment_too_many": Edit(
        retention.count_expired,
        "excess >= segments[count].size",
        "excess > 0",
        "1 retention",
        "no config and no request",
    ),
    "retention_runs_once": Edit(
        Maintenance._every,
        "self._every(interval, work)",
        "self._every(interval, work) if first is None else None",
        "1 retention",
        "is not deleted",
    ),
    "checkpoints_stop": Edit(
        Maintenance._checkpoints, "if partition.log in logs", "if not logs", "1", "get no checkpoint"
    ),
    "deletion_takes_one_record_more": Edit(
        Partition.delete_records,
        "self.start_at(offset)",
        "self.start_at(min(offset + 1, self.high_watermark))",
        "1 retention",
        "no request allows|was requested",
    ),
    "deletion_does_not_wait_for_followers": Edit(
        delete_records._deleted, "result.low_watermark >= offset", "True", "3 retention", "the deletion below"
    ),
    "cleaner_maps_aborted_records": Edit(
        Cleaner._map_keys,
        " and not self._producers.was_aborted(batch)",
        "",
        "1 compaction transactions",
        "newest committed value",
    ),
    "cleaner_passes_open_transactions": Edit(
        cleaning.choose,
        "following.base_offset > last_stable_offset",
        "False",
        "1 compaction transactions",
        "the cleaner removes",
    ),
    "cleaner_ignores_the_lag": Edit(
        cleaning.choose, "< config.min_compaction_lag_ms", "< 0", "1 compaction", "min.compaction.lag.ms"
    ),
    "cleaner_drops_tombstones_at_once": Edit(
        Cleaner._cleaned,
        "not self._has_passed(batch)",
        "batch.delete_horizon_ms is None",
        "1 compaction",
        "a tombstone, before",
    ),
    "cleaner_sets_no_time_for_tombstones": Edit(
        Cleaner.__init__, "now_ms + config.delete_retention_ms", "now_ms", "1 compaction", "the cleaner keeps the batch"
    ),
    "cleaner_drops_markers_with_records": Edit(
        Cleaner._cleaned,
        "self._in_transaction.add(batch.producer_id)",
        "pass",
        "1 compaction transactions",
        "but keeps its records",
    ),
    "cleaner_removes_nothing": Edit(
        Cleaner._map_batch, "self._map |= keys", "pass", "1 compaction", "has the same key"
    ),
    "cleaner_swaps_before_the_sync": Edit(
        swap_in, "yield WAIT\n", "pass\n", "1 compaction", "before its bytes are durable"
    ),
    "recovery_drops_a_segment": Edit(
        Recovery._scan, "segment.base_offset != self.end_offset", "True", "1 compaction", "was durable, but"
    ),
    "aborted_transactions_are_not_listed": Edit(
        reads.read_partition,
        "parse(records).base_offset, log.read_end",
        "log.read_end, log.read_end",
        "1 transactions reader",
        "an aborted batch as committed",
    ),
    "stable_offset_ignores_uncommitted_markers": Edit(
        ProducerStates.last_stable_offset,
        "self._ended[0][0] < high_watermark",
        "True",
        "3 transactions reader",
        "last stable offset",
    ),
    "fetch_is_not_woken": Edit(
        Partition._appended, "elif self.waiting:", "elif False:", "1 reader", "a fetch still waits, although it could"
    ),
    "fetch_has_no_timer": Edit(
        WaitingFetches.add, "at(deadline_ms,", "at(deadline_ms + 60_000,", "1 reader", "a FetchRequest has no answer"
    ),
    "fetch_of_a_closed_connection_stays": Edit(
        WaitingFetches.forget,
        "self._waiting.pop(connection, {})",
        "self._waiting.get(connection, {})",
        "1 reader",
        "its connection has ended",
    ),
    "search_misses_equal_timestamps": Edit(
        lookup.search_batch,
        "timestamp >= least",
        "timestamp > least",
        "1 admin retention",
        "ListOffsets for the timestamp",
    ),
    "produce_does_not_wait_for_followers": Edit(
        _acks.DelayedAnswer.__init__, "if self._all_replicas else", "if False else", "3", "Produce is confirmed"
    ),
    "repeated_batch_is_appended": Edit(
        ProducerStates.check, "return entry", "return ErrorCode.NONE", "3", "with sequence"
    ),
    "markers_do_not_wait_for_the_decision": Edit(
        TransactionCoordinator._write_markers,
        "self.journal.when_committed(name, committed)",
        "committed(ErrorCode.NONE)",
        "3 transactions",
        "before its decision is committed",
    ),
    "markers_do_not_wait_for_the_sync": Edit(
        TransactionCoordinator._write_markers,
        "write, Durable.DATA",
        "write, Durable.NOTHING",
        "1 transactions",
        "before its decision is synced",
    ),
    "marker_is_confirmed_at_once": Edit(
        write_txn_markers.handle,
        "when_committed(partition.log.end_offset,",
        "when_committed(0,",
        "3 transactions",
        "is confirmed, but|no committed marker",
    ),
    "transaction_forgets_partitions": Edit(
        TransactionCoordinator.add, "known + added", "added", "1 transactions", "loses some of its partitions"
    ),
    "transaction_times_out_early": Edit(
        TransactionCoordinator._remember,
        "transaction.timeout_ms - open_ms",
        "transaction.timeout_ms // 20",
        "1 transactions",
        "but its timeout is",
    ),
    "transactional_id_expires_early": Edit(
        TransactionCoordinator._expiring,
        "transaction.updated_ms > oldest_ms",
        "False",
        "1 transactions producer-expiry",
        "expires too early",
    ),
    "transactional_ids_expire_once": Edit(
        TransactionCoordinator._expire,
        "self._expire_later()",
        "pass",
        "1 transactions producer-expiry",
        "does not expire",
    ),
    "assignment_is_not_stored": Edit(
        Membership._assign,
        "group_value(group, assignments)",
        "group_value(group)",
        "1 classic-group",
        "that no committed record has",
    ),
    "classic_session_ignores_heartbeats": Edit(
        Rebalances._expire_session,
        "member.session_deadline_ms > self._runtime.now.monotonic_ms",
        "False",
        "1 classic-group",
        "before any timeout",
    ),
    "offsets_expire_once": Edit(
        GroupCoordinator._check, "self._check_later()", "pass", "1 classic-group group-expiry", "does not expire"
    ),
    "leader_epoch_stays_after_a_move": Edit(
        elections.change_record, "new_epoch or ", "", "4 reassignment", "an epoch does not grow"
    ),
    "replicas_are_never_eligible": Edit(
        elections._eligible, "min(rules.min_isr, len(targets))", "1", "3", "the eligible replicas should be"
    ),
    "heartbeats_do_not_renew_the_session": Edit(
        Brokers._expect,
        "session.timer.cancel()\n            session.timer = timer",
        "session.timer = timer",
        "3",
        "after its last heartbeat",
    ),
    "silent_broker_stays": Edit(
        Brokers._expired, 'self.fence(node_id, epoch, "sends no heartbeats")', "pass", "3 liveness", "is silent"
    ),
    "log_is_dropped_before_its_snapshot": Edit(
        MetadataLog._write_snapshot,
        "self._runtime.when_durable(lambda: self._drop_below(snapshot))",
        "(lambda: self._drop_below(snapshot))()",
        "1",
        "before a snapshot of it is durable",
    ),
    "snapshots_stop": Edit(
        Quorum._use_applied, "not self.log.writes_snapshot", "not self.log.snapshot.offset", "3", "gets no snapshot"
    ),
    "folders_are_only_renamed": Edit(
        Folders._remove_later, "len(self._deleted) == 1", "False", "4 reassignment", "the files of the deleted replica"
    ),
    "preferred_leaders_are_not_elected": Edit(
        Partitions._balance, "partition.leader != partition.replicas[0]", "False", "3", "its preferred leader"
    ),
    "sync_is_never_answered": Edit(
        Rebalances.assign,
        "self.answer_sync(member, synchronized(group, member))",
        "member.sync = None",
        "1 classic-group",
        "waits for no rebalance",
    ),
    "transaction_completes_without_markers": Edit(
        Markers._send, "if not ending.left:", "if len(ending.left) < 2:", "1 transactions", "no committed marker"
    ),
    "partition_is_freed_before_its_release": Edit(
        ExclusiveGroup._next, "lost and _owns_some(owned, lost)", "False", "1 consumer-group", "still owns"
    ),
    "aborted_offsets_count": Edit(
        OpenOffsets.end, "if not committed:", "if False:", "1 copying", "OffsetFetch gets offset"
    ),
    "own_move_has_no_throttle": Edit(
        Spreading._start_moves, "moving=True", "moving=False", "3 spreading", "the move has no throttle"
    ),
    "fetch_ignores_its_limit": Edit(
        Fetches._read, "min(request.partition_max_bytes, left)", "1 << 20", "1 reader", "but has room for"
    ),
    "append_time_has_no_checksum": Edit(
        batch.stamp, 'view[_CRC_AT:_ATTRIBUTES_AT] = batch.crc.to_bytes(4, "big")', "pass", "1", "with a wrong checksum"
    ),
    "follower_hides_its_last_epoch": Edit(
        Fetcher._positions, "key not in self._trusted and", "False and", "3", "after epoch -1"
    ),
    "share_group_reads_open_transactions": Edit(
        ShareFetches.fetch,
        '== "read_committed"',
        '== ""',
        "1 share-group transactions",
        "may read only below|gets the aborted",
    ),
}
