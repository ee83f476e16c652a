"""The drill of the voter changes: a played leader gets each kind of request while at most one of its conditions is false.

* A change happens exactly if all conditions hold that keep the quorum safe and able to commit. A refusal changes nothing.
* A disk without a vote asks for one until it has it, one request at a time, unless an operator has removed its node.
* A description counts exactly the voters that follow with the disk that has the vote.
"""

from __future__ import annotations

from functools import partial
from itertools import product
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.quorum import standing, voter_changes
from tautolog.core.quorum.joining import WARN_MS, VoterJoining
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS, Answer, Call, Durable, Failure, FailureKind, Outcome
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import describe_quorum as describing
from tautolog.protocol.messages import vote
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterResponse
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import directory_id, host_of

_TIMING: Final = SimpleNamespace(fetch_timeout_ms=2000, request_timeout_ms=500)
_ALWAYS: Final = ("other cluster", "pending", "no leader", "failed write")
_TO_JOIN: Final = (*_ALWAYS, "no endpoint", "behind", "unknown disk")
_TO_ADD: Final = (*_TO_JOIN, "unreachable", "other node", "deposed", "behind later")
_TO_VACATE: Final = (*_TO_JOIN, "new leader", "old disk runs", "no majority")
_CHANGES: Final = {
    **{("add", place): ("voter", _TO_ADD) for place in ("absent", "vacant", "removed")},
    **{("join", place): ("voter", _TO_JOIN) for place in ("absent", "vacant")},
    ("join", "old disk"): ("vacant", _TO_VACATE),
    ("remove", "voter"): ("removed", _ALWAYS),
    ("remove old", "old disk"): ("removed", _ALWAYS),
    ("remove old", "vacant"): ("removed", _ALWAYS),
}
"""For a request about node 3 and its place: its next place, and what prevents that. Each other request is refused."""
_same = partial(expect, guarantee=Guarantee.LEGAL_ELECTIONS)


def _voter(node_id: int, disk: int = 0) -> Voter:
    return Voter(node_id, directory_id(node_id, disk), [VoterEndpoint(CONTROLLERS, host_of(node_id), 1)])


_OLD, _NEW = _voter(3), _voter(3, 1)
_PLACES: Final = {
    place: Voters([_voter(1), _voter(2), *voters], [_voter(7), *vacant], [8, *removed], [directory_id(9)])
    for place, voters, vacant, removed in (
        ("absent", (), (), ()),
        ("voter", (_NEW,), (), ()),
        ("old disk", (_OLD,), (), ()),
        ("vacant", (), (_OLD,), ()),
        ("removed", (), (), (3,)),
    )
}


