"""Trace validation for every model: it accepts random traces, and rejects changed ones at the first impossible line."""

import json
import random

import pytest

from support.sizes import size, sweep
from tautolog_modelcheck.conform.trace_file import emit, parse_trace
from tautolog_modelcheck.conform.transitions import Transitions
from tautolog_modelcheck.conform.validate import Validator
from tautolog_modelcheck.explore.compiled import Compiled
from tautolog_modelcheck.explore.ground import Ground
from tautolog_modelcheck.explore.random_walk import random_walk
from tautolog_spec.language.relations import Kind
from tautolog_spec.models import MODULES, load

STEPS, SEEDS = 12, size([1], [1, 2, 3])


def smallest(model):
    """The bounds of the model's smallest configuration, or two elements of each sort."""
    if not model.configurations:
        return dict.fromkeys(model.bound_names(), 2)
    return dict(min(model.configurations, key=lambda one: (one.nightly, one.distinct)).bounds)


def with_holes(lines, chance):
    """The same trace with less information. It still conforms."""
    events = [json.loads(line) for line in lines]
    some = chance.randrange(1, len(events))
    forgotten = [dict(one) for one in events]
    for one in forgotten[1:]:
        one["values"] = {key: value for key, value in one["values"].items() if chance.random() < 0.7}
        one.pop("chosen", None)
    yield forgotten
    yield [*events[:some], {"hidden": 1}, *events[some + 1 :]]
    if len(events) > 2:
        first = chance.randrange(1, len(events) - 1)
        bare = [{key: value for key, value in one.items() if key != "state"} for one in events]
        late, early = ({**bare[first + n], "node": f"node-{n}", "time": 7} for n in (1, 0))
        yield [*bare[:first], late, early, *bare[first + 2 :]]


def validate(validator, lines):
    return validator.run(parse_trace(lines))


def mutations(model, bounds, lines, chance):
    """Changed traces as (number of the changed line, lines): another state, action or parameter, or a line less."""
    number = chance.randrange(1, len(lines))
    event = json.loads(lines[number])
    sizes = model.sizes(bounds)

    def put(changed):
        return number, [*lines[:number], json.dumps(changed), *lines[number + 1 :]]

    kept = [one for one in model.relations if one.kind in {Kind.STATE, Kind.GHOST}]
    relation = chance.choice([one for one in kept if all(sizes[sort.name] for sort in one.sorts)])
    row = [chance.randrange(sizes[sort.name]) for sort in relation.sorts]
    rows = event["state"].get(relation.name, [])
    other = [one for one in rows if one != row] if row in rows else [*rows, row]
    yield put({**event, "state": {**event["state"], relation.name: other}})
    yield put({**event, "action": chance.choice([act.name for act in model.actions]), "values": {}, "chosen": {}})
    if event["values"]:
        name = chance.choice(sorted(event["values"]))
        sort = next(one.sort.name for one in model.action(event["action"]).parameters if one.name == name)
        yield put({**event, "values": {**event["values"], name: chance.randrange(sizes[sort])}})
    yield number, lines[:number] + lines[number + 1 :]


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("name", MODULES)
def test_random_traces_conform_and_changed_ones_fail_at_the_right_line(name):
    model = load(name).without()
    bounds = smallest(model)
    validator = Validator(model, bounds)
    steps = possible(model, bounds)
    ground = Ground(model, model.sizes(bounds))
    rejected = 0
    for seed in SEEDS:
        chance = random.Random(seed)
        walk = random_walk(model, bounds, steps=STEPS, seed=seed)
        assert_same_successors(Transitions(model, bounds, ghosts=True), ground, steps, walk)
        lines = emit(model, bounds, walk, states=True)
        assert validate(validator, lines).verdict == "holds"
        assert validate(validator, emit(model, bounds, walk)).verdict == "holds"
        for poorer in with_holes(lines, chance) if len(walk) else ():
            found = validate(validator, list(map(json.dumps, poorer)))
            assert (found.verdict, found.reason) == ("holds", "")
        for number, mutant in mutations(model, bounds, lines, chance) if len(walk) else ():
            found = validate(validator, mutant)
            wanted = first_impossible(ground, steps, mutant)
            assert (found.verdict, found.line) == (("violated", wanted) if wanted else ("holds", 0)), mutant[number:]
            assert bool(found.reason) is bool(wanted)
            assert not wanted or wanted > number
            rejected += bool(wanted)
    assert rejected >= len(SEEDS)


def assert_same_successors(transitions, ground, steps, walk):
    """In each state of the walk, the validator allows exactly the steps that the explorer takes."""
    state = transitions.initial
    assert ground.encode(transitions.decode(state)) == ground.initial
    for event, following in walk.steps:
        reached = {
            (act.name, ground.encode(transitions.decode(after))): after
            for act in transitions.model.actions
            for _, after in transitions.after(state, act.name, {}, {})
        }
        before = ground.encode(transitions.decode(state))
        assert reached.keys() == {(taken.action, after) for taken, after in steps(before)}
        state = reached[event.action, ground.encode(following)]


def possible(model, bounds):
    """A function from a state to its events and next states. It uses the explorer, not the validator."""
    compiled = Compiled(Ground(model, model.sizes(bounds)))

    def steps(state):
        return [(compiled.instances[label].event, after) for label, after in compiled.successors(state)]

    return steps


def first_impossible(ground, steps, lines):
    """The first line that no step of the explorer matches; 0 if there is none."""
    kept = [one.name for one in ground.model.relations if one.kind in {Kind.STATE, Kind.GHOST}]
    states = {ground.initial}
    for number, line in enumerate(lines[1:], 2):
        event = json.loads(line)
        fitting = {
            after
            for state in states
            for one, after in steps(state)
            if one.action == event["action"] and all(one.values[key] == value for key, value in event["values"].items())
        }
        states = {state for state in fitting if agrees(ground.decode(state), event["state"], kept)}
        if not states:
            return number
    return 0


def agrees(state, seen, kept):
    return all(
        {tuple(row) for row in rows} == set(state.facts.get(name, ())) for name, rows in seen.items() if name in kept
    )
