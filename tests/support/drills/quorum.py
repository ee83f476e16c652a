"""The drill of the quorum: faults follow each other faster than the nodes settle, often just after a rare step.

So logs differ by several epochs, changes of the voters overlap, and snapshots are interrupted. In the end, all nodes must agree on the
metadata, and have each change that was confirmed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from support.checked_nodes import CheckedNodes
from tautolog.core.configs.definitions import Resource
from tautolog.core.quorum.leader import Leader
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.cluster.confirmations import succeeded
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, Listener
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.disk import Event, Operation
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import SteppedProcess

_TIMEOUT_MS: Final = 400
_ROUNDS: Final = 12
_SETTLE_MS: Final = 60_000
_REFUSED: Final[tuple[Operation, ...]] = ("append", "replace", "read", "read", "remove", "truncate")
_SUBJECTS: Final = 8
"""The changes replace each other, so that a snapshot stays small."""


def _resign(process: SteppedProcess, _now: object) -> None:
    """If this node leads, let another voter replace it."""
    process.node.quorum.end_epoch()


class QuorumDrill:
    """One drill. Its nodes are controllers, and sometimes also brokers without partitions."""

    def __init__(
        self, stream: Stream, without: frozenset[Protection], limits: NodeLimits = SHIPPED, *, size: int | None = None
    ) -> None:
        self._stream = stream
        self._with_brokers = stream.happens(300_000)
        settings = {
            "process.roles": "broker,controller" if self._with_brokers else "controller",
            "broker.session.timeout.ms": 4 * _TIMEOUT_MS,
            "controller.quorum.fetch.timeout.ms": _TIMEOUT_MS,
            "controller.quorum.election.timeout.ms": _TIMEOUT_MS // stream.pick([2, 8]),
            "controller.quorum.election.backoff.max.ms": _TIMEOUT_MS // 2,
            "controller.quorum.request.timeout.ms": _TIMEOUT_MS,
            "controller.quorum.retry.backoff.ms": _TIMEOUT_MS // 5,
            "controller.quorum.fetch.max.bytes": stream.pick([100_000, 100_000, 400, 150]),
            "metadata.log.max.record.bytes.between.snapshots": stream.pick([100_000, 1000, 400, 400]),
        }
        ids = list(range(1, (size or stream.pick([3, 3, 3, 3, 4, 5, 2])) + 1))
        self._nodes = CheckedNodes(
            stream, ids, {name: str(value) for name, value in settings.items()}, without, limits=limits
        )
        self._nodes.on_step = self._stepped
        for node_id, process in self._nodes.processes.items():
            process.disk.observers.append(partial(self._written, node_id))
        self._wiped = stream.pick(ids) if len(ids) > 2 and stream.happens(200_000) else None
        """This node loses its disk once. The others stay voters, because they are the only majority then."""
        self._in_turn = self._wiped is not None and stream.happens(600_000)
        """Whether no operator changes the voters. Then the next disk is replaced as soon as the last one has its vote."""
        self._terms: dict[int, tuple[type, int]] = {}
        self._moments: dict[str, int] = {}
        """The rare steps since the last wait began, each with its node."""
        self._has_faults = True
        self._changes = 0
        self._confirmed: dict[str, int] = {}

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops a node."""
        nodes, stream = self._nodes, self._stream
        self._settle()
        scenarios: list[Callable[[], None]] = [self._diverge, self._diverge, self._overtake, self._leave_behind]
        scenarios += [self._change_voters, self._change_voters, self._slow_down, self._fail_disk, self._leave]
        scenarios = [one for one in scenarios if not self._in_turn or one != self._change_voters]
        scenarios = [self._diverge, self._at_a_moment, *stream.some(scenarios, 500_000)]
        wipe = stream.below(_ROUNDS)
        for number in range(_ROUNDS):
            again = self._in_turn and self._all_vote()
            if again:
                self._wiped = stream.pick(nodes.ids)
            if self._wiped is not None and (again or (number == wipe and not self._in_turn)):
                nodes.wipe(self._wiped)
                nodes.start_node(self._wiped)
                if self._in_turn and (node_id := self._wait("voters", timeouts=2)) is not None:
                    self._soon()
                    if stream.below(2) == 0:
                        self._strike(node_id)
            stream.pick(scenarios)()
            self._repair(stream.pick([300_000, 700_000, 1_000_000]))
        self._has_faults = False
        self._settle()
        MetadataLoads().finish(nodes.running)
        configs = nodes.running[0][0].image.configs
        for name, number in self._confirmed.items():
            if int(configs.get((Resource.CLIENT_METRICS, name), {}).get("interval.ms", 0)) < number:
                nodes.fail("a confirmed change of the metadata is lost", Guarantee.METADATA_SURVIVES)
        if stream.happens(300_000):
            self._rest()

    # what happens

    def _stepped(self, process: SteppedProcess) -> None:
        quorum = process.node.quorum
        if isinstance(quorum.role, Leader) and quorum.log.voters.latest_offset >= quorum.high_watermark:
            self._moments["voters"] = process.node_id
        term = type(quorum.role), quorum.epoch
        before, self._terms[process.node_id] = self._terms.get(process.node_id, term), term
        if term != before:
            self._moments["leader" if term[0] is Leader else "epoch" if term[1] > before[1] else "role"] = (
                process.node_id
            )

    def _written(self, node_id: int, event: Event, path: str) -> None:
        if event == "replace" and path.endswith(".checkpoint") and node_id in self._nodes.up:
            is_fetched = int(path.rpartition("/")[2][:20]) > self._nodes.up[node_id].node.quorum.high_watermark
            self._moments["fetched snapshot" if is_fetched else "snapshot"] = node_id
            if is_fetched and self._has_faults:
                self._nodes.scheduler.after(0, self._interrupt_snapshot, node_id)
        elif event == "truncate":
            self._moments["truncation"] = node_id

    def _interrupt_snapshot(self, node_id: int) -> None:
        """A node has written a fetched snapshot. Before it uses it, it may end or lose its leader."""
        nodes, kind = self._nodes, self._stream.below(5)
        if kind < 2:
            nodes.end(node_id, power=kind == 0 or self._stream.below(2) == 0)
            nodes.start_node(node_id)
        elif kind == 2:
            nodes.processes[node_id].slowest_sync_ms = self._stream.pick([30, _TIMEOUT_MS])
            for process in list(nodes.up.values()):
                process.run(partial(process.step, partial(_resign, process)))

    def _wait(self, *moments: str, timeouts: int = 3) -> int | None:
        """Run until one of these steps, and return its node."""
        self._moments.clear()
        self._nodes.run(timeouts * _TIMEOUT_MS, lambda: any(one in self._moments for one in moments))
        return next((self._moments[one] for one in moments if one in self._moments), None)

    def _leader(self) -> SteppedProcess | None:
        """The newest active controller. If there is none, wait for one."""
        newest = self._nodes.controller
        if newest() is None and not self._nodes.run(_TIMEOUT_MS, newest):
            self._repair(1_000_000)
            self._nodes.run(3 * _TIMEOUT_MS, newest)
        return newest()

    def _all_vote(self) -> bool:
        """Whether each node is a committed voter with the disk that it has now."""
        quorums = [node.quorum for node, _ in self._nodes.running]
        committed = [one.log.voters.at(one.high_watermark) for one in quorums]
        now = [self._nodes.voter(node_id) for node_id in self._nodes.ids]
        return any(list(voters) == now for voters in committed)

    def _soon(self) -> None:
        self._nodes.run(self._stream.below(self._stream.pick([1, 4, 15, 60])))

    # what the drill does

    def _write(self, leader: SteppedProcess, most: int = 3) -> None:
        for _ in range(self._stream.between(1, most)):
            self._changes += 1
            name, number = f"drill-{self._changes % _SUBJECTS}", 100 + self._changes
            body = requests.alter_configs(name, {"interval.ms": number}, Resource.CLIENT_METRICS)
            # A deposed controller cannot commit, so the numbers of a subject grow in the committed log.
            self._nodes.forward(leader, body, partial(self._answered, name, number))

    def _answered(self, name: str, number: int, answer: Any) -> None:
        if not isinstance(answer, int) and succeeded(answer):
            self._confirmed[name] = max(number, self._confirmed.get(name, 0))

    def _cut(self, node_id: int, per_million: int = 1_000_000) -> None:
        for other in self._stream.some(self._nodes.ids, per_million):
            self._nodes.cut |= {(node_id, other), (other, node_id)}

    def _strike(self, node_id: int) -> None:
        nodes, kind = self._nodes, self._stream.below(5)
        if kind == 0:
            self._cut(node_id)
            return
        nodes.end(node_id, power=kind > 2)
        if kind % 2:
            nodes.start_node(node_id)

    def _repair(self, per_million: int) -> None:
        nodes = self._nodes
        for node_id in self._stream.some(nodes.ids, per_million):
            nodes.cut = {link for link in nodes.cut if node_id not in link}
            nodes.delays_ms = {link: ms for link, ms in nodes.delays_ms.items() if node_id not in link}
            process = nodes.processes[node_id]
            process.slowest_sync_ms = min(process.slowest_sync_ms, 10)
            process.disk.heal()
            process.disk.capacity = None
            nodes.start_node(node_id)

    # scenarios

    def _diverge(self) -> None:
        """A leader appends what few others get, and is lost. So may be the next ones, before they have committed anything."""
        leader = self._leader()
        for _ in range(self._stream.between(1, 3)):
            if leader is None:
                return
            self._cut(leader.node_id, self._stream.pick([1_000_000, 1_000_000, 500_000]))
            self._write(leader, 4)
            self._nodes.run(self._stream.pick([0, 25, 25]))
            self._nodes.end(leader.node_id)
            self._nodes.cut.clear()
            if len(self._nodes.up) <= len(self._nodes.ids) // 2:
                for node_id in self._nodes.ids:
                    if node_id != leader.node_id:
                        self._nodes.start_node(node_id)
            leader = self._nodes.up.get(self._wait("leader") or 0)

    def _at_a_moment(self) -> None:
        """The leader is lost, and then a node that takes part in its replacement."""
        if (leader := self._leader()) is not None:
            self._write(leader)
            self._soon()
            self._strike(leader.node_id)
        moment = self._stream.pick(["leader", "epoch", "epoch", "role"])
        if (node_id := self._wait(moment, "truncation", "fetched snapshot", "snapshot", timeouts=2)) is not None:
            self._soon()
            self._strike(node_id)

    def _leave_behind(self) -> None:
        """A node misses so many changes that it may need a snapshot."""
        node_id = self._stream.pick(self._nodes.ids)
        self._stream.pick([self._nodes.end, self._strike])(node_id)
        for _ in range(2):
            if (leader := self._leader()) is not None:
                self._write(leader, 5)
                self._nodes.run(40)
        self._repair(1_000_000)
        self._wait("fetched snapshot", timeouts=1)

    def _overtake(self) -> None:
        """A deposed leader has the longest log, but its successor has replaced the records at these offsets by a snapshot."""
        if (deposed := self._leader()) is None:
            return
        self._cut(deposed.node_id)
        self._write(deposed, 12)
        self._nodes.run(15)
        self._nodes.end(deposed.node_id)
        self._nodes.cut.clear()
        if (leader := self._leader()) is not None:
            self._write(leader, 6)
            self._nodes.run(40)
        self._nodes.start_node(deposed.node_id)
        self._wait("fetched snapshot", "truncation", timeouts=1)

    def _change_voters(self) -> None:
        """Voters are removed and added, also while the last change is not committed."""
        nodes, stream, leader = self._nodes, self._stream, self._leader()
        if leader is None:
            return
        quorum = leader.node.quorum  # the leader may end meanwhile
        if stream.below(2):
            self._cut(leader.node_id, stream.pick([1_000_000, 400_000]))
            self._write(leader)
            self._soon()
        for _ in range(stream.between(1, 3)):
            voters = quorum.voters
            node_id = self._wiped or stream.pick(
                [leader.node_id, *nodes.ids, *(one for one in nodes.ids if one not in voters)]
            )
            if (known := voters.get(node_id)) is not None:
                nodes.forward(leader, RemoveRaftVoterRequest(None, node_id, known.voter_directory_id))
            else:
                voter = nodes.voter(node_id)
                listeners = [Listener(*voter.endpoints[0])]
                nodes.forward(leader, AddRaftVoterRequest(None, 1000, node_id, voter.voter_directory_id, listeners))
            if stream.below(2):
                self._write(leader)
            self._soon()
        if stream.below(2):
            self._strike(leader.node_id)

    def _slow_down(self) -> None:
        """Messages and syncs end after the role that has asked for them."""
        nodes, stream = self._nodes, self._stream
        for link in stream.some([(one, other) for one in nodes.ids for other in nodes.ids], 400_000):
            nodes.delays_ms[link] = stream.pick([_TIMEOUT_MS // 8, _TIMEOUT_MS, 2 * _TIMEOUT_MS])
        nodes.processes[stream.pick(nodes.ids)].slowest_sync_ms = _TIMEOUT_MS
        if (leader := self._leader()) is not None:
            self._write(leader)
            nodes.run(stream.pick([0, _TIMEOUT_MS]))
            if stream.below(2):
                self._strike(leader.node_id)
        self._wait("leader")

    def _fail_disk(self) -> None:
        """A disk refuses calls while the log grows, and perhaps during an election."""
        nodes, stream, leader = self._nodes, self._stream, self._leader()
        for node_id in stream.some(nodes.ids, 500_000):
            disk = nodes.processes[node_id].disk
            nodes.processes[node_id].disk_may_fail = True
            if stream.below(4):
                disk.fail(stream.pick(_REFUSED), after=stream.below(3), times=stream.pick([1, 1, 3]))
            else:
                disk.capacity = disk.used_bytes
        if leader is not None:
            self._write(leader)
            nodes.run(40)
            if stream.below(2):
                nodes.end(leader.node_id)
                self._wait("leader", timeouts=1)

    def _leave(self) -> None:
        """A node stops cleanly, or an operator unregisters a broker that still runs."""
        leader = self._leader()
        if leader is None:
            return
        process = self._stream.pick([leader, *self._nodes.up.values()])
        if self._with_brokers and self._stream.below(2):
            self._nodes.forward(leader, UnregisterBrokerRequest(process.node_id))
        else:
            process.run(partial(process.step, process.node.leave))
        self._nodes.run(_TIMEOUT_MS // 2)

    # without faults

    def _unsettled(self) -> str | None:
        nodes = self._nodes
        self._repair(1_000_000)
        leaders = [one.node for one in nodes.up.values() if one.node.quorum.leader is not None]
        if len(leaders) != 1:
            return f"the cluster has {len(leaders)} active controllers"
        log, brokers = leaders[0].quorum.log, leaders[0].image.brokers
        for node, _ in nodes.running:
            quorum = node.quorum
            if (quorum.leader_id, node.metadata.end_offset) != (leaders[0].node_id, log.end_offset):
                return f"controller {node.node_id} does not catch up"
            known = brokers.get(node.node_id)
            if self._with_brokers and not (known and known.active and known.epoch == node.lifecycle.epoch):
                return f"broker {node.node_id} does not become active"
        if self._in_turn and not self._all_vote():
            return f"controller {self._wiped} does not get its vote back"
        return None if log.voters.latest.complete else "the directories of the voters are not known"

    def _settle(self) -> None:
        deadline_ms = self._nodes.now_ms + _SETTLE_MS
        while (text := self._unsettled()) is not None:
            if self._nodes.now_ms > deadline_ms:
                self._nodes.fail(f"{text}, although all faults have ended", Guarantee.PROGRESS)
            self._nodes.run(50)
        self._nodes.run(20)  # for the last syncs

    def _rest(self) -> None:
        """Without faults, nobody gives up the leader."""
        nodes = self._nodes
        nodes.run(4 * _TIMEOUT_MS)  # the last late messages arrive
        self._settle()
        roles = [node.quorum.role for node, _ in nodes.running]
        nodes.run(2 * _TIMEOUT_MS)
        if roles != [node.quorum.role for node, _ in nodes.running]:
            nodes.fail("a controller changes its role without any fault", Guarantee.LEGAL_ELECTIONS)
