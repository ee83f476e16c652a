"""The checks of `swarm` that report a wrong step itself, so they need no fault to show its damage. Each subject has its own module."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.invariants.cluster.confirmations import CoordinatorAnswers, ProducedRecords
from tautolog.invariants.cluster.controller import Decisions
from tautolog.invariants.cluster.membership import Lifecycles, Roles
from tautolog.invariants.cluster.metadata import Publishing, VoterSets
from tautolog.invariants.cluster.quorum import ControllerAnswers, Elections, MetadataLog
from tautolog.invariants.cluster.spreading import OwnMoves
from tautolog.invariants.coordinators.deliveries import Deliveries
from tautolog.invariants.coordinators.fences import MemberFences, ProducerFences
from tautolog.invariants.coordinators.groups import GroupRecords, Members
from tautolog.invariants.coordinators.journals import GroupChanges
from tautolog.invariants.coordinators.offsets import CommittedOffsets, OffsetExpiry
from tautolog.invariants.coordinators.rebalances import ClassicRebalances, Reconciliation
from tautolog.invariants.coordinators.transactions import Transactions
from tautolog.invariants.coordinators.verifications import Verifications
from tautolog.invariants.log.appends import Appends, Checksums, FlushedRecords
from tautolog.invariants.log.cleanup import Compaction, FormerConfigs, Recovery, Retention
from tautolog.invariants.log.parts import LogInvariants
from tautolog.invariants.log.producers import Sequences
from tautolog.invariants.log.reads import Fetches, Lookups, ShareFetches
from tautolog.invariants.log.refusals import Refusals
from tautolog.invariants.log.setting_aside import SettingAside
from tautolog.invariants.log.tiering import RemoteRetention, Uploads
from tautolog.invariants.observer import Observer, Rule
from tautolog.invariants.progress import Progress
from tautolog.invariants.replicas.copying import FetchLimits, FollowerFetches
from tautolog.invariants.replicas.disks import Disks
from tautolog.invariants.replicas.durable import DurableRecords
from tautolog.invariants.replicas.lost import LostRecords
from tautolog.invariants.replicas.replication import Replication
from tautolog.invariants.replicas.starts import LogStarts
from tautolog.invariants.replicas.synced import SyncedReads
from tautolog.invariants.replicas.terms import LeaderEpochs, PartitionInvariants, Proposals
from tautolog.invariants.requests.fatal_errors import FatalErrors
from tautolog.invariants.requests.permissions import Permissions
from tautolog.net.server.node import Fsync
from tautolog.sim.world import World

RULES: Final = (
    Decisions,  # it notes the unclean elections
    OwnMoves,
    Replication,  # the others use the committed records that it collects
    LostRecords,
    LogStarts,
    LeaderEpochs,
    Proposals,
    FollowerFetches,
    FetchLimits,
    LogInvariants,
    Appends,
    FlushedRecords,
    Checksums,
    FormerConfigs,
    Retention,
    RemoteRetention,
    Uploads,
    Compaction,
    Recovery,
    SettingAside,
    Fetches,
    ShareFetches,
    SyncedReads,
    Lookups,
    ProducedRecords,
    CoordinatorAnswers,
    Sequences,
    Refusals,
    Transactions,
    Verifications,
    Members,
    GroupChanges,
    GroupRecords,
    CommittedOffsets,
    OffsetExpiry,
    MemberFences,
    ProducerFences,
    FatalErrors,
    ClassicRebalances,
    Reconciliation,
    Deliveries,
    Elections,
    MetadataLog,
    ControllerAnswers,
    VoterSets,
    Roles,
    Lifecycles,
    Publishing,
    Permissions,
    Disks,
    Progress,
    PartitionInvariants,
)

NEED_ALL_HISTORY: Final = (
    # These rules assume that no committed metadata gets lost, so that no epoch and no id returns.
    *(Decisions, OwnMoves, Elections, MetadataLog),
    # These rules assume that no committed records get lost, and compare with the records that `Replication` collects.
    *(Replication, RemoteRetention, Uploads, Fetches, ShareFetches, Lookups, ProducedRecords, CoordinatorAnswers),
    *(Transactions, GroupRecords, FatalErrors, LogStarts),
)
"""The rules that an older copy of a directory makes untrue. Seeds with the focus `healing` run all others."""


def observer(fsync: Fsync, world: World, *more: Callable[[Observer], Rule]) -> Observer:
    """The checks of one run. All of them stay on when a protection is off."""
    return Observer(fsync, [*RULES, partial(DurableRecords, store=world.store), *more], world.processes.values())
