"""The runner gives up when the history says so."""

from __future__ import annotations

import pytest

from support.application_histories import TIMEOUT, ById, standing
from tautolog.testing.application import giving_up
from tautolog.testing.application.history import Awaited, Position, Supervised

START = 60
ORDERS = ("orders", 0), ("orders", 1)


def reason(script):
    script.failure()  # its file must have the same entries
    return giving_up.reason(script.check.progress, script.now)


def starting(partitions=ORDERS):
    return ById(start_timeout_s=START).add(Awaited, "fetches", partitions)


@pytest.mark.parametrize(
    ("backlog", "seen", "words"),
    [
        ([], {}, "nothing from orders in 60 s. Does it use the address"),
        ([], {"exits": [("billing", 2)]}, "It has ended by itself"),
        ([], {"topics": ["payments"]}, "It reads payments"),
        ([], {"moments": ["in_rebalance"]}, "It has joined a group"),
        ([standing(reached="dead")], {}, "It knows this topic"),
        ([standing()], {}, "only 1 of the 2 partitions of orders"),
    ],
)
def test_service_has_the_start_timeout_to_fetch_from_each_partition(backlog, seen, words):
    script = starting().add(Supervised, **seen)
    script.now += START - 1
    assert not reason(script.add(Position, backlog))
    script.now += 2
    assert not reason(script), "the position is older than the timeout"
    assert words in reason(script.add(Position, backlog))
    assert not reason(script.add(Awaited))


def test_commands_may_exit_more_often_while_they_wait_for_each_other():
    script = starting().add(Supervised, [("api", 0), ("relay", 19)])
    assert not reason(script)
    assert "relay has ended 20 times" in reason(script.add(Supervised, [("api", 0), ("relay", 20)]))
    assert "relay has ended 5 times" in reason(script.add(Awaited).add(Supervised, [("api", 0), ("relay", 5)]))
    assert "the program has ended 5 times" in reason(starting().add(Supervised, [("api", 5)]))


def test_exits_do_not_count_during_a_fault_or_in_the_crash_loop_of_a_blocked_partition():
    exits = [("billing", 5)]
    assert not reason(ById().add(Supervised, exits, is_striking=True))
    script = ById().fault("kill@before_commit").send(6).look().add(Supervised, exits)
    assert reason(script)
    for _ in range(2):
        script.fetch().event("ended", "ends with exit code 1").run += 1
    assert not reason(script)


@pytest.mark.parametrize(
    ("moments", "words"), [([], "has sent none in 60 s"), (["before_commit"], "partition 0 of orders has got none")]
)
def test_wait_for_the_first_commits_has_a_limit(moments, words):
    script = ById().add(Awaited, "commits").add(Supervised, moments=moments, uncommitted=ORDERS)
    assert not reason(script.wait(2 * TIMEOUT - 2))
    assert words in reason(script.wait(2))
    assert not reason(script.add(Supervised, moments=moments))


def test_first_request_is_repeated_until_the_start_timeout():
    script = starting([]).add(Awaited)
    assert not giving_up.after_refusal(script.check.progress, START - 1, 1001, "refused")
    assert "request 1001 in 60 s: refused" in giving_up.after_refusal(script.check.progress, START + 1, 1001, "refused")
