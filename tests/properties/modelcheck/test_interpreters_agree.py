"""The reference evaluator, the compiled explorer and z3 agree about random formulas, states and actions."""

import itertools

import attrs
import networkx as nx
import pytest
import z3
from hypothesis import given, settings
from hypothesis import strategies as st

from support.sizes import size
from support.small_models import LINKS, RELATIONS, SIZES, TOKEN, actions, formulas, model, states, trees
from tautolog_modelcheck.conform.transitions import Transitions
from tautolog_modelcheck.explore.compiled import Compiled, next_state, predicate
from tautolog_modelcheck.explore.ground import Ground, Instance
from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.propositions import Bit, code, group, negate, same, value
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.translate import Translation
from tautolog_modelcheck.states import enabled, holds, initial_state, taken, tuples
from tautolog_modelcheck.traces import Event
from tautolog_spec.language import TRUE, Liveness


def facts_about(translation, state, at):
    """The state as z3 terms: the elements, their order, and every tuple of every relation."""
    elements = {
        name: [z3.Const(f"{name}{n}", sort) for n in range(SIZES[name])] for name, sort in translation.sorts.items()
    }
    found = []
    for name, sort in translation.sorts.items():
        x = z3.Const("x", sort)
        found += [z3.Distinct(elements[name]), z3.ForAll([x], z3.Or([x == one for one in elements[name]]))]
        if name in translation.orders:
            found += [translation.orders[name](a, b) for a, b in itertools.pairwise(elements[name])]
    for one in RELATIONS:
        for place in tuples(one.sorts, SIZES):
            term = translation.predicate(one, at)(*(elements[s.name][i] for s, i in zip(one.sorts, place, strict=True)))
            found.append(term if place in state.of(one) else z3.Not(term))
    return found, elements


def satisfiable(translation, assertions):
    solver = z3.Solver(ctx=translation.context)
    solver.add(translation.background() + assertions)
    answer = solver.check()
    assert answer != z3.unknown
    return answer == z3.sat


def step(instance, bits):
    """The explorer's code for one instance of an action: from a state to the next one, or to None."""
    after = next_state(instance.changes, (1 << bits) - 1)
    return eval(f"lambda s: {after} if {code(instance.guard)} else None")  # it has only numbers


def proposition_of(tree):
    """The proposition of a tree."""
    if tree is True:
        return True
    if isinstance(tree, int):
        return Bit(tree)
    word, parts = tree
    found = [proposition_of(part) for part in parts]
    if word == "not":
        return negate(*found)
    return same(*found) if word == "same" else group(found, every=word == "all")


def value_of(tree, state):
    """The value of a tree in a state, computed without propositions."""
    if tree is True:
        return True
    if isinstance(tree, int):
        return bool(state >> tree & 1)
    word, parts = tree
    found = [value_of(part, state) for part in parts]
    return {"not": lambda: not found[0], "same": lambda: found[0] is found[1]}.get(
        word, lambda: all(found) if word == "all" else any(found)
    )()


@pytest.mark.slow
@given(trees())
@settings(max_examples=size(100, 1600))
def test_propositions_keep_their_value_when_simplified_and_compiled(tree):
    proposition = proposition_of(tree)
    holds_in = predicate(proposition)
    for state in range(16):
        assert value(proposition, state) is value_of(tree, state)
        assert holds_in(state) is value_of(tree, state)


@pytest.mark.slow
@given(trees(), st.dictionaries(st.integers(0, 3), trees(), min_size=1))
@settings(max_examples=size(50, 800))
def test_compiled_steps_change_the_right_bits(guard, changes):
    proposition = proposition_of(guard)
    after = {bit: proposition_of(tree) for bit, tree in changes.items()}
    if proposition is False:
        return
    take = step(Instance(Event("act", {}), proposition, after), 4)
    for state in range(16):
        kept = state & ~sum(1 << bit for bit in changes)
        expected = kept | sum(value_of(tree, state) << bit for bit, tree in changes.items())
        assert take(state) == (expected if value_of(guard, state) else None)


