"""The errors of AlterUserScramCredentials for a user whom one request changes twice."""

import pytest

from support.broker.permissions import GuardedBroker
from support.wire.logins import upsertion
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest


@pytest.mark.parametrize(
    ("mechanism", "error"), [(2, ErrorCode.DUPLICATE_RESOURCE), (0, ErrorCode.UNSUPPORTED_SASL_MECHANISM)]
)
def test_unknown_mechanism_in_the_first_change_goes_before_the_duplicate(mechanism, error):
    first = upsertion("bob")
    first.mechanism = mechanism
    response = GuardedBroker().ask(AlterUserScramCredentialsRequest([], [first, upsertion("bob")]), 0)
    assert [result.error_code for result in response.results] == [error]
