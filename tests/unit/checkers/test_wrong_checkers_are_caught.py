"""Defective checkers must disagree with the exhaustive search on the histories that the property tests use.

A defect is a wrong model, a wrong hint, or a part of the history that the checker does not see.
"""

import random

import pytest

from support.histories import checker_histories
from support.histories.checker_histories import random_history
from tautolog_checkers.linearizability.configurations import search
from tautolog_checkers.linearizability.conflicts import Inapplicable
from tautolog_checkers.linearizability.exhaustive import linearizable
from tautolog_checkers.linearizability.logs import check_log
from tautolog_checkers.linearizability.models import load_model
from tautolog_checkers.linearizability.models.key_value import KeyValue
from tautolog_checkers.linearizability.models.queue import EMPTY, Queue
from tautolog_checkers.linearizability.models.register import CasRegister, Register
from tautolog_checkers.linearizability.operations import FOREVER, UNKNOWN, Op
from tautolog_checkers.linearizability.queues import check_queue
from tautolog_checkers.linearizability.registers import check_register
from tautolog_checkers.linearizability.sets import check_set


def disagrees(name, holds, most=6000, crashes=None):
    """Whether a checker and the exhaustive search differ on one of the first histories."""
    model = load_model(name)
    for seed in range(most):
        chance = random.Random(f"{name}{seed}")
        ops = random_history(chance, name, model.initial, crashes=crashes or chance.choice((0, 0.15, 0.4)))
        ops = [op for op in ops if op.known or not model.readonly(op)]
        if holds(ops) is not linearizable(model, ops):
            return True
    return False


class WritesReadOnly(Register):
    def readonly(self, op):
        return True


class CasIsBlind(CasRegister):
    def blind(self, op):
        return op.f != "read"


class AppendsAreBlind(KeyValue):
    def blind(self, op):
        return op.f != "get"


class ForgetsTooEarly(CasRegister):
    def observed(self, ops):
        return super().observed([op for op in ops if op.f == "read"])


class ForgetsFailures(CasRegister):
    def step(self, state, op):
        return state if op.result is False else super().step(state, op)


class TakesAnything(Queue):
    def step(self, state, op):
        if op.f == "dequeue" and op.result in state:
            return tuple(value for value in state if value != op.result)
        return super().step(state, op)


@pytest.mark.parametrize(
    ("name", "model"),
    [
        ("register", WritesReadOnly()),
        ("cas-register", CasIsBlind()),
        ("kv", AppendsAreBlind()),
        ("cas-register", ForgetsTooEarly()),
        ("cas-register", ForgetsFailures()),
        ("queue", TakesAnything()),
    ],
)
def test_wrong_model_or_hint_is_found(name, model):
    assert disagrees(name, lambda ops: search(model, ops)[0] is None)


def without_real_time(ops):
    last = max((op.ret for op in ops if op.known), default=0)
    return [
        Op(op.index, op.f, op.argument, op.result, n - len(ops), min(op.ret + last, FOREVER))
        for n, op in enumerate(ops)
    ]


def without_unknown(ops):
    return [op for op in ops if op.known]


def unknown_twice(ops):
    again = [Op(op.index + 100, op.f, op.argument, UNKNOWN, op.call, FOREVER) for op in ops if not op.known]
    return sorted(ops + again, key=lambda op: op.call)


def without(f, result=None):
    return lambda ops: [op for op in ops if op.f != f or (result is not None and op.result != result)]


def without_values_left_behind(ops):
    taken = {op.result for op in ops if op.f == "dequeue"}
    return [op for op in ops if op.f != "enqueue" or op.argument in taken]


def reads_never_reach_the_end(ops):
    return [
        Op(op.index, op.f, op.argument, (op.result[0], False), op.call, op.ret) if op.f == "read" else op for op in ops
    ]


@pytest.mark.quick("register-without_real_time-None", "cas-register-without_unknown-0.4", "kv-<lambda>-None")
@pytest.mark.parametrize(
    ("name", "unseen", "crashes"),
    [
        ("register", without_real_time, None),
        ("cas-register", without_unknown, 0.4),
        ("counter", unknown_twice, 0.4),
        ("kv", without("get"), None),
    ],
)
def test_search_that_ignores_operations_is_found(name, unseen, crashes):
    model = load_model(name)
    assert disagrees(name, lambda ops: search(model, unseen(ops))[0] is None, crashes=crashes)


@pytest.mark.parametrize(
    ("name", "check", "unseen"),
    [
        ("queue", check_queue, without_real_time),
        ("queue", check_queue, without("dequeue", EMPTY)),
        ("queue", check_queue, without_values_left_behind),
        ("log", check_log, without_real_time),
        ("log", check_log, without_unknown),
        ("log", check_log, reads_never_reach_the_end),
        ("set", check_set, without_real_time),
        ("set", check_set, without("read")),
        ("register", check_register, without_real_time),
        ("register", check_register, without("read")),
    ],
)
def test_fast_algorithm_that_ignores_operations_is_found(name, check, unseen, monkeypatch):
    if name == "set":
        monkeypatch.setitem(checker_histories.ACTS, "set", (checker_histories.ACTS["set"][0], ["add", "add", "read"]))
    if name != "log":
        monkeypatch.setattr(checker_histories, "VALUES", 30)  # mostly unique values, as these algorithms need them
    model = load_model(name)

    def holds(ops):
        answer = check(unseen(ops), model.initial)
        return linearizable(model, ops) if isinstance(answer, Inapplicable) else answer is None

    assert disagrees(name, holds)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["cas-register", "queue"])
def test_correct_search_agrees(name):
    model = load_model(name)
    assert not disagrees(name, lambda ops: search(model, ops)[0] is None, most=500)
