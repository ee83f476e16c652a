"""A session chooses versions, and accepts only the answer to its last request."""

import pytest

from tautolog.client.protocol import LIST_OFFSETS, Session
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse


@pytest.mark.parametrize(
    ("lowest", "highest", "chosen"), [(0, 99, 7), (0, 3, 3), (7, 9, 7), (0, 2, 2), (0, 1, None), (8, 9, None)]
)
def test_highest_common_version_is_chosen(lowest, highest, chosen):
    session = Session("test")
    assert session.version(LIST_OFFSETS) is None
    session.learn(ApiVersionsResponse(api_keys=[ApiVersion(LIST_OFFSETS.key, lowest, highest)]))
    assert session.version(LIST_OFFSETS) == chosen


def test_answer_to_an_earlier_request_is_refused():
    session = Session("test")
    answer = session.request(*Session.first_request())[8:12] + bytes(6)
    assert session.answer(answer).error_code == 0
    session.request(*Session.first_request())
    with pytest.raises(ProtocolError, match="request 1 has correlation id 0"):
        session.answer(answer)


def test_only_the_first_answer_must_be_small():
    session, large = Session("test"), (1 << 29).to_bytes(4)
    with pytest.raises(ProtocolError):
        session.answer_size(large)
    session.answer(session.request(*Session.first_request())[8:12] + bytes(6))
    assert session.answer_size(large) == 1 << 29
