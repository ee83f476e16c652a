"""The pages of the models are complete, and the stored analysis explains every part of every model."""

from pathlib import Path

import attrs
import pytest
import z3
from tools.models.model_page import details, model_page
from tools.models.stored import stored_analyses

from support.sizes import needs_minutes, one_of, size
from support.small_models import TOKEN
from tautolog_modelcheck import mutation
from tautolog_modelcheck.analysis import analyze, fingerprint, load_analysis, save
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.mutation import MutationTester, mutants
from tautolog_modelcheck.prove.obligations import Prover, obligations
from tautolog_modelcheck.prove.unsat_cores import needed_invariants
from tautolog_spec.bugs import find_bug
from tautolog_spec.language import Configuration, Reachable, Step, action, exists
from tautolog_spec.models import MODULES, load
from tautolog_spec.models.requests import REQUESTS

pytestmark = pytest.mark.slow

STALE = "the models changed: run python -m tools.models"
EVERY = 25
"""One mutant of this many is checked again."""
SMALL = "idempotence"
PROVED = [name for name in MODULES if load(name).proved]
PATIENT_MS = 300_000
"""The prover finds each counterexample in a few seconds, but a busy machine may need more than the usual limit."""


def test_the_page_lists_the_instances_and_their_checks():
    daily, nightly = load("groups").configurations
    assert (daily.live, nightly.nightly, nightly.symmetric) == (True, True, True)
    rows = [line for line in model_page(load("groups")).splitlines() if line.startswith("| Member = ")]
    assert [row.split(" | ")[-2:] for row in rows] == [
        ["nightly", "safety and liveness |"],
        ["nightly", "safety |"],
    ]
    assert "| in every test run |" in model_page(load(SMALL))
    assert [row.split(" | ")[1] for row in rows] == [
        f"{daily.distinct:,}",
        f"{nightly.distinct:,}, with symmetry reduction",
    ]


def test_the_table_of_requests_names_existing_actions():
    for name, requests in REQUESTS.items():
        assert set(requests) <= {act.name for act in load(name).actions}
    assert "| `leave` | LeaveGroup |" in model_page(load("groups"))


def test_the_site_gets_a_page_for_each_model():
    pages = {Path(name).stem: text for name, text in details().items()}
    assert pages.keys() == {*MODULES, "mutations"}
    assert [name for name in MODULES if load(name).title not in pages[name]] == []


@pytest.mark.parametrize("name", MODULES)
def test_every_part_of_a_model_is_explained(name):
    model, analysis = load(name), stored_analyses()[name]
    assert analysis is not None, STALE
    assert analysis.fingerprint == fingerprint(model), STALE
    assert [result.part for result in analysis.mutants] == [mutant.part for mutant in mutants(model)]
    results = {result.part: result.by for result in analysis.mutants}
    assert [part for part, by in results.items() if not by and part not in model.redundant] == []
    assert [part for part in model.redundant if results.get(part) not in {"", "implied", "count"}] == []


@pytest.mark.parametrize("name", size([SMALL], one_of(PROVED)))
def test_stored_mutants_still_fail_the_proof(name):
    tester, analysis = MutationTester(load(name), timeout_ms=PATIENT_MS), stored_analyses()[name]
    results = {result.part: result for result in analysis.mutants if result.by == "proof"} if analysis else {}
    killed = [mutant for mutant in mutants(load(name)) if mutant.part in results]
    for mutant in killed[::EVERY]:
        assert tester.refutes(mutant, results[mutant.part].what.split()[-1])


@pytest.mark.parametrize("name", size([SMALL], one_of(MODULES)))
@needs_minutes(30)
def test_the_stored_mutation_results_are_right(name):
    tester, analysis = MutationTester(load(name)), stored_analyses()[name]
    every = size(4, 1)
    found = [tester.test(mutant) for mutant in [*mutants(load(name))][::every]]
    assert [(one.part, one.by) for one in found] == [(one.part, one.by) for one in analysis.mutants[::every]]


@pytest.mark.parametrize("name", size([SMALL], one_of(PROVED)))
def test_the_stored_dependencies_are_sufficient(name):
    prover, dependencies = Prover(load(name)), stored_analyses()[name].dependencies
    for one in obligations(prover.model):
        if one.kind in {"lemma", "consecution"}:
            used = {
                one.invariant,
                *(other for other, acts in dependencies[one.invariant].items() if one.action in acts),
            }
            solver = z3.Solver(ctx=prover.translation.context)
            solver.add(prover.translation.background() + prover.step(one))
            solver.add([formula for used_name, formula in prover.assumed(one).items() if used_name in used])
            assert solver.check() == z3.unsat, str(one)


