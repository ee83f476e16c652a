"""The result of `test-broker --compare` depends on a broker's defects, and not on its timing."""

import itertools
import math

import pytest

from support.changed_reference import Changed, OneAtATime, plain_steps
from support.wire import defects
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.drawing import themes
from tautolog.testing.conformance.compare.drawing.choices import Chooser
from tautolog.testing.conformance.compare.replaying import DifferenceReplay
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.search import Search
from tautolog.testing.stateful.clients.entries import entries

READ = Request(
    "offset_fetch", 7, "reader", {"group_id": "~simple", "topics": [{"name": "~a", "partition_indexes": [0]}]}
)
DELETION = [*plain_steps("offset_commit admin, delete_topics admin"), READ]
COMMIT = [*plain_steps("offset_commit admin"), READ]
OFFSET = "OffsetFetch topics.partitions.committed_offset: "


def lagging(change, lag_ms, offset):
    """A broker that returns this offset for some time after a change."""

    def hook(key, response):
        if key == change:
            ends_ms.append(target.wall_ms() + lag_ms)
        if key == keys.OFFSET_FETCH and ends_ms and target.wall_ms() < ends_ms[-1]:
            for partition in entries(response, "topics.partitions"):
                partition.committed_offset = offset

    ends_ms = []
    target = Changed(on_response=hook)
    return target


def searched(target, *examples):
    comparison = OneAtATime(target)
    scripts = iter([comparison.rehearse(steps) for steps in examples])
    comparison.draw = lambda _: next(scripts)
    search = Search(comparison, 0, lambda _: True)  # a known difference is not shrunk
    search.run(math.inf, lambda: None, len(examples))
    return search


@pytest.mark.quick("late removal", "no removal")
@pytest.mark.parametrize(
    ("change", "lag_ms", "offset", "steps", "name", "fails"),
    [
        (keys.DELETE_TOPICS, 1500, 7, DELETION, f"{OFFSET}a value instead of -1", False),
        (keys.DELETE_TOPICS, 9000, 7, DELETION, f"{OFFSET}a value instead of -1", True),
        (keys.OFFSET_COMMIT, 500, -1, COMMIT, f"{OFFSET}-1 instead of a value", True),
    ],
    ids=["late removal", "no removal", "stale read"],
)
def test_only_an_asynchronous_change_may_take_effect_late(change, lag_ms, offset, steps, name, fails):
    search = searched(lagging(change, lag_ms, offset), steps)
    assert list(search.sightings) == [name]
    assert (name in search.findings) == fails

    comparison = BrokerComparison(lagging(change, lag_ms, offset))
    requests = comparison.rehearse(steps).requests()
    saved = DifferenceReplay(comparison, name, requests)
    saved.run(1, 0, lambda: None)
    assert saved.returned == fails
    other = DifferenceReplay(comparison, "another difference", requests)
    other.run(1, 0, lambda: None)
    assert (name in other.others) == fails


@pytest.mark.slow
def test_late_effect_at_another_place_does_not_confirm_a_difference():
    """The repeat of the last step's defect also plays the second deletion, after which it does not rest."""
    target = lagging(keys.DELETE_TOPICS, 1500, 7)
    lags = target.hooks["on_response"]
    wrong = defects.response(keys.DESCRIBE_CLUSTER, controller_id=77)["on_response"]
    target.hooks["on_response"] = lambda *message: lags(*message) or wrong(*message)
    search = searched(target, [*DELETION, *DELETION, *plain_steps("describe_cluster admin")])
    assert len(search.sightings) == 2
    assert [name.split()[0] for name in search.findings] == ["DescribeCluster"]


@pytest.mark.parametrize("play", [1, 2, 3], ids=["example", "first repeat", "last repeat"])
def test_race_that_ends_a_numbered_example_does_not_hide_its_later_steps(play):
    def hook(key, response):
        if key == keys.PRODUCE and next(plays) == play:
            entries(response, defects.PRODUCED)[0].error_code = ErrorCode.INVALID_RECORD
        if key == keys.FETCH:
            entries(response, defects.FETCHED)[0].high_watermark = 9

    plays = itertools.count(1)
    search = searched(Changed(on_response=hook), plain_steps("produce plain, fetch reader"))
    assert list(search.findings) == ["Fetch responses.partitions.high_watermark: is too high"]
    assert search.counts["ended early"] == 0


def test_numbered_example_gets_no_transactional_id_of_another_one():
    def note(key, request):
        if key == keys.INIT_PRODUCER_ID:
            prefixes.add(request.transactional_id.rpartition("tx")[0])

    prefixes = set()
    searched(Changed(on_request=note), *[plain_steps("init_producer_id transactional-1")] * 3)
    assert len(prefixes) == 3


def test_example_that_shows_a_difference_during_a_vain_repeat_of_it_is_repeated_too():
    """In the first example, the rest after the new topic hides the stale read."""
    hidden = [*plain_steps("offset_commit admin, create_partitions admin"), READ]
    search = searched(lagging(keys.OFFSET_COMMIT, 1500, -1), hidden, COMMIT)
    assert search.sightings == {f"{OFFSET}-1 instead of a value": 2}
    assert list(search.findings) == list(search.sightings)


@pytest.mark.slow
def test_numbered_examples_do_not_depend_on_findings(monkeypatch):
    def note(chooser):
        drawn.append(draw(chooser))
        return drawn[-1]

    monkeypatch.setattr(themes, "_themes", lambda _: ["records"])
    monkeypatch.setattr(themes, "_LENGTHS", [6])
    monkeypatch.setattr("tautolog.testing.conformance.compare.search.AT_ONCE", 1)  # so findings come before draws
    refuses = defects.response(keys.PRODUCE, defects.PRODUCED, error_code=ErrorCode.INVALID_RECORD)
    comparison = OneAtATime(Changed(**refuses))
    drawn = []
    draw = comparison.draw
    comparison.draw = note
    search = Search(comparison, 0, lambda _: True)
    search.run(math.inf, lambda: None, 12)
    assert search.endings.total() > 1
    chooser = Chooser(0)
    assert drawn == [draw(chooser) for _ in range(12)]
