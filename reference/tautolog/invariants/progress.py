"""Work that is due gets done: a timer that is not set again, or a forgotten request, shows within the run.

From time to time, each broker is asked for the work that is due, with the time that its configs allow. The time counts only while the
broker can work: not during a pause, while a sync is slow, after its disk has refused a call, or after a clock has
jumped. A fault may begin and end between two looks, so each is learned from a record that it leaves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import attrs

from tautolog.core.channel import TRY_MS
from tautolog.core.controller.brokers import STALLED_MS
from tautolog.core.controller.by_logs import LOOK_MS
from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.metadata import disks
from tautolog.core.partition.produce.flushes import NEVER
from tautolog.core.partition.storage.folders import DELETED
from tautolog.core.quorum import quorum as quorum_module
from tautolog.core.runtime.node import Effect, Report, Synced
from tautolog.core.runtime.ports import Instant
from tautolog.core.transactions.transaction import DECIDED, State
from tautolog.invariants.observer import Due, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.messages.sync_group import SyncGroupRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

SLACK_MS: Final = 500
"""The time for the steps and the syncs of work that has begun in time."""
_SLOW_SYNC_MS: Final = 60
_EVERY_MS: Final = 250
_LONGEST_REQUEST_MS: Final = 70_000
"""A forwarded request waits twice for the controller."""


@attrs.define
class _Clock:
    """The work of one process that is due. Its times are the `running_ms` of that process."""

    last_step_ms: int = 0
    looked_ms: int = 0
    disturbed: bool = False
    """Whether the processor or the disk was slow, or the disk has refused a call, since the last look."""
    refused: bool = False
    faults: tuple[int, ...] = ()
    """The counts of the faults of its disk and of all clocks, at the last look."""
    syncs: list[tuple[Any, int]] = attrs.field(factory=list)
    due: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """For each piece of work, since when it is due, and the longest time limit that it has had."""
    longest: dict[str, int] = attrs.field(factory=dict)
    cleaned: int = 0
    """How often the cleaner has visited a log."""
    deleted: list[str] = attrs.field(factory=list)


class Progress(Rule):
    """Fails if work stays due for longer than its time."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._clocks: dict[Node, _Clock] = {}
        self._heartbeats: dict[tuple[Node, int], int] = {}

    def watch(self, node: Node) -> None:
        """Count the heartbeats that this controller gets, and observe its periodic election."""
        self._clocks[node] = _Clock()

        def heartbeat(heartbeat: Callable[..., Any], body: Any, *rest: Any) -> Any:
            self._heartbeats[node, body.broker_id] = self._heartbeats.get((node, body.broker_id), 0) + 1
            return heartbeat(body, *rest)

        def due(due: Callable[..., None], node_id: int, epoch: int, due_ms: int, *rest: Any) -> None:
            self._clocks[node].disturbed |= node.now_ms - due_ms > STALLED_MS  # it waits for the unread heartbeats
            due(node_id, epoch, due_ms, *rest)

        def write(write: Callable[..., ErrorCode], *arguments: Any) -> ErrorCode:
            error = write(*arguments)
            self._clocks[node].disturbed |= bool(error)  # a coordinator reports only the first write that fails
            return error

        def compare(compare: Callable[..., None], *arguments: Any, **options: Any) -> None:
            # Another node's wrong clock counts here until the next comparison, which may come before the next look.
            was_trusted = node.broker.clock.may_expire
            compare(*arguments, **options)
            self._clocks[node].disturbed |= was_trusted and not node.broker.clock.may_expire

        probes.CLOCK_COMPARE.around(node.broker.clock, compare)
        for coordinator in (node.broker.groups, node.broker.transactions):
            probes.JOURNAL_WRITE.around(coordinator.journal, write)
        probes.BROKERS_HEARTBEAT.around(node.broker.brokers, heartbeat)
        probes.BROKERS_DUE.around(node.broker.brokers, due)
        probes.PARTITIONS_BALANCE.around(node.broker.partitions, partial(self._balance, node))

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:
        """Notice a slow CPU and slow syncs."""
        clock = self._clocks[node]
        if now.monotonic_ms - clock.last_step_ms > _SLOW_SYNC_MS and node.broker.slices.busy:
            # A slice was long on a slow processor, so the jobs that take turns with it are late.
            wake_ms = node.broker.next_wake()
            clock.disturbed |= wake_ms is not None and now.monotonic_ms - wake_ms > _SLOW_SYNC_MS
        clock.last_step_ms = now.monotonic_ms
        if clock.syncs and node.step == "durable":
            for number, (mark, since_ms) in enumerate(clock.syncs):
                if mark is arguments[0]:
                    clock.disturbed |= now.monotonic_ms - since_ms > _SLOW_SYNC_MS
                    del clock.syncs[number]
                    break

    def produced(self, node: Node, effect: Effect) -> None:
        """Notice syncs and the errors of the disk."""
        clock = self._clocks[node]
        if type(effect) is Synced and effect.after and not effect.patient:
            clock.syncs.append((effect.mark, node.now_ms))
        elif type(effect) is Report and effect.level != "info" and _is_disk_error(effect.text):
            clock.disturbed = clock.refused = True

    def opened(self, replica: Replica) -> None:
        """Count the visits of the cleaner."""
        clock = self._clocks[replica.node]

        def cleaning(cleaning: Callable[..., Any], *arguments: Any) -> Any:
            clock.cleaned += 1
            return cleaning(*arguments)

        probes.LOG_CLEANING.around(replica.log.compaction, cleaning)
        if replica.log.folder in clock.deleted:
            clock.deleted.remove(replica.log.folder)

    def removing(self, replica: Replica) -> None:
        """A truncation or a deletion cancels the checkpoint in flight, so the next one has a whole interval."""
        self._clocks[replica.node].due.pop(f"{replica.name}: {_no_checkpoint(replica.log.end_offset)}", None)

    def closed(self, replica: Replica) -> None:
        """The files of this replica must go. Its work is no longer due, even if it returns before the next look."""
        clock = self._clocks[replica.node]
        clock.deleted.append(replica.log.folder)
        clock.due = {text: times for text, times in clock.due.items() if not text.startswith(f"{replica.name}: ")}

    def look(self, node: Node) -> None:
        """Compare the work that is due with that of the earlier looks."""
        clock, wake_ms = self._clocks[node], node.broker.next_wake()
        if node.running_ms < clock.looked_ms + _EVERY_MS or (wake_ms is not None and wake_ms <= node.now_ms):
            return
        clock.looked_ms = node.running_ms
        faults = node.disk.capacity_changes, node.disk.system.faults.strikes, self.observer.clock_steps
        clock.disturbed |= faults != clock.faults
        clock.faults = faults
        full = node.disk.capacity is not None
        # A coordinator, a follower or the cleaner may wait for a repair, on this node or on another one.
        clock.disturbed |= any(
            one.disk.unrepaired or one.broker.repairs.unrepaired for one in self.observer.nodes.values()
        )
        if full or clock.disturbed or (clock.syncs and node.now_ms - clock.syncs[0][1] > _SLOW_SYNC_MS):
            clock.disturbed, clock.due = False, {}
        self._check_requests(node)
        config = partial(self._longest, node)
        due = [*self._of_controller(node, config), *_of_coordinators(node, config), *self._of_folders(node)]
        for replica in node.replicas.values():
            due += ((f"{replica.name}: {text}", limit) for text, limit in self._of_log(replica.update(), config))
            if replica.leads:
                due += ((f"{replica.name}: {text}", limit) for text, limit in _of_leader(replica, config))
        due += _of_waiting_requests(node, config)
        due += (one for of_rule in self.observer.hooks["due"] for one in of_rule(node))
        earlier, clock.due = clock.due, {}
        for text, limit_ms in due:
            since_ms, longest_ms = earlier.get(text, (node.running_ms, 0))
            clock.due[text] = since_ms, max(limit_ms, longest_ms)
        for text, (since_ms, limit_ms) in clock.due.items():
            if (waited_ms := node.running_ms - since_ms) > limit_ms + SLACK_MS:
                node.fail(f"{text} for {waited_ms} ms, but the limit is {limit_ms} ms", Guarantee.PROGRESS)

    def _longest(self, node: Node, name: str) -> int:
        """The highest value that a config has had, because a timer keeps the value with which it was set."""
        known = self._clocks[node].longest
        value = known[name] = max(known.get(name, 0), node.broker.config.get_int(name))
        return value

    @staticmethod
    def _check_requests(node: Node) -> None:
        """Check that no request has waited too long. Its answer needs only a timer, and all timers that are due have run."""
        fetches = 0
        for asked in node.asked.values():
            body, limit_ms = asked.body, _LONGEST_REQUEST_MS
            if type(body) is FetchRequest:
                fetches += 1
                limit_ms = body.max_wait_ms
            elif type(body) is JoinGroupRequest or type(body) is SyncGroupRequest:
                continue
            if node.now_ms - asked.at_ms > max(limit_ms, 0) + SLACK_MS:
                text = f"a {type(body).__name__} has no answer after {node.now_ms - asked.at_ms} ms"
                node.fail(text, Guarantee.ANSWERED)
        if len(node.broker.fetches.waiting) > fetches:
            node.fail("a fetch still waits, although it was answered or its connection has ended", Guarantee.PROGRESS)

    def _of_log(self, replica: Replica, config: Callable[[str], int]) -> Iterator[Due]:
        log, clock = replica.log, self._clocks[replica.node]
        if (replica.committed.topic, replica.committed.partition) in replica.node.broker.replicas.failures:
            return
        # The end of a run checks that no replica waits for the store for ever.
        waits = replica.node.broker.tiering.evidence.is_awaited((replica.committed.topic, replica.committed.partition))
        # The end of a run also checks that no broker waits for a confirmation of its configs for ever.
        is_confirmed = not replica.node.broker.confirmed.is_awaited
        if not waits and is_confirmed and _has_expired_segment(replica):
            limit_ms = config("log.retention.check.interval.ms")
            # The cleaner can join it with younger records. It is then another segment, which expires later.
            offsets = " to ".join(str(segment.base_offset) for segment in log.segments[:2])
            yield f"the expired segment at offset {offsets} is not deleted", limit_ms
        replicas = replica.node.replicas.values()
        has_turn = len(replicas) <= log.local.limits.checkpoints_at_once  # else busier logs may always come first
        if (
            has_turn
            and log.checkpoints.unscanned
            and log.checkpoints.recovery_point < replica.end == replica.high_watermark
        ):
            limit_ms = config("log.flush.offset.checkpoint.interval.ms")
            yield _no_checkpoint(replica.end), limit_ms
        cleans = log.local.config.compacts and replica.node.broker.config.get_bool("log.cleaner.enable")
        cleans = cleans and (replica.node.broker.clock.may_expire or not log.local.config.min_compaction_lag_ms)
        if cleans and is_confirmed and not (clock.syncs and any(one.log.compaction.awaits_sync for one in replicas)):
            yield f"the cleaner does not run again after {clock.cleaned} visits", config("log.cleaner.backoff.ms")
        if log.local.config.flush_ms != NEVER and len(replica.configs) == 1 and not replica.is_durable(replica.end):
            yield f"offset {replica.durable_end} is not synced", max(log.local.config.flush_ms, 0)

    def _of_folders(self, node: Node) -> Iterator[Due]:
        clock = self._clocks[node]
        if clock.deleted and not clock.refused:  # after an error, the files stay until the next start
            with node.disk.without_faults():
                # a power cut can leave an empty folder
                names = [name for name in node.disk.list("") if name.endswith("/") and node.disk.list(name[:-1])]
            clock.deleted = [
                one for one in clock.deleted if any(name.startswith((f"{one}/", one + DELETED)) for name in names)
            ]
            for folder in clock.deleted:
                if (
                    folder not in node.broker.replicas.logs.former_replicas.folders
                ):  # it waits for its leader, or for an operator
                    yield f"the files of the deleted replica {folder} stay", 0

    def _of_controller(self, node: Node, config: Callable[[str], int]) -> Iterator[Due]:
        broker = node.broker
        quorum, image, nodes = broker.quorum, broker.controller.image, self.observer.nodes
        log = quorum.log
        limit = min(quorum.timing.snapshot_max_bytes, max(quorum_module.SNAPSHOT_AFTER_BYTES, 2 * log.snapshot_bytes))
        applied = broker.metadata.end_offset == log.end_offset
        if log.unsnapshotted_bytes > 2 * limit and applied and not self._clocks[node].refused:
            limit_ms = config("broker.session.timeout.ms")
            yield f"the metadata after offset {log.snapshot.offset} gets no snapshot", limit_ms
        if quorum.leader is None:
            return
        for known in image.brokers.values():
            if not known.fenced and known.node_id != node.node_id:
                heard = f"{self._heartbeats.get((node, known.node_id), 0)} heartbeats in epoch {quorum.epoch}"
                yield (
                    f"broker {known.node_id} is silent after {heard} and not fenced",
                    config("broker.session.timeout.ms"),
                )
        active = [known.node_id for known in image.brokers.values() if known.active]
        for topic in image.topics.values():
            for index, state in enumerate(topic.partitions):
                eligible = (node_id for node_id in active if state.leader < 0 and node_id in (*state.isr, *state.elr))
                if live := [
                    node_id
                    for node_id in eligible
                    if node_id not in nodes or not nodes[node_id].has_losses(topic, index)
                ]:
                    # A report may have to be sent again, and then the election waits for the replicas that are away.
                    # An in-sync replica whose broker stops is one of those.
                    by_logs = set(live).isdisjoint(state.isr)
                    limit_ms = TRY_MS + config("broker.session.timeout.ms") + LOOK_MS if by_logs else 0
                    epochs = f"epoch {state.leader_epoch}, with the broker epochs {[image.brokers[one].epoch for one in live]}"
                    if by_logs:  # a controller that is elected again has forgotten the reports
                        epochs += f" and the quorum epoch {quorum.epoch}"
                    yield f"{topic.name}-{index} has an eligible replica and no leader in {epochs}", limit_ms

    def _balance(self, node: Node, balance: Callable[[], None]) -> None:
        """The periodic election gives each partition its preferred leader, unless there are too many for one step."""
        image = node.broker.controller.image
        wanted = [
            (f"{topic.name}-{index}", state)
            for topic in image.topics.values()
            for index, state in enumerate(topic.partitions)
            if state.leader != (first := state.replicas[0]) and first in state.isr and image.brokers[first].active
        ]
        balance()
        refused = self._clocks[node].refused
        for name, state in () if refused else wanted[: node.broker.limits.elections_at_once]:
            if state.leader != state.replicas[0]:
                node.fail(f"{name} does not get its preferred leader", Guarantee.PROGRESS)


