"""A node that is not the controller says so in each version of a forwarded request."""

from types import SimpleNamespace

from tautolog.core.controller.controller import not_controller
from tautolog.core.runtime.node import CONTROLLERS, Call, Peer, Request
from tautolog.net.server.envelopes import opened, unwrap, wrap
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import ELECT_LEADERS, ENVELOPE
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, ElectLeadersResponse


def test_version_without_an_error_code_gets_the_error_in_the_envelope():
    call = Call(
        1, ("host", 1), "forwarded", ELECT_LEADERS, (0, 0), ElectLeadersRequest(0, None), 1, client=Peer(1, "/a")
    )
    sent = []
    envelope = Request(ENVELOPE, 0, None, wrap(call, 0), SimpleNamespace(answer=sent.append))
    _, request = opened(Peer(2, "/b", CONTROLLERS), envelope)
    request.token.answer(not_controller(ElectLeadersResponse))
    assert unwrap(ELECT_LEADERS, 0, sent[0]) is ErrorCode.NOT_CONTROLLER
