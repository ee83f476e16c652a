"""AddRaftVoter, versions 0-1 (KIP-853): a node becomes a voter of the metadata quorum."""

from __future__ import annotations

from tautolog.core.messages.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse
from tautolog.core.node import Peer, Request
from tautolog.core.quorum.records import VoterEndpoint
from tautolog.core.quorum.voter_changes import add_voter, join
from tautolog.core.services import Services


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Add the voter, and answer when the change is committed."""
    body = request.body
    assert isinstance(body, AddRaftVoterRequest)
    endpoints = [VoterEndpoint(end.name, end.host, end.port) for end in body.listeners]
    asks_itself = peer.forwarder is None and not body.ack_when_committed
    change = join if asks_itself else add_voter
    outcome = change(broker.quorum, body.cluster_id, body.voter_id, body.voter_directory_id, endpoints)
    broker.controller.answer(request.token, AddRaftVoterResponse(0, *outcome))
