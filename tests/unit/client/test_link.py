"""Which admin requests are sent again, and to which broker."""

import threading
from types import SimpleNamespace

import pytest

from tautolog.client import hedging
from tautolog.client import link as links
from tautolog.client.admin import groups, topics
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.protocol import LATEST
from tautolog.client.reading.partitions import all_offsets
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys, delete_groups, delete_topics, list_offsets, metadata
from tautolog.protocol.messages.find_coordinator import FindCoordinatorResponse
from tautolog.protocol.messages.offset_fetch import OffsetFetchResponse


class TwoBrokers(Cluster):
    """`chosen` is the controller, the coordinator and the leader. It changes with each of the `answers`, which may be an error."""

    def __init__(self, *answers, configs=()):
        super().__init__("broker:1", dict(configs))
        self.answers, self.asked, self.chosen = list(answers), [], 1

    def first_connection(self, answer_ms):
        return ("broker", 1), self.connection(("broker", 1), answer_ms)

    def connection(self, address, _answer_ms):
        return SimpleNamespace(
            version=lambda api: api.highest,
            ask=lambda key, *_: self._answer(address[1], key),
            close=lambda: None,
            is_stale=lambda: False,
        )

    def _answer(self, node_id, key):
        if key == api_keys.METADATA:
            brokers = [metadata.MetadataResponseBroker(one, "broker", one) for one in (1, 2)]
            partitions = [metadata.MetadataResponsePartition(leader_id=self.chosen)]
            topic = metadata.MetadataResponseTopic(name="orders", partitions=partitions)
            return metadata.MetadataResponse(brokers=brokers, controller_id=self.chosen, topics=[topic])
        if key == api_keys.FIND_COORDINATOR:
            return FindCoordinatorResponse(node_id=self.chosen, host="broker", port=self.chosen)
        self.asked.append(node_id)
        self.chosen = 3 - self.chosen
        if isinstance(answer := self.answers.pop(0), Exception):
            raise answer
        return answer


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """The pauses of the links. Only they move their clock."""
    made = []
    monkeypatch.setattr(links, "time", SimpleNamespace(sleep=made.append, monotonic=lambda: sum(made)))
    return made


def result(outcomes):
    return outcomes.done, outcomes.failures


def topic_deleted(code):
    return delete_topics.DeleteTopicsResponse(responses=[delete_topics.DeletableTopicResult("orders", error_code=code)])


@pytest.mark.slow
def test_change_follows_the_controller():
    cluster = TwoBrokers(topic_deleted(ErrorCode.NOT_CONTROLLER), topic_deleted(0))
    assert (result(topics.delete_topics(Link(cluster, 1000), ["orders"])), cluster.asked) == ((["orders"], []), [1, 2])


class Hanging(TwoBrokers):
    """The broker `hanging` responds only after `released`. `late` has its responses."""

    def __init__(self, *answers):
        super().__init__(*answers)
        self.hanging, self.released, self.late = None, threading.Event(), []

    def _answer(self, node_id, key):
        if node_id == self.hanging:
            self.released.wait(30)
            self.late.append(key)
        return super()._answer(node_id, key)


@pytest.mark.parametrize("hanging", [1, 2], ids=["the connected broker", "the named controller"])
def test_link_does_not_wait_for_a_silent_broker(monkeypatch, hanging):
    monkeypatch.setattr(hedging, "HEDGE_SECONDS", 0.01)
    cluster = Hanging(topic_deleted(0))
    link = Link(cluster, 1000)
    link.metadata([])
    cluster.hanging = cluster.chosen = hanging
    try:
        link.metadata([])
        assert result(topics.delete_topics(link, ["orders"])) == (["orders"], [])
        assert (cluster.asked, cluster.late) == ([3 - hanging], [])
    finally:
        cluster.released.set()


def test_change_that_may_have_happened_is_not_sent_again():
    cluster = TwoBrokers(ConnectionResetError("closed"), topic_deleted(0))
    with pytest.raises(Failed, match=r"outcome is unknown for topic orders: .* not responding: closed"):
        topics.delete_topics(Link(cluster, 1000), ["orders"]).check()
    assert cluster.asked == [1]


def test_request_follows_the_coordinator_until_a_lasting_refusal():
    codes = ErrorCode.NOT_COORDINATOR, ErrorCode.NON_EMPTY_GROUP
    cluster = TwoBrokers(
        *(delete_groups.DeleteGroupsResponse(0, [delete_groups.DeletableGroupResult("g", one)]) for one in codes)
    )
    assert result(groups.delete(Link(cluster, 1000), ["g"])) == ([], ["group g still has members on broker:1"])
    assert cluster.asked == [1, 2]


def groups_deleted(**codes):
    return delete_groups.DeleteGroupsResponse(0, [delete_groups.DeletableGroupResult(*one) for one in codes.items()])


def test_retries_follow_the_client_configs(pauses):
    answers = [topic_deleted(ErrorCode.NOT_CONTROLLER)] * 5
    cluster = TwoBrokers(
        *answers, topic_deleted(0), configs={"retry.backoff.ms": "4000", "request.timeout.ms": "30000"}
    )
    assert (result(topics.delete_topics(Link(cluster, 1000), ["orders"])), pauses) == ((["orders"], []), [4] * 5)


def test_groups_of_one_coordinator_share_a_request_and_only_refused_ones_are_repeated():
    cluster = TwoBrokers(
        groups_deleted(a=0, b=ErrorCode.NOT_COORDINATOR, c=ErrorCode.NON_EMPTY_GROUP), groups_deleted(b=0)
    )
    assert result(groups.delete(Link(cluster, 1000), "abc")) == (["a", "b"], ["group c still has members on broker:1"])


def test_coordinator_that_is_down_costs_one_wait_for_all_its_groups(pauses):
    cluster = TwoBrokers(*[TimeoutError("timed out")] * 5000)
    deleted, refusals = result(groups.delete(Link(cluster, 1000), [f"g{number}" for number in range(20)]))
    assert (deleted, len(refusals), round(sum(pauses))) == ([], 20, 10)


def test_error_instead_of_committed_offsets_is_not_read_as_no_offset():
    codes = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.GROUP_AUTHORIZATION_FAILED
    cluster = TwoBrokers(*(OffsetFetchResponse(error_code=one) for one in codes))
    with pytest.raises(Failed, match="GROUP_AUTHORIZATION_FAILED"):
        groups.committed_offsets(Link(cluster, 1000), "g", [("orders", 0)])


def test_offsets_follow_the_leader():
    parts = (
        list_offsets.ListOffsetsPartitionResponse(0, code, offset=offset)
        for code, offset in ((ErrorCode.NOT_LEADER_OR_FOLLOWER, -1), (0, 7))
    )
    cluster = TwoBrokers(
        *(
            list_offsets.ListOffsetsResponse(0, [list_offsets.ListOffsetsTopicResponse("orders", [one])])
            for one in parts
        )
    )
    assert (all_offsets(Link(cluster, 1000), [("orders", 0)], LATEST), cluster.asked) == ({("orders", 0): 7}, [1, 2])
