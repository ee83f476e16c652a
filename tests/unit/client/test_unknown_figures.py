"""A state or a lag that a client cannot know is unknown, and not the last or the best value."""

import pytest

from tautolog.cli.operating import cluster, top
from tautolog.cli.printing import console
from tautolog.client.reading.groups import Group, lacks_coordinator
from tautolog.client.reading.partitions import NOBODY, PartitionState, View
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.metadata import MetadataResponseBroker

ORDERS = ("orders", 0)


def view_of(controller, running, leader, in_sync):
    brokers = {node: MetadataResponseBroker(node, "host", node) if node in running else None for node in (1, 2)}
    return View("id", controller, brokers, [PartitionState(*ORDERS, leader, [1, 2], in_sync, {2: None})])


def rendered(drawing):
    terminal = console()
    terminal.width = 200
    with terminal.capture() as captured:
        terminal.print(drawing)
    return captured.get()


@pytest.mark.parametrize(
    ("controller", "running", "leader", "in_sync", "expected"),
    [
        (1, [1, 2], 1, [1, 2], "in sync"),
        (1, [1], 1, [1], "under-replicated"),
        (1, [1], NOBODY, [2], "offline"),
        (1, [1], 1, [1, 2], "unknown"),
        (1, [1], 2, [2], "unknown"),
        (NOBODY, [1, 2], 1, [1, 2], "unknown"),
    ],
)
def test_partition_is_in_sync_only_with_evidence(controller, running, leader, in_sync, expected):
    view = view_of(controller, running, leader, in_sync)
    assert cluster.document(view)["partitions"][0]["state"] == expected
    assert bool(view.gaps()) == (expected == "unknown")
    assert (", all replicas in sync" in rendered(cluster.drawn(view))) == (expected == "in sync")


def test_unknown_lag_of_a_follower_is_not_zero():
    assert [node["lag"] for node in view_of(1, [1, 2], 1, [1, 2]).nodes()] == [0, None]


@pytest.mark.parametrize(
    ("known", "ends", "lag"),
    [
        ({"offsets": {ORDERS: 7}}, {ORDERS: 10}, 3),
        ({"offsets": {ORDERS: 2}}, {ORDERS: 10}, 4),
        ({}, {ORDERS: 10}, 4),
        ({"offsets": {ORDERS: 7}}, {}, None),
        ({"error": ErrorCode.COORDINATOR_LOAD_IN_PROGRESS}, {ORDERS: 10}, None),
        ({"unread": {ORDERS}}, {ORDERS: 10}, None),
    ],
    ids=["committed", "deleted", "no commit", "offline", "no offsets", "no offset"],
)
def test_lag_counts_what_is_left_to_read(known, ends, lag):
    group = Group("g", 1, "classic", "Stable", members=[{"member": "m", "partitions": ["orders:0"]}], **known)
    assert [row["lag"] for row in group.document({ORDERS: 6}, ends)["partitions"]] == [lag]


def test_groups_lack_a_coordinator_only_if_their_own_topic_lacks_a_leader():
    assert not lacks_coordinator({ORDERS: NOBODY, ("__consumer_offsets", 0): 1}, [1])
    assert lacks_coordinator({("__consumer_offsets", 0): 2}, [1])


def test_top_marks_a_partial_total_and_counts_in_powers_of_1024():
    topic = {"topic": "t", "partitions": 3, "records": None, "bytes": 1 << 30, "rate": None}
    summary = {"cluster_id": "id", "problems": [], "brokers": [], "groups": [], "clients": []}
    text = rendered(top.drawn(summary | {"topics": [topic | {"at_least": {"records": 20, "rate": 0}}]}, 24))
    assert "t 3 ≥ 20 1.0 GB -" in " ".join(text.split())
