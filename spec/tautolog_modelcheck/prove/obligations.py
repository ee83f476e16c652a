"""The obligations of a proof by induction, and their results.

- initiation: each invariant holds in the initial state;
- consecution: if all invariants hold before an action, each invariant holds after it;
- lemma: a lemma of an action follows from its guard, the invariants and its earlier lemmas. Consecution assumes the lemmas;
- vacuity: each action is enabled in some state in which all invariants hold. Otherwise its consecution proves nothing.

The answer `unknown` counts as a failure. If initiation or consecution fails, the result has a counterexample, which the
reference evaluator has confirmed.

An answer depends only on the obligation and the version of z3. Earlier queries would steer the solver through the numbers of their
terms, so each query gets a new context. The machine's load would decide a time limit, so the limit counts z3's steps (`rlimit`).

If a model has invariants with `only_for`, the explorer finds the states for vacuity. A relation of kind `history` exists only for the
auxiliary invariants. `explore` and `conform` leave it out, so it adds no states.
"""

from __future__ import annotations

import itertools
import multiprocessing
import time
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

import attrs
import z3

from tautolog_modelcheck.prove.counterexamples import Counterexample, counterexample, shrink
from tautolog_modelcheck.prove.empty import empty_guarantees
from tautolog_modelcheck.prove.translate import Translation, changed
from tautolog_modelcheck.prove.witnesses import has_witness
from tautolog_modelcheck.slips.inert import disabled_actions
from tautolog_spec.language.formulas import Not
from tautolog_spec.language.models import Action, Implied, Invariant, Lemma, Model

RESOURCE_LIMITS = tuple(millions * 1_000_000 for millions in (2, 2, 4, 4, 8, 8, 16, 64))
"""The limit of each attempt at a query; a million is about a second. Each attempt has another seed, because an unlucky search can take
a hundred times as long as a usual one."""
_LARGE_BLOCK = 30 * 2**20
"""More than a context of z3 needs, and less than the 32 MiB up to which glibc adapts its thresholds."""


@attrs.frozen
class Obligation:
    """One query to the solver.

    Attributes:
        kind: initiation, lemma, consecution or vacuity.
        action: the name of the action; empty for initiation.
        invariant: the name of the invariant or the lemma; empty for vacuity.

    """

    kind: str
    action: str = ""
    invariant: str = ""

    @property
    def expected(self) -> str:
        """The answer that proves the obligation: sat for vacuity, unsat for the others."""
        return "sat" if self.kind == "vacuity" else "unsat"

    def __str__(self) -> str:
        return " ".join(part for part in (self.kind, self.action, self.invariant) if part)


@attrs.frozen
class Result:
    """The solver's answer to an obligation and the time it took.

    If it failed, also the counterexample, and the same as text.
    """

    obligation: Obligation
    answer: str
    seconds: float
    counterexample: Counterexample | None = None
    lines: tuple[str, ...] = ()

    @property
    def proved(self) -> bool:
        """Whether the answer proves the obligation."""
        return self.answer == self.obligation.expected


@attrs.frozen
class Proof:
    """All results for one model."""

    model: str
    results: tuple[Result, ...]
    seconds: float

    @property
    def failed(self) -> tuple[Result, ...]:
        """The results that do not prove their obligation, including `unknown`."""
        return tuple(one for one in self.results if not one.proved)

    @property
    def refuted(self) -> bool:
        """Whether the solver has refuted an obligation.

        `unknown` does not count.
        """
        return any(one.answer != "unknown" for one in self.failed)

    @property
    def worst(self) -> float:
        """The time of the slowest obligation in seconds."""
        return max((one.seconds for one in self.results), default=0.0)


def obligations(model: Model) -> Iterator[Obligation]:
    """All obligations of the model, in order."""
    for invariant in model.invariants:
        yield Obligation("initiation", invariant=invariant.name)
    for act in model.actions:
        yield Obligation("vacuity", act.name)
        yield from of_step(model, act.name)


def of_step(model: Model, action: str) -> Iterator[Obligation]:
    """The obligations which show that an action keeps the invariants."""
    yield from (Obligation("lemma", action, one.name) for one in model.lemmas_of(action))
    yield from (Obligation("consecution", action, one.name) for one in model.invariants)


def limited_solver(context: Any, timeout_ms: int | None) -> Any:
    """A solver for a single attempt. Without a time limit it has the largest resource limit."""
    solver = z3.Solver(ctx=context)
    solver.set(*(("rlimit", max(RESOURCE_LIMITS)) if timeout_ms is None else ("timeout", timeout_ms)))
    return solver


