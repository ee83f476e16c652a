"""`tautolog conform` ignores neither the guarantees of a model nor the times of a log."""

import json
from pathlib import Path
from random import Random

import attrs
import pytest

from support.lock_model import outcome, write_lock
from tautolog_modelcheck.conform.transitions import Transitions
from tautolog_modelcheck.states import holds
from tautolog_spec.bugs import find_bug
from tautolog_spec.models import load

UNGUARDED = ('when("ASK", free()),', "")


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    write_lock()


def conform(events, *options):
    lines = [{"model": "lock", "bounds": {"Node": 2}}, *events]
    Path("log.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines), encoding="utf-8")
    code, output, errors = outcome("conform", "log.jsonl", "--model", "lock.py", *options)
    return code, output + errors


def step(action, node, **more):
    return {"action": action, "values": {"node": node}, **more}


def test_log_that_breaks_a_guarantee_is_violated():
    write_lock(UNGUARDED)
    events = [step("take", "a"), step("give_back", "a"), step("take", "a"), step("take", "b"), step("give_back", "a")]
    code, text = conform(events)
    assert (code, text.splitlines()[0]) == (
        1,
        "log.jsonl: line 5 breaks the guarantee exclusive of lock: One node has the lock.",
    )
    assert conform(events, "--steps-only")[0] == conform(events[:3])[0] == 0


def test_impossible_step_is_reported_before_a_guarantee():
    write_lock(UNGUARDED)
    events = [step("take", 0), step("take", 1), step("give_back", 0), step("give_back", 0)]
    assert "line 5 is impossible" in conform(events)[1]


def test_guarantee_is_broken_only_if_no_hidden_event_explains_the_log():
    write_lock(UNGUARDED)
    events = [step("take", 0), {"hidden": 1}, step("take", 1)]
    assert conform(events)[0] == 0
    assert "breaks the guarantee exclusive" in conform([*events, step("give_back", 0)])[1]


def test_initial_state_can_break_a_guarantee():
    write_lock(("(free.insert(),),\n", "(free.insert(), holds.insert(...)),\n"))
    assert "line 1 breaks the guarantee exclusive" in conform([step("give_back", 0)])[1]


def test_guarantee_on_a_ghost_relation_is_checked():
    write_lock(
        ("free = ", 'used = ghost("used", meaning="")\nfree = '),
        ("free), (", "free, used), ("),
        ("holds.remove(node), ", "holds.remove(node), used.insert(), "),
        ("(exclusive, taken)", "(exclusive, taken, safety('unused', ~used(), meaning='', source=''))"),
    )
    assert "line 3 breaks the guarantee unused" in conform([step("take", 0), step("give_back", 0)])[1]


@pytest.mark.parametrize("fix", ["KIP_101_TRUNCATE_BY_EPOCH", "COMMIT_AFTER_PROCESSING"])
def test_check_of_the_changed_rows_agrees_with_the_reference_evaluator(fix):
    bug = find_bug(fix)
    model = load(bug.model).without(fix)
    model = attrs.evolve(
        model, actions=tuple(attrs.evolve(action, requires=()) for action in model.actions), lemmas=(), redundant={}
    )
    transitions, chance, seen = Transitions(model, bug.bounds, ghosts=True), Random(0), set()
    state = transitions.initial
    for _ in range(300):
        _, reached = chance.choice(list(transitions.after(state, chance.choice(model.actions).name, {}, {})))
        guarantees = [invariant for invariant in model.invariants if invariant.is_safety]
        false = [
            guarantee.name for guarantee in guarantees if not holds(guarantee.formula, transitions.decode(reached))
        ]
        assert transitions.broken_guarantee(state, reached) == next(iter(false), "")
        seen.update(false[:1])
        state = state if false else reached
    assert seen


def turn(node, taken, returned):
    return [step("take", node, time=taken) | {"node": node}, step("give_back", node, time=returned) | {"node": node}]


@pytest.mark.parametrize("spell", [int, lambda second: f"2030-01-01T00:00:{second:02}Z"], ids=["numbers", "dates"])
def test_joined_logs_are_ordered_by_time(spell):
    overlapping = turn("a", spell(10), spell(30)) + turn("b", spell(20), spell(40))
    code, text = conform(overlapping)
    assert (code, "line 4 is impossible" in text, "ordered by time" in text) == (1, True, True)
    assert conform(overlapping, "--ignore-times")[0] == 0
    assert conform(turn("a", spell(30), spell(40)) + turn("b", spell(10), spell(20)))[0] == 0


def test_each_part_has_its_own_times():
    code, text = conform([*turn("a", 30, 40), {"part": 2}, *turn("a", 10, 20)])
    assert (code, "ordered" in text) == (0, False)


@pytest.mark.parametrize(
    ("events", "words"),
    [
        (turn("a", 30, 40) + turn("a", 10, 20), "line 4: the time goes back from 40 to 10"),
        ([*turn("a", 30, 40), {"hidden": 1}, *turn("b", 10, 20)], "line 4: this event has no time"),
    ],
)
def test_times_that_give_no_order_are_refused(events, words):
    code, text = conform(events)
    assert (code, words in text) == (64, True)
    assert conform(events, "--ignore-times")[0] == 0
