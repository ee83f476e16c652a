"""The model language: its error messages, formulas as text, and the check for quantifier alternations."""

import pytest

from support.small_models import RELATIONS, TOKEN, A, B, P, Q, R, model
from tautolog_spec.language import (
    LanguageError,
    Liveness,
    Model,
    Sort,
    Step,
    Variable,
    action,
    auxiliary,
    choice,
    exists,
    forall,
    ghost,
    history,
    only_with,
    only_without,
    relation,
    rigid,
    safety,
    when,
)
from tautolog_spec.language.formulas import FALSE, TRUE, resolve
from tautolog_spec.language.lint import cycles
from tautolog_spec.language.words import formula_text, update_text

a, b, c = Variable("a", A), Variable("b", B), Variable("c", B)


def noted(function):
    function.__doc__ = "Something."
    return function


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: Q(a, a), "argument 2 is `a: Animal`, expected an element of Bench"),
        (lambda: Q(a), "has 2 arguments, got 1"),
        (lambda: a < Variable("z", A), "Animal is not ordered"),
        (lambda: a == b, "compares Animal with Bench"),
        (lambda: b <= c <= b, "has no truth value"),
        (lambda: P(a) and P(a), "has no truth value"),
        (lambda: P(a) & True, "expected a formula"),
        (lambda: forall(A, B, lambda x: P(x) & P(x)), "has the parameters (x), but the sorts are Animal, Bench"),
        (lambda: forall(lambda x: ~P(x), A), "expected the sorts, then one function"),
        (lambda: Q.insert(a), "has 2 arguments"),
        (lambda: P.insert("a"), "not a variable"),
        (lambda: Step(requires=(P(a))), "write a single one as (…,)"),
        (lambda: Step(updates=(P(a),)), "expected a tuple of Updates"),
        (lambda: action(A)(noted(lambda a: (P(a),))), "expected a Step"),
    ],
)
def test_invalid_formulas_are_explained(make, words):
    with pytest.raises(LanguageError) as error:
        make()
    assert words in str(error.value)


def act(*requires, updates=(), name="act"):
    def function(a):
        """Something."""
        return Step(requires=tuple(f(a) for f in requires), updates=tuple(f(a) for f in updates))

    function.__name__ = name
    return action(A)(function)


SECRET = ghost("secret", A, meaning="for the proof")
SIDE = rigid("side", A, meaning="which side")
PICKED = choice("picked", A, meaning="any")


def claim(formula, name="i"):
    return auxiliary(name, formula, meaning="m")


def always(formula, fair=()):
    return Liveness("l", TRUE, formula, fair, "m", "s")


def with_more(*relations, invariants=(), **more):
    return Model("m", "m", "", (*RELATIONS, *relations), (), (), invariants, **more)


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: model(act(lambda _: P(a))), "the variable a: Animal is free"),
        (lambda: model(act(updates=(P.insert, P.remove))), "there are two updates"),
        (lambda: model(act(), act()), "two definitions of the action act"),
        (lambda: model(invariants=(auxiliary("i", P(a), meaning="m"),)), "invariant i: the variable a: Animal is free"),
        (lambda: model(invariants=(auxiliary("i", exists(A, SECRET), meaning="m"),)), "which the model does not list"),
        (lambda: model(initial=(P.insert(a),)), "every argument must be `...`"),
        (lambda: model(initial=(P.remove(...),)), "there is nothing to remove"),
        (lambda: model(initial=(P.insert(...), P.insert(...))), "the initial state of p is given twice"),
        (
            lambda: model(initial=(P.insert(..., where=lambda x: ~P(x)),)),
            "only rigid relations are known before the initial state",
        ),
        (lambda: model(initial=(SIDE.insert(...),)), "a rigid relation has no initial value"),
        (lambda: model(initial=(SECRET.insert(...),)), "the model does not list this relation"),
        (lambda: model(axioms=(exists(A, P),)), "axiom 1 reads the state relation p: "),
        (
            lambda: with_more(PICKED, invariants=(claim(exists(A, PICKED)),)),
            "invariant i reads the choice relation picked",
        ),
        (
            lambda: with_more(PICKED, liveness=(always(exists(A, PICKED)),)),
            "liveness l reads the choice relation picked",
        ),
        (lambda: model(invariants=(claim(exists(B, relation("p", B, meaning="another"))),)), "uses p(Bench)"),
        (lambda: with_more(relation("s", Sort("Bench"), meaning="m")), "has the sort Bench both ordered and unordered"),
        (lambda: model(act(updates=(lambda a: only_with("X", P.insert(a)), P.remove))), "there are two updates"),
        (lambda: model(invariants=(claim(TRUE, "l"),), liveness=(always(TRUE),)), "two definitions of the guarantee l"),
        (lambda: with_more(liveness=(always(TRUE, fair=(act(),)),)), "`fair` of liveness l must be a tuple of names"),
        (lambda: with_more(liveness=(always(TRUE, fair="act"),)), "`fair` of liveness l must be a tuple of names"),
        (lambda: with_more(liveness=(always(TRUE, fair=act()),)), "`fair` of liveness l must be a tuple of names"),
        (lambda: TOKEN.without("NOTHING"), "no fix NOTHING; it has ONE_HOLDER"),
        (lambda: TOKEN.action("take"), "no action take; it has ask, grant, release"),
        (lambda: TOKEN.sizes({"Knot": 2}), "no bound Knot; it has Node"),
        (lambda: TOKEN.sizes({"Node": 0}), "at least 1"),
        (lambda: TOKEN.sizes({}), "also needs a bound for Node"),
    ],
)
def test_invalid_models_are_explained(make, words):
    with pytest.raises(LanguageError) as error:
        make()
    assert words in str(error.value)


