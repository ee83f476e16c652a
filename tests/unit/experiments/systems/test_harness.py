"""The order of the turns, the end of a warm-up, and what a failure ends."""

from contextlib import contextmanager

import pytest

from tautolog.experiments.systems import harness
from tautolog.experiments.systems.harness import Plan, Sample, Work, compare, is_steady, without_preparation


class Server:
    """Gives these figures, one in each turn."""

    def __init__(self, folder, figures, *, compiles=False):
        self.folder, self.figures, self.compiles = folder, iter(figures), compiles

    def pids(self):
        return []


@without_preparation
def load(server, seconds, meter):
    with meter:
        figure = next(server.figures)
    if isinstance(figure, Exception):
        raise figure
    return Work(figures={"calls/s": figure})


@pytest.fixture(autouse=True)
def events(monkeypatch):
    found = []
    monkeypatch.setattr("os.sync", lambda: found.append("sync"))
    monkeypatch.setattr(harness, "IDLE_WINDOW_S", 0)
    return found


def test_each_round_begins_with_another_server_and_the_warm_up_does_not_count(tmp_path, events):
    servers = {name: Server(tmp_path, [1000, 5, 90, 6]) for name in "abc"}
    found = compare(load, "calls/s", servers, Plan(1, 3, 0), lambda name, *_: events.append(name))
    assert "".join(events[1::2]) == "abc" + "abc" + "bca" + "cab"
    assert set(events[::2]) == {"sync"}
    assert found["a"].spread("calls/s") == (6, 5, 90)


@pytest.mark.parametrize(
    ("other", "rounds", "leaders"),
    [
        ([50] * 9, 3, ["a"]),
        ([99, 103, 101], 3, ["a", "b"]),
        ([50, 105, 60, 55, 52, 58], 6, ["a"]),
        ([50, 200] * 5, 9, None),
    ],
)
def test_rounds_go_on_until_the_ranges_part_or_are_narrow(tmp_path, other, rounds, leaders):
    servers = {"a": Server(tmp_path, [100, 102] * 5), "b": Server(tmp_path, [0, *other])}
    found = compare(load, "calls/s", servers, Plan(1, 3, 300))
    assert len(found["b"].turns) == rounds
    assert harness.leaders({name: one.spread("calls/s") for name, one in found.items()}, "calls/s") == leaders


@pytest.mark.parametrize(("warm_s", "turns", "steady"), [(300, 6, True), (0, 1, False)])
def test_a_server_that_compiles_is_warmed_until_it_is_steady_or_the_time_is_over(tmp_path, warm_s, turns, steady):
    server = Server(tmp_path, [10, 20, 40, 80, 82, 79, 81], compiles=True)
    (series,) = compare(load, "calls/s", {"java": server}, Plan(1, 1, warm_s)).values()
    assert (len(series.warm_up), series.steady, len(series.turns)) == (turns, steady, 1)


@pytest.mark.parametrize(
    ("figure", "values", "compiler_s", "steady"),
    [
        ("calls/s", [80, 80], 0, False),
        ("calls/s", [80, 81, 79], 0, True),
        ("calls/s", [80, 81, 79], 0.5, False),
        ("calls/s", [80, 90, 79], 0, False),
        ("ms", [80, 90, 79], 0, True),
        ("ms", [80, 80, 70], 0, False),
    ],
)
def test_steady_means_no_better_figure_and_an_idle_compiler(figure, values, compiler_s, steady):
    turns = [Sample(Work(figures={figure: value}), 1, 1, compiler_s, 0, 0, 0) for value in values]
    assert is_steady(turns, figure) is steady


def test_a_failure_ends_only_the_turns_of_its_server(tmp_path):
    servers = {"bad": Server(tmp_path, [1, OSError("lost a record"), 3]), "good": Server(tmp_path, [1, 2, 3])}
    found = compare(load, "calls/s", servers, Plan(1, 3, None))
    assert (found["bad"].error, len(found["bad"].turns)) == ("lost a record", 1)
    assert (found["good"].error, len(found["good"].turns)) == (None, 3)


def test_a_failed_cleanup_is_charged_to_its_server(tmp_path):
    @contextmanager
    def prepared(server):
        with load(server) as turn:
            yield turn
        if server is servers["bad"]:
            raise OSError("not deleted")

    servers = {name: Server(tmp_path, [1]) for name in ("good", "bad")}
    found = compare(prepared, "calls/s", servers, Plan(1, 1, None))
    assert [series.error for series in found.values()] == [None, "not deleted"]


def test_a_server_that_keeps_its_data_gets_no_more_load(tmp_path, monkeypatch):
    monkeypatch.setattr(harness, "MAX_STORED_BYTES", 10_000)
    (tmp_path / "log").write_bytes(b"x" * 100_000)
    (series,) = compare(load, "calls/s", {"full": Server(tmp_path, [1])}, Plan(1, 1, None)).values()
    assert "still holds" in series.error
    assert series.turns == []
