"""The table of all that the simulator sees of a broker beyond its public state. No other module observes a method or reads a private name.

A name in capitals is a method: `probes.CONTROLLER_WRITE.around(broker.controller, wrapper)`. A name that ends in `_of` is a field:
`probes.followers_of(replication)`. One that ends in `_fields` has the names of fields that a comparison leaves out.
`tautolog.sim.probe` has what each kind can do.

So a change of the core that would break a check breaks the import of this module, and a search for the name of the entry finds each check
that depends on it. Prefer a public fact of the core, or an effect, to a new entry.
"""

# ruff: noqa: SLF001  # this table is the one place for private names
# The table names abstract classes, and creates no object of them.
# mypy: disable-error-code="type-abstract"

from __future__ import annotations

import inspect
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final
from unittest.mock import patch

from tautolog.core import api
from tautolog.core.api import list_offsets, produce
from tautolog.core.api._checked import survey
from tautolog.core.broker import Broker
from tautolog.core.channel import BrokerChannel, ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions
from tautolog.core.controller.spreading import Spreading
from tautolog.core.coordinator.backlog import Backlog
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.joining import Joining
from tautolog.core.groups.classic.membership import Membership
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.consumer.classic_members import ClassicMembers
from tautolog.core.groups.consumer.heartbeats import Heartbeats
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.offsets import Offsets
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.sessions import Sessions
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.core.groups.share.states import ShareStates
from tautolog.core.groups.streams.heartbeats import StreamsHeartbeats
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.log.compaction.compactor import Compactor
from tautolog.core.log.log import Log
from tautolog.core.log.producers.aborted import AbortedIndex
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.index import TimeIndex
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Segment
from tautolog.core.metadata.acls import Acls
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.fetch.caught_up import CaughtUpFetches
from tautolog.core.partition.fetch.fetches import Fetches
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.leader.followers import Followers
from tautolog.core.partition.leader.isr_changes import IsrChanges
from tautolog.core.partition.replicas import Replicas
from tautolog.core.partition.replication import Replication
from tautolog.core.partition.storage.folders import Folders
from tautolog.core.partition.storage.log_manager import LogManager
from tautolog.core.partition.storage.maintenance import Maintenance
from tautolog.core.producer_ids import ProducerIds
from tautolog.core.quorum.election import Election
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.reader import QuorumReader
from tautolog.core.quorum.voters import VoterHistory
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.restarting import Restarts
from tautolog.core.remote.tiering import Tiering
from tautolog.core.repair.repairs import Repairs
from tautolog.core.runtime.clock import Clock
from tautolog.core.runtime.disk_reads import DiskReads
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Slices
from tautolog.core.services import Services
from tautolog.core.share.coordinator import ShareCoordinator
from tautolog.core.share.dead_letters import DeadLetters
from tautolog.core.share.fetches import ShareFetches
from tautolog.core.share.in_flight import InFlight
from tautolog.core.share.leader import ShareLeader
from tautolog.core.share.sessions import ShareSessions
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.early_begins import EarlyBegins
from tautolog.core.transactions.markers import Markers
from tautolog.core.transactions.verification import Verification
from tautolog.net.server.calls import Calls, _Channel
from tautolog.net.server.connection import Connection
from tautolog.net.server.durability import Durability
from tautolog.net.server.listener import Listener
from tautolog.net.server.node import Driver, ServedNode
from tautolog.net.server.server import Server
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.disk import SimDisk
from tautolog.sim.probe import Field, Names, Probe

STEPS: Final = [
    Probe(Broker, getattr(Broker, name))
    for name, method in vars(ServedNode).items()
    if inspect.isfunction(method) and "now" in inspect.signature(method).parameters
]
"""The steps of a broker: each method by which a server gives its node the time."""

look_up_offset = list_offsets._look_up
"""The answer of ListOffsets for one partition. Unlike the handler, it takes no turn."""

# the node