def drill_voter_changes(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    runtime = FakeRuntime(stream, {})
    for request, place in product(("add", "join", "remove", "remove old"), _PLACES):
        result, obstacles = _CHANGES.get((request, place), (place, ()))
        for obstacle in ("", *obstacles):
            after = place if obstacle else result
            what = f"the success of the request {request!r} for the place {place!r} with the obstacle {obstacle!r}, and the voters,"
            _same(what, _request(runtime, request, place, obstacle), ([after != place], _PLACES[after].record))
    for place, always in product(_PLACES, (False, True)):
        _join(runtime, place, always=always)
    _describe()


def _request(runtime: FakeRuntime, request: str, place: str, obstacle: str) -> tuple[list[bool], object]:
    def change(voters: Voters) -> None:
        if obstacle == "failed write":
            raise StorageError("the drill refuses this write")
        quorum.voters = voters

    def answer(call: Call) -> Outcome:
        assert isinstance(call.body, vote.VoteRequest)
        asked = call.body.topics[0].partitions[0]
        _same(
            "the pre-vote that checks an address",
            (call.body.voter_id, asked.voter_directory_id, asked.pre_vote),
            (3, disk, True),
        )
        quorum.leader = None if obstacle == "deposed" else leader
        quorum.high_watermark += obstacle == "behind later"
        data = vote.VoteResponsePartitionData(0, ErrorCode.INVALID_VOTER_KEY * (obstacle == "other node"))
        return (
            Failure(FailureKind.REFUSED)
            if obstacle == "unreachable"
            else Answer(2, vote.VoteResponse(0, [vote.VoteResponseTopicData("", [data])]))
        )

    disk, timeout_ms = (_OLD if request == "remove old" else _NEW).voter_directory_id, _TIMING.fetch_timeout_ms
    silent_ms = {1: 0, 2: timeout_ms + (obstacle == "no majority"), 3: timeout_ms + (obstacle != "old disk runs")}
    leader = SimpleNamespace(
        age_ms=timeout_ms - (obstacle == "new leader"),
        has_heard=lambda voter, within_ms: silent_ms[voter.voter_id] <= within_ms,
        disks={} if obstacle == "unknown disk" else {(3, disk): SimpleNamespace(end_offset=9 - (obstacle == "behind"))},
        change_voters=change,
    )
    quorum: Any = SimpleNamespace(
        runtime=runtime, timing=_TIMING, without=(), cluster_id="id", node_id=1, directory_id=directory_id(1)
    )
    quorum.epoch, quorum.high_watermark, quorum.voters = 1, 9, _PLACES[place]
    quorum.leader, runtime.callee = None if obstacle == "no leader" else leader, answer
    quorum.log = SimpleNamespace(voters=SimpleNamespace(latest_offset=8 + (obstacle == "pending")))
    about, endpoints = (
        (quorum, "other" if obstacle == "other cluster" else "id", 3, disk),
        _NEW.endpoints * (obstacle != "no endpoint"),
    )
    results: list[voter_changes.Refused] = []
    if request == "add":
        voter_changes.add_reachable_voter(*about, endpoints, results.append)
    else:
        results.append(
            voter_changes.join(*about, endpoints) if request == "join" else voter_changes.remove_voter(*about)
        )
    runtime.run(5)
    return [not error for error, _ in results], quorum.voters.record


def _join(runtime: FakeRuntime, place: str, *, always: bool) -> None:
    def answer(call: Any) -> Outcome:
        calls.append((call.body.voter_directory_id, call.body.ack_when_committed, call.after))
        refusal = AddRaftVoterResponse(0, ErrorCode.REQUEST_TIMED_OUT, "not yet")
        return Failure(FailureKind.RESET) if len(calls) == 2 else Answer(1, refusal)

    member: Any = SimpleNamespace(runtime=runtime, timing=_TIMING, cluster_id="id", node_id=3, voters=_PLACES[place])
    member.directory_id, member.endpoint, member.is_voter = _NEW.voter_directory_id, _NEW.endpoints[0], place == "voter"
    joining, calls, runtime.callee = VoterJoining(member, always=always), list[object](), answer
    member.address = {1: (host_of(1), 1)}.get
    for leader_id in (2, 1, 1, 1, 1):
        member.election = SimpleNamespace(leader_id=leader_id)
        joining.caught_up()
        joining.caught_up()
        runtime.run(WARN_MS)
    asks = place in {"old disk", "vacant"} or (always and place == "absent")
    expect(
        f"the requests for a vote from the place {place!r}",
        calls,
        [(member.directory_id, False, Durable.METADATA)] * 4 * asks,
        Guarantee.PROGRESS,
    )


def _describe() -> None:
    """A member is its end offset, its last fetch, and when it was last caught up."""
    now, edge = 9000, 9000 - standing.SILENT_MS
    for expected, voter, other_disks, running in (
        ("following", (9, edge, -1), (), (3,)),
        ("following", (8, now, edge), (edge,), (3,)),
        ("behind", (8, now, edge - 1), (), (3,)),
        ("silent", (9, edge - 1, edge - 1), (), (3,)),
        ("silent", (9, 1, 1), (2,), ()),
        ("silent", (-1, -1, -1), (), ()),
        ("new disk", (-1, -1, -1), (), (3,)),
        ("new disk", (9, edge, edge), (now, 1), (3,)),
    ):
        voters = [
            describing.ReplicaState(1, directory_id(1), 9, now, now),
            describing.ReplicaState(3, directory_id(3), *voter),
        ]
        observers = [
            describing.ReplicaState(3, directory_id(3, disk), 9, at, at) for disk, at in enumerate(other_disks, 1)
        ]
        data = describing.DescribeQuorumResponsePartitionData(0, 0, None, 1, 1, 9, voters, observers)
        found = standing.of_answer(
            describing.DescribeQuorumResponse(0, None, [describing.DescribeQuorumResponseTopicData("", [data])]),
            running,
        )
        what = f"the state of the voter {voter} beside disks that fetched at {other_disks}, and the spare voters,"
        expect(
            what,
            (found.voters[3].state, found.spare),
            (expected, 0 if expected == "following" else -1),
            Guarantee.DESCRIPTIONS,
        )
