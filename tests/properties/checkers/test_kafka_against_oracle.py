"""Compares the counts of all classes with a literal oracle on small random histories, also after injected bugs."""

import random
from collections import Counter

import networkx as nx
import pytest

from support.histories import worker_oracle
from support.histories.kafka_histories import correct_history, mutated
from support.histories.kafka_oracle import Count
from support.sizes import seeds
from tautolog_checkers import check_history
from tautolog_checkers.graph.components import components
from tautolog_checkers.graph.cycles import shortest_cycle, shortest_path
from tautolog_checkers.kafka import checker
from tautolog_checkers.kafka.checks import final_read, run_events, share_groups

pytestmark = pytest.mark.slow

ALLOWED = {"fractured-read", "G-single", "G2", "unseen", "int-send-skip"}
"""Classes that occur in correct histories, because readers lag and transactions interleave."""

SEND_CLASSES = {"unseen", "G-single", "log-nonlinearizable"}


def sends_and_polls(seed):
    chance = random.Random(f"sends {seed}")
    return mutated(chance, correct_history(chance)), bool(seed % 2)


def disagreement(seed):
    """Class -> (count of the checker, count of the oracle), where they differ."""
    events, ww_edges = sends_and_polls(seed)
    got = dict(check_history(events, ww_edges=ww_edges).anomalies)
    got.pop("consumed-twice", None)
    return different(got, Count(events, ww_edges=ww_edges).counts())


def worker_history(seed):
    chance = random.Random(f"told {seed}")
    window = chance.choice([None, 0, 1, 2])
    return worker_oracle.random_history(chance), window, bool(seed % 2)


def worker_disagreement(seed):
    events, window, owes = worker_history(seed)
    rules = "worker=at-least-once" + ("" if window is None else f",in-flight={window}") if owes else None
    got = {name: n for name, n in check_history(events, rules).anomalies.items() if name not in SEND_CLASSES}
    return different(got, worker_oracle.counts(events, window if owes else None, owes=owes))


def different(got, wanted):
    return {
        name: (got.get(name, 0), wanted.get(name, 0))
        for name in {*got, *wanted} if got.get(name, 0) != wanted.get(name, 0)
    }  # fmt: skip


def test_anomaly_counts_equal_the_oracle():
    for seed in seeds(1000, 10_000):
        assert disagreement(seed) == {}, seed


def test_worker_and_group_anomalies_equal_the_oracle():
    for seed in seeds(1000, 10_000):
        assert worker_disagreement(seed) == {}, seed


def test_random_histories_contain_every_class():
    seen = Counter()
    for seed in range(800):
        events, ww_edges = sends_and_polls(seed)
        seen.update(check_history(events, ww_edges=ww_edges).anomalies.keys())
    for seed in range(200):
        events, window, _ = worker_history(seed)
        rules = None if window is None else f"worker=at-least-once,in-flight={window}"
        seen.update(check_history(events, rules).anomalies.keys())
    assert {"lost-write", "torn-transaction", "G1c", "G2", "consumed-twice", "order-per-key"} <= set(seen)


def test_correct_histories_have_no_forbidden_anomalies():
    for seed in range(500):
        chance = random.Random(f"correct {seed}")
        counts = check_history(correct_history(chance), "producer=transactional,allow=unseen").anomalies
        assert set(counts) <= ALLOWED, (seed, counts)


def test_correct_groups_have_no_anomalies():
    again = 0
    for seed in range(200):
        events = worker_oracle.correct_history(random.Random(f"group {seed}"))
        verdict = check_history(events, "worker=at-least-once,in-flight=4,allow=unseen")
        assert set(verdict.anomalies) <= {"unseen"}, (seed, verdict.anomalies)
        processed = [tuple(event["value"]) for event in events if event["f"] == "process" and event["type"] == "ok"]
        again += len(processed) - len(set(processed))
    assert again > 100


# ------------------------------------------------------------------------------------------------------ broken on purpose


@pytest.fixture(scope="module")
def known():
    """Histories of both kinds with the counts of the oracle."""
    sends = [sends_and_polls(seed) for seed in range(500)]
    of_workers = [worker_history(seed) for seed in range(400)]
    return (
        [(events, ww_edges, Count(events, ww_edges=ww_edges).counts()) for events, ww_edges in sends],
        [(events, w, worker_oracle.counts(events, w, owes=True)) for events, w, _ in of_workers],
    )


