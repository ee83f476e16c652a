"""The prover: every model is proved with its fixes and refuted without them; counterexamples are small."""

import subprocess
import sys

import attrs
import pytest

from support.sizes import size
from support.small_models import LONG_MS, TOKEN, F, P, model
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.bounded import shortest_violation
from tautolog_modelcheck.prove.obligations import Obligation, Prover, obligations, of_step, prove
from tautolog_modelcheck.prove.smtlib import smtlib, write_smtlib
from tautolog_modelcheck.prove.witnesses import has_witness
from tautolog_modelcheck.states import holds
from tautolog_modelcheck.traces import Trace
from tautolog_spec.language import FALSE, Configuration, Step, action, auxiliary, forall, lemma
from tautolog_spec.models import MODULES, load

pytestmark = pytest.mark.slow

PROVED = [name for name in MODULES if load(name).proved]


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", PROVED)
def test_every_obligation_is_proved(name):
    proof = prove(load(name), strict=False)
    assert [str(one.obligation) for one in proof.failed] == []
    found = load(name).without()
    assert len(proof.results) == len(found.invariants) * (len(found.actions) + 1) + len(found.actions) + len(
        found.lemmas
    )


WRONG_ACTIONS = [
    ("replication", "KIP_101_TRUNCATE_BY_EPOCH", {"become_follower", "become_follower_with_empty_log"}),
    ("replication", "KIP_320_FENCED_TRUNCATION", {"become_follower", "become_follower_with_empty_log"}),
    ("replication", "KIP_320_FENCED_HIGH_WATERMARK", {"advance_high_watermark"}),
    ("replication", "ISR_AFTER_EPOCH_START", {"expand_isr"}),
    ("replication-async", "ISR_MAXIMALITY", {"request_isr_expansion"}),
    ("replication-async", "ALTER_PARTITION_EPOCH", {"alter_partition"}),
    ("replication-async", "ISR_AFTER_EPOCH_START", {"request_isr_expansion"}),
]


@pytest.mark.parametrize(("name", "fix", "at"), size(WRONG_ACTIONS[3:4], WRONG_ACTIONS))
def test_without_a_fix_the_proof_fails_at_the_right_action(name, fix, at):
    broken = load(name).without(fix)
    prover = Prover(broken, LONG_MS)
    asked = [one for one in obligations(prover.model) if one.action in at and one.kind == "consecution"]
    failed = [result for one in asked if not (result := prover.check(one)).proved]
    assert failed
    assert all(one.counterexample for one in failed)


def test_the_counterexample_is_small():
    proof = prove(TOKEN.without("ONE_HOLDER"))
    assert [str(one.obligation) for one in proof.failed] == ["consecution grant exclusive"]
    found = proof.failed[0].counterexample
    assert found.trace.first.sizes == {"Node": 2}
    assert proof.refuted
    lines = found.lines(Prover(TOKEN.without("ONE_HOLDER")).translation)
    assert any(line.startswith("step:   grant(node=node") for line in lines)
    assert any(line.startswith("after:  holder: +node") for line in lines)


def test_the_counterexample_does_not_depend_on_earlier_queries():
    broken = load("share").without("SHARE_ACKNOWLEDGED_BY_HOLDER")
    failing = Obligation("consecution", "reject", "late_acknowledgement_is_refused")
    busy = Prover(broken)
    for one in obligations(busy.model):
        if one.action in {"", "reject"} and one != failing:
            busy.check(one)
    assert busy.check(failing).lines == Prover(broken).check(failing).lines


def test_the_steps_of_the_solver_do_not_depend_on_earlier_queries():
    def steps(prover):
        solver = prover.solve(prover.assertions(Obligation("consecution", "resume", "nothing_skipped")))[1]
        return solver.sexpr(), solver.statistics().get_key_value("rlimit count")

    busy = Prover(load("groups-disks"))
    for obligation in of_step(busy.model, "append"):
        busy.check(obligation)
    assert steps(busy) == steps(Prover(load("groups-disks")))


@pytest.mark.parametrize(("limits", "answer"), [((1, 1), "unknown"), ((1, 1_000_000), "unsat")])
def test_a_query_that_reaches_its_limit_gets_the_next_one(monkeypatch, limits, answer):
    monkeypatch.setattr("tautolog_modelcheck.prove.obligations.RESOURCE_LIMITS", limits)
    assert Prover(TOKEN).check(Obligation("consecution", "grant", "exclusive")).answer == answer


@pytest.mark.parametrize(
    ("name", "guarantee"),
    [
        ("append", "no_hanging_transaction"),
        ("acknowledge", "committed_is_whole"),
        ("write_commit_marker", "one_outcome"),
        ("write_abort_marker", "one_outcome"),
        ("complete", "no_hanging_transaction"),
    ],
)
def test_each_wait_of_a_transaction_for_a_sync_is_needed(name, guarantee):
    whole = load("transactions-disks").without()
    hasty = load("transactions-disks").without("TRANSACTION_SYNC_ORDER").action(name)
    broken = attrs.evolve(
        whole,
        actions=tuple(hasty if act.name == name else act for act in whole.actions),
        invariants=tuple(invariant for invariant in whole.invariants if invariant.name == guarantee),
    )
    assert explore(broken, {"Transaction": 1, "Partition": 1, "Replica": 1}).violated == guarantee


