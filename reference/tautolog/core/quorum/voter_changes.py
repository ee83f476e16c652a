"""Adds and removes voters while the cluster runs (KIP-853). Only the leader of the quorum does this.

It changes one voter at a time. Each change must be committed before the next one, and the leader must first commit
a record of its own epoch. Otherwise two sets of voters could elect two leaders (see the model `quorum-voters`). A
new voter must already follow the log, so that commits continue.

A new disk gets the vote of an old one in two such changes: the old disk leaves, then the new one joins. One change would not be safe: of
A, B and C, the majorities A with the old C and B with the new C have no common voter. The first record says that the place is vacant, so any
later leader finishes the work, and does not mistake it for a removal by an operator.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, TypeAlias, cast

from tautolog.core.quorum.election import VOTE
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.member import TOPIC
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS, Answer, Durable, Outcome
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.vote import VoteRequest, VoteRequestPartitionData, VoteRequestTopicData, VoteResponse

RELOAD_AFTER_EXCEPTION = Part.QUORUM

Refused: TypeAlias = tuple[ErrorCode, str | None]
DONE: Refused = (ErrorCode.NONE, None)
CHANNEL: Final = "quorum-new-voter"


def add_voter(
    quorum: Quorum, cluster_id: str | None, node_id: int, directory_id: bytes, endpoints: Sequence[VoterEndpoint]
) -> Refused:
    """Make a voter of a member that follows the log. Other members connect to its endpoint `CONTROLLER`."""
    reached = [endpoint for endpoint in endpoints if endpoint.name == CONTROLLERS]
    if refused := _invalid(quorum, cluster_id, node_id, reached):
        return refused
    if node_id in quorum.voters:
        return (
            ErrorCode.DUPLICATE_VOTER,
            f"The voter id for {node_id} is already part of the set of voters {quorum.voters.ids}.",
        )
    voters = quorum.voters.plus(Voter(node_id, directory_id, reached))
    return _behind(quorum, node_id, directory_id) or _change(quorum, voters)


def add_reachable_voter(
    quorum: Quorum,
    cluster_id: str | None,
    node_id: int,
    directory_id: bytes,
    endpoints: Sequence[VoterEndpoint],
    then: Callable[[Refused], None],
) -> None:
    """`add_voter`, if this node with this disk answers at the endpoint. `then` gets the outcome, now or in a later step.

    A voter with a mistyped address fetches and counts for commits, so nobody notices the mistake. But no candidate reaches it, and
    no voter could follow it. So the loss of one other voter may end the quorum.
    """
    reached = [endpoint for endpoint in endpoints if endpoint.name == CONTROLLERS]
    if (
        _invalid(quorum, cluster_id, node_id, reached)
        or node_id in quorum.voters
        or _behind(quorum, node_id, directory_id)
    ):
        then(add_voter(quorum, cluster_id, node_id, directory_id, endpoints))  # it names the reason
        return
    host, port = reached[0].host, reached[0].port

    def answered(outcome: Outcome) -> None:
        if quorum.leader is None:
            then((ErrorCode.NOT_CONTROLLER, None))
        elif _is_addressee(outcome):
            then(add_voter(quorum, cluster_id, node_id, directory_id, endpoints))
        else:
            then((ErrorCode.REQUEST_TIMED_OUT, f"Node {node_id} does not answer as a controller at {host}:{port}."))

    # A pre-vote for a log that is shorter than any other changes nothing, and a node refuses it if it names another node or disk.
    data = VoteRequestPartitionData(
        0, quorum.epoch, quorum.node_id, quorum.directory_id, directory_id, -1, -1, pre_vote=True
    )
    body = VoteRequest(quorum.cluster_id, node_id, [VoteRequestTopicData(TOPIC, [data])])
    timeout_ms = quorum.timing.request_timeout_ms
    quorum.runtime.call((host, port), CHANNEL, *VOTE, body, answered, timeout_ms=timeout_ms, after=Durable.NOTHING)


def _is_addressee(outcome: Outcome) -> bool:
    topics = cast("VoteResponse", outcome.message).topics if isinstance(outcome, Answer) else []
    return any(data.error_code != ErrorCode.INVALID_VOTER_KEY for topic in topics for data in topic.partitions)


def join(
    quorum: Quorum, cluster_id: str | None, node_id: int, directory_id: bytes, endpoints: Sequence[VoterEndpoint]
) -> Refused:
    """Take the next step for a node that asks for a vote itself (`joining.py`). It asks again until it has one."""
    reached = [endpoint for endpoint in endpoints if endpoint.name == CONTROLLERS]
    if refused := _invalid(quorum, cluster_id, node_id, reached):
        return refused
    if node_id in quorum.voters.removed:
        return ErrorCode.INVALID_REQUEST, f"An operator has removed node {node_id} from the voters."
    old = quorum.voters.get(node_id)
    if old is None or quorum.voters.has(node_id, directory_id):
        outcome, text = add_voter(quorum, cluster_id, node_id, directory_id, endpoints), "is added to the voters"
    else:
        outcome, text = (
            _behind(quorum, node_id, directory_id) or _vacate(quorum, old),
            "has a new disk: the old one loses its vote",
        )
    if outcome == DONE:
        quorum.runtime.report("info", f"controller {node_id} {text}")
    return outcome


def _vacate(quorum: Quorum, old: Voter) -> Refused:
    """Take the vote from a disk that was replaced."""
    leader, timeout_ms = quorum.leader, quorum.timing.fetch_timeout_ms
    assert leader is not None
    # A second process with the same id, by a mistake in its configs, must not take the vote from a node that works.
    if leader.age_ms < timeout_ms or leader.has_heard(old, timeout_ms):
        return ErrorCode.DUPLICATE_VOTER, f"Node {old.voter_id} may still run with the disk that has the vote."
    # The new set is valid at once. If it could not commit, not even the return of the old disk would help.
    voters = quorum.voters.vacated(old.voter_id)
    if sum(leader.has_heard(voter, timeout_ms) for voter in voters) < voters.majority:
        return ErrorCode.REQUEST_TIMED_OUT, f"A majority of the other voters {voters.ids} must run."
    return _change(quorum, voters)


def _invalid(quorum: Quorum, cluster_id: str | None, node_id: int, reached: Sequence[VoterEndpoint]) -> Refused | None:
    if cluster_id not in {None, quorum.cluster_id}:
        return _other_cluster(quorum, cluster_id)
    if not reached:
        return ErrorCode.INVALID_REQUEST, f"The request has no endpoint with the listener name {CONTROLLERS}."
    if node_id < 0 or len(reached) > 1 or not reached[0].host or not reached[0].port:
        return ErrorCode.INVALID_REQUEST, f"A voter needs an id, and one endpoint {CONTROLLERS} with a host and a port."
    return None


def _behind(quorum: Quorum, node_id: int, directory_id: bytes) -> Refused | None:
    known = None if quorum.leader is None else quorum.leader.disks.get((node_id, bytes(directory_id)))
    if known is None or known.end_offset < quorum.high_watermark:
        return ErrorCode.REQUEST_TIMED_OUT, f"Node {node_id} does not follow the metadata log closely enough to vote."
    return None


def remove_voter(quorum: Quorum, cluster_id: str | None, node_id: int, directory_id: bytes) -> Refused:
    """Remove a voter. A leader that removes itself resigns when the change is committed."""
    if cluster_id not in {None, quorum.cluster_id}:
        return _other_cluster(quorum, cluster_id)
    if Voters(quorum.voters.vacant.values()).has(node_id, directory_id):
        return _change(quorum, quorum.voters.minus(node_id))  # the node will not get the vote again
    if not quorum.voters.has(node_id, directory_id):
        return (
            ErrorCode.VOTER_NOT_FOUND,
            f"Node {node_id} with that directory is not among the voters {quorum.voters.ids}.",
        )
    if len(quorum.voters) == 1:
        return ErrorCode.INVALID_REQUEST, "The last voter cannot be removed."
    return _change(quorum, quorum.voters.minus(node_id))


def _other_cluster(quorum: Quorum, cluster_id: str | None) -> Refused:
    return (
        ErrorCode.INCONSISTENT_CLUSTER_ID,
        f"The request is for the cluster {cluster_id}, but this is the cluster {quorum.cluster_id}.",
    )


def _change(quorum: Quorum, voters: Voters) -> Refused:
    # Two sets that differ in one voter have a common voter in any two of their majorities. After two changes they may not. The
    # other change may be one of a former leader that this log lacks; after a commit in this epoch, a log with it cannot be elected.
    leader = quorum.leader  # None until it has committed a record of its epoch
    if Protection.QUORUM_CHANGE_AFTER_OWN_COMMIT in quorum.without and isinstance(quorum.role, Leader):
        leader = quorum.role
    if leader is None:
        return ErrorCode.NOT_CONTROLLER, None
    pending = quorum.log.voters.latest_offset >= quorum.high_watermark
    if Protection.QUORUM_ONE_CHANGE_AT_A_TIME in quorum.without:
        pending = False
    if pending:
        return ErrorCode.REQUEST_TIMED_OUT, "Another change of the voters is not committed yet."
    try:
        leader.change_voters(voters)
    except StorageError as error:
        quorum.runtime.report("error", f"the voters are not changed: {error}; check the disk")
        return ErrorCode.KAFKA_STORAGE_ERROR, "The metadata log could not be written."
    return DONE
