"""The events that can trigger a fault, and how they are observed. The broker does not know that it is observed.

Most bugs need a fault within a few milliseconds: between a write and its sync, or between a decision and its last effect. A fault at a
random time seldom strikes there. So a fault can wait for the event that begins such a moment.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.broker import Broker
from tautolog.core.partition.partition import Partition
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.runtime.node import METADATA_FOLDER, Peer, Request
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.store_calls import Delete, Get, Put, StoreRequest
from tautolog.protocol.messages import api_keys
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import probes
from tautolog.sim.network import Pipe
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World


class Occurrence(NamedTuple):
    """Where an event has happened: the machine of the broker, the other machine that takes part, and the partition."""

    node: str | None = None
    peer: str | None = None
    partition: TopicPartition | None = None


Notify: TypeAlias = Callable[[str, Occurrence], None]

RARE: Final = "rare"
"""Any other event, if none of its kind has happened for `RARE_MS` on any node."""
RARE_MS: Final = 700
SENT, HANDLED = "sent:", "handled:"
_APIS: Final = {
    key: name.lower().replace("_", "-") for name, key in vars(api_keys).items() if name.isupper() and type(key) is int
}
_SENT: Final = {key: SENT + name for key, name in _APIS.items()}
HANDLED_EVENTS: Final = {key: HANDLED + name for key, name in _APIS.items()}

_OF_DISKS: Final = {
    # name: the call of the disk, the pattern of its path, the meaning
    "sync": ("sync-begin", "", "a sync of the partitions begins, so there is unsynced data"),
    "synced": ("sync-end", "", "a sync of the partitions has ended"),
    "metadata-sync": ("sync-begin", METADATA_FOLDER, "a sync of the metadata begins"),
    "segment-rolled": ("create", "*[1-9]*.log", "a log has a new segment"),
    "checkpoint": ("replace", "*/log-checkpoint", "a log has a new recovery point"),
    "producer-snapshot": ("replace", "*.snapshot", "a log has a new snapshot of its producers"),
    "metadata-snapshot": ("replace", f"{METADATA_FOLDER}/*.checkpoint", "a snapshot of the metadata is written"),
    "cleaning": ("create", "*.cleaned", "the cleaner begins to write a segment"),
    "swap": ("rename", "*.swap", "the cleaner begins to replace segments"),
    "renamed": ("rename", "*", "a file or a folder is renamed"),
    "folder-deleted": ("rename", "*@*-delete*", "the folder of a replica or of records that were set aside is deleted"),
    "segment-truncated": ("truncate", "*.log", "a segment is truncated"),
    "segment-removed": ("remove", "*.log", "a segment is removed"),
}

_OF_BROKERS: Final = {
    "started": "a broker has started, and has not registered yet",
    "recovering": "a broker opens a log",
    "stopping": "a broker begins its controlled shutdown",
    "candidate": "a voter has its pre-votes, and asks for votes",
    "vote": "a voter votes for its peer",
    "controller-elected": "a candidate has won, and has not committed a record of its epoch yet",
    "controller-active": "a new controller has committed the first record of its epoch",
    "metadata-appended": "the controller has appended records, which are not committed yet",
    "voters-changed": "a node appends a record with a new set of voters, as the leader or as a follower",
    "broker-fenced": "the controller fences its peer",
    "leader-elected": "a broker learns that it leads a partition in a new epoch",
    "leader-followed": "a broker learns that its peer leads a partition in a new epoch",
    "unreplicated": "a leader has appended records of its peer, which no follower has yet",
    "isr-grows": "a leader proposes to add its peer to the in-sync replicas",
    "isr-shrinks": "a leader proposes to remove its peer from the in-sync replicas",
    "reassigning": "a broker learns of a change of a partition that is moving to other replicas",
    "reassigned": "a broker learns that the move of a partition has ended",
    "loading": "a coordinator begins to load a partition",
    "group-record": "a group coordinator has written a record, which is not committed yet",
    "transaction-record": "a transaction coordinator has written a record",
    "share-record": "a share coordinator has written a record",
}
STATE_CHANGES: Final = frozenset(
    name for name in _OF_BROKERS if name != "unreplicated" and not name.endswith("-record")
)
"""The events that change the role of a broker or the metadata. The traffic of clients does not cause them."""

_STORE_ASKED: Final[dict[type, str]] = {Put: "uploading", Get: "remote-read", Delete: "remote-deletion"}
_STORE_CHANGED: Final[dict[type, str]] = {Put: "uploaded"}
_OF_STORE: Final = (*_STORE_ASKED.values(), *_STORE_CHANGED.values())
"""A put, a get or a deletion is on its way to the store. At `uploaded`, the store has the object, and its sender does not know it yet."""

EVENTS: Final = frozenset(
    [RARE, *_OF_DISKS, *_OF_BROKERS, *_OF_STORE, *map(str, Situation), *_SENT.values(), *HANDLED_EVENTS.values()]
)
"""All names. `sent:end-txn` is a request on its way from the peer, and `handled:end-txn` is the step that has handled it."""


def observe(world: World, wanted: Collection[str], notify: Notify) -> None:
    """Call `notify` for events from now on, at least for those that are in `wanted` at their time.

    It is called in the middle of a step, so it must not change the world.
    """
    world.network.observers.append(partial(_request_sent, wanted, notify))
    world.store.on_request.append(partial(_store_used, _STORE_ASKED, wanted, notify))
    world.store.on_executed.append(partial(_store_used, _STORE_CHANGED, wanted, notify))

    def created(process: ServerProcess, node: Any) -> None:
        if isinstance(node, Broker):
            _Observer(node, process.host, wanted, notify).attach()

    world.node_observers.append(created)
    for process in world.processes.values():
        if isinstance(process, ServerProcess):
            process.disk.observers.append(partial(_disk_called, process.host, wanted, notify))
            created(process, process.node)


def _request_sent(wanted: Collection[str], notify: Notify, pipe: Pipe, data: bytes) -> None:
    # A request begins with its length and its key. The rest of a large one may look like that, which only triggers a fault early.
    if pipe.to_listener and len(data) > 5 and not data[4] and (name := _SENT.get(data[5], "")) in wanted:
        notify(name, Occurrence(pipe.link.target, pipe.link.source))


def _store_used(
    names: dict[type, str], wanted: Collection[str], notify: Notify, host: str, request: StoreRequest
) -> None:
    if (name := names.get(type(request), "")) in wanted:
        notify(name, Occurrence(host))


def _disk_called(host: str, wanted: Collection[str], notify: Notify, call: str, path: str) -> None:
    for name, (its_call, pattern, _) in _OF_DISKS.items() if wanted else ():
        # The folder of a partition has digits, too, so only the name of a segment shows that it is not the first one.
        subject = path.rpartition("/")[2] if name == "segment-rolled" else path
        if its_call == call and name in wanted and fnmatchcase(subject, pattern):
            notify(name, Occurrence(host))


class _Reached(set[Situation]):
    """Passes each situation on to the set of the run, and reports it."""

    def __init__(self, of_run: set[Situation], report: Callable[[str], None]) -> None:
        super().__init__()
        self._of_run = of_run
        self._report = report

    def add(self, situation: Situation) -> None:
        self._of_run.add(situation)
        self._report(situation)


class _Observer:
    """Observes one incarnation of one broker."""

    def __init__(self, broker: Broker, host: str, wanted: Collection[str], notify: Notify) -> None:
        self._broker = broker
        self._host = host
        self._wanted = wanted
        self._notify = notify
        self._epochs = {partition: partition.leader_epoch for partition in broker.replicas.partitions.values()}
        self._moving: set[Partition] = set()

    def attach(self) -> None:
        broker = self._broker
        probes.reached_of.set(broker, _Reached(broker.reached, self._report))
        probes.BROKER_START.before(broker, partial(self._called, "started"))
        probes.BROKER_LEAVE.before(broker, partial(self._called, "stopping"))
        probes.QUORUM_BECOME_CANDIDATE.before(broker.quorum, partial(self._called, "candidate"))
        probes.QUORUM_BECOME_LEADER.before(broker.quorum, partial(self._called, "controller-elected"))
        probes.BROKER_LEAD.before(broker, partial(self._called, "controller-active"))
        probes.QUORUM_APPEND.before(broker.quorum, partial(self._called, "metadata-appended"))
        probes.VOTERS_ADD.before(broker.quorum.log.voters, partial(self._called, "voters-changed"))
        for journal, name in (
            (broker.groups.journal, "group-record"),
            (broker.transactions.journal, "transaction-record"),
            (broker.share_coordinator.journal, "share-record"),
        ):
            probes.JOURNAL_WRITE.before(journal, partial(self._writes, name, journal))
        probes.BROKER_RECEIVE.before(broker, self._receives)
        probes.QUORUM_SAVE.before(broker.quorum, self._saves)
        probes.BROKERS_FENCE.before(broker.brokers, lambda node_id, *_: self._report("broker-fenced", node_id))
        probes.REPLICATION_PLACED.before(broker.replicas.replication, self._placed)
        probes.CONTROLLER_CHANNEL_SEND.before(broker.channel, self._asks_controller)
        probes.SLICES_START.before(broker.slices, self._begins_work)
        probes.SLICES_START.before(broker.slices.urgent, self._begins_work)

    def _report(self, name: str, peer_id: int = NOBODY, partition: Partition | None = None) -> None:
        if name in self._wanted:
            known = self._broker.image.brokers.get(peer_id)
            peer = None if known is None else known.endpoints[0].host
            key = None if partition is None else (partition.topic, partition.index)
            self._notify(name, Occurrence(self._host, peer, key))

    def _called(self, name: str, *_: Any) -> None:
        self._report(name)

    def _writes(self, name: str, journal: Any, key: str, *_: Any) -> None:
        if name in self._wanted:
            self._report(name, partition=journal.partition(key))

    def _receives(self, _now: object, sender: Peer, request: Request) -> None:
        peer = sender.host.removeprefix("/")
        if (name := HANDLED_EVENTS.get(request.key, "")) in self._wanted:
            self._notify(name, Occurrence(self._host, peer))
        if request.key == api_keys.PRODUCE and "unreplicated" in self._wanted:
            body: Any = request.body
            for data in body.topic_data[:1]:
                topic = self._broker.image.by_id.get(data.topic_id)
                for part in data.partition_data[:1]:
                    partition = self._broker.replicas.get(data.name if topic is None else topic.name, part.index)
                    if partition is not None and partition.leads:
                        where = Occurrence(self._host, peer, (partition.topic, partition.index))
                        self._notify("unreplicated", where)

    def _saves(self, election: ElectionState) -> None:
        before = self._broker.quorum.election
        is_new = (election.epoch, election.voted_id) != (before.epoch, before.voted_id)
        if is_new and election.voted_id not in {NOBODY, self._broker.node_id}:
            self._report("vote", election.voted_id)

    def _placed(self, partition: Partition) -> None:
        if self._epochs.get(partition) != partition.leader_epoch:
            self._epochs[partition] = partition.leader_epoch
            if partition.leads:
                self._report("leader-elected", partition=partition)
            elif partition.leader >= 0:
                self._report("leader-followed", partition.leader, partition)
        state = self._broker.image.partition(partition.topic, partition.index)
        if state is not None and (state.adding or state.removing):
            self._moving.add(partition)
            self._report("reassigning", [*state.adding, *state.removing][0], partition)
        elif partition in self._moving:
            self._moving.remove(partition)
            self._report("reassigned", partition.leader, partition)

    def _asks_controller(self, key: int, *_: Any) -> None:
        if key != api_keys.ALTER_PARTITION:
            return
        for partition in self._broker.replicas.partitions.values():
            state = partition.in_sync
            if state is not None and state.proposal is not None:
                # One request has the proposals for many partitions, and is one event.
                for node_id in sorted(state.proposal.keys() ^ set(state.isr))[:1]:
                    self._report("isr-shrinks" if node_id in state.isr else "isr-grows", node_id, partition)
                return

    def _begins_work(self, what: str, *_: Any) -> None:
        if what == "the opening of logs":
            self._report("recovering")
        elif what.startswith("the load of __"):
            topic, _dash, index = what.removeprefix("the load of ").rpartition("-")
            partition = self._broker.replicas.get(topic, int(index))
            if partition is not None and partition.leads and partition.log.end_offset:
                self._report("loading", partition=partition)
