"""Mutation tests of a model: remove one part of the model, and find out which check fails.

    python -m tautolog_modelcheck.mutation MODEL [ACTION...]

A mutant is the model with all fixes, but without one conjunct of one guard, or without one update (updates of ghost relations
included). These checks are tried in this order, and the first one that fails is the result:

- proof: a lemma or a consecution obligation of the action has a counterexample (proved models only);
- guarantee: a configuration, or an instance from the bug catalogue, has a state that violates a guarantee;
- auxiliary: the same for an auxiliary invariant;
- liveness: a fair run violates a liveness guarantee;
- reachability: a state that must be reachable is no longer reachable;
- count: a configuration has another number of states than the model states;
- bug: the mutant's action is the same as the action without one of the fixes, and the bug catalogue has a trace for that fix.

Before it explores a proved model, the test asks whether the part is implied: the conjunct follows from the other conjuncts and the
invariants, or the update never changes anything. The result then names the formulas that imply it. For a model that is not proved, the
test asks this last, for every state of its configurations. A part that no check needs and that is not implied is redundant. The model
must then state a reason for it (`Model.redundant`).
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping

import attrs
import z3

from tautolog_modelcheck.explore.liveness import check_liveness
from tautolog_modelcheck.explore.search import Exploration, explore
from tautolog_modelcheck.prove.obligations import Obligation, Prover, of_step
from tautolog_modelcheck.prove.unsat_cores import core, invariants_before
from tautolog_spec.bugs import BUGS
from tautolog_spec.language.formulas import (
    Formula,
    Holds,
    Junction,
    Not,
    Quantified,
    Truth,
    Variable,
    both,
    relations_in,
)
from tautolog_spec.language.models import Action, Configuration, Model, safety
from tautolog_spec.language.relations import Kind, Update
from tautolog_spec.language.words import formula_text, update_text

TIMEOUT_MS = 5_000
"""The time limit for one query about a mutant. After that the explorer decides."""
SMALL = 2
"""If a model has many cycles, z3 first looks for a counterexample with at most so many elements of each sort."""
STATES_FACTOR = 4
"""If a mutant has this many times the states of the original, its exploration stops: the counts differ."""


@attrs.frozen(eq=False)
class Mutant:
    """A model without one of its parts.

    Attributes:
        part: the name of the removed part: `fetch requires at(follower, epoch)`, `fetch updates log`.
        model: the model without it.
        act: the action without it.
        removed: the conjunct or the update.

    """

    part: str
    model: Model
    act: Action
    removed: Formula | Update


@attrs.frozen
class MutantResult:
    """The first check that fails without a part.

    Attributes:
        part: the name of the part.
        by: the check: proof, guarantee, auxiliary, liveness, reachability, count or bug; or implied; or empty if no check fails.
        what: the obligation, the guarantee, the counts, or the formulas that imply the part.
        steps: the length of the shortest trace, if there is one.
        bounds: the instance in which the check fails.

    """

    part: str
    by: str = ""
    what: str = ""
    steps: int = 0
    bounds: Mapping[str, int] = attrs.field(factory=dict)


def conjuncts(act: Action) -> tuple[Formula, ...]:
    """The conjuncts of a guard, without those that are always true."""
    guard = act.guard
    parts = guard.parts if isinstance(guard, Junction) and guard.every else (guard,)
    return tuple(one for one in parts if not (isinstance(one, Truth) and one.value))


def mutants(model: Model) -> Iterator[Mutant]:
    """One mutant for each part, in the order of the model."""
    whole = model.without()
    for act in whole.actions:
        asked = conjuncts(act)
        for number, formula in enumerate(asked):
            less = attrs.evolve(act, requires=asked[:number] + asked[number + 1 :])
            yield Mutant(f"{act.name} requires {formula_text(formula)}", _with(whole, less), less, formula)
        for number, update in enumerate(act.updates):
            less = attrs.evolve(act, updates=act.updates[:number] + act.updates[number + 1 :])
            yield Mutant(f"{act.name} updates {update.relation.name}", _with(whole, less), less, update)


def _with(model: Model, act: Action) -> Model:
    return attrs.evolve(model, actions=tuple(act if one.name == act.name else one for one in model.actions))


class MutationTester:
    """Runs the checks on the mutants of one model."""

    def __init__(self, model: Model, timeout_ms: int = TIMEOUT_MS) -> None:
        self.model = model
        self.prover = Prover(model, timeout_ms) if model.proved else None
        daily = (one for one in model.configurations if not one.nightly)
        self.configurations = sorted(daily, key=lambda one: one.distinct)
        self._explored: dict[tuple[str, str, bool], Exploration] = {}
        known = [dict(one.bounds) for one in self.configurations]
        shown = [dict(one.bounds) for one in BUGS if one.model == model.name and not one.nightly]
        self.bug_bounds = [one for number, one in enumerate(shown) if one not in known + shown[:number]]

    def test(self, mutant: Mutant) -> MutantResult:
        """The first check that fails for a mutant."""
        self._explored.clear()
        checks = (
            self.by_proof,
            self.implied,
            self.by_exploration,
            self.by_bug_bounds,
            self.by_count,
            self.by_bug_catalogue,
            self.implied_where_explored,
        )
        found = (result for check in checks if (result := check(mutant)) is not None)
        return next(found, MutantResult(mutant.part))

    def refutes(self, mutant: Mutant, goal: str) -> bool:
        """Whether the mutant's action has a counterexample to one of its lemmas, or to the consecution of an invariant."""
        assert self.prover is not None
        asked = [one for one in of_step(self.prover.model, mutant.act.name) if one.invariant == goal]
        return self._first_refuted(mutant, asked) is not None

    def _first_refuted(self, mutant: Mutant, asked: list[Obligation]) -> Obligation | None:
        assert self.prover is not None
        translation = self.prover.translation
        small = [translation.at_most(name, SMALL) for name in translation.sorts]
        for limits in (small, []) if self.prover.has_many_cycles else ([],):
            for one in asked:
                solver = self.prover.solver(one, mutant.act)
                solver.add(limits)
                if solver.check() == z3.sat:
                    return one
        return None

    def by_proof(self, mutant: Mutant) -> MutantResult | None:
        """The first obligation of the action that fails."""
        if self.prover is None:
            return None
        # an invariant can only break if it reads a relation that the mutant changes in another way
        updates = (mutant.removed,) if isinstance(mutant.removed, Update) else mutant.act.updates
        other = {update.relation.name for update in updates}
        safe = {one.name for one in self.model.invariants if other.isdisjoint(relations_in(one.formula))}
        safe |= {one.name for one in self.model.lemmas if isinstance(mutant.removed, Update)}
        asked = [one for one in of_step(self.prover.model, mutant.act.name) if one.invariant not in safe]
        found = self._first_refuted(mutant, asked)
        return None if found is None else MutantResult(mutant.part, "proof", str(found))

    def by_exploration(self, mutant: Mutant) -> MutantResult | None:
        """The first configuration that violates a guarantee or does not reach a state that must be reachable."""
        for one in self.configurations:
            found = self.violated(mutant, one.bounds, symmetric=one.symmetric, limit=one.distinct * STATES_FACTOR)
            if found is not None:
                return found
        for one in self.configurations:
            found = self._not_live(mutant, one) or self._not_reached(mutant, one)
            if found is not None:
                return found
        return None

    def by_bug_bounds(self, mutant: Mutant) -> MutantResult | None:
        """The same for the instances of the model's bugs in the bug catalogue."""
        most = max((one.distinct for one in self.configurations), default=50_000) * STATES_FACTOR
        for bounds in self.bug_bounds:
            found = self.violated(mutant, bounds, symmetric=False, limit=most)
            if found is not None:
                return found
        return None

    def _explore(
        self, mutant: Mutant, bounds: Mapping[str, int], *, symmetric: bool, limit: int, only_safety: bool = True
    ) -> Exploration:
        key = (mutant.part, str(sorted(bounds.items())), only_safety)
        if key not in self._explored:
            found = explore(
                mutant.model, bounds, symmetric=symmetric, limit=limit, only_safety=only_safety, strict=False
            )
            self._explored[key] = found
        return self._explored[key]

    def violated(
        self, mutant: Mutant, bounds: Mapping[str, int], *, symmetric: bool, limit: int
    ) -> MutantResult | None:
        """A guarantee, or else an auxiliary invariant, that a finite instance of the mutant violates."""
        for by in ("guarantee", "auxiliary"):
            found = self._explore(mutant, bounds, symmetric=symmetric, limit=limit, only_safety=by == "guarantee")
            if found.trace is not None:
                return MutantResult(mutant.part, by, found.violated, len(found.trace), bounds)
            if all(one.is_safety for one in mutant.model.invariants):
                break
        return None

    def _not_live(self, mutant: Mutant, one: Configuration) -> MutantResult | None:
        for guarantee in mutant.model.liveness if one.live else ():
            found = check_liveness(mutant.model, one.bounds, guarantee, limit=one.distinct * STATES_FACTOR)
            if found.lasso is not None:
                return MutantResult(mutant.part, "liveness", guarantee.name, found.lasso.steps, one.bounds)
        return None

    def _not_reached(self, mutant: Mutant, one: Configuration) -> MutantResult | None:
        found = self._explore(mutant, one.bounds, symmetric=one.symmetric, limit=one.distinct * STATES_FACTOR)
        if found.unreached:
            return MutantResult(mutant.part, "reachability", found.unreached[0], bounds=one.bounds)
        return None

    def by_count(self, mutant: Mutant) -> MutantResult | None:
        """The first configuration with other counts than the model states."""
        for one in self.configurations:
            found = self._explore(mutant, one.bounds, symmetric=one.symmetric, limit=one.distinct * STATES_FACTOR)
            if (found.distinct, found.depth) != (one.distinct, one.depth):
                more = "" if found.verdict == "holds" else "more than "
                what = (
                    f"{one.distinct:,} states and depth {one.depth} expected, "
                    f"{more}{found.distinct:,} states and depth {found.depth} found"
                )
                return MutantResult(mutant.part, "count", what, bounds=one.bounds)
        return None

    def implied(self, mutant: Mutant) -> MutantResult | None:
        """The formulas that imply a conjunct, or because of which an update changes nothing. For proved models."""
        if self.prover is None:
            return None
        translation = self.prover.translation
        terms = translation.constants(mutant.act)
        named = {formula_text(one): translation.formula(one, 0, terms) for one in conjuncts(mutant.act)}
        gone = _change(mutant.removed) if isinstance(mutant.removed, Update) else Not(mutant.removed)
        assumed = {**named, **invariants_before(self.prover)}
        found = core(self.prover, assumed, [*translation.background(), translation.formula(gone, 0, terms)])
        return None if found is None else MutantResult(mutant.part, "implied", ", ".join(f"`{one}`" for one in found))

    def implied_where_explored(self, mutant: Mutant) -> MutantResult | None:
        """The same for a model that is not proved, for every state of its configurations."""
        if self.model.proved or any(one.kind is Kind.CHOICE for one in self.model.relations):
            return None
        rest = both(*(one for one in conjuncts(mutant.act) if one is not mutant.removed))
        needless = Not(_change(mutant.removed)) if isinstance(mutant.removed, Update) else mutant.removed
        follows = forall_of(mutant.act.parameters, rest >> needless)
        asked = attrs.evolve(
            self.model.without(), invariants=(safety("implied", follows, meaning=mutant.part, source="mutation"),)
        )
        for one in self.configurations:
            if (
                explore(asked, one.bounds, symmetric=one.symmetric, limit=one.distinct + 1, strict=False).verdict
                != "holds"
            ):
                return None
        widest = self.configurations[-1].bounds
        return MutantResult(mutant.part, "implied", "the other parts, in every state", bounds=widest)

    def by_bug_catalogue(self, mutant: Mutant) -> MutantResult | None:
        """The bug whose missing fix gives the same action as the mutant."""
        for bug in BUGS:
            if bug.model != self.model.name:
                continue
            found = [one for one in self.model.without(bug.fix).actions if one.name == mutant.act.name]
            if found and _texts(found[0]) == _texts(mutant.act):
                return MutantResult(mutant.part, "bug", f"{bug.fix}: {bug.guarantee}", bug.steps, dict(bug.bounds))
        return None


