"""While a leader confirms that it leads, the response for a gap waits. That must harm no producer."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.runtime.node import FirstReplies, Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_keys import PRODUCE
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import CLIENT, ReplyTo

GAP = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


class Cluster(ClusterWorld):
    """`t-0` has the batch with sequence number 0. Its leader and its `follower` are not the controller."""

    def __init__(self, **settings):
        super().__init__(1, **settings)
        self.first_replies = []
        self.start()
        self.controller_id = self.controller().node_id
        self.leader_id, self.follower = sorted({1, 2, 3} - {self.controller_id})
        replicas = self.leader_id, self.follower, self.controller_id
        self.ask(self.controller_id, requests.place_topic("t", [replicas], timeout_ms=5000), 7)
        self.run(100)
        assert self.errors(self.write(self.batch(0))) == [0]

    def effect_left(self, process, effect):
        super().effect_left(process, effect)
        if type(effect) is FirstReplies:
            self.first_replies.append(effect.count)

    def batch(self, sequence=None):
        producer = {} if sequence is None else {"producer_id": 1, "producer_epoch": 0, "base_sequence": sequence}
        return build([(None, b"v")], timestamp=self.instant().wall_ms, **producer)

    def write(self, *batches, timeout_ms=60_000):
        """Send a request for each batch, all in one bundle. The returned list gets the response."""
        topic = TopicProduceData("t", partition_data=[PartitionProduceData(0, batch) for batch in batches])
        responses = []
        bundle = [1] * len(batches) if batches[1:] else ()
        body = ProduceRequest(None, -1, timeout_ms, [topic])
        request = Request(PRODUCE, 9, "test", body, ReplyTo(responses.append), bundle)
        process = self.processes[self.leader_id]
        process.run(lambda: process.step(process.node.receive, CLIENT, request))
        return responses

    def errors(self, responses):
        assert self.run(60_000, lambda: responses)
        return [part.error_code for part in responses[0].responses[0].partition_responses]


@pytest.mark.slow
def test_gap_is_not_reported_for_a_batch_that_was_stored_during_the_confirmation():
    """The producer would send it again in a new epoch."""
    cluster = Cluster()
    cluster.delays_ms[cluster.leader_id, cluster.follower] = 200
    retry = cluster.write(cluster.batch(2))
    first_attempts = cluster.write(cluster.batch(1), cluster.batch(2))
    assert cluster.errors(retry) == [ErrorCode.REQUEST_TIMED_OUT]
    assert cluster.errors(first_attempts) == cluster.errors(cluster.write(cluster.batch(1), cluster.batch(2))) == [0, 0]
    assert cluster.processes[cluster.leader_id].broker.replicas.get("t", 0).log_end_offset == 3


@pytest.mark.parametrize("delay_ms", [20, 70, 140])
def test_write_behind_a_gap_takes_no_longer_than_another_write(delay_ms):
    def duration_ms(sequence):
        cluster = Cluster()
        cluster.delays_ms[cluster.leader_id, cluster.follower] = delay_ms
        began_ms = cluster.now_ms
        errors = cluster.errors(cluster.write(cluster.batch(sequence), cluster.batch()))
        assert errors == [0 if sequence == 1 else GAP, 0]
        return cluster.now_ms - began_ms

    assert duration_ms(7) <= duration_ms(1) + 2


def test_refused_request_before_a_gap_does_not_wait_for_the_confirmation():
    cluster = Cluster()
    cluster.delays_ms[cluster.leader_id, cluster.follower] = 200
    responses = cluster.write(b"", cluster.batch(0), cluster.batch(7))
    cluster.run(50)
    assert cluster.first_replies == [2]
    assert cluster.errors(responses) == [ErrorCode.INVALID_RECORD, 0, GAP]


def test_refused_batch_is_not_called_appended_if_the_isr_shrinks():
    cluster = Cluster(min_insync_replicas=3)
    cluster.separate(cluster.follower)
    assert cluster.errors(cluster.write(cluster.batch(7))) in ([GAP], [ErrorCode.NOT_LEADER_OR_FOLLOWER])


@pytest.mark.parametrize("writes", [0, 1])
def test_wait_for_a_silent_follower_ends_with_the_timeout(writes):
    cluster = Cluster()
    cluster.separate(cluster.follower)
    responses = cluster.write(cluster.batch(7), *[cluster.batch()] * writes, timeout_ms=300)
    assert set(cluster.errors(responses)) == {ErrorCode.REQUEST_TIMED_OUT}
    cluster.run(10_000)
    assert len(responses) == 1


@pytest.mark.parametrize("writes", [0, 1])
def test_wait_ends_when_the_topic_is_deleted(writes):
    cluster = Cluster()
    cluster.separate(cluster.follower)
    responses = cluster.write(cluster.batch(7), *[cluster.batch()] * writes)
    cluster.ask(cluster.controller_id, DeleteTopicsRequest(topic_names=["t"], timeout_ms=1000), 5)
    assert cluster.run(500, lambda: responses)
    assert set(cluster.errors(responses)) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}


def test_gap_in_an_idle_partition_is_reported_at_once():
    cluster = Cluster()
    cluster.run(20_000)
    assert cluster.errors(cluster.write(cluster.batch(7), timeout_ms=100)) == [GAP]
