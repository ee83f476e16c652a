"""The explorer, the prover and the steps of `conform` and `drive` give terms the meaning that Python gives their code.

Each example is the code of a guard and an update. It runs once with the language's objects, and once with plain values.
"""

import itertools

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from support.sizes import size
from tautolog_modelcheck.conform.transitions import Transitions
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import prove
from tautolog_spec.language import LanguageError, Model, Sort, Step, action, function

COLOURS = ("red", "blue")
KEYS = ("left", "right")
Colour = Sort("Colour", values=COLOURS)
Key = Sort("Key", values=KEYS)

ranges = st.builds(
    lambda first, count, step: range(first, first + count * step, step),
    st.integers(-2, 2),
    st.integers(2, 4),
    st.sampled_from([1, 1, 2, -1]),
)
numbers = st.sampled_from(["count[key]", 'count["left"]', "amount", "1", "2"])
sums = st.builds("count[key] {} {}".format, st.sampled_from("+-"), numbers) | st.builds(
    "{} - (count[key] - {})".format, numbers, numbers
)
comparisons = st.builds("{} {} {}".format, sums, st.sampled_from(["<", "<=", ">", ">=", "==", "!="]), numbers)
equalities = st.builds(
    "colour[key] {} {}".format, st.sampled_from(["==", "!="]), st.sampled_from(["None", '"red"', 'colour["left"]'])
)
guards = st.builds("({}) {} ({})".format, comparisons, st.sampled_from("&|"), equalities)
new_colours = st.sampled_from(["None", '"red"', '"blue"', 'colour["right"]'])


def evaluated(code, **names):
    return eval(code, names)  # the strategies above


@pytest.mark.slow
@given(ranges, ranges, guards, sums | numbers, new_colours, st.integers(0, 3))
@settings(max_examples=size(15, 500))
def test_each_checker_agrees_with_python(values, amounts, guard, new_count, new_colour, index):
    first = values[index % len(values)]
    count = function("count", Key, Sort("Count", values=values), initial=first, meaning="")
    colour = function("colour", Key, Colour, meaning="")

    def step(key, amount):
        """A step."""
        names = {"count": count, "colour": colour, "key": key, "amount": amount}
        updates = count.set(key, evaluated(new_count, **names)), colour.set(key, evaluated(new_colour, **names))
        return Step((evaluated(guard, **names),), updates)

    try:
        change = action(Key, Sort("Amount", values=amounts))(step)
    except LanguageError:  # such as a comparison that can never hold
        assume(False)
    model = Model("m", "", "", (count, colour), (), (change,), ())

    def successors(state):
        counts, colours = (dict(zip(KEYS, part, strict=True)) for part in state)
        for key, amount in itertools.product(KEYS, amounts):
            names = {"count": counts, "colour": colours, "key": key, "amount": amount}
            if evaluated(guard, **names):
                new_counts = counts | {key: evaluated(new_count, **names)}
                yield tuple(new_counts.values()), tuple((colours | {key: evaluated(new_colour, **names)}).values())

    def is_in_range(state):
        return all(number in values for number in state[0])

    def stored(state):
        return tuple(
            frozenset((key, known.index(value)) for key, value in enumerate(part) if value in known)
            for part, known in zip(state, (list(values), COLOURS), strict=True)
        )

    reached = [((first, first), (None, None))]
    for state in reached:
        if is_in_range(state):
            reached += sorted(set(successors(state)).difference(reached), key=repr)
    exploration = explore(model, {}, strict=False)
    if all(map(is_in_range, reached)):
        assert (exploration.verdict, exploration.distinct) == ("holds", len(reached))
    else:
        assert exploration.violated == "count_is_in_range"

    states = list(itertools.product(itertools.product(values, repeat=2), itertools.product([None, *COLOURS], repeat=2)))
    transitions = Transitions(model, {}, ghosts=True)
    for state in states:
        taken = {after for _, after in transitions.after(stored(state), "step", {}, {})}
        assert taken == set(map(stored, successors(state)))

    failed = {(result.obligation.kind, result.obligation.invariant) for result in prove(model, strict=False).failed}
    afters = [after for state in states for after in successors(state)]
    expected = set() if afters else {("vacuity", "")}
    if not all(map(is_in_range, afters)):
        expected.add(("consecution", "count_is_in_range"))
    assert failed == expected
