"""The drills of single features. Each has a few variants, which take turns by the number of the seed, so a short campaign has them all."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from importlib.util import find_spec
from operator import attrgetter
from typing import Final, NamedTuple

from tautolog.campaign.swarm.drills.bad_disks.lifecycle import LifecycleDrill
from tautolog.campaign.swarm.drills.bad_disks.probe import ProbeDrill
from tautolog.campaign.swarm.drills.bad_disks.reader import ReaderDrill
from tautolog.campaign.swarm.drills.bad_disks.reserve import drill_reserve
from tautolog.campaign.swarm.drills.clusters.buckets import BucketDrill
from tautolog.campaign.swarm.drills.clusters.healing import HealingDrill
from tautolog.campaign.swarm.drills.clusters.observed import ObservedCluster
from tautolog.campaign.swarm.drills.clusters.repair import RepairDrill
from tautolog.campaign.swarm.drills.clusters.throttles import ThrottleDrill
from tautolog.campaign.swarm.drills.clusters.tiering import TieringDrill
from tautolog.campaign.swarm.drills.control.comparisons import drill_comparisons
from tautolog.campaign.swarm.drills.control.disasters import drill_disasters
from tautolog.campaign.swarm.drills.control.discovery import drill_discovery
from tautolog.campaign.swarm.drills.control.doubts import drill_doubts
from tautolog.campaign.swarm.drills.control.elections import ElectionDrill
from tautolog.campaign.swarm.drills.control.moves import MoveDrill
from tautolog.campaign.swarm.drills.control.sessions import drill_sessions
from tautolog.campaign.swarm.drills.control.spreading import SpreadingDrill
from tautolog.campaign.swarm.drills.control.voter_changes import drill_voter_changes
from tautolog.campaign.swarm.drills.control.votes import VoteDrill
from tautolog.campaign.swarm.drills.last_copy.folders import FolderDrill
from tautolog.campaign.swarm.drills.last_copy.removals import RemovalDrill
from tautolog.campaign.swarm.drills.last_copy.reports import ReportDrill
from tautolog.campaign.swarm.drills.last_copy.set_aside import SetAsideDrill
from tautolog.campaign.swarm.drills.last_copy.shortening import drill_shortening
from tautolog.campaign.swarm.drills.operated.administration import AdministrationDrill
from tautolog.campaign.swarm.drills.operated.coordinators import CoordinatorDrill
from tautolog.campaign.swarm.drills.operated.failovers import FailoverDrill
from tautolog.campaign.swarm.drills.parts.backlogs import BacklogDrill, drill_outages
from tautolog.campaign.swarm.drills.parts.batches import drill_batches
from tautolog.campaign.swarm.drills.parts.cache import CacheDrill
from tautolog.campaign.swarm.drills.parts.cold_reads import ColdReadDrill
from tautolog.campaign.swarm.drills.parts.durability import drill_durability
from tautolog.campaign.swarm.drills.parts.flushes import drill_flushes
from tautolog.campaign.swarm.drills.parts.frames import drill_frames
from tautolog.campaign.swarm.drills.parts.in_flight import InFlightDrill
from tautolog.campaign.swarm.drills.parts.kept_reads import drill_kept_reads
from tautolog.campaign.swarm.drills.parts.queues import drill_queues
from tautolog.campaign.swarm.drills.parts.rates import QuotaDrill, drill_connection_limits, drill_rates
from tautolog.campaign.swarm.drills.parts.removals import RemovalDrill as ObjectRemovalDrill
from tautolog.campaign.swarm.drills.parts.slots import SlotDrill
from tautolog.campaign.swarm.drills.parts.work import WorkDrill
from tautolog.campaign.swarm.drills.remote.calls import CallDrill
from tautolog.campaign.swarm.drills.remote.claims import ClaimDrill
from tautolog.campaign.swarm.drills.remote.decisions import DecisionDrill
from tautolog.campaign.swarm.drills.remote.losses import LossDrill
from tautolog.campaign.swarm.drills.remote.reads import RemoteReadDrill
from tautolog.campaign.swarm.drills.remote.restarts import RestartDrill
from tautolog.campaign.swarm.drills.remote.retention import RetentionDrill
from tautolog.campaign.swarm.drills.remote.uploads import UploadDrill
from tautolog.campaign.swarm.drills.remote.waits import RemoteWaitDrill
from tautolog.campaign.swarm.drills.requests.acks import AckDrill
from tautolog.campaign.swarm.drills.requests.dead_letters import DeadLetterDrill
from tautolog.campaign.swarm.drills.requests.fetchers import FetcherDrill
from tautolog.campaign.swarm.drills.requests.fetches import FetchDrill
from tautolog.campaign.swarm.drills.requests.followers import FollowerDrill
from tautolog.campaign.swarm.drills.requests.journals import JournalDrill
from tautolog.campaign.swarm.drills.requests.reads import ReadDrill
from tautolog.campaign.swarm.drills.requests.runs import RunDrill
from tautolog.campaign.swarm.drills.requests.transactions import TransactionDrill
from tautolog.campaign.swarm.drills.sequences.controller import RepeatedDecisions
from tautolog.campaign.swarm.drills.sequences.log import LogSequences
from tautolog.campaign.swarm.drills.sequences.quorum import DeposedLeader
from tautolog.campaign.swarm.drills.servers.backpressure import BackpressureDrill
from tautolog.campaign.swarm.drills.servers.hand_over import HandOverDrill
from tautolog.campaign.swarm.drills.servers.pipelines import drill_pipelines
from tautolog.campaign.swarm.drills.servers.shared_runs import drill_shared_runs
from tautolog.campaign.swarm.drills.storage.damaged import DamagedLogDrill
from tautolog.campaign.swarm.drills.storage.merges import MergeDrill
from tautolog.campaign.swarm.drills.storage.replicas import ReplicaDrill
from tautolog.campaign.swarm.drills.storage.scrubbing import ScrubDrill
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.sim.choices import Stream


class FeatureDrill(NamedTuple):
    """The first decision of `run` is its variant. It runs so many `times` in one of `every` seeds."""

    run: Callable[[Stream], None]
    times: int = 1
    every: int = 1
    needs: tuple[str, ...] = ()
    """Without one of these modules, it is left out."""


def _of_cluster(make: Callable[[Stream], ObservedCluster]) -> Callable[[Stream], None]:
    def run(stream: Stream) -> None:
        cluster = make(stream)
        cluster.limits = stream.pick([SHIPPED, NodeLimits(slice_cost=150), NodeLimits(slice_cost=60, timers_at_once=4)])
        cluster.drill()

    return run


_WORKER: Final = ("aiokafka",)
_HOSTS: Final = (*_WORKER, "greenlet")
"""A drill that runs a worker pins its clocks, and that module has the simulated threads."""


def _of_worker(
    module: str, function: str, times: int = 1, every: int = 1, needs: tuple[str, ...] = _HOSTS
) -> FeatureDrill:
    def run(stream: Stream) -> None:
        attrgetter(function)(import_module(f"{__package__}.workers.{module}"))(stream)

    return FeatureDrill(run, times, every, needs)


FEATURE_DRILLS: Final[Mapping[str, FeatureDrill]] = {
    "frames": FeatureDrill(drill_frames, 3),
    "queues": FeatureDrill(drill_queues, 2),
    "quotas": FeatureDrill(lambda stream: QuotaDrill(stream).run()),
    "rates": FeatureDrill(drill_rates, 2),
    "connection limits": FeatureDrill(drill_connection_limits, 2),
    "slots": FeatureDrill(lambda stream: SlotDrill(stream).run(), 3),
    "cache": FeatureDrill(lambda stream: CacheDrill(stream).run(), 2),
    "backlogs": FeatureDrill(lambda stream: BacklogDrill(stream).run(), 2),
    "outages": FeatureDrill(drill_outages, 2),
    "pipelines": FeatureDrill(drill_pipelines),
    "throttles": FeatureDrill(_of_cluster(ThrottleDrill), every=3),
    "hand-over": FeatureDrill(lambda stream: HandOverDrill(stream).run(), every=3),
    "spreading": FeatureDrill(lambda stream: SpreadingDrill(stream).drill(), 6),
    "repair": FeatureDrill(_of_cluster(RepairDrill), every=3),
    "healing": FeatureDrill(_of_cluster(HealingDrill), every=4),
    "tiering": FeatureDrill(_of_cluster(TieringDrill), every=4),
    "schedule": _of_worker("schedule", "drill_schedule", 2, needs=_WORKER),
    "rules of routes": _of_worker("routes", "drill_route_rules", 2, needs=_WORKER),
    "delays": _of_worker("delays", "DelayDrill.drill"),
    "routes": _of_worker("routes", "RouteDrill.drill", every=2),
    "outbox": _of_worker("outbox", "OutboxDrill.drill", every=3),
    "handlers": _of_worker("handlers", "HandlerDrill.drill", 2),
    "priorities": _of_worker("priorities", "drill_priorities", needs=_WORKER),
    "crashes": _of_worker("crashes", "CrashDrill.drill", every=2),
    "refusals": _of_worker("refusals", "RefusalDrill.drill", 2),
    "publishing": _of_worker("publishing", "PublishingDrill.drill", 2),
    "positions": _of_worker("positions", "PositionDrill.drill", 2),
    "delays beside a broker": _of_worker("delays", "DelayDrill.drill_beside_broker", every=24),
    "routes beside a broker": _of_worker("routes", "RouteDrill.drill_beside_broker", every=24),
    "outbox beside a broker": _of_worker("outbox", "OutboxDrill.drill_beside_broker", every=16),
    "shared runs": FeatureDrill(drill_shared_runs, every=3),
    "bucket": FeatureDrill(_of_cluster(BucketDrill)),
    "damaged log": FeatureDrill(lambda stream: DamagedLogDrill(stream).run(), 5),
    "replicas": FeatureDrill(lambda stream: ReplicaDrill(stream).drill(), 3),
    "removals of objects": FeatureDrill(lambda stream: ObjectRemovalDrill(stream).drill()),
    "elections": FeatureDrill(lambda stream: ElectionDrill(stream).run(), 2),
    "sessions": FeatureDrill(drill_sessions, every=2),
    "comparisons": FeatureDrill(drill_comparisons, every=2),
    "shortening": FeatureDrill(drill_shortening),
    "moves": FeatureDrill(lambda stream: MoveDrill(stream).run(), 2),
    "removals": FeatureDrill(lambda stream: RemovalDrill(stream).run()),
    "votes": FeatureDrill(lambda stream: VoteDrill(stream).run(), every=3),
    "reports": FeatureDrill(lambda stream: ReportDrill(stream).run()),
    "discovery": FeatureDrill(drill_discovery, every=4),
    "disasters": FeatureDrill(drill_disasters, every=4),
    "cold reads": FeatureDrill(lambda stream: ColdReadDrill(stream).run(), 2),
    "long work": FeatureDrill(lambda stream: WorkDrill(stream).drill(), 2),
    "reads": FeatureDrill(lambda stream: ReadDrill(stream).drill()),
    "dead letters": FeatureDrill(lambda stream: DeadLetterDrill(stream).drill(), every=2),
    "transactions": FeatureDrill(lambda stream: TransactionDrill(stream).drill()),
    "wait topic": _of_worker("wait_topic", "WaitTopicDrill.drill"),
    "relay": _of_worker("relays", "RelayDrill.drill"),
    "jobs": _of_worker("jobs", "JobDrill.drill", 2),
    "paused partitions": _of_worker("pauses", "PauseDrill.drill", every=2),
    "stores of workers": _of_worker("stores", "StoreDrill.drill", every=2),
    "topics of workers": _of_worker("creation", "CreationDrill.drill", every=2),
    "fetched batches": _of_worker("backlogs", "drill_backlog", 2, needs=_WORKER),
    "ids of records": _of_worker("record_ids", "drill_record_ids", needs=_WORKER),
    "metadata reader": FeatureDrill(lambda stream: ReaderDrill(stream).drill()),
    "disk probe": FeatureDrill(lambda stream: ProbeDrill(stream).run()),
    "reserve": FeatureDrill(drill_reserve),
    "lifecycle": FeatureDrill(lambda stream: LifecycleDrill(stream).drill()),
    "voter changes": FeatureDrill(drill_voter_changes, every=4),
    "doubts": FeatureDrill(drill_doubts, every=4),
    "set-aside records": FeatureDrill(lambda stream: SetAsideDrill(stream).drill(), every=4),
    "folders": FeatureDrill(lambda stream: FolderDrill(stream).run()),
    "remote uploads": FeatureDrill(lambda stream: UploadDrill(stream).drill()),
    "remote retention": FeatureDrill(lambda stream: RetentionDrill(stream).drill(), every=2),
    "remote reads": FeatureDrill(lambda stream: RemoteReadDrill(stream).drill(), every=2),
    "remote restarts": FeatureDrill(lambda stream: RestartDrill(stream).drill(), every=2),
    "remote losses": FeatureDrill(lambda stream: LossDrill(stream).drill(), 2),
    "claims": FeatureDrill(lambda stream: ClaimDrill(stream).drill(), every=2),
    "remote decisions": FeatureDrill(lambda stream: DecisionDrill(stream).drill(), every=3),
    "calls to the store": FeatureDrill(lambda stream: CallDrill(stream).drill(), every=2),
    "background check": FeatureDrill(lambda stream: ScrubDrill(stream).drill(), every=2),
    "coordinators": FeatureDrill(lambda stream: CoordinatorDrill(stream).drill(), 2, every=3),
    "administration": FeatureDrill(lambda stream: AdministrationDrill(stream).drill(), every=4),
    "failovers": FeatureDrill(lambda stream: FailoverDrill(stream).drill(), every=3),
    "log sequences": FeatureDrill(lambda stream: LogSequences(stream).run(4), 3),
    "repeated decisions": FeatureDrill(lambda stream: RepeatedDecisions(stream).run(), every=3),
    "deposed leader": FeatureDrill(lambda stream: DeposedLeader(stream).run(), every=6),
    "remote waits": FeatureDrill(lambda stream: RemoteWaitDrill(stream).drill(), every=3),
    "reader of workers": _of_worker("readers", "ReaderDrill.drill", every=2),
    "followers": FeatureDrill(lambda stream: FollowerDrill(stream).drill()),
    "fetchers": FeatureDrill(lambda stream: FetcherDrill(stream).drill()),
    "acknowledgements": FeatureDrill(lambda stream: AckDrill(stream).drill()),
    "back-pressure": FeatureDrill(lambda stream: BackpressureDrill(stream).run()),
    "batches": FeatureDrill(drill_batches),
    "flushes": FeatureDrill(drill_flushes),
    "journals": FeatureDrill(lambda stream: JournalDrill(stream).drill()),
    "records in flight": FeatureDrill(lambda stream: InFlightDrill(stream).run()),
    "kept reads": FeatureDrill(drill_kept_reads),
    "durability": FeatureDrill(drill_durability),
    "runs": FeatureDrill(lambda stream: RunDrill(stream).drill()),
    "fetches": FeatureDrill(lambda stream: FetchDrill(stream).drill()),
    "merges": FeatureDrill(lambda stream: MergeDrill(stream).drill(), every=2),
}


class _InTurn(Stream):
    """The decisions of another stream, except for the first one."""

    __slots__ = ("_source", "_turn")

    def __init__(self, source: Stream, turn: int) -> None:
        self._source = source
        self._turn: int | None = turn

    def below(self, bound: int) -> int:
        turn, self._turn = self._turn, None
        return self._source.below(bound) if turn is None else turn % bound


def turns(name: str, stream: Stream, seed: int) -> Iterator[Stream]:
    """Yield the decisions of each run that a drill has in this seed."""
    drill = FEATURE_DRILLS[name]
    rounds, place = divmod(seed + list(FEATURE_DRILLS).index(name), drill.every)
    if not place and all(map(find_spec, drill.needs)):
        for number in range(drill.times):
            yield _InTurn(stream, rounds * drill.times + number)
