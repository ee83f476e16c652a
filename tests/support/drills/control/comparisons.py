"""The drill of the comparison of nodes: one node asks played others for their clocks, their foundings and their processes.

* Nothing expires after a start before a comparison, after a jump that nobody confirms, or while most other clocks differ.
* Each of these doubts ends in time, and one wrong clock among others holds nothing back. A clock that is behind uses the time of the others.
* Only a timely answer from the same cluster counts. A conflict about the metadata holds expiry back while it is heard.
* Of two processes with one id, only the later one refuses itself.
* A node tells the truth about itself, keeps its founding, and forgets the nodes that have left. It names the problems of the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core import peers
from tautolog.core.identity import NodeIdentity
from tautolog.core.metadata import founding
from tautolog.core.metadata.records import Endpoint, RegisterBrokerRecord
from tautolog.core.runtime import clock, control
from tautolog.core.runtime.node import CONTROLLERS, FOUNDING_MARK, Answer, Call, Failure, FailureKind, Outcome, Request
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.compare_nodes import CompareNodesRequest, CompareNodesResponse, NodeProblem
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import callee_of, host_of

_ROUND_MS: Final = 2000
_SETTLE_MS: Final = 14_000
_FAR_MS: Final = 3_600_000
_described = partial(expect, guarantee=Guarantee.DESCRIPTIONS)


class _Node(FakeRuntime):
    """Node 1. `others` has, for each node that answers, how its answer differs from that of a healthy node."""

    def __init__(
        self, stream: Stream, ids: Sequence[int], others: dict[int, dict[str, Any]], wrong_ms: int = 0
    ) -> None:
        settings = {clock.SETTLE: _SETTLE_MS, clock.MAX_DIFFERENCE: 60_000, "broker.heartbeat.interval.ms": _ROUND_MS}
        super().__init__(stream, settings)
        self.others, self.callee, self.right_ms, self.founding_id = others, self._play, self.offset_ms, "own"
        self.offset_ms += wrong_ms
        self.stand_still(stream.pick([1, 10 * _SETTLE_MS]))
        committed = SimpleNamespace(elsewhere={}, position=(1, 2), declined=False)
        self.quorum: Any = SimpleNamespace(
            runtime=self, node_id=1, cluster_id="id", conflict="", leader=None, committed=committed
        )
        self.quorum.others, self.quorum.address = lambda: ids, lambda node_id: (host_of(node_id), 1)
        self.quorum.voters = SimpleNamespace(endpoint=lambda _: None)
        played: Any = SimpleNamespace(quorum=self.quorum, runtime=self, epoch=-1, incarnation_id=bytes(16))
        self.played, self.sent = played, CompareNodesRequest()
        self.identity = NodeIdentity(played)
        self.peers = peers.Peers(played.quorum, self.metadata, self.config, self.identity, played, (host_of(1), 1))
        self.peers.start()

    def _play(self, call: Call) -> Outcome:
        assert isinstance(call.body, CompareNodesRequest)
        self.sent = call.body
        if (node_id := callee_of(call)) not in self.others:
            return Failure(FailureKind.REFUSED)
        fields = {"cluster_id": "id", "founding_id": "own", "clock_is_steady": True, "wall_ms": 0} | self.others[
            node_id
        ]
        fields = {"node_id": node_id, "process_id": bytes([node_id]) * 16} | fields
        answer = CompareNodesResponse(**fields)  # type: ignore[arg-type]  # each has its type
        answer.wall_ms += self.now_ms + self.right_ms
        return Answer(0, answer)

    def kinds(self) -> list[str]:
        """The kinds of its problems."""
        return [one.kind for one in self.problems.now()]

    def holds(self, duration_ms: int, when: str, *, problem: str = "") -> None:
        """Nothing may expire in this time."""
        self.stand_still(0)
        found = self.run(duration_ms, lambda: self.clock.may_expire or self.clock.expiry_ms > 0)
        expect(f"whether records expire {when}", found, expected=False, guarantee=Guarantee.NO_EARLY_EXPIRY)
        if problem:
            expect(f"the problems {when}", {one.kind for one in self.problems.now()}, {problem}, Guarantee.DESCRIPTIONS)

    def resumes(self, within_ms: int, when: str) -> None:
        """Expiry begins in this time, and goes on."""
        began = self.run(within_ms, lambda: self.clock.may_expire)
        stopped = self.run(2 * _ROUND_MS, lambda: not self.clock.may_expire)
        expect(f"whether expiry begins and stops {when}", (began, stopped), (True, False), Guarantee.PROGRESS)

    def refusals(self, founding_id: str = "own") -> list[bool]:
        """Whether it refuses a vote and a request for records, and whether it sends no vote and no heartbeat."""
        comparison = Request(
            api_keys.COMPARE_NODES, 0, f"node{FOUNDING_MARK}{founding_id}", CompareNodesRequest(), None
        )
        _described(
            "whether a node lets another one ask why it refuses", self.identity.admits(comparison), expected=True
        )
        asked = [
            Request(key, 0, f"node{FOUNDING_MARK}{founding_id}", CompareNodesRequest(), None)
            for key in (api_keys.VOTE, api_keys.PRODUCE)
        ]
        return [not self.identity.admits(one) for one in asked] + [
            bool(self.forbids(one)) for one in (control.VOTES, control.HEARTBEATS)
        ]


def drill_comparisons(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _starts(stream)
    _jumps(stream)
    _identities(stream)
    _corrections(stream)
    _neighbours(stream)
    _foundings(stream)


def _starts(stream: Stream) -> None:
    _Node(stream, [], {}).resumes(0, "on a node without others")
    others: list[dict[int, dict[str, Any]]] = [{}, {2: {}}, {2: {"cluster_id": "other"}}, {2: {"founding_id": "other"}}]
    node = _Node(stream, [2], stream.pick(others))
    node.answer_ms = peers.TIMEOUT_MS + 1 if node.others == {2: {}} else 1
    node.holds(_SETTLE_MS - 1, "before the first comparison")
    node.resumes(_ROUND_MS, "without any comparison")
    node = _Node(stream, [2, 3], {})
    node.holds(stream.below(3000), "before the first comparison")
    node.others = {2: {}}
    node.resumes(2 * peers.SOON_MS, "after the first comparison")
    node.others[3] = {"wall_ms": stream.pick([_FAR_MS, -_FAR_MS])}
    node.resumes(0, "beside one wrong clock")
    for wrong_ms in (_FAR_MS, -_FAR_MS):
        node = _Node(stream, [2, 3], {2: {}, 3: {}} if stream.below(2) else {2: {}}, wrong_ms)
        node.holds(_SETTLE_MS + 2 * _ROUND_MS, "with a wrong clock", problem="clock-differs")
        expect(
            "the error of the time in use",
            node.now.wall_ms - node.now_ms - node.right_ms,
            max(wrong_ms, 0),
            Guarantee.NO_EARLY_EXPIRY,
        )
        node.others = {}
        node.holds(_SETTLE_MS + 2 * _ROUND_MS, "with a wrong clock, when the others are silent")
        node.others, node.offset_ms = {2: {}}, node.right_ms
        node.resumes(2 * _ROUND_MS, "after the clock is set right")
    node = _Node(stream, [2, 3, 4], {2: {}, 3: {"wall_ms": -_FAR_MS}, 4: {"wall_ms": -_FAR_MS}})
    node.run(10)
    node.holds(_ROUND_MS, "when most clocks differ")
    node.others = {2: {}}
    node.resumes(_SETTLE_MS + 3 * _ROUND_MS, "after the nodes with wrong clocks have stopped")


def _jumps(stream: Stream) -> None:
    for ids in ([], [2, 3]):
        node = _Node(stream, ids, {2: {}, 3: {}})
        node.resumes(10, "with a right clock")
        for duration_ms in (_SETTLE_MS // 2, _SETTLE_MS - 1):
            node.offset_ms += _FAR_MS
            node.others = {2: {"wall_ms": node.offset_ms - node.right_ms, "clock_is_steady": False}, 3: {}}
            node.holds(duration_ms, "after a jump that no steady clock confirms", problem="clock-unconfirmed")
        node.resumes(3 * _ROUND_MS, "after a jump has lasted")


def _identities(stream: Stream) -> None:
    def same(when: str, found: list[bool], *expected: int) -> None:
        expect(f"the refusals of a node {when}", found, list(map(bool, expected)), Guarantee.METADATA_SURVIVES)

    node = _Node(stream, [2], {2: {"committed_epoch": 3, "committed_offset": 7}})
    node.resumes(10, "with a right clock")
    expect(
        "the commits of the others", [*node.quorum.committed.elsewhere.values()], [(3, 7)], Guarantee.METADATA_SURVIVES
    )
    same("for its own founding and for a new node", node.refusals() + node.refusals(""), *[0] * 8)
    same("for another founding", node.refusals("other"), 1, 1, 0, 0)
    node.peers.answer(CompareNodesRequest(2, "own", bytes(16), host_of(2), 1, metadata_conflict="it lacks metadata"))
    node.holds(2 * _ROUND_MS, "while a node has newer metadata", problem="metadata-conflict")
    node.resumes(3 * _ROUND_MS, "after a conflict has ended")
    node.quorum.conflict, node.others = "it lacks metadata", {}
    same("whose controller lacks metadata", node.refusals(), 0, 1, 0, 1)
    node.run(_ROUND_MS + 10)
    node.holds(_ROUND_MS, "on a node whose controller lacks metadata", problem="metadata-conflict")
    _described("the conflict that a node tells", node.sent.metadata_conflict, node.quorum.conflict)
    expect("the commits of silent nodes", node.quorum.committed.elsewhere, {}, Guarantee.PROGRESS)
    for fields, is_second in (
        ({"running_ms": _FAR_MS}, 1),
        ({"running_ms": 0, "is_registered": True}, 1),
        ({"running_ms": 0}, 0),
        ({"running_ms": _FAR_MS, "process_id": bytes(16)}, 0),
        ({"running_ms": _FAR_MS, "cluster_id": "other"}, 0),
        ({"running_ms": _FAR_MS, "is_second": True}, 0),
    ):
        node = _Node(stream, [2], {1: fields, 2: {}})
        node.run(10)
        same(f"beside a process with its id and {fields}", node.refusals(), *[is_second] * 4)
        told = node.sent.is_second, node.peers.answer(CompareNodesRequest(2, "own")).is_second, len(node.kinds())
        _described("whether a process tells that it is the second one", told, (is_second,) * 3)
    for epoch, says_second, is_second in ((5, False, 0), (-1, True, 0), (-1, False, 1)):
        node = _Node(stream, [2], {2: {}, 7: {"node_id": 1, "running_ms": _FAR_MS}})
        node.played.epoch = epoch
        node.peers.answer(CompareNodesRequest(1, "own", bytes([7]) * 16, host_of(7), 1, is_second=says_second))
        node.run(10)
        same(f"with the broker epoch {epoch} that is asked by an older process", node.refusals(), *[is_second] * 4)
        _described("the problems of that node", node.kinds(), ["duplicate-node-id"] * (epoch < 0))


def _corrections(stream: Stream) -> None:
    ids = [2, 3]
    node = _Node(stream, ids, {2: {}, 3: {}}, -_FAR_MS)
    node.run(10)
    node.offset_ms -= _FAR_MS
    node.stand_still(0)
    told = node.peers.answer(CompareNodesRequest(2, "own"))
    _described(
        "the commits and the founding that a node tells",
        (told.committed_epoch, told.committed_offset, told.founding_id),
        (1, 2, "own"),
    )
    found = told.wall_ms, told.clock_is_steady, told.running_ms, told.is_registered, [one.kind for one in told.problems]
    _described(
        "what a node with a wrong clock tells",
        found,
        (node.now_ms + node.offset_ms, False, 10, False, ["clock-differs"]),
    )
    node.offset_ms += _FAR_MS
    node.stand_still(0)
    for node_id in ids:
        node.clock.compare(node_id, node.now_ms + node.offset_ms, steady=True)
    expect(
        "whether records expire in a step with the wrong time of others",
        node.clock.may_expire,
        expected=False,
        guarantee=Guarantee.NO_EARLY_EXPIRY,
    )
    node.run(_ROUND_MS)
    ids.clear()
    node.resumes(2 * _ROUND_MS, "after the other nodes have left")
    expect("the commits of nodes that have left", node.quorum.committed.elsewhere, {}, Guarantee.PROGRESS)
    ahead = {"wall_ms": _FAR_MS}
    for others in ({2: {}, 3: ahead}, dict.fromkeys((2, 3), ahead | {"clock_is_steady": False})):
        node = _Node(stream, [2, 3], others)
        node.run(10)
        expect(
            f"the time in use beside {others}", node.now.wall_ms, node.now_ms + node.right_ms, Guarantee.NO_EARLY_EXPIRY
        )
    node = _Node(stream, [], {})
    for _ in range(2):  # the time of a jump that was taken back does not count for the next one
        node.offset_ms += _FAR_MS
        node.holds(_SETTLE_MS - 1, "after a jump that comes again")
        node.offset_ms -= _FAR_MS
        node.resumes(_ROUND_MS, "after a jump is taken back")
    for _ in range(3):
        node.offset_ms += 40_000
        node.resumes(0, "with a clock that drifts")


def _neighbours(stream: Stream) -> None:
    """Of many brokers, only the last one runs."""
    node, last = _Node(stream, [], {}), peers.MOST_BROKERS + 2
    for one in range(2, last + 1):
        node.metadata.image.apply(
            RegisterBrokerRecord(
                one, bytes(16), 1, [Endpoint(CONTROLLERS, host_of(one), 1)], [], None, fenced=one < last
            )
        )
    node.played.epoch, node.others = 5, {last: {"problems": [NodeProblem("clock-differs")], "is_registered": True}}
    node.peers.look()
    node.run(10)
    _described("the problems that a broker passes on", node.kinds(), ["clock-differs"])
    node.others = {last: {"founding_id": "other"}}
    node.run(_ROUND_MS)
    _described("the problems beside another founding", node.kinds(), ["other-founding"])
    node.metadata.image.apply(RegisterBrokerRecord(1, bytes(16), 1, [Endpoint(CONTROLLERS, host_of(20), 1)], [], None))
    node.others = {20: {"node_id": 1, "is_registered": True, "running_ms": _FAR_MS}}
    node.run((peers.SILENT_ROUNDS + 1) * _ROUND_MS)
    _described("the problems when the metadata names another process with this id", node.kinds(), ["duplicate-node-id"])


def _foundings(stream: Stream) -> None:
    same, node = partial(expect, guarantee=Guarantee.METADATA_SURVIVES), _Node(stream, [], {})
    image = node.played.image = node.metadata.image
    assert isinstance(node.storage, SimDisk)
    node.identity.start()
    image.features["metadata.version"] = 1
    node.identity.applied(image)
    image.apply(founding.record(image, "own", stream))
    node.storage.capacity = 0
    node.identity.applied(image)
    node.storage.capacity = None
    image.apply(founding.record(image, "other", stream))
    node.identity.applied(image)
    node.identity.start()
    same("the founding after an upgrade, a failed write and a restart", node.founding_id, "own")
    node.founding_id = ""
    for node.quorum.leader in (None, True):
        same(
            "whether a node refuses others by an uncommitted founding",
            node.identity.is_foreign("own"),
            bool(node.quorum.leader),
        )
