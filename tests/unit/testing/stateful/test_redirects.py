"""A response that has waited must name the right leader of the topic that it describes."""

from types import SimpleNamespace

import pytest

from tautolog.protocol.messages.produce import (
    LeaderIdAndEpoch,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from tautolog.testing.stateful.inside.redirects import Redirects


def respond_late(id_at_the_response):
    """A response names broker 3 as the leader in epoch 0, while the metadata has broker 1."""
    topic = SimpleNamespace(topic_id=b"first")
    state = SimpleNamespace(leader=1, leader_epoch=0)
    image = SimpleNamespace(topics={"orders": topic}, by_id={}, partition=lambda *_: state)
    node = SimpleNamespace(broker=SimpleNamespace(image=image), request=None, fail=lambda text, _: pytest.fail(text))
    asked = SimpleNamespace(body=ProduceRequest(), peer=SimpleNamespace(listener="PLAINTEXT"), notes={})
    rule = Redirects(None)
    rule.received(node, asked)
    topic.topic_id = id_at_the_response
    part = PartitionProduceResponse(0, current_leader=LeaderIdAndEpoch(3, 0))
    rule.answered(node, asked, ProduceResponse([TopicProduceResponse("orders", partition_responses=[part])]))


def test_another_leader_is_right_only_for_an_earlier_topic_with_the_name():
    respond_late(b"second")
    with pytest.raises(pytest.fail.Exception, match="sent to broker 3 as the leader of orders-0"):
        respond_late(b"first")