def _no_checkpoint(end_offset: int) -> str:
    return f"the records below offset {end_offset} get no checkpoint"


def _is_disk_error(text: str) -> bool:
    return "Input/output error" in text or "No space left" in text


def _has_expired_segment(replica: Replica) -> bool:
    log, tiered = replica.log, replica.log.local.config.remote_storage_enable
    config = log.local.config.local if tiered else log.local.config
    if not config.deletes or not log.segments or (config.retention_ms < 0 and config.retention_bytes < 0):
        return False
    first = log.segments[0]
    end = log.segments[1].base_offset if len(log.segments) > 1 else replica.end
    entries = replica.between(0, end)
    # The copy does not have the batches below the start, which may have any timestamp.
    if not entries or end > replica.high_watermark or first.base_offset < replica.start:
        return False
    if tiered and (end > replica.partition.remote.end_offset or not replica.committed.has(replica.entries[-1])):
        return (
            False  # it waits for the upload, or for the truncation of records that may differ from the published ones
        )
    if tiered and end > log.checkpoints.written.segment and replica.high_watermark < replica.end:
        return False  # it waits for a checkpoint, which is written when its records are committed
    newest_ms = max(entry.batch.max_timestamp for entry in entries)
    too_old = newest_ms >= 0 and 0 <= config.retention_ms < replica.node.broker.now.wall_ms - newest_ms
    # Whether the doubts about a clock end is the subject of `tests/simulation/core/test_clocks.py`.
    too_old = too_old and replica.node.broker.clock.may_expire and (tiered or replica.leads)
    return (too_old and len(log.segments) > 1) or 0 <= config.retention_bytes <= log.local.size_bytes - first.size