@cache
def _keep_freed_memory() -> None:
    """Free a large block, after which glibc keeps twice as much free memory.

    Otherwise it returns the memory of each context to the system, and the page faults of the next one cost as much as a
    usual query.
    """
    bytes(_LARGE_BLOCK)


class Prover:
    """Checks the obligations of one model."""

    def __init__(self, model: Model, timeout_ms: int | None = None) -> None:
        _keep_freed_memory()
        self.translation = Translation(model.without())
        self.model = self.translation.model
        self.timeout_ms = timeout_ms
        self.has_many_cycles = any(one.only_for is not None for one in self.model.invariants)
        """Whether z3 needs help to find states that satisfy the invariants."""
        self._goals: dict[str, Invariant | Lemma] = {one.name: one for one in self.model.invariants}
        self._before = {one.name: self.translation.formula(one.formula) for one in self.model.invariants}
        for one in self.model.lemmas:
            terms = self.translation.constants(self.model.action(one.action))
            self._goals[one.name], self._before[one.name] = one, self.translation.formula(one.formula, 0, terms)
        self._background = self.translation.background()
        self._initial = self.translation.initial()
        self._moves: dict[Action, list[Any]] = {}

    def assumed(self, obligation: Obligation) -> dict[str, Any]:
        """The invariants and lemmas that an obligation assumes before the step, by name."""
        if obligation.kind == "initiation":
            return {}
        if obligation.kind == "vacuity":
            return {one.name: self._before[one.name] for one in self.model.invariants}
        goal = obligation.invariant
        # a lemma must not be proved with itself or with a later one
        lemmas = itertools.takewhile(lambda one: one.name != goal, self.model.lemmas_of(obligation.action))
        known: list[Invariant | Lemma] = [*self.model.invariants, *lemmas]
        return {
            one.name: self._before[one.name]
            for one in known
            if one.only_for is None or goal in (one.name, *one.only_for)
        }

    def step(self, obligation: Obligation, instead: Action | None = None) -> list[Any]:
        """The other assertions: the initial state or the action, and that the goal is false. `instead` replaces the action."""
        translation = self.translation
        if obligation.kind == "initiation":
            return [*self._initial, translation.formula(Not(self._goals[obligation.invariant].formula))]
        act = instead or self.model.action(obligation.action)
        if act not in self._moves:
            self._moves = {act: translation.move(act)}
        if obligation.kind == "vacuity":
            return self._moves[act]
        moment = changed(act) if obligation.kind == "consecution" else 0
        goal = self._goals[obligation.invariant].formula
        return [*self._moves[act], translation.formula(Not(goal), moment, translation.constants(act))]

    def assertions(self, obligation: Obligation, instead: Action | None = None) -> list[Any]:
        """The assertions of an obligation.

        A solver must find out whether they are satisfiable.
        """
        return [*self._background, *self.assumed(obligation).values(), *self.step(obligation, instead)]

    def solver(self, obligation: Obligation, instead: Action | None = None) -> Any:
        """A solver with the assertions of an obligation, before its check."""
        solver = limited_solver(self.translation.context, self.timeout_ms)
        solver.add(self.assertions(obligation, instead))
        return solver

    def check(self, obligation: Obligation) -> Result:
        """Check one obligation."""
        begun = time.perf_counter()
        hard = obligation.kind == "vacuity" and self.has_many_cycles
        if hard and has_witness(self.model, self.model.action(obligation.action)):
            return Result(obligation, "sat", time.perf_counter() - begun)
        assertions = self.assertions(obligation)
        if obligation.kind == "consecution" and self._is_unaffected(obligation, negated=assertions[-1]):
            return Result(obligation, "unsat", time.perf_counter() - begun)
        answer, solver, translation = self.solve(assertions)
        seconds = time.perf_counter() - begun
        if answer == "sat" and obligation.expected == "unsat":
            act = self.model.action(obligation.action) if obligation.action else None
            broken, small = self._goals[obligation.invariant], shrink(solver, translation)
            found = counterexample(small, translation, act, broken, self.assumed(obligation))
            return Result(obligation, answer, seconds, found, tuple(found.lines(translation)))
        return Result(obligation, answer, seconds)

    def is_valid(self, obligation: Obligation) -> bool:
        """Whether an obligation other than vacuity is proved. Unlike `check`, it builds no counterexample."""
        assertions = self.assertions(obligation)
        if obligation.kind == "consecution" and self._is_unaffected(obligation, negated=assertions[-1]):
            return True
        return self.solve(assertions)[0] == "unsat"

    def _is_unaffected(self, obligation: Obligation, negated: Any) -> bool:
        """Whether the invariant is the same term before and after the action. Most are, and z3 refutes "P and not P" without a search."""
        before = self._before[obligation.invariant]
        return bool(negated.arg(0).eq(before) and z3.is_false(z3.simplify(z3.And(before, negated))))

    def solve(self, assertions: list[Any]) -> tuple[str, Any, Translation]:
        """Return the answer, the solver of the last attempt, and the translation that has its context."""
        query, begun = z3.And(*assertions, self.translation.context), time.perf_counter()
        for seed, limit in enumerate(RESOURCE_LIMITS):
            translation = Translation(self.model)
            solver = z3.SimpleSolver(ctx=translation.context)
            solver.set(random_seed=seed, rlimit=limit)
            if self.timeout_ms is not None:
                solver.set("timeout", max(1, self.timeout_ms - int(1000 * (time.perf_counter() - begun))))
                if seed == len(RESOURCE_LIMITS) - 1:  # the caller may grant more time than the attempts need
                    solver.set(rlimit=0)
            solver.add(query.translate(translation.context))
            if (answer := str(solver.check())) != "unknown":
                break
        return answer, solver, translation


