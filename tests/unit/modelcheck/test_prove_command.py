"""The command `prove`: several processes, its warning, SMT-LIB files, and the bounded check."""

import json

import pytest
import z3
from click.testing import CliRunner

from support.small_models import TOKEN, A, B, Q, model
from tautolog.cli.main import tautolog
from tautolog_modelcheck.prove.obligations import prove, prove_in_parallel
from tautolog_spec import models
from tautolog_spec.language import auxiliary, exists, forall

pytestmark = pytest.mark.slow


def run(*arguments):
    result = CliRunner().invoke(tautolog, [str(one) for one in arguments], standalone_mode=False)
    return (result.exception or result.return_value), result.stdout, result.stderr


@pytest.fixture
def token(monkeypatch):
    """Make the token model the only one."""
    monkeypatch.setattr(models, "MODULES", {"token": "token"})
    monkeypatch.setattr(models, "load", lambda _: TOKEN)


@pytest.mark.parametrize("fixes", [(), ("ONE_HOLDER",)])
def test_several_processes_give_the_same_results_as_one(fixes):
    seen = []
    one = prove(TOKEN.without(*fixes))
    two = prove_in_parallel(TOKEN.without(*fixes), jobs=2, progress=seen.append)
    assert [(r.obligation, r.answer, r.lines) for r in two.results] == [
        (r.obligation, r.answer, r.lines) for r in one.results
    ]
    assert tuple(seen) == two.results


@pytest.mark.parametrize("is_decided", [True, False])
def test_a_cycle_of_quantifier_alternations_is_named_only_if_a_query_stays_undecided(monkeypatch, is_decided):
    some = auxiliary("some", forall(A, lambda x: exists(B, lambda y: Q(x, y))), meaning="m")
    back = auxiliary("back", forall(B, lambda y: exists(A, lambda x: Q(x, y))), meaning="m")
    cyclic = model(invariants=(some, back), proved=True)
    monkeypatch.setattr(models, "MODULES", {"small": "small"})
    monkeypatch.setattr(models, "load", lambda _: cyclic)
    if not is_decided:
        monkeypatch.setattr(z3.Solver, "check", lambda *_: z3.unknown)
    code, output, errors = run("prove", "--json", "--jobs", "1")
    if is_decided:
        assert (code, errors) == (1, "")
    else:
        (warning,) = errors.splitlines()
        assert code == 2
        assert all(fact in warning for fact in ("small:", "Animal → Bench and Bench → Animal", "invariant some"))
    assert json.loads(output)["models"][0]["failures"]


def test_no_warning_without_a_cycle(token):
    code, output, errors = run("prove", "--json")
    (one,) = json.loads(output)["models"]
    assert (code, errors) == (0, "")
    assert set(one) == {"name", "obligations", "proved", "failed", "seconds"}


def test_files_are_named_after_their_obligations(token, tmp_path):
    assert run("prove", "--smtlib", tmp_path)[0] == 0
    assert sorted(path.name for path in tmp_path.iterdir()) == [
        "token-consecution-ask-exclusive.smt2",
        "token-consecution-grant-exclusive.smt2",
        "token-consecution-release-exclusive.smt2",
        "token-initiation-exclusive.smt2",
        "token-vacuity-ask.smt2",
        "token-vacuity-grant.smt2",
        "token-vacuity-release.smt2",
    ]


def test_the_bounded_check(token):
    assert run("prove", "token", "--bounded", "4")[:2] == (0, "token\texclusive\tholds\t-\n")
    code, output, _ = run("prove", "token", "--bounded", "4", "--without", "ONE_HOLDER")
    assert code == 1
    assert "token\texclusive\tviolated\t4\n" in output
    assert "violated: exclusive: One holder at most." in output
    code, output, _ = run("prove", "token", "--bounded", "3", "--without", "ONE_HOLDER", "--json")
    assert (code, json.loads(output)["guarantees"][0]["verdict"]) == (0, "holds")


def test_the_bounded_check_needs_a_model(token):
    error = run("prove", "--bounded", "4")[0]
    assert error.exit_code == 64
    assert "--bounded needs a model" in error.message
