"""If an induction fails, `prove` shows a trace, auxiliary invariants that can be pasted, or the counterexample."""

import itertools
import json
from pathlib import Path

import pytest

from support.lock_model import LOCK, outcome
from tautolog_modelcheck.model_files import load_file
from tautolog_modelcheck.propose import budget, clauses, instances
from tautolog_modelcheck.states import holds

HEAD = """\
from tautolog_spec.language import Action, Model, Relation, Sort, Step, action, exists, forall, relation, safety

def relations(names, *sorts):
    return [relation(name, *sorts, meaning=name) for name in names.split()]
"""
TAIL = """
parts = list(globals().values())
MODEL = Model(
    "mine", "", "", tuple(part for part in parts if isinstance(part, Relation)), (),
    tuple(part for part in parts if isinstance(part, Action)),
    invariants=(safety("goal", goal, meaning="It holds.", source="this test"),),
)
"""
COMMIT = '''
Participant = Sort("Part")
yes, no, committed, aborted = relations("yes no committed aborted", Participant)
p, stop = relations("go stop")  # the names in Python differ from those in the model

@action(Participant)
def vote_yes(who):
    """A participant agrees."""
    return Step(requires=(~no(who), ~aborted(who)), updates=(yes.insert(who),))

@action(Participant)
def vote_no(who):
    """A participant refuses."""
    return Step(requires=(~yes(who),), updates=(no.insert(who), aborted.insert(who)))

@action()
def decide():
    """All have agreed."""
    return Step(requires=(~stop(), forall(Participant, yes)), updates=(p.insert(),))

@action()
def give_up():
    """The coordinator aborts."""
    return Step(requires=(~p(),), updates=(stop.insert(),))

@action(Participant)
def commit(who):
    """A participant commits."""
    return Step(requires=(p(),), updates=(committed.insert(who),))

@action(Participant)
def abort(who):
    """A participant aborts."""
    return Step(requires=(stop(),), updates=(aborted.insert(who),))

goal = forall(Participant, Participant, lambda a, b: ~(committed(a) & aborted(b)))
'''
ORDERS = '''
Order, Item = Sort("Order"), Sort("Item")
paid, shipped = relations("paid shipped", Order)
(reserved,) = relations("reserved", Order, Item)

@action(Order, Item)
def reserve(order, item):
    """An order gets a free item."""
    return Step(requires=(~exists(Order, lambda o: reserved(o, item)),), updates=(reserved.insert(order, item),))

@action(Order)
def pay(order):
    """The customer pays for the items."""
    return Step(requires=(exists(Item, lambda i: reserved(order, i)),), updates=(paid.insert(order),))

@action(Order)
def ship(order):
    """A paid order is shipped."""
    return Step(requires=(paid(order),), updates=(shipped.insert(order),))

goal = forall(Order, lambda o: shipped(o) >> exists(Item, lambda i: reserved(o, i)))
'''
EPOCHS = '''
Epoch = Sort("Epoch", ordered=True)
current, read, written = relations("current read written", Epoch)

@action(Epoch)
def advance(epoch):
    """A later epoch begins."""
    return Step(requires=(forall(Epoch, lambda e: current(e) >> (e < epoch)),), updates=(current.replace(epoch),))

@action(Epoch)
def look(epoch):
    """A client reads the epoch."""
    return Step(requires=(current(epoch),), updates=(read.insert(epoch),))

@action(Epoch)
def write(epoch):
    """A client writes with an epoch that it has read."""
    return Step(requires=(read(epoch),), updates=(written.insert(epoch),))

goal = forall(Epoch, Epoch, lambda a, b: (written(a) & current(b)) >> (a <= b))
'''
UNGUARDED = COMMIT.replace("requires=(~p(),), ", "")
WEAK_LOCK = LOCK.replace(", taken),", ",),").replace("\ntaken = ", "\n# ")


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def proving(source, *options):
    Path("mine.py").write_text(source, encoding="utf-8")
    return outcome("prove", "mine.py", "--jobs", "1", *options)