def _of_leader(replica: Replica, config: Callable[[str], int]) -> Iterator[Due]:
    partition, brokers = replica.partition, replica.node.broker.image.brokers
    state = partition.in_sync
    if state is None or state.proposal is not None:
        return
    ends = {node_id: known.end_offset for node_id, known in state.progress.items()}
    welcome = (one for one in brokers.values() if not disks.stays_out(replica.node.broker.image, one, partition.isr))
    active = [(known.node_id, known.epoch) for known in welcome if known.active]
    epochs = f"in the partition epoch {partition.partition_epoch}"
    for node_id in partition.replicas:
        end = replica.end if node_id == partition.node_id else ends.get(node_id, -1)
        if node_id in partition.isr:
            if end < replica.end:
                limit_ms = config("replica.lag.time.max.ms") * 3 // 2  # the leader looks twice in this time
                yield f"replica {node_id} stays at offset {end} and in the ISR {epochs}", limit_ms
        elif partition.remote.start_offset < 0 and partition.starts_after(partition.start_offset_of(node_id)):
            continue  # it must first adopt the start of the log, which it may learn only when its fetch times out
        elif end >= replica.end and (node_id, state.progress[node_id].broker_epoch) in active:
            yield f"replica {node_id} has all records and is not proposed for the ISR {epochs}", 0
    enough = len(partition.isr) >= min(replica.log.config.min_insync_replicas, len(partition.replicas))
    reached = min(
        (ends.get(node_id, -1) for node_id in partition.isr if node_id != partition.node_id), default=replica.end
    )
    if enough and not (partition.flushing or partition.holds_commits) and replica.high_watermark < reached:
        yield f"all in-sync replicas have offset {replica.high_watermark}, but it is not committed", 0


