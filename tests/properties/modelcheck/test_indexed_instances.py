"""An instance with indexes, and the check of the changed rows alone, agree with the reference evaluator."""

import itertools
from unittest import mock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from support.sizes import size
from support.small_models import RELATIONS, SIZES, A, B, P, Q, R, actions, formulas, model, states
from tautolog_modelcheck.conform import indexed_rows, transitions
from tautolog_modelcheck.conform.indexed_rows import IndexedRows
from tautolog_modelcheck.states import State, enabled, holds, taken, tuples
from tautolog_spec.language import exists, forall, safety

ROWS = st.frozensets(st.tuples(st.integers(0, 2), st.integers(0, 2)), max_size=3)
PLACES = [(relation.name, row) for relation in RELATIONS for row in tuples(relation.sorts, SIZES)]


def instance(small, *, is_indexed=True):
    with mock.patch.object(transitions, "MAX_PLAIN_IDS", 0 if is_indexed else 100):
        return transitions.Transitions(small, SIZES, ghosts=True)


def stored(state, kind=IndexedRows):
    return tuple(kind(state.of(relation)) for relation in RELATIONS)


@given(st.lists(st.tuples(st.integers(0, 20), ROWS, ROWS), max_size=20))
@settings(max_examples=size(30, 500))
def test_each_version_keeps_its_rows(changes):
    versions = [(IndexedRows(), frozenset())]
    with mock.patch.object(indexed_rows, "MAX_DISTANCE", 3):
        for back, removed, added in changes:
            version, rows = versions[-1 - back % len(versions)]
            assert set(version.select(0, (1,), (2,))) == {first for first, second in rows if second == 2}
            versions.append((version.changed(removed, added), rows - removed | added))
        for (version, rows), (other, other_rows) in itertools.product(versions, repeat=2):
            assert (version ^ other, version == other) == (rows ^ other_rows, rows == other_rows)
            assert (set(version), len(version), hash(version)) == (rows, len(rows), hash(IndexedRows(rows)))


@given(actions(), states())
@settings(max_examples=size(60, 1500))
def test_steps_agree(act, state):
    indexed = instance(model(act))
    reached = dict(indexed.after(stored(state), act.name, {}, {}))
    for numbers in tuples((A, B), SIZES):
        values = dict(zip(act.parameters, numbers, strict=True))
        expected = stored(taken(act, state, values)) if enabled(act, state, values) else None
        assert reached.get(numbers) == expected


LINKED = forall(A, lambda a: P(a) >> exists(B, lambda b: Q(a, b) & R(b, b)))
NESTED = exists(A, lambda a: P(a) & forall(B, lambda b: Q(a, b) >> R(b, b)))
EMPTY = {relation.name: frozenset() for relation in RELATIONS}
PAID = State(SIZES, EMPTY | {"p": frozenset({(1,)}), "q": frozenset({(1, 2)}), "r": frozenset({(2, 2)})})


@pytest.mark.parametrize("kind", [frozenset, IndexedRows])
@given(formula=formulas(), state=states(), more=st.sets(st.sampled_from(PLACES), max_size=2))
@example(formula=NESTED, state=PAID, more=set())
@example(formula=LINKED, state=PAID, more=set())
@example(formula=LINKED, state=PAID, more={("q", (1, 2))})
@settings(max_examples=size(40, 1500))
def test_each_change_that_breaks_a_guarantee_is_found(kind, formula, state, more):
    guarantee = safety("kept", formula if holds(formula, state) else ~formula, meaning="", source="")
    checked = instance(model(invariants=(guarantee,)), is_indexed=kind is IndexedRows)
    for place in PLACES:
        facts = dict(state.facts)
        for name, row in more | {place}:
            facts[name] ^= {row}
        after = State(SIZES, facts)
        is_broken = bool(checked.broken_guarantee(stored(state, kind), stored(after, kind)))
        assert is_broken is not holds(guarantee.formula, after)
