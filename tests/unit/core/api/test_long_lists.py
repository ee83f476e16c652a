"""No list in any request makes a long step or a huge answer, whether its names are repeated, invented, or those of all that exists.

The lists come from the schemas, so a new one is covered, too. The limits and the budget of a step are a hundredth of the real ones.
"""

from contextlib import contextmanager

import pytest

from support.broker.whole_broker import WholeBroker
from support.extremes.lists import HANDLERS, ONLY_OF_NODES, THINGS, FullBroker, entries_in, errors_in, newest_versions
from support.sizes import sweep
from tautolog.core.api import SHARE_STATES, _lists
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import describe_share_group_offsets as sharing
from tautolog.protocol.messages import offset_fetch as fetching
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.primitives import MOST_ELEMENTS
from tautolog.protocol.schema import NEVER

SCALE = 100
MOST_CALLS = 3_000_000 // SCALE
"""What the longest list may add to a step. Three million calls take about a second, and a session of a broker has nine."""
MOST_ANSWER_BYTES = 5_000_000 // SCALE
MOST_CALLS_A_THING = 1000
"""A request for all that exists grows with the cluster. This is the cost of one change of a config."""

REFUSED = {
    "alter_partition_reassignments": ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
    "source_topic_regex": ErrorCode.INVALID_REQUEST,
    "new_isr": ErrorCode.INVALID_REQUEST,
    "elect_leaders": ErrorCode.ELECTION_NOT_NEEDED,
    "vote": ErrorCode.INVALID_VOTER_KEY,
    "begin_quorum_epoch": ErrorCode.FENCED_LEADER_EPOCH,
    "end_quorum_epoch": ErrorCode.FENCED_LEADER_EPOCH,
    "fetch_snapshot": ErrorCode.SNAPSHOT_NOT_FOUND,
    "broker_registration": ErrorCode.UNSUPPORTED_VERSION,
    "add_raft_voter": ErrorCode.INVALID_REQUEST,
}
"""A single broker has no use for these requests and lists. Any other must succeed with one entry, because an early refusal would hide its work."""
WITH_GROUPS = {"offset_fetch", "describe_share_group_offsets"}
ANSWERED_ONCE = {*WITH_GROUPS, *SHARE_STATES, "metadata", "find_coordinator", "leave_group", "delete_groups"}
ANSWERED_ONCE |= {"describe_groups", "consumer_group_describe", "share_group_describe", "streams_group_describe"}
ANSWERED_ONCE |= {"describe_transactions", "describe_producers", "describe_log_dirs"}
"""These APIs give the same answer however often a name comes. Only the groups of `WITH_GROUPS` get an answer for each entry."""

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")


@pytest.fixture(scope="module")
def brokers():
    """Returns a broker that no request has changed."""
    kept = []

    def fresh():
        if not kept or kept[0].state() != kept[1]:
            world = FullBroker()
            kept[:] = world, world.state()
        return kept[0]

    return fresh


def longest_served(cost, numbers, size, api):
    """Yield the costs of the longest list that the decoder takes, and of the longest that the broker serves if that is shorter."""
    counts = MOST_ELEMENTS // SCALE // size, (_lists.MOST_ENTRIES - 10) // size, _lists.MOST_ENTRIES // 20
    for count in counts[api in ONLY_OF_NODES :]:  # a node has no limit, but invents no names
        found = cost(numbers(count))
        yield found
        if found.answer is not None:
            return
    pytest.fail("a short list is refused")