@pytest.mark.slow
@given(formulas(), states())
@settings(max_examples=size(50, 800))
def test_compiled_formulas_have_the_right_value(formula, state):
    ground = Ground(model(), SIZES)
    number = ground.encode(state)
    proposition = ground.proposition(formula)
    expected = holds(formula, state)
    assert value(proposition, number) is expected
    assert predicate(proposition)(number) is expected


@pytest.mark.slow
@given(actions(), states())
@settings(max_examples=size(50, 800))
def test_compiled_actions_have_the_right_successors(act, state):
    ground = Ground(model(act), SIZES)
    number = ground.encode(state)
    steps = {tuple(one.event.values.values()): step(one, len(ground.bits)) for one in ground.instances(act)}
    expected = set()
    for numbers in itertools.product(range(SIZES["Animal"]), range(SIZES["Bench"])):
        values = dict(zip(act.parameters, numbers, strict=True))
        found = steps[numbers](number) if numbers in steps else None
        if enabled(act, state, values):
            expected.add(ground.encode(taken(act, state, values)))
            assert found == ground.encode(taken(act, state, values))
        else:
            assert found is None
    assert {after for _, after in Compiled(ground).successors(number)} == expected


@pytest.mark.slow
@given(actions(), states())
@settings(max_examples=size(150, 3000))
def test_the_validator_takes_the_steps_of_the_explorer(act, state):
    text = model(act)
    ground = Ground(text, SIZES)
    transitions = Transitions(text, SIZES, ghosts=True)
    stored = tuple(state.of(relation) for relation in RELATIONS)
    explored = {
        tuple(instance.event.values.values()): step(instance, len(ground.bits)) for instance in ground.instances(act)
    }
    expected = {numbers: take(ground.encode(state)) for numbers, take in explored.items()}
    validated = dict(transitions.after(stored, act.name, {}, {}))
    for numbers in itertools.product(range(SIZES["Animal"]), range(SIZES["Bench"])):
        if expected.get(numbers) is None:
            assert numbers not in validated
            assert (
                "is not enabled"
                in transitions.why_not([stored], act.name, dict(zip("ab", numbers, strict=True)), {}).reason
            )
        else:
            assert ground.encode(transitions.decode(validated[numbers])) == expected[numbers]


@pytest.mark.slow
@given(formulas(), states())
@settings(max_examples=60)
def test_z3_and_the_evaluator_agree_about_formulas(formula, state):
    translation = Translation(model())
    facts, _ = facts_about(translation, state, 0)
    assert satisfiable(translation, [*facts, translation.formula(formula)]) is holds(formula, state)


@pytest.mark.slow
@given(actions(), states())
@settings(max_examples=40)
def test_z3_and_the_evaluator_agree_about_actions(act, state):
    translation = Translation(model(act))
    facts, elements = facts_about(translation, state, 0)
    for numbers in ((0, 0), (1, 2)):
        values = dict(zip(act.parameters, numbers, strict=True))
        constants = translation.constants(act)
        chosen = [constants[one] == elements[one.sort.name][number] for one, number in values.items()]
        moves = [*facts, *chosen, *translation.transition(act)]
        assert satisfiable(translation, moves) is enabled(act, state, values)
        if enabled(act, state, values):
            expected = taken(act, state, values)
            after, _ = facts_about(translation, expected, 1)
            assert satisfiable(translation, [*moves, *after])
            assert not satisfiable(translation, [*moves, z3.Not(z3.And(_relations_only(translation, expected)))])


def _relations_only(translation, state):
    """The part of `facts_about` that describes the relations."""
    elements = {
        name: [z3.Const(f"{name}{n}", sort) for n in range(SIZES[name])] for name, sort in translation.sorts.items()
    }
    for one in RELATIONS:
        for place in tuples(one.sorts, SIZES):
            term = translation.predicate(one, 1)(*(elements[s.name][i] for s, i in zip(one.sorts, place, strict=True)))
            yield term if place in state.of(one) else z3.Not(term)


def key_of(state):
    return tuple(sorted((name, tuple(sorted(rows))) for name, rows in state.facts.items() if rows))


