"""Refuses requests of one connection in the place of the broker, which never sees them.

Responses must keep the order of their requests. So the broker gets a harmless request with the same correlation id, and the refusal
takes the place of its response.
"""

from __future__ import annotations

from typing import Final

from tautolog.client.traffic import Exchange
from tautolog.core.controller.creation import Refusal
from tautolog.core.permissions.refusals import empty_answer, refuse, shape_of
from tautolog.protocol.codec import encode_request, encode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.api_versions import ApiVersionsRequest

REFUSALS: Final = {
    "refuse_produce": (api_keys.PRODUCE, ErrorCode.NOT_ENOUGH_REPLICAS),
    "reject_produce": (api_keys.PRODUCE, ErrorCode.TOPIC_AUTHORIZATION_FAILED),
    "fail_commit": (api_keys.OFFSET_COMMIT, ErrorCode.REBALANCE_IN_PROGRESS),
    "abort_transaction": (api_keys.TXN_OFFSET_COMMIT, ErrorCode.GROUP_AUTHORIZATION_FAILED),
}
"""The request that each error refuses, and its code.

No code blames the record, because a program may skip such a record. The code for a transaction does not say that the member is
fenced, because a program may then rely on a rebalance to move its consumer back.
"""


class Refusals:
    """The refusals that wait for their turn. All frames have their size."""

    def __init__(self) -> None:
        self._responses: dict[int, bytes] = {}

    def replace_request(self, exchange: Exchange, error: ErrorCode) -> bytes:
        """Return the frame that the broker gets. Without acknowledgements, a broker can only close the connection."""
        if exchange.key == api_keys.PRODUCE and not exchange.request.acks:
            raise ConnectionResetError
        response, number = empty_answer(exchange.request), exchange.correlation_id
        shape = shape_of(type(exchange.request).__name__.removesuffix("Request"), exchange.version)
        refuse(response, exchange.request, shape, Refusal(error, "a fault of the test"))
        self._responses[number] = b"".join(encode_response(exchange.key, exchange.version, number, response))
        return b"".join(encode_request(api_keys.API_VERSIONS, 0, number, None, ApiVersionsRequest()))

    def replace_response(self, frame: bytes) -> bytes:
        """Return the frame that the program gets."""
        return self._responses.pop(int.from_bytes(frame[SIZE_BYTES : SIZE_BYTES + 4], "big", signed=True), frame)
