"""Adds and removes voters while the cluster runs (KIP-853). Only the leader of the quorum does this.

It changes one voter at a time. Each change must be committed before the next one, and the leader must first commit
a record of its own epoch. Otherwise two sets of voters could elect two leaders (see the model `quorum-voters`). A
new voter must already follow the log, so that commits continue.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from tautolog.core.errors import ErrorCode
from tautolog.core.node import CONTROLLERS
from tautolog.core.protections import Protection
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voters import Voters

Refused: TypeAlias = tuple[ErrorCode, str | None]
DONE: Refused = (ErrorCode.NONE, None)


def add_voter(
    quorum: Quorum, cluster_id: str | None, node_id: int, directory_id: bytes, endpoints: Sequence[VoterEndpoint]
) -> Refused:
    """Make a voter of a member that follows the log. Other members connect to its endpoint `CONTROLLER`."""
    if cluster_id not in {None, quorum.cluster_id}:
        return _other_cluster(quorum, cluster_id)
    reached = [endpoint for endpoint in endpoints if endpoint.name == CONTROLLERS]
    if not reached:
        return ErrorCode.INVALID_REQUEST, f"The request has no endpoint with the listener name {CONTROLLERS}."
    if node_id < 0 or len(reached) > 1 or not reached[0].host or not reached[0].port:
        return ErrorCode.INVALID_REQUEST, f"A voter needs an id, and one endpoint {CONTROLLERS} with a host and a port."
    if node_id in quorum.voters:
        return (
            ErrorCode.DUPLICATE_VOTER,
            f"The voter id for {node_id} is already part of the set of voters {quorum.voters.ids}.",
        )
    leader = quorum.leader
    known = None if leader is None else leader.progress.get(node_id)
    if known is None or known.directory_id != directory_id or known.end_offset < quorum.high_watermark:
        return ErrorCode.REQUEST_TIMED_OUT, f"Node {node_id} does not follow the metadata log closely enough to vote."
    return _change(quorum, quorum.voters.plus(Voter(node_id, directory_id, reached)))


def remove_voter(quorum: Quorum, cluster_id: str | None, node_id: int, directory_id: bytes) -> Refused:
    """Remove a voter. A leader that removes itself resigns when the change is committed."""
    if cluster_id not in {None, quorum.cluster_id}:
        return _other_cluster(quorum, cluster_id)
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
    leader.change_voters(voters)
    return DONE
