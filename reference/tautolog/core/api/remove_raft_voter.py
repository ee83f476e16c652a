"""RemoveRaftVoter, version 0 (KIP-853): remove a voter from the metadata quorum."""

from __future__ import annotations

from tautolog.core.quorum.voter_changes import remove_voter
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest, RemoveRaftVoterResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Remove the voter, and answer when the change is committed."""
    body = request.body
    assert isinstance(body, RemoveRaftVoterRequest)
    outcome = remove_voter(broker.quorum, body.cluster_id, body.voter_id, body.voter_directory_id)
    broker.controller.answer(request.token, RemoveRaftVoterResponse(0, *outcome))