def caught(known, change=list):
    """Whether the checker and the oracle differ on a history if the checker gets a changed copy."""
    sends, of_workers = known
    for events, ww_edges, wanted in sends:
        got = dict(check_history(change(events), ww_edges=ww_edges).anomalies)
        got.pop("consumed-twice", None)
        if different(got, wanted):
            return True
    for events, window, wanted in of_workers:
        rules = "worker=at-least-once" + ("" if window is None else f",in-flight={window}")
        got = {
            name: n for name, n in check_history(change(events), rules).anomalies.items() if name not in SEND_CLASSES
        }
        if different(got, wanted):
            return True
    return False


OPERATION_CHECKS = [check for check in checker.CHECKS if check not in {final_read, run_events, share_groups}]
"""These histories have no events of a run or of share groups. `test_share_against_oracle.py` has those of share groups."""


@pytest.mark.parametrize("check", OPERATION_CHECKS, ids=lambda check: check.__name__.rsplit(".", 1)[1])
def test_missing_check_is_found(check, known, monkeypatch):
    monkeypatch.setattr(checker, "CHECKS", tuple(other for other in checker.CHECKS if other is not check))
    assert caught(known)


def without_operations(wanted):
    """Return a function that removes operations. `wanted` decides by the completion of an operation."""

    def change(events):
        left_out, open_ = set(), {}
        for position, event in enumerate(events):
            if event["type"] == "invoke":
                open_[event["process"]] = position
            elif event["process"] in open_ and wanted(event):
                left_out |= {open_[event["process"]], position}
        return [event for position, event in enumerate(events) if position not in left_out]

    return change


def without_offsets_of_sends(events):
    changed = []
    for event in events:
        if event["f"] in {"send", "txn"}:
            steps = [
                [*step[:2], step[2][1]] if step[0] == "send" and isinstance(step[2], list) else step
                for step in event["value"]
            ]
            event = {**event, "value": steps}  # noqa: PLW2901  # a changed copy
        changed.append(event)
    return changed


def one_process_after_the_other(events):
    """The events get new indexes and no times, because the checker would restore their order from these."""
    ordered = sorted(events, key=lambda event: (str(event["process"]), event["index"]))
    return [event | {"index": index, "time": None} for index, event in enumerate(ordered)]


IGNORED_PARTS = {
    "operations of unknown outcome": without_operations(lambda event: event["type"] == "info"),
    "failed operations": without_operations(lambda event: event["type"] == "fail"),
    "polls": without_operations(lambda event: event["f"] == "poll"),
    "commits": without_operations(lambda event: event["f"] == "commit"),
    "offsets of sends": without_offsets_of_sends,
    "the order of time": one_process_after_the_other,
}


@pytest.mark.parametrize("name", IGNORED_PARTS)
def test_checker_that_ignores_events_is_found(name, known):
    assert caught(known, IGNORED_PARTS[name])


@pytest.mark.quick
def test_correct_checker_agrees_with_the_oracle(known):
    assert not caught(known)


# ---------------------------------------------------------------------------------------------------------------- graphs


def test_components_and_cycles_equal_those_of_networkx():
    for seed in range(400):
        chance = random.Random(f"graph {seed}")
        size = chance.randint(1, 12)
        edges = [sorted({chance.randrange(size) for _ in range(chance.choice([0, 1, 1, 2, 3]))}) for _ in range(size)]
        graph = nx.DiGraph((a, b) for a, targets in enumerate(edges) for b in targets)
        graph.add_nodes_from(range(size))
        found = components(edges)
        assert {frozenset(one) for one in found} == set(map(frozenset, nx.strongly_connected_components(graph)))
        place = {node: number for number, one in enumerate(found) for node in one}
        assert all(place[b] <= place[a] for a, targets in enumerate(edges) for b in targets)
        for one in found:
            girth = min((len(cycle) for cycle in nx.simple_cycles(graph.subgraph(one))), default=None)
            cycle = shortest_cycle(edges.__getitem__, one)
            assert (None if cycle is None else len(cycle) - 1) == girth
        a, b = chance.randrange(size), chance.randrange(size)
        path = shortest_path(edges.__getitem__, a, b)
        if a != b:
            assert (path is not None) == nx.has_path(graph, a, b)
            assert path is None or len(path) - 1 == nx.shortest_path_length(graph, a, b)
