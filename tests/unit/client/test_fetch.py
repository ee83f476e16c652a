"""A fetch step tells its caller about each wanted partition exactly once."""

import pytest

from tautolog.client.fetch import FetchPosition, FetchStep
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData

ID = b"i" * 16


def step(topic_id=ID):
    wanted = {name: FetchPosition("orders", index, 5, 100, topic_id) for index, name in enumerate("ab")}
    return FetchStep(wanted, committed=True, most_bytes=1000)


def test_topic_without_an_id_is_fetched_by_its_name():
    assert (step().api.highest, step(ZERO_UUID).api.highest) == (15, 12)


@pytest.mark.parametrize(("version", "topic"), [(12, {"topic": "orders"}), (13, {"topic_id": ID})])
def test_missing_foreign_and_repeated_parts(version, topic):
    wanted = PartitionData(1, high_watermark=9)
    answer = FetchResponse(
        responses=[FetchableTopicResponse(**topic, partitions=[PartitionData(7), wanted, PartitionData(1)])]
    )
    assert list(step().results(answer, version)) == [("b", wanted), ("a", None)]


def test_error_of_the_answer_is_one_of_each_partition():
    code = ErrorCode.INCONSISTENT_TOPIC_ID
    answer = FetchResponse(error_code=code, responses=[FetchableTopicResponse("orders", partitions=[PartitionData(0)])])
    assert [(key, data.error_code) for key, data in step().results(answer)] == [("a", code), ("b", code)]