BROKER_START = Probe(Broker, Broker.start)
BROKER_RECEIVE = Probe(Broker, Broker.receive)
BROKER_LEAVE = Probe(Broker, Broker.leave)
BROKER_LEAD = Probe(Broker, Broker.lead)
BROKER_RECOVER = Probe(Broker, Broker.recover)
BROKER_CONTAIN = Probe(Broker, Broker.contain)
BROKER_REPORT = Probe(Broker, Broker.report)
BROKER_REPLY = Probe(Broker, Broker.reply)
CLOCK_COMPARE = Probe(Clock, Clock.compare)
BROKER_CONFIGURE = Probe(Services, Services._configure)
outbox_of = Field(Runtime, lambda it: it.outbox)
reached_of = Field(Runtime, lambda it: it.reached)
open_calls_of = Field(Runtime, lambda it: it._calls)
SLICES_START = Probe(Slices, Slices.start)
SLICES_HAS_BUDGET = Probe(Slices, Slices._has_budget)
pending_reads_of = Field(DiskReads, lambda it: it._pending)
budget_of = Field(Slices, lambda it: it._left)
was_ready_of = Field(Lifecycle, lambda it: it._ready)
kept_data_of = Field(Lifecycle, lambda it: it._kept_data)
CONTROLLER_CHANNEL_SEND = Probe(ControllerChannel, ControllerChannel.send)
BROKER_CHANNEL_SEND = Probe(BrokerChannel, BrokerChannel.send)
cached_configs_of = Field(BrokerConfig, lambda it: it._read)
static_configs_of = Field(BrokerConfig, lambda it: it._static)

# the quorum and the metadata

QUORUM_START = Probe(Quorum, Quorum.start)
QUORUM_STOP = Probe(Quorum, Quorum.stop)
QUORUM_SAVE = Probe(Quorum, Quorum.save)
QUORUM_APPEND = Probe(Quorum, Quorum.append)
QUORUM_RESTORED = Probe(Quorum, Quorum.restored)
QUORUM_START_ELECTION = Probe(Quorum, Quorum.start_election)
QUORUM_BECOME_CANDIDATE = Probe(Quorum, Quorum.become_candidate)
QUORUM_BECOME_LEADER = Probe(Quorum, Quorum.become_leader)
QUORUM_ADVANCE_HIGH_WATERMARK = Probe(Quorum, Quorum.advance_high_watermark)
QUORUM_REFUSE_LEADER = Probe(Quorum, Quorum.refuse_leader)
QUORUM_USE_APPLIED = Probe(Quorum, Quorum._use_applied)
applier_of = Field(Quorum, lambda it: it._applier)
majority_timer_of = Field(Leader, lambda it: it._check)
election_timer_of = Field(Follower, lambda it: it._timer)
next_election_timer_of = Field(Election, lambda it: it._timer)
METADATA_LOG_OPEN = Probe(MetadataLog, MetadataLog.open)
METADATA_LOG_TRUNCATE = Probe(MetadataLog, MetadataLog.truncate)
METADATA_LOG_INSTALL = Probe(MetadataLog, MetadataLog.install)
METADATA_LOG_WRITE_SNAPSHOT = Probe(MetadataLog, MetadataLog._write_snapshot)
VOTERS_ADD = Probe(VoterHistory, VoterHistory.add)
voter_sets_of = Field(VoterHistory, lambda it: it._sets)
last_epoch_of = Field(QuorumReader, lambda it: it._last_epoch)
on_read_of = Field(QuorumReader, lambda it: it._reached)
METADATA_APPLY = Probe(Metadata, Metadata.apply)
METADATA_PUBLISH = Probe(Metadata, Metadata.publish)
ACLS_DECIDE = Probe(Acls, Acls._decide)
cached_decisions_of = Field(Acls, lambda it: it._cache)

# the controller

CONTROLLER_LEAD = Probe(Controller, Controller.lead)
CONTROLLER_WRITE = Probe(Controller, Controller.write)
CONTROLLER_ALLOCATE_PRODUCER_IDS = Probe(Controller, Controller.allocate_producer_ids)
CONTROLLER_TOPIC_RECORDS = Probe(Controller, Controller._topic_records)
waiting_answers_of = Field(Controller, lambda it: it._waiting)
BROKERS_REGISTER = Probe(Brokers, Brokers.register)
BROKERS_HEARTBEAT = Probe(Brokers, Brokers.heartbeat)
BROKERS_FENCE = Probe(Brokers, Brokers.fence)
BROKERS_DUE = Probe(Brokers, Brokers._due)
broker_sessions_of = Field(Brokers, lambda it: it._sessions)
stopping_brokers_of = Field(Brokers, lambda it: it._stopping)
PARTITIONS_ALTER = Probe(Partitions, Partitions.alter)
PARTITIONS_ELECT = Probe(Partitions, Partitions.elect)
PARTITIONS_REASSIGN = Probe(Partitions, Partitions.reassign)
PARTITIONS_BALANCE = Probe(Partitions, Partitions._balance)
rebalance_timer_of = Field(Partitions, lambda it: it._rebalance)
spreading_timer_of = Field(Spreading, lambda it: it._timer)

# logs