def test_mutation_results_of_a_proved_model():
    results = {result.part: (result.by, result.what) for result in analyze(TOKEN).mutants}
    assert results == {
        "ask requires ¬waiting(node)": ("", ""),
        "ask requires ¬holder(node)": ("", ""),
        "ask updates waiting": ("", ""),
        "grant requires waiting(node)": ("", ""),
        "grant requires ∀ n: Node. ¬holder(n)": ("proof", "consecution grant exclusive"),
        "grant updates holder": ("", ""),
        "grant updates waiting": ("", ""),
        "release requires holder(node)": ("", ""),
        "release updates holder": ("", ""),
        "release updates served": ("", ""),
    }


def test_mutation_results_of_an_explored_model():
    found = explore(TOKEN, {"Node": 2})
    served = Reachable("served", exists(*TOKEN.relations[2].sorts, TOKEN.relations[2]), "a node had it")
    live = Configuration({"Node": 2}, found.distinct, found.depth, live=True)
    model = attrs.evolve(TOKEN, reachable=(served,), configurations=(live,), liveness=TOKEN.liveness[:1], proved=False)
    results = {result.part: (result.by, result.what, result.steps) for result in analyze(model).mutants}
    assert results["grant requires ∀ n: Node. ¬holder(n)"] == ("guarantee", "exclusive", 4)
    assert results["release updates holder"] == ("liveness", "token_returns", 3)
    assert results["grant updates holder"] == ("reachability", "served", 0)
    assert results["ask requires ¬waiting(node)"] == ("", "", 0)
    assert results["grant updates waiting"][0] == "count"


@pytest.fixture
def swapping():
    """The token model with an action that has a superfluous conjunct and a superfluous update."""
    node, holder = TOKEN.sorts[0], TOKEN.relations[0]

    @action(node, node)
    def swap(one, other):
        """The holder gives the token to itself."""
        return Step(requires=(holder(one), holder(other), one == other), updates=(holder.insert(one),))

    return attrs.evolve(TOKEN, actions=(*TOKEN.actions, swap))


def test_implied_parts_of_a_proved_model(swapping):
    results = {
        result.part: (result.by, result.what) for result in analyze(swapping).mutants if result.part.startswith("swap")
    }
    assert results["swap requires one = other"] == ("implied", "`holder(one)`, `holder(other)`, `exclusive`")
    assert results["swap updates holder"] == ("implied", "`holder(one)`")


def test_implied_parts_of_an_explored_model(swapping):
    found = explore(swapping, {"Node": 2})
    model = attrs.evolve(
        *(swapping,), proved=False, configurations=(Configuration({"Node": 2}, found.distinct, found.depth),)
    )
    results = {result.part: (result.by, result.what, result.bounds) for result in analyze(model).mutants}
    everywhere = ("implied", "the other parts, in every state", {"Node": 2})
    assert results["swap requires one = other"] == results["swap updates holder"] == everywhere
    assert results["ask requires ¬waiting(node)"] == ("", "", {})


def test_the_bug_catalogue_explains_a_part():
    model = load("groups")
    tester, entry = MutationTester(model), find_bug("STICKY_ASSIGNMENT")
    parts = size(("complete_join requires new_member", "poll"), ("",))
    chosen = [mutant for mutant in mutants(model) if mutant.part.startswith(parts)]
    found = [result for mutant in chosen if (result := tester.by_bug_catalogue(mutant)) is not None]
    sticky = [result for result in found if result.part.startswith("complete_join requires new_member")]
    assert [(one.by, one.what, one.steps) for one in sticky] == [("bug", "STICKY_ASSIGNMENT: converges", entry.steps)]
    assert not any(result.part.startswith("poll") for result in found)


def test_the_unsat_core_names_the_needed_invariants():
    prover = Prover(TOKEN)
    asked = {str(one): one for one in obligations(prover.model)}
    assert needed_invariants(prover, asked["consecution ask exclusive"]) == ("exclusive",)
    assert needed_invariants(prover, asked["consecution grant exclusive"]) == ()
    broken = Prover(TOKEN.without("ONE_HOLDER"))
    assert needed_invariants(broken, asked["consecution grant exclusive"]) is None


def test_a_stored_analysis_is_read_back(tmp_path):
    analysis = analyze(TOKEN)
    save(analysis, tmp_path / "token.json")
    assert load_analysis(tmp_path / "token.json") == analysis
    assert load_analysis(tmp_path / "none.json") is None


def test_the_fingerprint_ignores_descriptions():
    assert fingerprint(attrs.evolve(TOKEN, description="else", redundant={"a": "b"})) == fingerprint(TOKEN)
    assert fingerprint(attrs.evolve(TOKEN, actions=TOKEN.actions[:2], liveness=())) != fingerprint(TOKEN)


def test_the_mutation_command_reports_unexplained_parts(monkeypatch, capsys):
    from tautolog_spec import models

    monkeypatch.setattr(models, "load", lambda _: TOKEN)
    assert mutation.main(["token", "grant"]) == 1
    printed = capsys.readouterr().out
    assert "grant requires ∀ n: Node. ¬holder(n)\n    proof: consecution grant exclusive\n" in printed
    assert "NO CHECK FAILS, AND THE MODEL STATES NO REASON" in printed
    assert "release" not in printed
