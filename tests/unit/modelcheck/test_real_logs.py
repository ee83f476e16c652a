"""`conform --model` takes a log with the ids of a real system, and a model with any name."""

import json
from pathlib import Path

import pytest

from support.lock_model import outcome, write_lock
from tautolog.cli.errors import USAGE

RIGID = [
    ("one_holder =", 'boss = rigid("boss", Node, meaning="")\none_holder ='),
    ("free), (", "free, boss), ("),
    ("actions=", "frame=lambda sizes: ({}, {'boss': [(0,)]}), actions="),
]
NOBODY = "forall(Node, lambda n: ~holds(n))"


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    write_lock()


def step(action, node, **more):
    return {"action": action, "values": {"node": node}, **more}


def conform(*events, **bounds):
    lines = [{"model": "lock", "bounds": bounds} if bounds else {"model": "lock"}, *events]
    Path("log.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines), encoding="utf-8")
    code, output, errors = outcome("conform", "log.jsonl", "--model", "lock.py")
    return code, output + errors


@pytest.mark.parametrize(("first", "second", "bounds"), [("a", "b", {}), ("a", "b", {"Node": 3}), (1017, 4, {})])
def test_ids_name_the_elements_in_the_log_and_in_the_message(first, second, bounds):
    taken = step("take", first, state={"holds": [[first]]})
    assert conform(taken, step("give_back", first), step("take", second), **bounds)[0] == 0
    code, output = conform(taken, step("give_back", second), **bounds)
    assert (code, f"line 3 is impossible in lock: give_back(node={second!r}) is not enabled" in output) == (1, True)
    code, output = conform(step("take", first, state={"holds": {"of": [second], "rows": [[second]]}}), **bounds)
    assert (code, f"holds of [{second!r}] cannot be [({second!r},)]" in output) == (1, True)


def test_each_part_has_its_own_ids():
    assert conform(step("take", "a"), {"part": 2}, step("take", "b"), Node=1)[0] == 0
    assert "give_back(node='b')" in conform(step("take", "a"), {"part": 2}, step("give_back", "b"))[1]


@pytest.mark.parametrize(
    ("edits", "nodes", "bounds", "problem"),
    [
        ([], ["a", "b"], {"Node": 1}, "line 1: Node has 1 elements, but the log has 2 ids"),
        ([], ["1", 1], {}, "line 3: Node has both numbers and strings"),
        ([], [1.5], {}, "line 2: node is 1.5, expected a number or a string"),
        ([], [2], {"Node": 2}, "node is 2, but the instance has only 2 elements"),
        ([('"Node")', '"Node", ordered=True)')], ["a"], {"Node": 2}, "Node needs numbers, because it is ordered"),
        ([('"Node")', '"Node", ordered=True)')], [0], {}, "also needs a bound for Node"),
        (RIGID, ["a"], {"Node": 2}, 'line 2: "a" is a string, but Node needs numbers, because a rigid relation'),
        ([('when("ASK", free())', NOBODY)], ["a"], {}, "bound for Node, because the guard of take quantifies"),
        (
            [("free.remove()", f"free.remove(where=lambda: {NOBODY})")],
            ["a"],
            {},
            "because an update of take quantifies",
        ),
    ],
)
def test_ids_that_could_change_the_verdict_are_refused(edits, nodes, bounds, problem):
    write_lock(*edits)
    code, message = conform(*(step("take", node) for node in nodes), **bounds)
    assert code == USAGE
    assert problem in message


def test_sort_over_which_a_guard_quantifies_takes_ids_with_its_size():
    write_lock(('when("ASK", free())', NOBODY))
    assert conform(step("take", "a"), Node=3)[0] == 0


def test_rejection_says_that_an_unnamed_element_may_be_missing():
    assert "give the size" in conform(step("take", "a"), {"action": "take"})[1]
    assert "give the size" not in conform(step("take", "a"), step("take", "b"))[1]


def test_model_with_the_name_of_a_shipped_one_keeps_the_names_of_its_actions():
    """In the first release, `advance_high_watermark` of `replication` was called `commit`."""
    write_lock(('"lock", "A', '"replication", "A'), ("def take", "def commit"), ("(take,", "(commit,"))
    assert conform(step("commit", 0), Node=2)[0] == 0
    renamed = "advance_high_watermark"
    write_lock(('"lock", "A', '"replication", "A'), ("def take", f"def {renamed}"), ("(take,", f"({renamed},"))
    code, message = conform(step("commit", 0), Node=2)
    assert (code, "has no action commit" in message) == (USAGE, True)