def test_the_initial_state_can_be_the_counterexample():
    found = prove(model(invariants=(auxiliary("wrong", F(), meaning="m"),))).failed
    assert [str(one.obligation) for one in found] == ["initiation wrong"]
    assert not holds(F(), found[0].counterexample.trace.first)


def test_an_action_that_is_never_enabled_fails():
    @action()
    def never():
        """Impossible."""
        return Step(requires=(F(), ~F()), updates=(F.insert(),))

    proof = prove(model(never, invariants=(auxiliary("all", forall(P.sorts[0], lambda x: ~P(x)), meaning="m"),)))
    assert [str(one.obligation) for one in proof.failed] == ["vacuity never"]


def test_contradictory_invariants_fail():
    @action()
    def noop():
        """Nothing."""
        return Step()

    proof = prove(model(noop, invariants=(auxiliary("absurd", FALSE, meaning="m"),)))
    assert "vacuity noop" in {str(one.obligation) for one in proof.failed}


def test_unknown_counts_as_a_failure(monkeypatch):
    import z3

    monkeypatch.setattr(z3.Solver, "check", lambda *_: z3.unknown)
    proof = prove(TOKEN)
    unaffected = ["consecution ask exclusive"]  # it needs no search
    assert [str(result.obligation) for result in proof.results if result.proved] == unaffected
    assert not proof.refuted


def test_the_bounded_check_finds_the_shortest_trace():
    broken = TOKEN.without("ONE_HOLDER")
    found = shortest_violation(broken, broken.invariants[0], 5)
    assert isinstance(found, Trace)
    assert [event.action for event, _ in found.steps] == ["ask", "ask", "grant", "grant"] or len(found) == 4
    assert shortest_violation(TOKEN, TOKEN.invariants[0], 4) == "unsat"


def test_another_solver_process_can_check_the_smtlib_files(tmp_path):
    prover = Prover(TOKEN)
    text = smtlib(prover, Obligation("consecution", "grant", "exclusive"))
    assert "(set-info :status unsat)" in text
    assert text.strip().endswith("(check-sat)")
    assert "(set-info :status sat)" in smtlib(prover, Obligation("vacuity", "grant"))
    assert write_smtlib(TOKEN, tmp_path) == len(list(tmp_path.glob("*.smt2"))) == 7
    script = (
        "import sys, z3\n"
        "for name in sys.argv[1:]:\n"
        " s = z3.Solver(); s.from_file(name)\n"
        " assert f':status {s.check()})' in open(name).read(), name\n"
    )
    subprocess.run([sys.executable, "-c", script, *map(str, tmp_path.glob("*.smt2"))], check=True)


def test_a_lemma_is_proved_without_itself_and_without_later_ones():
    grant, holder = TOKEN.action("grant"), TOKEN.relations[0]

    @lemma(grant)
    def wrong(node):
        """The node has the token already."""
        return holder(node)

    proof = prove(attrs.evolve(TOKEN, lemmas=(wrong, attrs.evolve(wrong, name="again"))))
    assert [str(one.obligation) for one in proof.failed] == ["lemma grant wrong"]
    assert any(line.startswith("step:   grant(") for line in proof.failed[0].lines)


def test_a_lemma_is_assumed_only_for_its_action_and_its_goals():
    @lemma(TOKEN.action("grant"), only_for=("exclusive",))
    def nothing():
        """Only an example."""
        return ~FALSE

    hidden = auxiliary("hidden", ~FALSE, meaning="m", only_for=())
    prover = Prover(attrs.evolve(TOKEN, invariants=(*TOKEN.invariants, hidden), lemmas=(nothing,)))
    assert list(prover.assumed(Obligation("consecution", "grant", "exclusive"))) == ["exclusive", "nothing"]
    assert list(prover.assumed(Obligation("consecution", "grant", "hidden"))) == ["exclusive", "hidden"]
    assert list(prover.assumed(Obligation("consecution", "ask", "exclusive"))) == ["exclusive"]


def test_the_search_finds_a_witness_only_if_all_invariants_hold_there():
    explored = attrs.evolve(TOKEN, configurations=(Configuration({"Node": 2}, distinct=0, depth=0),))
    release = explored.action("release")
    assert has_witness(explored, release)
    assert not has_witness(explored, attrs.evolve(release, requires=(*release.requires, FALSE)))
    nobody = auxiliary("nobody", forall(TOKEN.sorts[0], lambda n: ~TOKEN.relations[0](n)), meaning="m")
    assert not has_witness(attrs.evolve(explored, invariants=(nobody,)), release)