def test_a_guard_may_not_read_a_ghost():
    with pytest.raises(LanguageError, match="reads the ghost relation secret"):
        Model("m", "m", "", (*RELATIONS, SECRET), (), (act(SECRET),), ())


def test_only_the_proof_reads_a_history_relation():
    """So a finite instance can leave it out."""
    past = history("past", A, meaning="for the auxiliary invariants")
    relations = (*RELATIONS, SECRET, past)
    copy = act(updates=[lambda a: SECRET.insert(a, where=lambda: past(a))])
    guarantee = safety("g", forall(A, past), meaning="m", source="s")
    for actions, invariants in ((act(past),), ()), ((copy,), ()), ((), (guarantee,)):
        with pytest.raises(LanguageError, match="reads the history relation past"):
            Model("m", "m", "", relations, (), actions, invariants)
    whole = Model("m", "m", "", relations, (), (act(updates=[past.insert]),), (claim(forall(A, past)),))
    less = whole.without_history()
    assert (less.relations, less.actions[0].updates, less.invariants) == ((*RELATIONS, SECRET), (), ())


def test_an_action_needs_a_docstring():
    with pytest.raises(LanguageError, match="has no docstring"):
        action(A)(lambda a: Step())


def test_formulas_as_text():
    formula = forall(B, B, lambda x, y: ((x < y) & ~R(x, y)) >> exists(A, lambda z: Q(z, x) | P(z)))
    assert formula_text(formula) == "∀ x: Bench, y: Bench. x < y ∧ ¬r(x, y) → (∃ z: Animal. q(z, x) ∨ p(z))"
    assert update_text(Q.insert(a, ..., where=lambda e: e < b)) == "q += (a, e) if e < b for all e: Bench"
    assert update_text(Q.replace(a, b)) == "q(a, now) := now = b for all now: Bench"


def test_nested_variables_with_the_same_name_are_distinguished():
    assert str(forall(B, lambda x: exists(B, lambda x: R(x, x)))) == "∀ x: Bench. ∃ x′: Bench. r(x′, x′)"


def test_fixes_are_decided():
    formula = when("FIX", P(a), ~P(a))
    assert str(resolve(formula, frozenset())) == "p(a)"
    assert str(resolve(formula, frozenset({"FIX"}))) == "¬p(a)"
    assert TOKEN.fixes == ("ONE_HOLDER",)
    assert TOKEN.without().fixes == ()


def test_an_action_with_a_false_guard_does_not_exist():
    only_without_both = act(lambda a: when("ONE", when("OTHER", FALSE), P(a)))
    found = model(only_without_both)
    assert found.without().actions == ()
    assert [one.name for one in found.without("OTHER").actions] == [only_without_both.name]
    assert str(found.without("ONE").actions[0].guard) == "p(a)"


def test_only_edges_on_a_cycle_are_reported():
    good = auxiliary("good", forall(A, lambda x: exists(B, lambda y: Q(x, y))), meaning="m")
    bad = auxiliary("bad", forall(B, lambda y: exists(A, lambda x: Q(x, y))), meaning="m")
    closed = auxiliary("closed", exists(B, lambda x: R(x, x)) >> exists(B, lambda x: ~R(x, x)), meaning="m")
    assert cycles(model(invariants=(good, closed))) == []
    assert {str(edge) for edge in cycles(model(invariants=(good, bad)))} == {
        "Animal → Bench (invariant good)",
        "Bench → Animal (invariant bad)",
    }


def test_the_initial_state_can_cause_a_cycle():
    first = Q.insert(..., ..., where=lambda _, y: exists(B, lambda z: z <= y))
    assert {str(edge) for edge in cycles(model(initial=(first,)))} == {"Bench → Bench (initial state of q)"}


def test_two_updates_may_exclude_each_other():
    either_way = act(updates=(lambda a: only_with("X", P.insert(a)), lambda a: only_without("X", P.remove(a))))
    assert model(either_way).fixes == ("X",)


def test_a_sort_may_occur_only_in_quantifiers():
    lonely = Sort("Lonely")
    found = model(invariants=(claim(forall(lonely, lambda x: exists(lonely, lambda y: x == y))),))
    assert lonely in found.sorts
    assert "Lonely" in found.bound_names()


def test_each_sort_is_listed_once():
    assert [sort.name for sort in TOKEN.sorts] == ["Node"]
    assert Sort("X") == Sort("X")
    assert TRUE.value
