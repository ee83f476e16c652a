"""Which voters count, and which problems `cluster health` finds in the answers of a cluster."""

from types import SimpleNamespace

import pytest

from tautolog.client import health
from tautolog.client.admin import stopping, voters
from tautolog.client.admin.placement import Move
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.reading.own_problems import Reported
from tautolog.client.reading.partitions import PartitionState, View
from tautolog.core.quorum import standing
from tautolog.protocol.messages import describe_quorum as messages

NOW, END = 100_000, 50
OLD, NEW = b"o" * 16, b"n" * 16


def member(node_id, directory=OLD, offset=END, fetched=NOW, caught_up=NOW):
    return messages.ReplicaState(node_id, directory, offset, fetched, caught_up)


def quorum_with(*others, observers=(), running=()):
    data = messages.DescribeQuorumResponsePartitionData(0, 0, "", 1, 7, END, [member(1), *others], list(observers))
    topic = messages.DescribeQuorumResponseTopicData("__cluster_metadata", [data])
    return standing.of_answer(messages.DescribeQuorumResponse(0, "", [topic]), running)


NEVER = member(3, OLD, -1, -1, -1)


@pytest.mark.parametrize(
    ("third", "observers", "running", "kinds"),
    [
        (member(3), [], [3], []),
        (member(3, offset=END - 1, caught_up=NOW - 100), [], [3], []),
        (member(3, offset=END - 1, caught_up=NOW - 9000), [], [3], ["voter-behind"]),
        (member(3, fetched=NOW - 9000), [], [3], ["voter-silent"]),
        (NEVER, [], [], ["voter-silent"]),
        (NEVER, [], [3], ["voter-disk-replaced"]),  # as Tautolog shows a new disk
        (member(3, fetched=NOW - 2000), [member(3, NEW)], [], ["voter-disk-replaced"]),  # as Kafka does
        (member(3, NEW), [member(3, OLD, fetched=NOW - 2000)], [3], []),  # Kafka remembers the old disk
    ],
)
def test_voter_counts_only_if_it_follows_with_its_own_disk(third, observers, running, kinds):
    found = list(health.of_quorum(quorum_with(member(2), third, observers=observers, running=running)))
    assert [problem.kind for problem in found] == kinds
    assert all(problem.nodes == (3,) and "another failure" in problem.text for problem in found)
    assert health.is_healthy(found) == (not kinds)


def test_two_voters_are_a_warning():
    found = list(health.of_quorum(quorum_with(member(2))))
    assert [problem.kind for problem in found] == ["two-voters"]
    assert health.is_healthy(found)


def test_voter_stays_if_the_others_would_have_no_majority():
    found = quorum_with(member(2), NEVER)
    voters.check_removal(found, 3)
    with pytest.raises(Failed, match="node 3 does not count"):
        voters.check_removal(found, 2)
    with pytest.raises(Failed, match="the last voter"):
        voters.check_removal(quorum_with(), 1)


MOVE = Move("t", 0, (1, 2), (1, 3))


@pytest.mark.parametrize(
    ("leader", "in_sync", "moves", "expected"),
    [
        (1, [1, 2, 3], [], []),
        (1, [1, 2], [], [("under-replicated", (3,))]),
        (1, [1], [], [("under-min-isr", (2, 3))]),
        (-1, [], [], [("no-leader", (1, 2, 3))]),
        (1, [1, 2], [MOVE], []),
        (1, [1], [MOVE], [("under-min-isr", (2,))]),
    ],
)
def test_partition_needs_a_leader_and_all_replicas_but_new_ones(leader, in_sync, moves, expected):
    partition = PartitionState("t", 0, leader, [1, 2, 3], in_sync, {})
    found = health.of_partitions([partition], {move.topic_partition: move for move in moves}, {"t": 2})
    assert [(problem.kind, problem.nodes) for problem in found] == expected


@pytest.mark.parametrize(
    ("replicas", "in_sync", "kinds"),
    [([1, 3], [1, 3], []), ([1, 2], [1, 2], []), ([1, 3, 2], [1, 2], ["under-replicated"]), (None, None, [])],
    ids=["move has ended", "move was cancelled", "replica is behind", "topic was deleted"],
)
def test_replica_counts_as_missing_only_if_a_second_look_agrees(monkeypatch, replicas, in_sync, kinds):
    monkeypatch.setattr(health, "METADATA_LAG_SECONDS", 0)
    state = SimpleNamespace(partition_index=0, leader_id=1, replica_nodes=replicas, isr_nodes=in_sync)
    answer = SimpleNamespace(topics=[SimpleNamespace(name="t", partitions=[state] if replicas else [])])
    link = SimpleNamespace(to_controller=lambda: 1, ask=lambda *_: answer)
    troubled = health.confirmed(link, [PartitionState("t", 0, 1, [1, 3, 2], [1, 2], {})], {})
    assert [problem.kind for problem in health.of_partitions(troubled, {}, {})] == kinds