def pasted(source, lines):
    return "from tautolog_spec.language import auxiliary\n" + source.replace(
        "invariants=(", "invariants=(\n" + "\n".join(lines) + "\n"
    )


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        pytest.param(WEAK_LOCK, "forall(Node, lambda n: holds(n) >> ~free())", id="lock"),
        pytest.param(HEAD + COMMIT + TAIL, "forall(Participant, lambda p2: committed(p2) >> p())", id="commit"),
        pytest.param(HEAD + ORDERS + TAIL, "paid(o) >> exists(Item, lambda i: reserved(o, i))", id="exists"),
        pytest.param(HEAD + EPOCHS + TAIL, "<=", id="order"),
    ],
)
def test_the_command_fails_until_each_line_of_the_proposal_is_pasted(source, expected):
    code, output, errors = proving(source)
    assert (code, errors) == (1, "")
    assert expected in output
    assert "before:" not in output
    assert ("They need: from tautolog_spec.language import auxiliary\n" in output) == (source != WEAK_LOCK)
    lines = [line.strip() for line in output.splitlines() if line.startswith("    auxiliary(")]
    assert proving(pasted(source, lines))[0] == 0
    code, output, _ = proving(pasted(source, lines[1:]), "--json")
    assert code == 1
    assert len(json.loads(output)["models"][0]["proposal"]) == 1  # it builds on the file's own


def test_a_bug_of_the_design_gets_its_trace():
    code, output, errors = proving(HEAD + UNGUARDED + TAIL)
    assert (code, errors) == (1, "")
    assert "mine: the design has a bug, with Part=2\n\nviolated: goal: It holds." in output
    assert "give_up()" in output.partition("shortest trace")[2]
    (document,) = json.loads(proving(HEAD + UNGUARDED + TAIL, "--json")[1])["models"]
    assert (document["violated"], len(document["trace"])) == ("goal", 6)


def test_a_bug_that_needs_three_elements_gets_its_trace():
    two = (
        "forall(Node, Node, Node, lambda a, b, c: (holds(a) & holds(b) & holds(c)) >> ((a == b) | (b == c) | (a == c)))"
    )
    source = WEAK_LOCK.replace("\none_holder = ", f"\none_holder = {two}\n# ")
    assert "the design has a bug, with Node=3" in proving(source, "--without", "ASK")[1]


def test_a_proposal_that_rests_on_a_slip_comes_with_a_warning():
    slip = UNGUARDED.replace("committed.insert(who)", "committed.insert(..., where=lambda q: (q == who) & no(q))")
    code, output, errors = proving(HEAD + slip + TAIL)
    assert code == 1
    assert "lambda p2: ~committed(p2)" in output
    assert "can let a wrong design be proved (Part=3):\nwarning: not reached: effect of commit" in errors


def test_a_false_auxiliary_invariant_is_named():
    code, output, errors = proving(LOCK.replace("holds(n) >> ~free()", "holds(n) >> free()"))
    assert (code, "before:" in output) == (1, True)
    assert "the auxiliary invariant taken is false after 1 step" in errors


@pytest.mark.parametrize(
    ("module", "limit"),
    [(budget, "MAX_STEPS"), (clauses, "MAX_BITS"), (clauses, "MAX_STEPS_PER_SHAPE"), (instances, "MAX_WORK")],
)
def test_after_its_budget_the_command_shows_the_counterexample(monkeypatch, module, limit):
    monkeypatch.setattr(module, limit, 1)
    code, output, _ = proving(WEAK_LOCK)
    assert (code, "before:" in output, "auxiliary(" in output) == (1, True, False)


def test_the_clauses_are_the_minimal_ones_that_the_reference_evaluator_accepts():
    Path("mine.py").write_text(HEAD + COMMIT + TAIL, encoding="utf-8")
    instance = instances.small_instances(load_file("mine.py", pytest.fail))[0]
    states = list(map(instance.ground.decode, instance.states))
    listed = clauses.true_clauses(
        instance.ground, instance.states, clauses.Shape(1, 3, quantifiers=False), budget.Budget()
    )
    atoms = {str(atom): atom for clause in listed for atom in (*clause.premises, *clause.conclusions)}
    assert len(atoms) == 6
    minimal = []
    for length in (1, 2, 3):
        for names in itertools.combinations(atoms, length):
            for signs in itertools.product((True, False), repeat=length):
                literals = set(zip(names, signs, strict=True))
                sides = (tuple(atoms[name] for name, sign in literals if sign is side) for side in (True, False))
                formula = clauses.Clause(*sides).formula
                if not any(shorter < literals for shorter in minimal) and all(holds(formula, s) for s in states):
                    minimal.append(literals)
    actual = [
        {*((str(atom), True) for atom in clause.premises), *((str(atom), False) for atom in clause.conclusions)}
        for clause in listed
    ]
    assert sorted(map(sorted, actual)) == sorted(map(sorted, minimal))
