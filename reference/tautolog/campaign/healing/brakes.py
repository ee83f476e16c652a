"""The brakes cover for each other, so a run may keep all records although one of them has failed. These checks report its step.

* A partition without a leader does not get one that lacks committed records of a live replica with the same, longer log.
* Nor does it get an empty one on a new disk, which would hand out offset 0 again.
* A node answers no vote, fetch or registration of another founding.
* If a clone starts beside a running broker, one of them soon says so.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any, Final

from tautolog.campaign.healing.ledger import Ledger
from tautolog.core.metadata.records import NO_LEADER, PartitionChangeRecord, PartitionRecord
from tautolog.core.peers import LEAST_INTERVAL_MS, SOON_MS
from tautolog.core.runtime.node import FOUNDING_MARK
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.begin_quorum_epoch import BeginQuorumEpochRequest
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.vote import VoteRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.process import State
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

NOTICED_MS: Final = SOON_MS + LEAST_INTERVAL_MS + SOON_MS
"""A clone may learn the address of its original just after its first comparisons. Then it asks there in its next round.

The last term is the time for the response, which the protocol expects within the shorter interval.
"""


class Successors(Rule):
    """Checks each election of a partition without a leader against the true logs."""

    def __init__(self, observer: Observer, ledger: Ledger) -> None:
        super().__init__(observer)
        self._ledger = ledger
        self._processes: dict[tuple[int, bytes], Node] = {}
        self._in_sync: defaultdict[TopicIdPartition, set[tuple[int, int]]] = defaultdict(set)
        """The node ids and the numbers of the disks that have been in sync."""
        self._first: dict[TopicIdPartition, set[tuple[int, int]]] = {}
        """The disks on which each partition was created. One that has missed all records is behind, and not new."""

    def watch(self, node: Node) -> None:
        """Observe the decisions of this controller."""
        self._processes[node.node_id, node.broker.lifecycle.incarnation_id] = node

        def write(write: Callable[..., Any], records: Any, *values: Any) -> Any:
            for record in records:
                if isinstance(record, PartitionChangeRecord) and record.leader >= 0:
                    self._elects(node, record)
                elif isinstance(record, PartitionRecord):
                    self._creates(node, record)
            return write(records, *values)

        probes.CONTROLLER_WRITE.around(node.broker.controller, write)

    def look(self, node: Node) -> None:
        """Note the disks that are in sync."""
        for replica in node.replicas.values():
            if replica.partition.was_in_sync:
                self._in_sync[replica.partition.topic_id, replica.partition.index].add((node.node_id, node.disk_number))

    def _creates(self, controller: Node, record: PartitionRecord) -> None:
        brokers = controller.broker.controller.image.brokers
        nodes = [self._processes.get((one, brokers[one].incarnation_id)) for one in record.replicas if one in brokers]
        self._first[record.topic_id, record.partition_id] = {(one.node_id, one.disk_number) for one in nodes if one}

    def _elects(self, controller: Node, record: PartitionChangeRecord) -> None:
        image, key = controller.broker.controller.image, (record.topic_id, record.partition_id)
        topic = image.by_id.get(record.topic_id)
        if topic is None or record.partition_id >= len(topic.partitions):
            return
        state = topic.partitions[record.partition_id]
        live: dict[int, Replica] = {}
        for node_id in state.replicas if state.leader == NO_LEADER else ():
            known = image.brokers.get(node_id)
            node = known and self._processes.get((node_id, known.incarnation_id))
            if known and node and not node.ended and (known.active or node_id == record.leader):
                replica = node.replica(topic.name, record.partition_id)
                if replica is not None and replica.partition.topic_id == record.topic_id:
                    live[node_id] = replica
        winner = live.get(record.leader)
        if winner is None or winner.partition.was_in_sync:
            return
        last = winner.at(winner.end - 1)
        for other in live.values():
            following = other.at(winner.end)
            continues = winner.end == 0 or (last is not None and other.has(last))
            if continues and following is not None and self._ledger.is_committed(following.data):
                text = f"broker {record.leader} is elected with a log that ends at {winner.end}"
                winner.fail(
                    f"{text}, but broker {other.node.node_id} has more committed records", Guarantee.RECORDS_SURVIVE
                )
        disk = record.leader, winner.node.disk_number
        is_new = self._in_sync[key] and disk not in self._in_sync[key] and disk not in self._first.get(key, ())
        if winner.end == 0 and is_new and self._ledger.has_records(key):
            text = f"broker {record.leader} is elected with a new disk, so it hands out offset 0 again"
            winner.fail(text, Guarantee.NO_SILENT_LOSS)


class Foundings(Rule):
    """Checks the requests that can change the metadata or the logs of a node."""

    requests = (VoteRequest, BeginQuorumEpochRequest, FetchRequest, BrokerRegistrationRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._theirs = ""

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:  # noqa: ARG002  # no time matters
        """Read the founding of a request before the broker removes it."""
        if node.step == "receive":
            self._theirs = (arguments[1].client_id or "").partition(FOUNDING_MARK)[2]

    def received(self, node: Node, asked: Asked) -> None:
        """Note a request of another founding."""
        own = node.broker.founding_id
        asked.notes[self] = bool(own and self._theirs) and own != self._theirs

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """Such a request is refused as a whole."""
        if asked.notes.get(self) and not answer.error_code:
            text = f"node {node.node_id} accepts a {type(asked.body).__name__} from a separately bootstrapped cluster"
            node.fail(text, Guarantee.METADATA_SURVIVES)


class Clones(Rule):
    """Checks a clone from its start on, as long as no other fault disturbs it or its original."""

    def __init__(self, observer: Observer, world: World) -> None:
        super().__init__(observer)
        self._world = world
        self._since_ms: dict[tuple[ServerProcess, int], int | None] = {}

    def look(self, node: Node) -> None:
        """The observer looks at neither of the two, so another node stands for them. A copy of a single broker is a cluster of its own."""
        for node_id in sorted(self.observer.nodes.keys() - {node.node_id}):
            self._look_at(self.observer.nodes[node_id])

    def _look_at(self, node: Node) -> None:
        world, name = self._world, f"broker-{node.node_id}"
        original, twin = world.processes[name], world.processes.get(f"{name}-clone")
        if not isinstance(twin, ServerProcess) or not isinstance(original, ServerProcess) or twin.node is None:
            return
        since_ms = self._since_ms.setdefault((twin, twin.runs), world.now_ms)
        calm = original.is_serving and twin.state is State.RUNNING and not world.network.link(twin.host, name).cut
        if not calm or original.node.clock.running_ms < world.now_ms - (since_ms or 0) + 200:
            self._since_ms[twin, twin.runs] = None
        elif since_ms is not None and not self._can_find_original(twin):
            self._since_ms[twin, twin.runs] = world.now_ms
        elif since_ms is not None and world.now_ms - since_ms >= NOTICED_MS:
            self._since_ms[twin, twin.runs] = None
            kinds = {problem.kind for one in (original, twin) for problem in one.node.problems.now()}
            if not kinds & {"duplicate-node-id", "other-founding"}:
                node.fail(f"two processes run as node {node.node_id}, and neither reports it", Guarantee.UNIQUE_IDS)

    def _can_find_original(self, twin: ServerProcess) -> bool:
        """If neither its configs nor its directory have the address, a clone needs an active controller to learn it."""
        quorum = twin.node.quorum
        if quorum.address(quorum.node_id) is not None:
            return True
        return any(
            process.is_serving
            and process.node.quorum.leader is not None
            and not self._world.network.link(twin.host, process.host).cut
            for process in self._world.processes.values()
            if isinstance(process, ServerProcess)
        )