def reference_graph(text, sizes):
    """All states and steps of a model, computed with the reference evaluator: {key: (state, [(action, key of the next state)])}."""
    text = text.without()
    first = initial_state(text, sizes)
    found, frontier = {}, [first]
    while frontier:
        state = frontier.pop()
        if key_of(state) in found:
            continue
        steps = []
        for act in text.actions:
            for numbers in tuples(tuple(one.sort for one in act.parameters), sizes):
                values = dict(zip(act.parameters, numbers, strict=True))
                if enabled(act, state, values):
                    after = taken(act, state, values)
                    steps.append((act.name, key_of(after)))
                    frontier.append(after)
        found[key_of(state)] = (state, steps)
    return found


def test_the_explorer_finds_all_states():
    for text, sizes in ((TOKEN, {"Node": 3}), (LINKS, {"Node": 3})):
        assert explore(text, sizes, strict=False).distinct == len(reference_graph(text, sizes))


def orbits(text, sizes):
    """The number of classes of states that differ only by permutations of the nodes that keep the rigid relations."""
    rigid = text.rigid_facts(sizes)

    def image(rows, moved):
        return tuple(sorted(tuple(moved[n] for n in row) for row in rows))

    permutations = [
        moved
        for moved in itertools.permutations(range(sizes["Node"]))
        if all(image(rows, moved) == image(rows, range(sizes["Node"])) for rows in rigid.values())
    ]
    found = set()
    for facts in reference_graph(text, sizes):
        found.add(min(tuple((name, image(rows, moved)) for name, rows in facts) for moved in permutations))
    return len(found)


def test_symmetry_reduction_counts_the_classes():
    for text, sizes in ((TOKEN, {"Node": 3}), (LINKS, {"Node": 3})):
        assert explore(text, sizes, symmetric=True, strict=False).distinct == orbits(text, sizes)


@pytest.mark.slow
@given(actions(), actions(), formulas(depth=2))
@settings(max_examples=30)
def test_the_explorer_finds_fair_cycles(first, second, goal):
    """Two random actions: compare the verdict with the components of the reference graph, and check the lasso step by step."""
    second = attrs.evolve(second, name="other")
    text = model(first, second)
    guarantee = Liveness("guarantee", TRUE, goal, (first.name, second.name), "m", "s")
    graph = {  # a step that changes nothing neither enables its action nor takes it
        key: (state, [(act, after) for act, after in steps if after != key])
        for key, (state, steps) in reference_graph(text, SIZES).items()
    }
    outside = {key for key, (state, _) in graph.items() if not holds(goal, state)}
    plain = nx.DiGraph()
    plain.add_nodes_from(outside)
    plain.add_edges_from((key, after) for key in outside for _, after in graph[key][1] if after in outside)

    def fair(inside, name):
        steps = [graph[key][1] for key in inside]
        return any(
            all(act != name for act, _ in one) or any(act == name and after in inside for act, after in one)
            for one in steps
        )

    def lasting(inside):
        return len(inside) > 1 or all(all(fair({key}, name) for name in guarantee.fair) for key in inside)

    broken = any(
        lasting(inside) and all(fair(inside, name) for name in guarantee.fair)
        for inside in nx.strongly_connected_components(plain)
    )
    found = check_liveness(text, SIZES, guarantee)
    assert (found.verdict == "violated") is broken
    if found.lasso is not None:
        path, repeated = found.lasso.path, found.lasso.cycle
        states = [path.first, *(state for _, state in (*path.steps, *repeated.steps))]
        names = [event.action for event, _ in (*path.steps, *repeated.steps)]
        for before, name, after in zip(states, names, states[1:], strict=False):
            assert (name, key_of(after)) in graph[key_of(before)][1]
        cycle = states[len(path) :]
        assert key_of(cycle[0]) == key_of(cycle[-1])
        for name in guarantee.fair:
            idle = any(all(act != name for act, _ in graph[key_of(state)][1]) for state in cycle)
            assert idle or name in names[len(path) :]
        assert not any(holds(goal, state) for state in cycle)