def test_broker_is_down_also_if_only_a_replica_names_it():
    view = View("id", 1, {1: object(), 4: None}, [PartitionState("t", 0, 1, [1, 2], [1], {})])
    unregistered, empty = health.of_brokers(view, {})
    assert unregistered.advice.endswith("tautolog cluster drain 2, then tautolog cluster remove 2")
    assert empty.advice.endswith("run: tautolog cluster remove 4")


def test_advice_for_a_silent_broker_names_its_certificate_before_a_new_disk():
    (problem,) = health.of_brokers(View("id", 1, {1: object(), 2: None}, []), {})
    assert "certificate" in problem.advice.partition("new disk")[0]


def test_fenced_broker_that_reports_an_error_gets_no_advice_that_gives_up_its_disk():
    (problem,) = health.of_brokers(View("id", 1, {1: object(), 2: None}, []), {}, explained={2})
    assert (problem.kind, problem.nodes, "fenced" in problem.text) == ("broker-down", (2,), True)
    assert "new disk" not in problem.advice


def test_broker_that_seems_down_during_a_metadata_conflict_keeps_its_disk():
    (problem,) = health.of_brokers(View("id", 1, {1: object(), 3: None}, []), {}, has_conflict=True)
    assert (problem.kind, problem.nodes) == ("broker-down", (3,))
    assert problem.advice.startswith("keep its disk")
    assert "cluster remove" not in problem.advice


def test_advice_for_a_dead_broker_names_what_its_drain_needs():
    def advice(*held):
        (problem,) = health.of_brokers(View("id", 1, {1: object(), 2: object(), 3: None}, list(held)), {})
        return problem.advice.partition("return, ")[2]

    assert advice(PartitionState("t", 0, -1, [3], [], {})).startswith("run: tautolog cluster give-up --broker 3, then")
    assert advice(PartitionState("t", 0, 1, [1, 2, 3], [1, 2], {})).startswith("add another broker")


@pytest.mark.parametrize(
    ("replicas", "in_sync", "running", "expected"),
    [
        ([1, 2, 3], [1, 2, 3], [1, 2, 3], []),
        ([1, 2, 3], [1, 2], [1, 2, 3], [("under-min-isr", "error", (3,))]),
        ([1, 2, 3], [1, 2, 3], [1, 2], [("under-min-isr", "error", (3,))]),
        ([1, 2, 3], [1], [1, 2, 3], [("last-in-sync", "error", (2, 3))]),
        ([1, 2], [1, 2], [1, 2, 3], [("no-spare-replica", "warning", ())]),
        ([1], [1], [1, 2, 3], [("only-replicas", "error", ())]),
    ],
)
def test_objections_to_the_stop_of_a_replica(replicas, in_sync, running, expected):
    found = stopping.of_partitions([PartitionState("t", 0, 1, replicas, in_sync, {})], [1], running, {"t": 2})
    assert [(problem.kind, problem.severity, problem.nodes) for problem in found] == expected


@pytest.mark.parametrize(("leaving", "expected"), [([1], [(1,)]), ([4], [(2,)]), ([2, 3], [])])
def test_node_that_lacks_a_file_of_its_next_start_must_not_stop(leaving, expected):
    reports = [
        Reported(1, "error", "file-missing", "lacks 1 file", "Wait.", ()),
        Reported(2, "error", "file-missing", "reports that node 4 lacks 1 file", "Wait.", ()),
        Reported(3, "warning", "segment-removed", "has written 1 file again", "Wait.", ()),
    ]
    assert [problem.nodes for problem in stopping.of_missing_files(reports, leaving)] == expected


def test_three_nodes_with_one_voter_are_a_warning():
    (problem,) = health.of_quorum(quorum_with(observers=[member(2), member(3), member(4)]))
    assert (problem.kind, health.is_healthy([problem])) == ("one-voter", True)
    assert problem.advice.endswith(": tautolog cluster voters add 2, then tautolog cluster voters add 3")
    assert not list(health.of_quorum(quorum_with(observers=[member(2), member(3, fetched=NOW - 9000)])))


@pytest.mark.parametrize(
    ("severity", "advice", "shown"),
    [
        ("error", "Enlarge the disk.", f"Enlarge the disk; {health.CHECK_AGAIN}"),
        ("error", "see: tautolog recover; or wait", f"see: tautolog recover; or wait; {health.CHECK_AGAIN}"),
        ("error", "wait, or run: tautolog cluster adopt-store", "wait, or run: tautolog cluster adopt-store"),
        ("warning", "Nothing to do.", "Nothing to do."),
    ],
)
def test_each_error_of_a_broker_ends_in_a_command(severity, advice, shown):
    (problem,) = health.of_reported([Reported(1, severity, "kind", "text", advice, ())])
    assert problem.advice == shown


def test_unreachable_cluster_may_have_lost_its_metadata():
    problem = health.for_cluster(health.unreachable(Failed("no broker responds")), Cluster("b:1", {}))
    assert ": tautolog recover DIRECTORY --accept-data-loss; " in problem.advice
    assert problem.advice.endswith("--wait 60 --bootstrap b:1")
