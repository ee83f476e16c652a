"""The order of the turns, over many nights with a simulated clock."""

import heapq
import itertools
import random

import pytest

from support import nightly_tests
from support.nightly_turns import Queue, Turns

Entry = nightly_tests.Test
SEARCHES = [Entry("machine", search="examples"), Entry("swarm", search="seeds")]
LONG = [Entry(f"long-{number}", minutes) for number, minutes in enumerate([40, 35, *[30, 20, 15, 10] * 4])]
SHORT = [Entry(f"short-{number}") for number in range(550)]


def night(path, tests, seconds_of, *, seconds=3600, jobs=2, only=""):
    """Return the tests that had a whole turn, and the share of the searches."""
    queue = Queue(path, [test.name for test in tests if not test.search])
    turns = Turns([test for test in tests if only in test.name], queue, seconds)
    running, numbers, whole = [], itertools.count(), []

    def begin(now):
        if now < seconds and (test := turns.begin(seconds - now)):
            heapq.heappush(running, (now + seconds_of(test), next(numbers), now, test))

    for _ in range(jobs):
        begin(0)
    while running:
        end, _, began, test = heapq.heappop(running)
        turns.end(test, min(end, seconds) - began, was_stopped=end > seconds)
        if end <= seconds:
            whole.append(test.name)
        begin(end)
    return whole, turns.search_share()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_searches_get_a_third_and_each_test_of_twelve_hours_has_a_turn_within_eleven_nights(tmp_path, seed):
    random.seed(seed)
    tests = [*SEARCHES, *LONG, *SHORT]
    nights = [night(tmp_path / "queue", tests, lambda test: 59 * test.minutes or 38) for _ in range(11)]
    assert {name for whole, _ in nights for name in whole} == {test.name for test in tests}
    assert [share for _, share in nights] == pytest.approx([1 / 3] * 11, abs=0.05)
    assert all(abs(whole.count("machine") - whole.count("swarm")) <= 2 for whole, _ in nights)


def test_new_test_comes_first_and_a_removed_one_is_forgotten(tmp_path):
    (tmp_path / "queue").write_text("b\nremoved\na\n")
    assert Queue(tmp_path / "queue", ["a", "b", "new"]).names == ["new", "b", "a"]


def test_tests_that_a_night_leaves_out_keep_their_places(tmp_path):
    (tmp_path / "queue").write_text("c\nchosen\na\n")
    night(tmp_path / "queue", [Entry("a"), Entry("c"), Entry("chosen")], lambda _: 600, only="chosen")
    assert (tmp_path / "queue").read_text() == "c\na\nchosen\n"


def test_stopped_test_is_next_unless_it_has_had_most_of_a_night(tmp_path):
    seconds = {"a": 3000, "stopped": 1000, "endless": 10**6, "b": 3600}
    (tmp_path / "queue").write_text("".join(f"{name}\n" for name in seconds))
    tests = list(map(Entry, seconds))
    nights = [night(tmp_path / "queue", tests, lambda test: seconds[test.name], jobs=1)[0] for _ in range(3)]
    assert nights == [["a"], ["stopped"], ["b"]]
