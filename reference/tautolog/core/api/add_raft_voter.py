"""AddRaftVoter, versions 0-1 (KIP-853): a node becomes a voter of the metadata quorum.

If the node does not answer at the address in the request, the error is REQUEST_TIMED_OUT.
"""

from __future__ import annotations

from tautolog.core.quorum.records import VoterEndpoint
from tautolog.core.quorum.voter_changes import Refused, add_reachable_voter, join
from tautolog.core.runtime.node import Durable, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Add the voter, and answer when the change is committed."""
    body = request.body
    assert isinstance(body, AddRaftVoterRequest)
    endpoints = [VoterEndpoint(end.name, end.host, end.port) for end in body.listeners]
    voter = body.cluster_id, body.voter_id, body.voter_directory_id, endpoints

    def answer(outcome: Refused) -> None:
        if outcome[0] is ErrorCode.NOT_CONTROLLER:
            broker.reply(request.token, AddRaftVoterResponse(0, *outcome), Durable.NOTHING)
        else:
            broker.controller.answer(request.token, AddRaftVoterResponse(0, *outcome))

    if peer.forwarder is None and not body.ack_when_committed:  # a node asks for itself, with its own listener
        answer(join(broker.quorum, *voter))
    else:
        add_reachable_voter(broker.quorum, *voter, answer)