def _of_coordinators(node: Node, config: Callable[[str], int]) -> Iterator[Due]:
    broker, now_ms = node.broker, node.broker.clock.expiry_ms

    def can_write(journal: Any, name: str) -> bool:
        partition = journal.partition(name)
        return bool(partition and partition.leads and partition.has_min_isr() and partition.index not in journal.unread)

    for name, state in broker.transactions.transactions.items():
        what = f"transaction {name} of epoch {state.epoch}, changed at {state.updated_ms},"
        if state.state in DECIDED or not can_write(broker.transactions.journal, name):
            continue
        if state.state is State.ONGOING:
            yield f"{what} is open", state.timeout_ms + RETRY_MS
        elif now_ms - state.updated_ms > config("transactional.id.expiration.ms"):
            yield f"{what} does not expire", config("transaction.remove.expired.transaction.cleanup.interval.ms")
    for name, group in broker.groups.groups.items():
        if isinstance(group, ClassicGroup) and can_write(broker.groups.journal, name):
            yield from _of_rebalance(group)
        if not group.is_empty() or isinstance(group, ShareGroup) or not can_write(broker.groups.journal, name):
            continue
        if broker.groups.offsets.open or (isinstance(group, ClassicGroup) and group.pending_joins):
            continue
        since_ms: int = getattr(group, "state_since_ms", None) or getattr(group, "assigned_ms", None) or 0
        retention_ms = 60_000 * config("offsets.retention.minutes")
        offsets = [one for of_topic in group.offsets.values() for one in of_topic.values()]
        ends = [one.expires_ms or max(since_ms, one.timestamp_ms) + retention_ms for one in offsets]
        if not ends or min(ends) <= now_ms:
            text = f"group {name}, empty since {since_ms or getattr(group, 'epoch', 0)}, keeps {len(ends)} offsets and does not expire"
            yield text, config("offsets.retention.check.interval.ms")