tiered_of = Field(Tiering, lambda it: it._tiered)
round_timer_of = Field(Tiering, lambda it: it._round)
repair_cases_of = Field(Repairs, lambda it: it._cases)
due_cases_of = Field(Repairs, lambda it: it._due)
LOG_APPEND = Probe(Log, Log.append)
LOG_TRUNCATE = Probe(Log, Log.truncate)
LOG_CLEANING = Probe(Compactor, Compactor.cleaning)
LOG_ROLL = Probe(LocalLog, LocalLog._activate)
LOG_REPLACE = Probe(LocalLog, LocalLog.replace_segments)
loaded_of = Field(Segment, lambda it: it._loaded)
cached_first_timestamp_of = Field(Segment, lambda it: it._first_timestamp)
open_transactions_of = Field(ProducerStates, lambda it: it._open)
ended_transactions_of = Field(ProducerStates, lambda it: it._ended)
aborted_index_of = Field(ProducerStates, lambda it: it._index)
aborted_by_length_of = Field(AbortedIndex, lambda it: it._by_length)
STORE_PUT = Probe(ObjectStore, ObjectStore.put)
STORE_DELETE = Probe(ObjectStore, ObjectStore.delete)

# replicas

LOG_MANAGER_LOG_CONFIG = Probe(LogManager, LogManager.log_config)
REPLICAS_UPDATE = Probe(Replicas, Replicas._update)
REPLICAS_CONFIGURE = Probe(Replicas, Replicas._configure)
LOG_MANAGER_CLOSES = Probe(LogManager, LogManager._closes)
started_of = Field(Replicas, lambda it: it._started)
FOLDERS_DELETE = Probe(Folders, Folders.delete)
FOLDERS_MAKE_ROOM = Probe(Folders, Folders.make_room)
MAINTENANCE_GUARDED = Probe(Maintenance, Maintenance._guarded)
REPLICATION_PLACED = Probe(Replication, Replication.placed)
REPLICATION_REMOVED = Probe(Replication, Replication.removed)
REPLICATION_FETCHER = Probe(Replication, Replication._fetcher)
followers_of = Field(Replication, lambda it: it._followers)
isr_changes_of = Field(Replication, lambda it: it._isr_changes)
FETCHER_POSITIONS = Probe(Fetcher, Fetcher._positions)
FETCHER_FETCHED = Probe(Fetcher, Fetcher._fetched)
FETCHER_APPLY = Probe(Fetcher, Fetcher._apply)
FOLLOWERS_ACKNOWLEDGED = Probe(Followers, Followers._acknowledged)
ISR_CHANGES_PROPOSE = Probe(IsrChanges, IsrChanges._propose)
restarting_of = Field(Restarts, lambda it: it._running)

# what the coordinators have in common

JOURNAL_WRITE = Probe(Journal, Journal.write)
JOURNAL_REPLY = Probe(Journal, Journal.reply)
JOURNAL_READ = Probe(Journal, Journal._read)
JOURNAL_FOLLOWS = Probe(Journal, Journal._follows)
topic_of = Field(Journal, lambda it: it._topic)
loaded_logs_of = Field(Journal, lambda it: it._sources)
working_of = Field(Backlog, lambda it: it._running)
later_keys_of = Field(Backlog, lambda it: it._later)
subject_of = Field(Backlog, lambda it: it._what)

# groups

