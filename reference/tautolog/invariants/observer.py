"""Observes the brokers of a run, and tells rules what happens in each step. The brokers do not know it, and their steps stay the same.

The observer keeps a copy of each log (`logs`), the committed records of each partition, and the requests without an answer. A `Rule`
compares one subject with them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final, NoReturn, TypeAlias, TypeVar

from tautolog.core.broker import Broker
from tautolog.core.errors import InvariantBroken
from tautolog.core.log.config import LogConfig
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.folders import folder_of
from tautolog.core.repair import copies
from tautolog.core.runtime.node import Call, Contained, Effect, Peer, Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.invariants import Check, Heard, Running
from tautolog.invariants.hook_names import refuse_misspelt_hooks
from tautolog.invariants.logs import Committed, Entry, LogCopy, Transaction
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition
from tautolog.sim import probes
from tautolog.sim.blame import simulator_bug
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause
from tautolog.sim.process import Process
from tautolog.sim.server_process import ServerProcess

Due: TypeAlias = tuple[str, int]
"""Work that is due, as a sentence that stays the same while it is due, and the time in which it must be done."""
LONGEST_STEP_MS: Final = 300
"""Of a longer time between two steps, only this much counts, because the CPU may have been slow."""


def _asks_for_a_copy(body: Message) -> bool:
    """Such a fetch names no position of a follower. Its effect is checked in the files (`repairs`)."""
    return type(body) is FetchRequest and body.replica_state.replica_id == copies.REPLICA_ID


class Asked:
    """A request without an answer. The checks in `leaving` run when its answer leaves the node, which may be after a sync."""

    __slots__ = ("at_ms", "body", "client_id", "handled", "key", "leaving", "notes", "peer", "version")

    def __init__(self, peer: Peer, request: Request, at_ms: int) -> None:
        self.peer = peer
        self.key, self.version = request.key, request.version
        self.body: Any = request.body
        self.client_id = request.client_id
        self.at_ms = at_ms
        self.handled = False
        self.notes: dict[Rule, Any] = {}
        """What each rule remembers until the answer."""
        self.leaving: list[Callable[[], None]] = []


class Replica(LogCopy):
    """One partition in one process of a broker. The attributes have the state at the last `update`."""

    def __init__(self, node: Node, partition: Partition, committed: Committed) -> None:
        super().__init__(partition.log, node.disk)
        self.node = node
        self.partition = partition
        self.committed = committed
        self.name = f"{partition.topic}-{partition.index}"
        self.high_watermark = self.start
        self.recovery_point = partition.log.checkpoints.recovery_point
        self.leader_epoch = -1
        self.leads = False
        self.epoch_start = 0
        """The end of the log when this leader has begun."""
        self.configs = [partition.log.local.config]
        """All configs that the log has had."""
        self.recovered = True
        """Whether the high watermark is still the one from the checkpoint."""
        self.closed = False

    @property
    def first(self) -> int:
        """The start offset for clients. `start` is that of the local records, and the metadata has that of a tiered partition."""
        remote = self.partition.remote
        return remote.start_offset if remote.segments else max(remote.start_offset, self.start)

    def needed(self, config: LogConfig) -> int:
        """The number of in-sync replicas that a commit needs with these configs."""
        default = self.partition.default_min_isr if config.min_insync_is_auto else 1
        return min(max(config.min_insync_replicas, default), len(self.partition.replicas))

    def history(self, start: int, end: int) -> list[Entry]:
        """`between`, with the committed batches that are only in the object store."""
        start = max(start, self.first)
        remote = self.committed.between(start, min(end, self.start)) if start < self.start else []
        return remote + self.between(start, end)

    def transaction_of(self, entry: Entry) -> Transaction | None:
        """The transaction of a batch of `history`. That of a remote batch has ended, even if this replica lacks its marker."""
        return (self.committed if entry.end <= self.start else self).transaction_at.get(entry.base)

    def fail(self, text: str, guarantee: Guarantee) -> NoReturn:
        """Report a broken invariant of this partition."""
        self.node.fail(f"{self.name}: {text}", guarantee)

    def append(self, append: Callable[..., None], data: Buffer, batches: list[Batch], now: Instant) -> None:
        """Observe `Log.append`."""
        self.update()
        append(data, batches, now)
        rules = self.node.observer.hooks["appending" if self.leads else "replicating"]
        for entry in self.appended(data, batches):
            for rule in rules:
                rule(self, entry)

    def update(self) -> Replica:
        """Tell the rules what has changed since the last call."""
        log, partition, hooks = self.log, self.partition, self.node.observer.hooks
        if log.local.config is not self.configs[-1]:
            self.configs.append(log.local.config)
        if self.closed:
            return self
        if log.local.start_offset != self.start or log.local.end_offset != self.end:
            # A follower that has discarded all its segments has a new high watermark, too, but has not committed their batches.
            if log.local.end_offset == self.end and partition.leader_epoch == self.leader_epoch and log.segments:
                self._commit()  # while the copy still has the batches
            for rule in hooks["removing"]:
                rule(self)
            self.follow()
        if partition.leader_epoch != self.leader_epoch:
            if self.leads and not partition.leads:
                self._commit()  # its last commits as the leader
            self.leader_epoch, self.leads, self.epoch_start = partition.leader_epoch, partition.leads, self.end
            for rule in hooks["leading"] if self.leads else ():
                rule(self)
        self._commit()
        if log.checkpoints.recovery_point != self.recovery_point:
            for rule in hooks["checkpointed"]:
                rule(self)
            self.recovery_point = log.checkpoints.recovery_point
        self.recovered = False
        return self

    def _commit(self) -> None:
        before, self.high_watermark = self.high_watermark, self.log.local.high_watermark
        if before != self.high_watermark:
            for rule in self.node.observer.hooks["advanced"]:
                rule(self, before)


class _Outbox(list[Effect]):
    """Shows each effect when it is created. Later in the step, the state from which it was made may be gone."""

    __slots__ = ("created",)
    created: Callable[[Effect], None]

    def append(self, effect: Effect) -> None:
        self.created(effect)
        super().append(effect)


class _Leaving:
    """The token of an answer that has checks for the moment in which it leaves."""

    def __init__(self, token: Any, checks: list[Callable[[], None]]) -> None:
        self._token = token
        self._checks = checks

    def __getattr__(self, name: str) -> Any:
        return getattr(self._token, name)

    def __eq__(self, other: object) -> bool:
        return other is self or other is self._token

    def __hash__(self) -> int:
        return hash(self._token)

    def answer(self, message: Any) -> None:
        for check in self._checks:
            check()
        self._token.answer(message)


class Node:
    """One process of a broker. `step` is the name of the step that runs, and `request` the request that it handles."""

    def __init__(self, observer: Observer, broker: Broker, disk: SimDisk) -> None:
        self.observer = observer
        self.broker = broker
        self.node_id = broker.node_id
        self.disk = disk
        self.disk_number = disk.number
        self.replicas: dict[TopicPartition, Replica] = {}
        self.asked: dict[Any, Asked] = {}
        self.step = ""
        self.request: Asked | None = None
        self.ended = False
        self.started_ms = 0
        """The monotonic clock of its first step."""
        self.running_ms = 0
        """The time in which this process could take steps. The record of its pauses says how long it could not."""
        self._process = next((process for process in observer.processes if process.machine.disk is disk), None)
        self._last_step_ms = 0
        self._paused_ms = 0 if self._process is None else self._process.paused_ms
        self._clock_offsets: list[tuple[int, int]] = []
        """The differences between the time of day and the monotonic clock, each with the time of its last step."""
        outbox = _Outbox()
        outbox.created = self._created
        probes.outbox_of.set(broker, outbox)
        for step in probes.STEPS:
            step.replace(broker, self._observed(step.name, step.of(broker)))
        probes.REPLICATION_PLACED.around(broker.replicas.replication, self._placed)
        probes.REPLICATION_REMOVED.around(broker.replicas.replication, self._removed)
        probes.REPLICAS_CONFIGURE.around(broker.replicas, self._configure)

    @property
    def always(self) -> bool:
        """Whether this process runs with `--fsync always`. `Observer.always` says that of all processes of a run."""
        return self.observer.always or self.broker.syncs_always

    @property
    def now_ms(self) -> int:
        """The monotonic clock of the last step."""
        return self.broker.now.monotonic_ms

    def highest_wall_ms(self, since_ms: int) -> int:
        """The time of day now, by the clock that was furthest ahead in any step since this monotonic time."""
        offsets = [offset_ms for offset_ms, last_ms in self._clock_offsets if last_ms >= since_ms]
        return max([self.broker.now.wall_ms, *(self.now_ms + offset_ms for offset_ms in offsets)])

    def _note_clock(self) -> None:
        monotonic_ms, wall_ms = self.broker.now
        offsets, offset_ms = self._clock_offsets, wall_ms - monotonic_ms
        while offsets and offsets[-1][0] <= offset_ms:  # an earlier and lower one can never be the highest
            offsets.pop()
        offsets.append((offset_ms, monotonic_ms))

    def _count_time(self, now_ms: int) -> None:
        if self.step == "start":
            self.started_ms = now_ms
        passed_ms = now_ms - self._last_step_ms
        self._last_step_ms = now_ms
        if self._process is not None and self._process.paused_ms != self._paused_ms:
            passed_ms = max(0, passed_ms - (self._process.paused_ms - self._paused_ms))
            self._paused_ms = self._process.paused_ms
        self.running_ms += min(passed_ms, LONGEST_STEP_MS)

    def fail(self, text: str, guarantee: Guarantee) -> NoReturn:
        """Report a broken invariant."""
        raise CheckFailed(self.node_id, text, guarantee)

    @property
    def is_alive(self) -> bool:
        """Whether its process runs or is paused now. `ended` is only set at the next look."""
        servers = (process for process in self.observer.processes if isinstance(process, ServerProcess))
        return any(server.node is self.broker for server in servers)

    @property
    def is_stopping(self) -> bool:
        """Whether its process has got SIGTERM. The broker itself learns of that later."""
        servers = (process for process in self.observer.processes if isinstance(process, ServerProcess))
        return any(server.node is self.broker and server.is_stopping for server in servers)

    def has_losses(self, topic: Topic, index: int) -> bool:
        """Whether a fault has changed synced files of its replica of a partition. The log need not be open."""
        return bool(self.disk.losses.of(Cause.OF_SYNCED_DATA, folder_of(topic.name, topic.topic_id, index)))

    def replica(self, topic: str, index: int, topic_id: bytes = b"") -> Replica | None:
        """A partition that is open here. A request names its topic either by name or by id."""
        if not topic:
            known = self.broker.image.by_id.get(topic_id)
            topic = "" if known is None else known.name
        found = self.replicas.get((topic, index))
        return None if found is None else found.update()

    def _configure(self, configure: Callable[..., None], partition: Partition, topic: Topic) -> None:
        """Judge a commit by the config that has allowed it. A broker that catches up applies several configs in one step."""
        configure(partition, topic)
        replica = self.replicas.get((partition.topic, partition.index))
        if replica is not None and replica.high_watermark != replica.log.local.high_watermark:
            replica.update()

    def _observed(self, name: str, step: Callable[..., None]) -> Callable[..., None]:
        observer, replicas = self.observer, self.replicas

        def run(now: Instant, *arguments: Any) -> None:
            self.step = name
            self._count_time(now.monotonic_ms)
            for rule in observer.hooks["stepping"]:
                rule(self, now, arguments)
            if name == "receive":
                self._received(now, *arguments)
            elif name == "disconnected":
                gone = arguments[0].connection
                self.asked = {token: one for token, one in self.asked.items() if one.peer.connection != gone}
            step(now, *arguments)
            self._note_clock()
            for replica in replicas.values():
                log = replica.log
                if (
                    log.local.high_watermark != replica.high_watermark
                    or log.local.start_offset != replica.start
                    or log.local.end_offset != replica.end
                    or log.checkpoints.recovery_point != replica.recovery_point
                ):
                    replica.update()
            if self.request is not None:
                self._handled(self.request)
                self.request = None
            for rule in observer.hooks["stepped"]:
                rule(self)

        return run

    def _received(self, now: Instant, peer: Peer, request: Request) -> None:
        asked = self.request = self.asked[request.token] = Asked(peer, request, now.monotonic_ms)
        for rule in self.observer.readers(asked):
            rule.received(self, asked)

    def _handled(self, asked: Asked) -> None:
        if not asked.handled:
            asked.handled = True
            for rule in self.observer.readers(asked):
                rule.handled(self, asked)

    def _created(self, effect: Effect) -> None:
        if type(effect) is Reply:
            for hook in self.observer.hooks["replying"]:
                hook(self, effect)
            asked = self.asked.pop(effect.token, None)
            if asked is not None and isinstance(effect.message, Message):
                self._handled(asked)
                for rule in self.observer.readers(asked):
                    rule.answered(self, asked, effect.message)
                if asked.leaving:
                    effect.token = _Leaving(effect.token, asked.leaving)
        elif type(effect) is Contained and (bug := simulator_bug(effect.error)) is not None:
            # Otherwise the step would go on, and a rule could blame the broker for the work that was interrupted.
            raise InvariantBroken(f"{effect.what} was interrupted") from bug
        elif not (type(effect) is Call and _asks_for_a_copy(effect.body)):
            for hook in self.observer.hooks["calling" if type(effect) is Call else "produced"]:
                hook(self, effect)

    def _placed(self, placed: Callable[[Partition], None], partition: Partition) -> None:
        key = partition.topic, partition.index
        replica = self.replicas.get(key)
        if replica is None or replica.log is not partition.log:
            committed = self.observer.committed_of(partition.topic, partition.topic_id, partition.index)
            replica = self.replicas[key] = Replica(self, partition, committed)
            probes.LOG_APPEND.around(partition.log, replica.append)
            for rule in self.observer.hooks["opened"]:
                rule(replica)
        replica.update()
        placed(partition)

    def _removed(self, removed: Callable[[Partition], None], partition: Partition) -> None:
        replica = self.replicas.pop((partition.topic, partition.index), None)
        if replica is not None:
            replica.update().closed = True
            for rule in self.observer.hooks["closed"]:
                rule(replica)
        removed(partition)


class Rule:
    """The invariants of one subject. The observer calls the methods that a subclass has, in the middle of the brokers' steps."""

    requests: tuple[type[Message], ...] = ()
    """The requests for `received`, `handled` and `answered`."""

    def __init_subclass__(cls, **options: Any) -> None:
        """Refuse a misspelt hook, because it would never be called, and each run would hold."""
        super().__init_subclass__(**options)
        refuse_misspelt_hooks(cls, _HOOKS)

    def __init__(self, observer: Observer) -> None:
        self.observer = observer

    def watch(self, node: Node) -> None:
        """A process is about to start."""

    def look(self, node: Node) -> None:
        """Called from time to time for each process, between steps."""

    def due(self, node: Node) -> Iterable[Due]:  # noqa: ARG002  # most rules know of none
        """The work of a process that is due. `progress` measures its time."""
        return ()

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:
        """A step begins."""

    def stepped(self, node: Node) -> None:
        """A step has ended."""

    def received(self, node: Node, asked: Asked) -> None:
        """A request has arrived, and the broker has not seen it yet."""

    def handled(self, node: Node, asked: Asked) -> None:
        """The step of a request has ended, or has just created its answer."""

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """The broker has created an answer."""

    def replying(self, node: Node, reply: Reply) -> None:
        """The broker has created a response to any request, also to one whose connection has ended."""

    def heard(self, heard: Heard) -> None:
        """An answer has reached a client that follows the protocol."""

    def calling(self, node: Node, call: Call) -> None:
        """The broker has created a request to another node."""

    def produced(self, node: Node, effect: Effect) -> None:
        """The broker has created an effect that is neither an answer nor a call."""

    def opened(self, replica: Replica) -> None:
        """A log was recovered from its files."""

    def closed(self, replica: Replica) -> None:
        """A replica was deleted or has moved."""

    def leading(self, replica: Replica) -> None:
        """A replica leads in a new epoch."""

    def appending(self, replica: Replica, entry: Entry) -> None:
        """A leader has appended a batch. The copy does not have it yet."""

    def replicating(self, replica: Replica, entry: Entry) -> None:
        """The same for a follower."""

    def removing(self, replica: Replica) -> None:
        """A log has a new start, or was truncated. The copy still has the old batches."""

    def advanced(self, replica: Replica, before: int) -> None:
        """The high watermark of a replica has changed."""

    def checkpointed(self, replica: Replica) -> None:
        """A log has a new recovery point. The replica still has the old one."""

    def committing(self, replica: Replica, entry: Entry) -> None:
        """A batch is committed for the first time."""

    def losing(self, replica: Replica, entry: Entry) -> None:
        """A new leader lacks a batch that an earlier one has committed."""

    def began_again(self, committed: Committed) -> None:
        """After an unclean election, the committed records are those of the new leader."""