def prove(
    model: Model,
    *,
    timeout_ms: int | None = None,
    progress: Callable[[Result], None] | None = None,
    stop_at_failure: bool = False,
    strict: bool = True,
) -> Proof:
    """Check every obligation of a model.

    Args:
        model: the model. Fixes are enabled unless explicitly disabled.
        timeout_ms: a time limit for one obligation, instead of the limit on the solver's steps.
        progress: called after each obligation.
        stop_at_failure: whether to stop after the first failure.
        strict: whether a proof that says too little fails. `Proof.failed` then has the answer `unknown` for each
            guarantee that holds without any guard, and for each action whose guard is `FALSE`.

    """
    prover = Prover(model, timeout_ms)
    begun = time.perf_counter()
    results = []
    for obligation in obligations(prover.model):
        result = prover.check(obligation)
        results.append(result)
        if progress is not None:
            progress(result)
        if stop_at_failure and not result.proved:
            break
    if strict and all(result.proved for result in results):
        results += _doubts(model, timeout_ms)
    return Proof(model.name, tuple(results), time.perf_counter() - begun)


def _doubts(model: Model, timeout_ms: int | None) -> Iterator[Result]:
    for name in disabled_actions(model):
        yield Result(Obligation("vacuity", name), "unknown", 0.0, lines=("its guard is FALSE",))
    for name, problem in needless_guards(model, (), timeout_ms).items():
        yield Result(Obligation("vacuity", invariant=name), "unknown", 0.0, lines=(problem,))


def needless_guards(model: Model, without: tuple[str, ...], timeout_ms: int | None) -> dict[str, str]:
    """The name of each guarantee that is proved without any guard, with a sentence for the author."""

    def is_inductive(variant: Model) -> bool:
        """False also if the solver cannot decide. Without guards a number overflows, which must not hide the result."""
        prover = Prover(variant, timeout_ms)
        own = {invariant.name for invariant in variant.invariants if not isinstance(invariant, Implied)}
        return all(prover.is_valid(query) for query in obligations(prover.model) if query.invariant in own)

    return {
        guarantee.name: (
            f"the guarantee {guarantee.name} is proved even without any guard, so check its formula and the updates of "
            "its relations; if the updates alone keep it, add BY_CONSTRUCTION to its meaning"
        )
        for guarantee in empty_guarantees(model, without, is_inductive)
    }


def prove_in_parallel(
    model: Model, *, jobs: int, timeout_ms: int | None = None, progress: Callable[[Result], None] | None = None
) -> Proof:
    """The same as `prove` without `strict`, with several processes.

    Results and progress calls are in the order of the obligations.
    """
    if jobs < 2 or "fork" not in multiprocessing.get_all_start_methods():
        return prove(model, timeout_ms=timeout_ms, progress=progress, strict=False)
    begun = time.perf_counter()
    asked = list(obligations(model.without()))
    results = []
    with multiprocessing.get_context("fork").Pool(jobs, _begin, (model, timeout_ms)) as pool:
        for result in pool.imap(_check, asked, chunksize=8):
            results.append(result)
            if progress is not None:
                progress(result)
    return Proof(model.name, tuple(results), time.perf_counter() - begun)


_PROVERS: list[Prover] = []
"""The prover of a worker process."""


def _begin(model: Model, timeout_ms: int | None) -> None:
    _PROVERS[:] = [Prover(model, timeout_ms)]


def _check(obligation: Obligation) -> Result:
    return _PROVERS[0].check(obligation)