GROUPS_DELETE = Probe(GroupCoordinator, GroupCoordinator._delete)
heartbeat_steps_of = Field(GroupCoordinator, lambda it: it._steps)
config_of = Field(GroupCoordinator, lambda it: it._config)
OFFSETS_COMMIT = Probe(Offsets, Offsets.commit)
OFFSETS_CHECK_COMMIT = Probe(Offsets, Offsets.check_commit)
OFFSETS_CHECK_FETCH = Probe(Offsets, Offsets.check_fetch)
OFFSETS_IS_ORPHAN = Probe(Offsets, Offsets._is_orphan)
orphan_offsets_of = Field(Offsets, lambda it: it._orphans)
groups_by_topic_of = Field(Offsets, lambda it: it._groups_of)
open_offsets_of = Field(OpenOffsets, lambda it: it._open)
holders_of = Field(OpenOffsets, lambda it: it._holders)
CLASSIC_JOIN = Probe(Joining, Joining.join)
CLASSIC_SYNC = Probe(Membership, Membership.sync)
classic_members_of = Field(Membership, lambda it: it._classic_members)
REBALANCES_PREPARE = Probe(Rebalances, Rebalances.prepare)
REBALANCES_REMOVE = Probe(Rebalances, Rebalances.remove)
emptied_groups_of = Field(Rebalances, lambda it: it._emptied)
owed_records_of = Field(EpochGroup, lambda it: it._owed)
session_timers_of = Field(Sessions, lambda it: it._timers)
HEARTBEATS_REMOVE = Probe(HeartbeatSteps, HeartbeatSteps.remove)
HEARTBEATS_SETTING = Probe(HeartbeatSteps, HeartbeatSteps._setting)
checked_groups_of = Field(HeartbeatSteps, lambda it: it._checked)
member_sessions_of = Field(HeartbeatSteps, lambda it: it._sessions)
CONSUMER_HEARTBEAT = Probe(Heartbeats, Heartbeats.heartbeat)
CLASSIC_MEMBERS_JOIN = Probe(ClassicMembers, ClassicMembers.join)
CLASSIC_MEMBERS_SYNC = Probe(ClassicMembers, ClassicMembers.sync)
CLASSIC_MEMBERS_HEARTBEAT = Probe(ClassicMembers, ClassicMembers.heartbeat)
STREAMS_HEARTBEAT = Probe(StreamsHeartbeats, StreamsHeartbeats.heartbeat)
SHARE_HEARTBEAT = Probe(ShareHeartbeats, ShareHeartbeats.heartbeat)
SHARE_INITIALIZE = Probe(ShareHeartbeats, ShareHeartbeats.initialize)
SHARE_SET_PARTITIONS = Probe(ShareHeartbeats, ShareHeartbeats.set_partitions)
state_requests_of = Field(ShareHeartbeats, lambda it: it._states)
orphan_partitions_of = Field(ShareHeartbeats, lambda it: it._orphans)
SHARE_STATES_CHANGE = Probe(ShareStates, ShareStates._change)
SHARE_STATES_SEND = Probe(ShareStates, ShareStates._send)
open_changes_of = Field(ShareStates, lambda it: it._open)

# transactions

TRANSACTIONS_INIT = Probe(TransactionCoordinator, TransactionCoordinator.init)
TRANSACTIONS_CHECK = Probe(TransactionCoordinator, TransactionCoordinator.check)
TRANSACTIONS_ADD = Probe(TransactionCoordinator, TransactionCoordinator.add)
TRANSACTIONS_END = Probe(TransactionCoordinator, TransactionCoordinator.end)
timeouts_of = Field(TransactionCoordinator, lambda it: it._timeouts)
markers_of = Field(TransactionCoordinator, lambda it: it._markers)
MARKERS_SEND = Probe(Markers, Markers._send)
channel_of = Field(Verification, lambda it: it._channel)
PRODUCER_IDS_TAKE = Probe(ProducerIds, ProducerIds.take)
waiting_producers_of = Field(ProducerIds, lambda it: it._waiting)

# share-partitions

SHARE_COORDINATOR_INITIALIZE = Probe(ShareCoordinator, ShareCoordinator.initialize)
SHARE_COORDINATOR_READ = Probe(ShareCoordinator, ShareCoordinator.read)
SHARE_COORDINATOR_DELETE = Probe(ShareCoordinator, ShareCoordinator.delete)
share_states_of = Field(ShareCoordinator, lambda it: it._states)
orphan_states_of = Field(ShareCoordinator, lambda it: it._orphans)
SHARE_LEADER_BEGIN = Probe(ShareLeader, ShareLeader.begin)
SHARE_LEADER_FIND = Probe(ShareLeader, ShareLeader.find)
SHARE_LEADER_ACKNOWLEDGE = Probe(ShareLeader, ShareLeader.acknowledge)
SHARE_LEADER_WRITTEN = Probe(ShareLeader, ShareLeader._written)
share_partitions_of = Field(ShareLeader, lambda it: it._groups)
dead_letters_of = Field(ShareLeader, lambda it: it._dead_letters)
IN_FLIGHT_ACQUIRE = Probe(InFlight, InFlight.acquire)
IN_FLIGHT_ACKNOWLEDGE = Probe(InFlight, InFlight.acknowledge)
IN_FLIGHT_SETTLE = Probe(InFlight, InFlight.settle)
IN_FLIGHT_EXPIRE = Probe(InFlight, InFlight.expire)
IN_FLIGHT_END_SESSION = Probe(InFlight, InFlight.end_session)
IN_FLIGHT_ARCHIVE = Probe(InFlight, InFlight.archive)
DEAD_LETTERS_WRITE = Probe(DeadLetters, DeadLetters.write)
DEAD_LETTERS_PRODUCE = Probe(DeadLetters, DeadLetters._produce)
share_sessions_of = Field(ShareFetches, lambda it: it._sessions)
sessions_by_member_of = Field(ShareSessions, lambda it: it._sessions)

# what a load need not restore; `tautolog.invariants.loading` has the reasons