R = TypeVar("R", bound=Rule)
_HOOKS = [name for name, value in vars(Rule).items() if callable(value) and not name.startswith("_")]


class Observer(Check):
    """Runs rules on all brokers of a cluster. `nodes` has the last process of each broker, also if it has ended."""

    def __init__(
        self, fsync: Fsync, rules: Sequence[Callable[[Observer], Rule]], processes: Collection[Process] = ()
    ) -> None:
        self.processes = processes
        self.always = fsync is Fsync.ALWAYS
        self.nodes: dict[int, Node] = {}
        self.committed: dict[TopicIdPartition, Committed] = {}
        self.hooks: dict[str, list[Callable[..., Any]]] = {}
        self.latest_wall_ms = 0
        """The latest time of day that any broker has seen. What is not expired then, is expired nowhere."""
        self._controller: Node | None = None
        self._controller_epoch = 0
        self._readers: dict[type[Message], list[Rule]] = {}
        self._rules = [make(self) for make in rules]
        for name in _HOOKS:
            own = [rule for rule in self._rules if getattr(type(rule), name) is not getattr(Rule, name)]
            self.hooks[name] = [getattr(rule, name) for rule in own]
        self.hooks["stepping"].insert(0, self._stepping)

    def _stepping(self, _node: Node, now: Instant, _arguments: tuple[Any, ...] = ()) -> None:
        self.latest_wall_ms = max(self.latest_wall_ms, now.wall_ms)

    @property
    def clock_steps(self) -> int:
        """How often a fault has set the time of day of any broker."""
        return sum(process.machine.clock.steps for process in self.processes if isinstance(process, ServerProcess))

    def readers(self, asked: Asked) -> list[Rule]:
        """The rules that want to see a request."""
        if _asks_for_a_copy(asked.body):
            return []
        kind = type(asked.body)
        found = self._readers.get(kind)
        if found is None:
            found = self._readers[kind] = [rule for rule in self._rules if kind in rule.requests]
        return found

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        if broker.node_id in self.nodes:
            self.nodes[broker.node_id].ended = True
        node = Node(self, broker, disk)
        for rule in self.hooks["watch"]:
            rule(node)
        self.nodes[broker.node_id] = node

    def rule(self, kind: type[R]) -> R:
        """The rule of this class."""
        return next(rule for rule in self._rules if isinstance(rule, kind))

    def look(self, running: Running) -> None:
        alive = [broker for broker, _ in running]
        for node in self.nodes.values():
            node.ended = node.broker not in alive
        for node in self.nodes.values():
            for rule in () if node.ended else self.hooks["look"]:
                rule(node)

    def heard(self, heard: Heard) -> None:
        for rule in self.hooks["heard"]:
            rule(heard)

    def committed_of(self, topic: str, topic_id: bytes, index: int) -> Committed:
        """The committed records of a partition."""
        found = self.committed.get((topic_id, index))
        if found is None:
            found = self.committed[topic_id, index] = Committed(topic, index)
        return found

    def leads(self, node: Node) -> None:
        """A node has become the active controller."""
        if node.broker.quorum.epoch >= self._controller_epoch:
            self._controller, self._controller_epoch = node, node.broker.quorum.epoch

    @property
    def image(self) -> Image | None:
        """The decisions of the newest controller, or None if it no longer leads."""
        node = self._controller
        return None if node is None or node.broker.quorum.leader is None else node.broker.controller.image
