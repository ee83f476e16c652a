"""The last phase of a seed of `swarm`. It brings out what the faults have damaged, also in state that no client has read yet.

1. The faults end, except the lasting ones. The rest of the cluster must take writes and finish its work, as in the liveness mode of
   TigerBeetle's simulator. Replication throttles are removed, because a replica may never catch up under one.
   Cordons are removed, because an internal topic may need each broker.
2. The brokers return, and repair their damaged logs. Dead clients stay dead, so only timeouts can end their sessions and transactions. The controller
   moves the partitions that it has placed without a broker. Each broker votes, also with a new disk, unless an operator has removed it.
   With slow links, a quick client must now stay quick (`neighbours.py`).
3. The clients end without a word, and all brokers start again. So each state is loaded from a disk. With the feature
   `new-disks`, more disks are then replaced in turn. If a disk had the only replica of the topic `tiers`, an operator gives that up.
   Clocks that are too far apart are set during the restart, because nothing would expire.
4. Each replica leads in turn, takes a write, and is read from its beginning. So each broker is each coordinator, too.
5. With the feature `tiered-storage`, the store must get all complete segments, and lose all other objects.
6. The cluster is healthy, because a brake must not stop it after faults that its guarantees cover.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from tautolog.campaign import sharing
from tautolog.campaign.applications import (
    Application,
    FinalReader,
    SendingApplication,
    SendingHabits,
    SharedState,
)
from tautolog.campaign.ending import Ending
from tautolog.campaign.faults import Nemesis
from tautolog.campaign.swarm import repairs, tiering
from tautolog.campaign.swarm.clients import GROUPS, Swarm
from tautolog.campaign.swarm.features import Feature
from tautolog.campaign.swarm.health import errors
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.swarm.obstacles import Obstacles
from tautolog.campaign.swarm.operators.tiers import Tiers
from tautolog.campaign.swarm.tolerance import has_vote
from tautolog.campaign.transactional import COPIED
from tautolog.core import peers
from tautolog.core.broker import Broker
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.groups.group import Group
from tautolog.core.metadata import displaced
from tautolog.core.metadata.disks import is_offline
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.runtime.clock import MAX_DIFFERENCE
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.link import Failure, Outcome
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.losses import Cause
from tautolog.sim.process import State
from tautolog.sim.scheduler import MILLISECOND, Clock

_ASK_AGAIN_MS: Final = 300


class _Unfinished(Exception):  # noqa: N818  # it is a result of the run, not an error of the caller
    """A wait has reached its limit."""

    def __init__(self, waiting: list[str]) -> None:
        self.waiting = waiting


class _Prober(SendingApplication):
    """Writes one record to each partition when it is told to."""

    def __init__(self, client: Producer, shared: SharedState, stream: Stream, owner: str) -> None:
        super().__init__(client, shared, stream, owner, SendingHabits(threads=0, most_padding=0))
        self.refused: list[str] = []

    def write(self, now: Instant, partitions: Sequence[TopicPartition]) -> None:
        self.client.now = now  # the delivery timeout counts from here
        recorder = self.shared.recorder
        self._send_all(recorder.new_process(self.owner), [(*one, recorder.new_value()) for one in partitions])

    def _ended(self, sending: Any) -> None:
        super()._ended(sending)
        self.refused += [
            f"{key} does not accept writes: {delivery}"
            for (key, _), delivery in zip(sending.sends, sending.results, strict=True)
            if delivery.outcome != "ok"
        ]


def set_far_clocks(clocks: Sequence[Clock], now_ns: int, most_ms: int) -> None:
    """The steps of clocks outlast their faults, and add up. If brokers may rightly report that, set each clock to the latest time.

    A broker sees a difference that is larger by the time that a response takes.
    """
    times_ms = [clock.instant(now_ns).wall_ms for clock in clocks]
    if max(times_ms) - min(times_ms) + peers.TIMEOUT_MS > most_ms:
        for clock, time_ms in zip(clocks, times_ms, strict=True):
            clock.step(max(times_ms) - time_ms)


class SwarmEnding(Ending):
    """The last phase of one seed. Without the `interruptions` of the inner checks, any set-aside records may stay."""

    finish_ms = 60_000

    def __init__(self, participants: Swarm, nemesis: Nemesis, interruptions: Interruptions | None) -> None:
        super().__init__(participants, nemesis, committed_only=participants.mix.transactions)
        self._swarm = participants
        self._mix = participants.mix
        if self._mix.shipped:  # one session may take 45 seconds
            self.finish_ms *= 3
        timeouts = {"request_timeout_ms": 3 * self._mix.timeout_ms}
        self._reading |= timeouts
        self._prober = self._start("last-producer", Producer, _Prober, **timeouts)
        self._admin = self._start("last-admin", Admin, Application, **timeouts)
        self._stream = self.world.choices.stream("workload/ending")
        self._obstacles = Obstacles(participants, lambda: self._admin)
        self._restore_ns = 0
        self._interruptions = interruptions

    def _start(
        self, name: str, kind: Callable[..., Any], application: Callable[..., Any], **options: Any
    ) -> ClientProcess:
        process = self.world.add_client(name, self.participants.client(kind, application, **options))
        process.start()
        return process

    def run(self, before_restart: Callable[[], None] = lambda: None) -> list[str]:
        try:
            self._finish_work()
            offsets = self._offsets()
            before_restart()
            self._restart()
            if Feature.NEW_DISKS in self._mix:
                self._replace_disks()
            for turn in range(max(len(state.replicas) for _, state in self._partitions())):
                self._lead(turn)
                self._read(turn)
                self._until(partial(self._offsets_differ, offsets))
            self._until(self._groups_are_empty, self._applications_rest, self._cluster_rests)
            self._until(self._swarm.operators.unfinished, self._cluster_rests)
            if Feature.TIERED_STORAGE in self._mix:
                self._until(self._cluster_rests, lambda: tiering.unfinished(self.world.store, self._brokers()))
            self._until(self._needs_an_operator)
        except _Unfinished as unfinished:
            return unfinished.waiting
        return []

    def _until(self, *conditions: Callable[[], list[str]]) -> None:
        """Wait until nothing is open. A condition is asked only when those before it hold."""

        def waiting() -> list[str]:
            self._obstacles.remove(self._brokers())
            if Feature.DAMAGE in self._mix and self.world.now_ns > self._restore_ns:
                repairs.restore_lost([one for one in self.participants.brokers if one.name not in self._gone])
            return next(filter(None, (condition() for condition in conditions)), [])

        if self._wait(waiting):
            return
        if self._has_lost_only_replica():
            self._admin.act(self._give_up)
            if self._wait(waiting):
                return
        raise _Unfinished(waiting())

    def _has_lost(self, node_id: int, partition: TopicPartition, causes: Cause = Cause.CORRUPTION) -> bool:
        """Whether such a fault has destroyed records of a replica."""
        topic, index = partition
        losses = self.participants.brokers[node_id - 1].disk.losses.ever(causes)
        return any(loss.destroyed and loss.folder.startswith(f"{topic}-{index}@") for loss in losses)

    def _has_lost_only_replica(self) -> bool:
        """The operator `tiers` may leave its topic one replica.

        With a new disk, or after damage has taken its last batch, that must not lead by itself: offsets would repeat.
        """
        for partition, state in self._partitions() if self._brokers() else ():
            if partition == (Tiers.name, 0) and state.leader < 0:
                holders = [node_id for node_id in state.replicas if node_id not in state.adding]
                is_new = self.participants.brokers[holders[0] - 1].disk.number > 1
                return len(holders) == 1 and (is_new or self._has_lost(holders[0], partition))
        return False

    def _give_up(self, now: Any) -> None:
        """Ask until a broker responds, because a client notices only at its next request that a power cut has ended its connection."""
        admin: Admin = self._admin.node.client
        admin.now = now

        def ended(outcome: Outcome) -> None:
            if isinstance(outcome, Failure):
                admin.after(_ASK_AGAIN_MS, lambda: self._give_up(admin.now))

        body = ElectLeadersRequest(UNCLEAN, [TopicPartitions(Tiers.name, [0])])
        admin.call(admin.any_broker(), api_keys.ELECT_LEADERS, lambda _: body, ended)

    # the steps

    def _finish_work(self) -> None:
        self.shared.quiet = True
        self._restore_ns = self.world.now_ns + 4 * self._mix.timeout_ms * MILLISECOND  # until the replicas are in sync
        self.nemesis.heal(lasting=True)
        self._gone = set(self.nemesis.gone)
        for name in sorted(self._gone):
            self._swarm.replace(name)
        if any(broker.name in self._gone for broker in self.participants.brokers):
            self._until(self._has_controller)
            self._until(lambda: [] if self._unavailable() else self._cluster_rests())
            if not self._unavailable():
                self._write(self.shared.partitions())
                self._clients_finish()
        self.nemesis.heal()
        self._gone = set()
        self._until(partial(repairs.unrepaired, self.participants.brokers))
        self._clients_finish()
        self._until(self._without_vote)
        if (neighbours := self._swarm.neighbours) is not None:
            neighbours.end()
            self._until(neighbours.kept_bytes, self._cluster_rests)
            neighbours.check()
            self._clients_finish()
        if Feature.SPREADING in self._mix:  # sometimes the brokers start again in the middle of the moves
            self._until(partial(self._has_spread, early=self.world.choices.stream("workload/spread").happens(400_000)))

    def _replace_disks(self) -> None:
        """As the guide says: wait until the cluster is healthy, and take the next disk. The later steps read only copies."""
        brokers = self.participants.brokers
        first = self._stream.below(len(brokers))
        for broker in (brokers[first:] + brokers[:first])[: self._stream.between(1, 3)]:
            self._until(self._cluster_rests, self._without_vote)
            if not all(has_vote(one, brokers) for one in brokers):
                return  # an operator has removed a voter
            self.shared.recorder.note("nemesis", "wipe", {"target": [broker.name]})
            broker.machine.power_off()
            broker.disk.wipe()
            broker.start()
        self._until(self._cluster_rests, self._without_vote)

    def _clients_finish(self) -> None:
        self._until(self._senders_rest, self._cluster_rests, self._copiers_rest, self._know_ends, self._groups_rest)

    def _restart(self) -> None:
        for process in self.participants.senders + self.participants.members + self.participants.share_members:
            self._stream.pick([process.kill, process.machine.power_off])()
        brokers = self.participants.brokers
        most_ms = self._brokers()[0].config.get_int(MAX_DIFFERENCE)
        how = self._stream.pick(["stop", "kill", "kill" if Feature.LATE_SYNCS in self._mix else "power-off"])
        for broker in brokers:
            self.shared.recorder.note("nemesis", how, {"target": [broker.name]})
            {"stop": broker.stop, "kill": broker.kill, "power-off": broker.machine.power_off}[how]()
        self._until(lambda: [f"{one.name} does not stop" for one in brokers if one.state is not State.DOWN])
        set_far_clocks([one.machine.clock for one in brokers], self.world.now_ns, most_ms)
        for broker in brokers:
            broker.start()
        self._until(self._cluster_rests)
        self.shared.restarted = True

    def _lead(self, turn: int) -> None:
        """Let the next replica of each partition lead."""
        orders = {}
        for partition, state in self._partitions():
            replicas = sorted(state.replicas)
            first = (turn + partition[1]) % len(replicas)
            orders[partition] = replicas[first:] + replicas[:first]

        def others_lead() -> list[str]:
            return [
                f"{topic}-{index}: broker {orders[topic, index][0]} does not become the leader"
                for (topic, index), state in self._partitions()
                if (topic, index) in orders and state.leader != orders[topic, index][0]
            ]

        for _ in range(self.finish_ms // _ASK_AGAIN_MS):
            # A late reassignment of a client can replace a leader again, before the cluster rests.
            self._until(lambda: [] if others_lead() else self._cluster_rests())
            if not others_lead():
                return
            self._admin.act(self._ask_for_leaders, orders)
            for _ in range(_ASK_AGAIN_MS // 20):
                if others_lead():
                    self.world.run_for(20)
        self._until(others_lead, self._cluster_rests)

    def _ask_for_leaders(self, now: Any, orders: dict[TopicPartition, list[int]]) -> None:
        admin: Admin = self._admin.node.client
        admin.now = now
        topics = [
            ReassignableTopic(topic, [ReassignablePartition(index, order)]) for (topic, index), order in orders.items()
        ]
        broker = admin.any_broker()

        def elect(_: object) -> None:
            admin.call(broker, api_keys.ELECT_LEADERS, lambda _: ElectLeadersRequest(0, None), lambda _: None)

        reorder = AlterPartitionReassignmentsRequest(topics=topics)
        admin.call(broker, api_keys.ALTER_PARTITION_REASSIGNMENTS, lambda _: reorder, elect)

    def _write(self, partitions: Sequence[TopicPartition]) -> None:
        prober: _Prober = self._prober.node
        self._prober.act(prober.write, partitions)
        self._until(lambda: ["the last writes got no response"] * prober.open)
        if prober.refused:
            raise _Unfinished(prober.refused)

    def _read(self, turn: int) -> None:
        """Write to the leaders, and read all their records. The leaders must have all records that the earlier leaders had."""
        # the clients that must process each record of this topic are dead
        closed = COPIED if Feature.COPYING in self._mix or Feature.SHARE_GROUP in self._mix else None
        self._write([partition for partition in self.shared.partitions() if partition[0] != closed])
        self._until(self._cluster_rests, self._know_ends)
        application = partial(FinalReader, ends=dict(self.shared.ends), earlier=self.shared.read if turn else None)
        process = self._start(f"final-reader-{turn + 1}", Consumer, application, **self._reading)
        reader: FinalReader = process.node
        self._until(lambda: [] if reader.done else ["the last read"])
        process.kill()
        if differences := reader.differences():
            raise _Unfinished(differences)
        if self.participants.share_members and (lost := sharing.unaccounted(self._brokers(), self.shared)):
            raise _Unfinished(lost)

    # what the brokers know

    def _brokers(self) -> list[Broker]:
        return [one.node for one in self.participants.brokers if one.node is not None and one.name not in self._gone]

    def _partitions(self) -> Iterator[tuple[TopicPartition, PartitionImage]]:
        """All partitions, according to the latest metadata."""
        image = max(self._brokers(), key=lambda broker: broker.metadata.end_offset).image
        for topic in image.topics.values():
            for index, state in enumerate(topic.partitions):
                yield (topic.name, index), state

    def _has_controller(self) -> list[str]:
        present = [process for process in self.participants.brokers if process.name not in self._gone]
        waiting = [f"{one.name} has not restarted" for one in present if not one.is_serving or one.disk.lost_a_sync]
        if waiting:
            return waiting
        brokers = self._brokers()
        active = [broker.quorum for broker in brokers if broker.quorum.leader is not None]
        if len(active) != 1:
            return [f"the cluster has {len(active)} active controllers"]
        end_offset, ids = active[0].log.end_offset, {broker.node_id for broker in brokers}
        ends = {broker.node_id: broker.metadata.end_offset for broker in brokers}
        waiting = [
            f"broker {one}: metadata up to {end} of {end_offset}" for one, end in ends.items() if end < end_offset
        ]
        known = brokers[0].image.brokers
        waiting += [
            f"broker {one.node_id} has not recovered from its disk problem"
            for one in brokers
            if one.disk.problem is not None or (one.node_id in known and is_offline(known[one.node_id]))
        ]
        return waiting + [
            f"broker {node_id} is {'not active' if node_id in ids else 'still active'}"
            for node_id, registered in known.items()
            if registered.active != (node_id in ids)
        ]

    def _needs_an_operator(self) -> list[str]:
        """The errors of the cluster's health, except those that a broker must report because it knows less than the simulator."""
        kinds = [kind for kind in errors(self.participants.brokers) if kind != "records-set-aside"]
        for process in (one for one in self.participants.brokers if one.node is not None):
            kinds += [
                f"records-set-aside ({process.name}, {one.topic}-{one.partition}, {one.offsets}: {one.why})"
                for one in process.node.replicas.aside.entries.values()
                if one.acknowledged and self._interruptions and not self._interruptions.excuses(process.disk, one)
            ]
        # A broker cannot know that the synced records that damage has taken from it were not committed. The history shows whether they were.
        if all(
            self._has_lost(loss.node_id, partition)
            for partition, state in self._partitions()
            for loss in state.doubts.losses
            if loss.certain
        ):
            kinds = [kind for kind in kinds if kind != "records-lost"]
        return [f"the cluster still reports the problem {kind}" for kind in kinds]

    def _without_vote(self) -> list[str]:
        """The brokers that have not got their vote back, although no operator has tried to remove them."""
        brokers = self.participants.brokers
        removed = {fault.target[0] for fault in self.nemesis.struck if fault.kind == "remove-voter"}
        return [
            f"{one.name} is not a voter" for one in brokers if one.name not in removed and not has_vote(one, brokers)
        ]

    def _unavailable(self) -> bool:
        """Whether Kafka's guarantees forbid progress, because a partition needs a broker that is gone."""
        ids = {broker.node_id for broker in self._brokers()}
        least = int(self._mix.settings["min.insync.replicas"])
        return any(
            len(ids.intersection(state.replicas)) < min(max(least, 2), len(state.replicas))
            or ids.isdisjoint(state.isr + [node_id for node_id in state.elr if not self._has_lost(node_id, partition)])
            for partition, state in self._partitions()
        )

    def _cluster_rests(self) -> list[str]:
        """The partitions that lack a leader or a replica, or that have an open transaction or records that are not committed."""
        waiting = self._has_controller()
        brokers = {broker.node_id: broker for broker in self._brokers()}
        for (topic, index), state in () if waiting else self._partitions():
            name, expected = f"{topic}-{index}", [node_id for node_id in state.replicas if node_id in brokers]
            replicas = {node_id: brokers[node_id].replicas.get(topic, index) for node_id in expected}
            leader = replicas.get(state.leader)
            if leader is None or not leader.leads:
                waiting.append(f"{name} has no leader")
            elif sorted(state.isr) != sorted(expected) or ((state.adding or state.removing) and not self._gone):
                waiting.append(f"{name}: the replicas are {state.replicas}, and {state.isr} are in sync")
            elif leader.last_stable_offset < leader.log_end_offset:
                ends = f"high watermark {leader.high_watermark}, end {leader.log_end_offset}"
                waiting.append(f"{name}: last stable offset {leader.last_stable_offset}, {ends}")
        return waiting

    def _has_spread(self, *, early: bool) -> list[str]:
        """Whether the controller has moved all displaced partitions. If it is `early`, the begin of a move is enough."""
        image = max(self._brokers(), key=lambda broker: broker.metadata.end_offset).image
        if early and displaced.has_moves(image):
            return []
        return [f"the controller still has the note {note}" for note in displaced.notes(image)] or self._cluster_rests()

    def _know_ends(self) -> list[str]:
        """Take the end offsets from the leaders of a cluster that rests."""
        self.shared.ends = {
            partition: self.participants.cluster.leader(*partition).node.replicas.get(*partition).high_watermark
            for partition in self.shared.partitions()
        }
        return []

    def _groups(self) -> list[Group]:
        """The groups of the workload, as their coordinators have them."""
        return [group for one in self._brokers() for group in one.groups.groups.values() if group.group_id in GROUPS]

    def _offsets(self) -> dict[str, int]:
        return {
            f"group {group.group_id} at {topic}-{index}": committed.offset
            for group in self._groups()
            for topic, partitions in group.offsets.items()
            for index, committed in partitions.items()
        }

    def _offsets_differ(self, before: dict[str, int]) -> list[str]:
        """The committed offsets that the groups had at the ends of their partitions, and that a new coordinator lacks."""
        now = self._offsets()
        expire = Feature.GROUP_EXPIRY in self._mix
        return [
            f"{name}: {offset} was committed, but the coordinator has {now.get(name)}"
            for name, offset in before.items()
            if now.get(name, offset if expire else None) != offset
        ]

    def _groups_are_empty(self) -> list[str]:
        return [f"group {group.group_id} keeps a dead member" for group in self._groups() if not group.is_empty()]

    def _applications_rest(self) -> list[str]:
        return [text for one in self.participants.others if one.node is not None for text in one.node.unfinished()]