recovery_work_fields = Names(Log, lambda it: it._work)
reindexing_fields = Names(LocalLog, lambda it: it._reindexing)
segment_use_fields = Names(Segment, lambda it: (it._loaded, it._indexed, it.times_checked, it._has_files, it._used))
files_in_doubt_fields = Names(Segment, lambda it: it._files_in_doubt)
index_fields = Names(Segment, lambda it: (it.index, it.times, it._last_indexed))
largest_time_fields = Names(Segment, lambda it: (it._max_timestamp, it._max_offset))
raw_times_of = Field(TimeIndex, lambda it: it._raw)
awaited_member_fields = Names(ClassicGroup, lambda it: it._awaited)
share_question_fields = Names(ShareHeartbeats, lambda it: it._asked)
share_call_fields = Names(ShareStates, lambda it: it._open)
session_fields = Names(Sessions, lambda it: (it._deadlines, it._timers))
checked_group_fields = Names(HeartbeatSteps, lambda it: it._checked)
topic_cache_fields = Names(Heartbeats, lambda it: (it._topics_version, it._topic_count, it._acls_version))
early_begin_fields = Names(EarlyBegins, lambda it: (it._committed_on, it._begun, it._waiting))
heartbeat_step_fields = Names(GroupCoordinator, lambda it: it._steps)

# the server

calls_of = Field(Server, lambda it: it._calls)
listeners_of = Field(Server, lambda it: it._listeners)
stopped_of = Field(Driver, lambda it: it._stopped)
wake_ms_of = Field(Driver, lambda it: it._wake_ms)
durability_of = Field(Driver, lambda it: it._durability)
held_for_metadata_of = Field(Durability, lambda it: it._for_metadata)
held_for_all_of = Field(Durability, lambda it: it._for_all)
channels_of = Field(Calls, lambda it: it._channels)
sent_calls_of = Field(_Channel, lambda it: it._sent)
unsent_calls_of = Field(_Channel, lambda it: it._unsent)
connections_of = Field(Listener, lambda it: it._connections)
state_of = Field(Connection, lambda it: it._state)
transport_of = Field(Connection, lambda it: it._transport)
queues_of = Field(Connection, lambda it: it._queues)
answers_of = Field(Connection, lambda it: it._answers)
buffer_of = Field(Connection, lambda it: it._buffer)
turn_due_of = Field(Connection, lambda it: it._turn_due)
muted_of = Field(Connection, lambda it: it._muted)
reading_of = Field(Connection, lambda it: it._reading)

# the simulator's own parts

DISK_POWER_CUT = Probe(SimDisk, SimDisk.power_cut)
DISK_WRITES = [Probe(SimDisk, call) for call in (SimDisk.append, SimDisk.replace)]
DISK_REMOVALS = [Probe(SimDisk, call) for call in (SimDisk.remove, SimDisk.truncate, SimDisk.rename, SimDisk.overwrite)]
"""The calls by which a broker takes stored bytes."""
DISK_LOSSES = [Probe(SimDisk, call) for call in (SimDisk.exchange, SimDisk.wipe, SimDisk.rot, SimDisk.spoil)]
"""The calls by which a fault takes stored bytes, besides `power_cut`."""
CONSUMER_TAKE_EVENTS = Probe(Consumer, Consumer.take_events)
CONSUMER_POLL = Probe(Consumer, Consumer.poll)


@contextmanager
def before_handlers(observer: Callable[[int], object]) -> Iterator[None]:
    """Within the block, call `observer` with the API key before each handler. All brokers of a process share these tables."""

    def observed(key: int, handle: api.Handle, *arguments: Any) -> Any:
        observer(key)
        return handle(*arguments)

    with ExitStack() as stack:
        for table in (api.for_clients(), api.for_nodes()):
            stack.enter_context(patch.dict(table, {one: partial(observed, one[0], table[one]) for one in table}))
        yield


@contextmanager
def counting_paths() -> Iterator[Counter[str]]:
    """Within the block, count the responses to consumers and the Produce requests, by the path that serves them.

    The counts are complete at the end of the block.
    """
    counts: Counter[str] = Counter()

    def counted(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            counts[name] += 1
            return function(*arguments)

        return call

    with (
        patch.object(Fetches, "_respond", counted("long fetch", Fetches._respond)),
        patch.object(CaughtUpFetches, "_respond_at_end", counted("short fetch", CaughtUpFetches._respond_at_end)),
        patch.object(produce, "survey", counted("produce", survey)),
        patch.object(produce, "_append_one", counted("short produce", produce._append_one)),
    ):
        yield counts
    counts["long produce"] = counts.pop("produce", 0) - counts["short produce"]
