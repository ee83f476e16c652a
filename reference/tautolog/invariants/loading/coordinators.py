"""Each coordinator has the state that its successor would load from the log, and the successor sets all timers.

A twin of the broker loads all partitions of one internal topic that the live broker leads. Then the two coordinators are compared, with
all their tables. So a table that still has entries of a partition that was handed over is noticed, too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.core.broker import Broker
from tautolog.core.channel import BrokerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import Backlog
from tautolog.core.coordinator.journal import Journal
from tautolog.core.coordinator.partitioned import partition_of
from tautolog.core.coordinator.replay import Replay
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.consumer.heartbeats import Heartbeats
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.heartbeat_steps import HeartbeatSteps
from tautolog.core.groups.offset_limits import OffsetLimits
from tautolog.core.groups.open_offsets import OpenOffsets
from tautolog.core.groups.sessions import Sessions
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.core.groups.share.states import ShareStates
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import ACTIVE
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import Segment
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.purgatory import Committed
from tautolog.core.producer_ids import ProducerIds
from tautolog.core.runtime.node import Synced
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Timer
from tautolog.core.services import Services
from tautolog.core.share.batches import name_of
from tautolog.core.topic_creation import TopicCreation
from tautolog.core.transactions.early_begins import EarlyBegins
from tautolog.core.transactions.transaction import DECIDED, Transaction
from tautolog.invariants import Check, Running
from tautolog.invariants.loading import timers
from tautolog.invariants.loading.comparison import Comparison, Rules
from tautolog.invariants.loading.sampling import Candidate, Sampler
from tautolog.invariants.loading.twin import errors, loading, raise_contained, twin_of
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee

_COST_PER_LOOK: Final = 700


def _rebalancing(live: ClassicGroup, loaded: ClassicGroup) -> Collection[str]:
    """A classic group is stored when a rebalance ends. Until then, its successor continues with the last generation."""
    if live.state not in {GroupState.STABLE, GroupState.EMPTY} or loaded.state is GroupState.DEAD:
        return (*ClassicGroup.__slots__, "protocol_type")
    # Only the expiry of offsets needs this time, and only in an empty group that has had members.
    return ("state_since_ms",) if live.unused_since_ms() is None else ()


def _open_offsets(offsets: OpenOffsets) -> object:
    """The live coordinator notes the end of a batch, and a load the offset of each record. Only their order has a meaning."""
    found = (
        ((index, producer_id, key), committed)
        for index, producers in probes.open_offsets_of(offsets).items()
        for producer_id, known in producers.items()
        for key, (_, committed) in known.items()
    )
    order = {
        key: sorted(
            holders, key=lambda holder: probes.open_offsets_of(offsets)[holder[0]][holder[1]][key][0]
        )  # called at once
        for key, holders in probes.holders_of(offsets).items()
    }
    return dict(found), order


_RULES: Final = Rules(
    # The rest of the broker, and work that is under way. `timers` checks the timers and the backlogs.
    outside=(
        Runtime,
        Metadata,
        BrokerConfig,
        Journal,
        BrokerChannel,
        TopicCreation,
        ProducerIds,
        OffsetLimits,
        Job,
        Backlog,
        Timer,
    ),
    volatile={
        # Requests that wait for an answer end with their connections, and the clients send them again.
        ClassicGroup: ("pending_joins", "pending_syncs", *probes.awaited_member_fields, "initial", "grew"),
        ClassicGroupMember: ("join", "sync", "is_new", "protocols", "session_deadline_ms"),
        ShareHeartbeats: probes.share_question_fields,
        ShareStates: probes.share_call_fields,
        # Each member gets a new session from the next coordinator.
        Sessions: probes.session_fields,
        # Caches, which the next heartbeat fills. `steps` waits for the next request of a classic member within one rebalance.
        HeartbeatSteps: probes.checked_group_fields,
        Heartbeats: (*probes.topic_cache_fields, "steps"),
        ConsumerGroup: ("views", "searches"),
        # What the members report with their heartbeats, and work that the next heartbeat starts again.
        StreamsGroup: (
            *("creating", "creation_error", "first_assignment_ms", "shutdown_by"),
            *("task_offsets", "task_end_offsets", "description", "ask_description_ms"),
        ),
        # Without them, a coordinator only refuses more positions of lost partitions.
        ExclusiveGroup: ("former_positions",),
        Transaction: ("open_in",),
        # The order of requests on a connection. Without it, a coordinator only refuses an abort that would change nothing,
        # and a begin that the client repeats.
        EarlyBegins: probes.early_begin_fields,
        GroupCoordinator: probes.heartbeat_step_fields,  # the same objects again
    },
    excused={ClassicGroup: _rebalancing},
    normal={
        ClassicGroup: {
            "members": lambda group: (group.members, _chosen_metadata(group)),
            "supporters": lambda group: group.supporters.get(group.protocol_name),
        },
        # Several members have the same standby task. The table names any of them, and nobody asks for it.
        StreamsGroup: {
            "in_use": lambda group: {task: one for task, one in group.in_use.items() if task[0].startswith(ACTIVE)}
        },
        OpenOffsets: {probes.open_offsets_of.name: _open_offsets},
        Transaction: {"partitions": lambda transaction: sorted(transaction.partitions)},
    },
)


def _chosen_metadata(group: ClassicGroup) -> dict[str, bytes]:
    """Only the metadata for the chosen protocol is stored. The members send the others again with their next JoinGroup."""
    return {member_id: member.metadata(group.protocol_name) for member_id, member in group.members.items()}


class _Kind(NamedTuple):
    """One coordinator: its name, its attribute in a broker, and what its load must have started."""

    name: str
    attribute: str
    missing: Callable[[Services], Iterator[str]]


def _missing_of_transactions(twin: Services) -> Iterator[str]:
    yield from timers.of_transactions(twin, just_loaded=True)
    marked: list[Transaction] = []
    probes.MARKERS_SEND.replace(probes.markers_of(twin.transactions), lambda ending: marked.append(ending.transaction))
    for effect in twin.outbox:
        if isinstance(effect, Synced):
            effect.mark()
    for name, transaction in twin.transactions.transactions.items():
        if transaction.state in DECIDED and transaction not in marked:
            yield f"nothing writes the markers of transaction {name}, which is in the state {transaction.state.title}"


_KINDS: Final = (
    _Kind("the group coordinator", "groups", partial(timers.of_groups, just_loaded=True)),
    _Kind("the transaction coordinator", "transactions", _missing_of_transactions),
    _Kind("the share coordinator", "share_coordinator", timers.of_share_states),
)


class _ReadOnly(Partition):
    """A partition of the twin. All its records are committed, and new ones are dropped."""

    def append_internal(self, *_arguments: object, **_options: object) -> int:
        return self.log.end_offset

    def when_committed(self, end_offset: int, then: Committed) -> None:  # noqa: ARG002  # all is committed
        then(ErrorCode.NONE)


@attrs.define
class _Read:
    """The records of a log up to `position` in `segment`. The next load reads only the later ones, unless `version` has changed."""

    version: object
    replay: Replay
    segment: Segment | None
    position: int


class CoordinatorsLoad(Check):
    """Compares each coordinator with one that has loaded its partitions."""

    def __init__(self) -> None:
        self._sampler = Sampler(_COST_PER_LOOK)
        self._comparison = Comparison(_RULES)
        self._read: dict[tuple[int, str], _Read] = {}

    def look(self, running: Running) -> None:
        self._sampler.look(self._candidates(running))

    def before_restart(self, running: Running) -> None:
        """Load each coordinator."""
        for candidate in self._candidates(running):
            candidate.check()

    def finish(self, running: Running) -> None:
        """Load each coordinator once more. Now the journal reads the live logs itself, although this fills their caches."""
        for candidate in self._candidates(running, shortcut=False):
            candidate.check()

    def _candidates(self, running: Running, *, shortcut: bool = True) -> Iterator[Candidate]:
        for broker, disk in running:
            for kind in () if broker.slices.busy else _KINDS:
                journal: Journal = getattr(broker, kind.attribute).journal
                logs = list(probes.loaded_logs_of(journal).values())
                if (
                    any(log.end_offset for log in logs)
                    and not any(disk.is_damaged(log.folder) for log in logs)
                    and not journal.unread
                    and all(map(probes.JOURNAL_FOLLOWS.of(journal), journal.epochs))
                ):
                    version = [(log, log.end_offset) for log in logs]
                    check = partial(self._check, broker, disk, kind, shortcut=shortcut)
                    yield Candidate(
                        (broker.node_id, kind.name),
                        version,
                        [(log.local.cleaned_to, log.epochs.latest) for log in logs],
                        check,
                    )

    def _check(self, broker: Broker, disk: SimDisk, kind: _Kind, *, shortcut: bool) -> int:
        twin = twin_of(broker, disk)
        twin.metadata.image = broker.image
        probes.BROKER_CONFIGURE.of(twin)(Changes(configs=dict.fromkeys(broker.image.configs)))
        live, loaded = getattr(broker, kind.attribute), getattr(twin, kind.attribute)
        cost = 1000

        def read(index: int, replay: Replay) -> Work:
            nonlocal cost
            cost += self._fill(broker, disk, loaded.journal, index, replay)
            yield 0

        if shortcut:
            probes.JOURNAL_READ.replace(loaded.journal, read)
        changes = Changes()
        for index in live.journal.epochs:
            partition = broker.replicas.partitions[probes.topic_of(live.journal), index]
            twin.replicas.partitions[partition.topic, index] = _read_only(partition, twin)
            changes.partitions[partition.topic_id, index] = None
        with loading(broker.node_id, kind.name), disk.without_faults():
            loaded.changed(changes)
            raise_contained(twin)
        for problem in (*errors(twin), *kind.missing(twin)):
            raise CheckFailed(broker.node_id, f"{kind.name}, after a load from the log: {problem}", Guarantee.RESTORED)
        if isinstance(live, GroupCoordinator):
            _allow_for_later_changes(live, loaded)
        if found := self._comparison.difference(live, loaded):
            raise CheckFailed(broker.node_id, found.text(kind.name, "after a load from the log"), Guarantee.RESTORED)
        _hand_over(twin, kind, changes)
        return cost

    def _fill(self, broker: Broker, disk: SimDisk, journal: Journal, index: int, replay: Replay) -> int:
        """Do the work of `Journal._read` for the records that the last load has not read. Return its cost."""
        partition = broker.replicas.partitions[probes.topic_of(journal), index]
        log, cost = partition.log, 0
        if not log.segments:
            return 0
        version = log, log.start_offset, log.version
        known = self._read.get((broker.node_id, log.folder))
        if known is None or known.version != version:
            known = self._read[broker.node_id, log.folder] = _Read(version, Replay(), None, 0)
        for segment in log.segments[0 if known.segment is None else log.segments.index(known.segment) :]:
            position = known.position if segment is known.segment else 0
            for _, batch, chunk in scan(disk, segment.log_path, position, segment.size, verify=False):
                known.replay.add(batch, chunk, log.start_offset)
                cost += 15
            known.segment, known.position = segment, segment.size
        replay.latest, replay.offsets, replay.open = known.replay.latest, known.replay.offsets, known.replay.open
        return cost + 60 * len(replay.latest)


def _hand_over(twin: Services, kind: _Kind, changes: Changes) -> None:
    """The twin loses its partitions. A live coordinator seldom does so without a restart, and never on one broker."""
    groups = twin.groups.groups.values()
    if any(isinstance(group, ClassicGroup) and group.state is GroupState.DEAD for group in groups):
        return  # `_allow_for_later_changes` has closed it
    journal: Journal = getattr(twin, kind.attribute).journal
    partitions = list(twin.replicas.partitions.values())
    for partition in partitions:  # another broker may have led in between
        partition.leader_epoch += 2
    if any(probes.JOURNAL_FOLLOWS.of(journal)(partition.index) for partition in partitions):
        raise CheckFailed(twin.node_id, f"{kind.name} would not load again in a new leader epoch", Guarantee.RESTORED)
    twin.replicas.partitions.clear()
    journal.changed(changes)
    if left := next(_leftovers(twin), None):
        raise CheckFailed(twin.node_id, f"{kind.name} keeps {left} when it loses its partitions", Guarantee.RESTORED)
    for name in _foreign_states(twin):
        text = f"{kind.name} keeps a state of {name} when it loses its partitions"
        raise CheckFailed(twin.node_id, text, Guarantee.RESTORED)


def _foreign_states(broker: Services) -> Iterator[str]:
    """The groups, transactional ids and share-partitions that a broker has in memory, but does not coordinate."""
    open_offsets = (key.group_id for key in probes.holders_of(broker.groups.offsets.open))
    for journal, names in (
        (broker.groups.journal, [*broker.groups.groups, *open_offsets]),
        (broker.transactions.journal, list(broker.transactions.transactions)),
        (broker.share_coordinator.journal, [name_of(*key) for key in probes.share_states_of(broker.share_coordinator)]),
    ):
        yield from (name for name in names if partition_of(name, journal.partitions()) not in journal.epochs)


def _leftovers(twin: Services) -> Iterator[str]:
    """Timers and indexes that would meet a group when it comes back."""
    groups = twin.groups
    for steps in probes.heartbeat_steps_of(groups).values():
        yield from (
            f"the session of {member_id}" for _, member_id in probes.session_timers_of(probes.member_sessions_of(steps))
        )
    yield from (f"the groups of {topic}" for topic in probes.groups_by_topic_of(groups.offsets))


def _read_only(live: Partition, twin: Services) -> Partition:
    partition = _ReadOnly(live.topic, live.topic_id, live.index, live.log, node_id=live.node_id, report=twin.report)
    partition.leader, partition.leader_epoch = live.leader, live.leader_epoch
    return partition


def _allow_for_later_changes(live: GroupCoordinator, loaded: GroupCoordinator) -> None:
    """Change the loaded groups where they may differ, and where only their coordinator can tell this."""
    for name, group in live.groups.items():
        if isinstance(group, ClassicGroup) and name not in loaded.groups:
            loaded.groups[name] = ClassicGroup(
                name
            )  # a group that had only offsets has no record after the last of them
        twin = loaded.groups.get(name)
        if isinstance(group, ClassicGroup) and isinstance(twin, ClassicGroup):
            too_large = len(group.members) > probes.config_of(live).get_int("group.max.size")
            if too_large or group in probes.later_keys_of(
                probes.emptied_groups_of(live.rebalances)
            ):  # the log has refused the record of the empty group
                twin.state = GroupState.DEAD  # see `_rebalancing`
        elif isinstance(group, StreamsGroup) and isinstance(twin, StreamsGroup):
            if name not in probes.checked_groups_of(
                live.streams_heartbeats
            ):  # the topics have changed since the last heartbeat
                twin.configured = group.configured
            twin.endpoints_epoch = min(twin.endpoints_epoch, group.endpoints_epoch)  # it must only not go back