@contextmanager
def scaled(entries_a_thing):
    with pytest.MonkeyPatch.context() as patch:
        for cost in ("slice_cost", "short_request_cost"):
            patch.setattr(NodeLimits, cost, getattr(SHIPPED, cost) // SCALE)
        patch.setattr(_lists, "MOST_ENTRIES", _lists.MOST_ENTRIES // SCALE)
        patch.setattr(_lists, "ENTRIES_A_THING", entries_a_thing)
        yield


class Filling:
    """One list of one API. With `everything`, the lists in its entries are null."""

    def __init__(self, world, api, path, version, *, everything):
        self.world, self.api, self.path, self.version, self.everything = world, api, path, version, everything
        self.names = [field.name for field in path]
        with scaled(0):
            self.one = self.cost([0])
        expected = {REFUSED.get(name) for name in (api, *self.names)}
        self.is_valid = self.one.answer is not None and errors_in(self.one.answer) <= expected

    def request(self, numbers):
        body = self.world.request(self.api, self.version, self.names)
        return self.world.filled(body, self.path, numbers, everything=self.everything)

    def cost(self, numbers):
        return self.world.cost(self.api, self.version, self.request(numbers))

    def problems(self):
        one = self.one
        if not self.is_valid:
            yield f"one entry is refused, so `support.extremes.lists` needs valid values: {one.answer}"
        with scaled(_lists.ENTRIES_A_THING):
            found = self.cost(range(THINGS))
        if found.answer is None or found.calls - one.calls > THINGS * MOST_CALLS_A_THING:
            yield f"all names: {found.calls} calls, {'refused' if found.answer is None else 'served'}"
        merges = self.api in ANSWERED_ONCE and not (self.api in WITH_GROUPS and self.names == ["groups"])
        if merges and self.names[-1] != "state_batches" and self.cost([0]).answer != self.cost([0, 0, 0]).answer:
            yield "repeated names change the answer"
        size = entries_in(self.request([0, 0])) - entries_in(self.request([0]))
        for kind, numbers in (("repeated", lambda n: [0] * n), ("invented", lambda n: range(THINGS, THINGS + n))):
            with scaled(0):
                costs = list(longest_served(self.cost, numbers, size, self.api))
            if (calls := max(found.calls for found in costs)) - one.calls > MOST_CALLS:
                yield f"{kind} names: {calls} calls"
            # Four entries with the same name may get an answer each.
            if costs[-1].answer_bytes - _lists.MOST_REPEATS * one.answer_bytes > MOST_ANSWER_BYTES:
                yield f"{kind} names: an answer of {costs[-1].answer_bytes} bytes"


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("api", [name for name, handler in HANDLERS.items() if newest_versions(handler)])
def test_each_list(api, brokers):
    world, found = brokers(), []
    for path, version in newest_versions(HANDLERS[api]).items():
        for everything in {False, any(inner.array and inner.nullable != NEVER for inner in path[-1].fields)}:
            filling = Filling(world, api, path, version, everything=everything)
            if not filling.is_valid:  # the requests for an earlier list may have used up what this one names
                world = brokers()
                filling = Filling(world, api, path, version, everything=everything)
            found += [f"{'.'.join(filling.names)}: {problem}"[:600] for problem in filling.problems()]
    assert not found, "\n".join(found)


def test_request_with_too_many_entries_closes_its_connection_and_says_why(monkeypatch):
    """The limit grows with the cluster, so that one request can name all partitions."""
    monkeypatch.setattr(_lists, "MOST_ENTRIES", 10)
    world, body = WholeBroker(), DescribeProducersRequest([TopicRequest("t", list(range(10)))])
    assert "has 11 entries in its lists, and the limit in this cluster is 10" in world.ask(body, 0).reason
    world.controller.create_topic("t", 10, {})
    assert [part.error_code for part in world.ask(body, 0).topics[0].partitions] == [0] * 10


def offsets_of_groups(names, topic):
    topics = [fetching.OffsetFetchRequestTopics(topic, partition_indexes=list(range(10)))]
    return fetching.OffsetFetchRequest(
        groups=[fetching.OffsetFetchRequestGroup(one, topics=topics) for one in names]
    ), 9


def offsets_of_share_groups(names, topic):
    topics = [sharing.DescribeShareGroupOffsetsRequestTopic(topic, list(range(10)))]
    groups = [sharing.DescribeShareGroupOffsetsRequestGroup(one, topics) for one in names]
    return sharing.DescribeShareGroupOffsetsRequest(groups), 1


@pytest.mark.parametrize("request_for", [offsets_of_groups, offsets_of_share_groups])
def test_each_group_may_name_all_partitions_that_exist(request_for, monkeypatch):
    monkeypatch.setattr(_lists, "MOST_ENTRIES", 10)
    world, names = WholeBroker(), [f"group-{number}" for number in range(30)]
    world.controller.create_topic("t", 10, {})
    assert [group.group_id for group in world.ask(*request_for(names, "t")).groups] == names
    assert "has 360 entries" in world.ask(*request_for(names, "invented")).reason
    assert "has 360 entries" in world.ask(*request_for(["repeated"] * 30, "t")).reason


def test_configs_of_a_resource_are_described_four_times_for_each_choice_of_keys():
    world = WholeBroker()
    world.controller.create_topic("t", 1, {})
    resources = [DescribeConfigsResource(2, "t", [key]) for key in ("retention.ms", "segment.ms")]
    answer = world.ask(DescribeConfigsRequest(resources * 2000), 4)
    assert [[config.name for config in one.configs] for one in answer.results] == [["retention.ms"], ["segment.ms"]] * 4