def _of_rebalance(group: ClassicGroup) -> Iterator[Due]:
    what, timeout_ms = f"group {group.group_id} in generation {group.generation}", group.rebalance_timeout_ms()
    for member in group.members.values():
        # A static member stays until its session ends.
        if group.state is GroupState.PREPARING_REBALANCE and member.join is None and member.instance_id is None:
            yield f"{what} waits for the JoinGroup of {member.member_id}", timeout_ms
        elif member.member_id in group.pending_syncs:
            yield f"{what} waits for the SyncGroup of {member.member_id}", timeout_ms


def _of_waiting_requests(node: Node, config: Callable[[str], int]) -> Iterator[Due]:
    for token, asked in node.asked.items():
        body = asked.body
        what = f"the {type(body).__name__} of connection {asked.peer.connection} at {asked.at_ms} has no answer"
        if type(body) is ProduceRequest and body.transactional_id is None:
            yield what, max(body.timeout_ms, 0)
        elif type(body) is JoinGroupRequest or type(body) is SyncGroupRequest:
            group = node.broker.groups.groups.get(body.group_id)
            members = group.members.values() if isinstance(group, ClassicGroup) else ()
            parked = [one.token for member in members for one in (member.join, member.sync) if one is not None]
            if not any(token is getattr(one, "token", one) for one in parked):
                yield f"{what}, and waits for no rebalance,", config("offsets.commit.timeout.ms")
