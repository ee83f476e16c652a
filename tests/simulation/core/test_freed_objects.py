"""Deleted topics, groups and connections are freed without the garbage collector, which a broker hardly ever runs in full."""

import gc
from collections import Counter

import pytest

from conformance.batches import NOW
from support.extremes.lab import DAY_MS, Lab
from tautolog.core.log.log import Log
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.transport import SimTransport

pytestmark = pytest.mark.slow

CONVERSATIONS = (
    *("two_members_rebalance", "consumer_group_rebalances", "streams_group_rebalances"),
    *("share_records_acknowledged", "txn_offsets", "fetch_session"),
)


@pytest.fixture(autouse=True)
def _without_collector(monkeypatch):
    end = SimTransport._end

    def forget_protocol(transport, error):  # as real transports do
        end(transport, error)
        transport._protocol = None

    monkeypatch.setattr(SimTransport, "_end", forget_protocol)
    gc.collect()
    gc.freeze()  # the objects of other tests
    gc.disable()
    yield
    gc.enable()
    gc.unfreeze()


def only_freed_by_the_collector():
    """The names of the broker's classes and functions among the unreachable objects."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        kinds = [found if type(found).__name__ == "function" else type(found) for found in gc.garbage]
        return Counter(
            kind.__qualname__ for kind in kinds if str(kind.__module__).startswith(("tautolog.core", "tautolog.net"))
        )
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


@pytest.mark.parametrize("brokers", [1, 3])
def test_logs_of_a_deleted_topic_are_freed(brokers):
    def count_logs():
        return sum(type(found) is Log and found.folder.startswith("run-") for found in gc.get_objects())

    with Lab(0, brokers=brokers) as lab:
        assert lab.ready()
        lab.ask(requests.place_topic("run", [list(range(1, brokers + 1))] * 3, {"flush.messages": "1"}), 7)
        lab.run(1000)
        for index in range(3):
            lab.ask(requests.produce("run", build([(None, b"1")], timestamp=NOW), index), 9)
        lab.run(500)
        assert lab.ask(requests.fetch("run"), 11).responses[0].partitions[0].records
        assert count_logs() == 3 * brokers
        lab.ask(requests.delete_topic("run"), 5)
        lab.world.run_for(6000)
        assert count_logs() == 0


def test_groups_transactions_and_connections_leave_no_reference_cycles():
    with Lab(0) as lab:
        assert lab.ready()
        gc.collect()
        assert all(map(lab.converse, CONVERSATIONS))
        lab.jump(DAY_MS)
        groups = [group.group_id for group in lab.ask(ListGroupsRequest(), 4).groups]
        assert groups
        lab.ask(DeleteGroupsRequest(groups), 2)
        for name in [name for name in lab.brokers[0].node.image.topics if not name.startswith("__")]:
            lab.ask(requests.delete_topic(name), 5)
        lab.jump(40 * DAY_MS)
        assert not lab.ask(ListGroupsRequest(), 4).groups
        assert not only_freed_by_the_collector()