def _texts(act: Action) -> tuple[list[str], list[str]]:
    return [formula_text(one) for one in conjuncts(act)], [update_text(one) for one in act.updates]


def _change(update: Update) -> Formula:
    """The update changes something."""
    was = Holds(update.relation, update.arguments)
    becomes, stays = update.new_value()
    changes = Not((becomes | (was & stays)).iff(was))
    return Quantified(False, update.ranging, changes) if update.ranging else changes  # noqa: FBT003  # exists


def forall_of(variables: tuple[Variable, ...], body: Formula) -> Formula:
    """The body holds for all values of the variables."""
    return Quantified(True, variables, body) if variables else body  # noqa: FBT003  # for all


def describe(result: MutantResult, redundant: Mapping[str, str]) -> str:
    """A result in one line."""
    bounds = " ".join(f"{name}={number}" for name, number in result.bounds.items())
    match result.by:
        case "proof" | "implied":
            return f"{result.by}: {result.what}" + (f" ({bounds})" if bounds else "")
        case "":
            reason = redundant.get(result.part)
            return f"redundant: {reason}" if reason else "NO CHECK FAILS, AND THE MODEL STATES NO REASON"
        case "reachability" | "count":
            return f"{result.by}: {result.what} ({bounds})"
        case _:
            return f"{result.by}: {result.what} in {result.steps} steps ({bounds})"


def main(arguments: list[str]) -> int:
    """Print the result for every part of a model, or of some actions. Return 1 if a part is redundant without a reason."""
    from tautolog_spec.models import load  # noqa: PLC0415  # tests replace it

    model = load(arguments[0])
    tester = MutationTester(model)
    unexplained = 0
    for mutant in mutants(model):
        if arguments[1:] and mutant.act.name not in arguments[1:]:
            continue
        result = tester.test(mutant)
        unexplained += not result.by and result.part not in model.redundant
        print(f"{result.part}\n    {describe(result, model.redundant)}", flush=True)  # noqa: T201  # output of a command
    return int(bool(unexplained))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
