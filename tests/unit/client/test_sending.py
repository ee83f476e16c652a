"""A sender gives up after its timeout."""

from unittest.mock import Mock

import pytest
from kafka.errors import KafkaTimeoutError
from kafka.producer.producer_batch import ProducerBatch

from tautolog.client.errors import Failed
from tautolog.client.sending import FLUSH_SECONDS, CountingSender


def test_timeout_of_a_sender_does_not_begin_again_for_each_batch():
    waited = 0

    def flush(timeout):
        nonlocal waited
        if waited < 50 < waited + timeout:  # the first batch ends after 50 s, and the second one never
            waited = 50
        waited += timeout
        raise KafkaTimeoutError

    with pytest.raises(Failed, match="did not acknowledge all records"):
        CountingSender(Mock(flush=flush), Mock(), "orders").finish()
    assert waited == FLUSH_SECONDS


def test_library_still_fails_on_a_null_header_value():
    """When this test fails, `nulls._Headers` can be a plain list."""
    batch = ProducerBatch(("orders", 0), Mock(append=lambda *_: Mock(size=1)))
    with pytest.raises(TypeError, match="has no len"):
        batch.try_append(0, None, b"", [("name", None)])
