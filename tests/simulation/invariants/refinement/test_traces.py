"""`tautolog simulate --trace` writes a trace that `tautolog conform` accepts, and does not change the run."""

from __future__ import annotations

import json

import attrs
import pytest
from click.testing import CliRunner

from support.clusters.traces import validated
from support.sizes import size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.cli.evidence.conform import conform
from tautolog.cli.evidence.simulate import simulate
from tautolog.core.log.producers.states import ProducerStates
from tautolog.invariants.choice import Checks
from tautolog.invariants.refinement import groups
from tautolog.protocol.errors import ErrorCode


def run(command, *arguments):
    ended = CliRunner().invoke(command, list(map(str, arguments)), standalone_mode=False)
    assert ended.exception is None
    return ended.return_value, ended.output


@pytest.mark.slow
def test_trace_of_a_run_conforms_to_the_model(tmp_path, monkeypatch):
    profile = PROFILES["power-cut"]
    monkeypatch.setitem(PROFILES, "power-cut", attrs.evolve(profile, seconds=size(5, profile.seconds)))
    options = "--seeds", 1, "--profile", "power-cut", "--json"
    _, plain = run(simulate, *options)
    code, traced = run(simulate, *options, "--trace", tmp_path / "traces")
    assert code == 0
    assert json.loads(traced)["seeds"] == json.loads(plain)["seeds"]
    for model in "quorum", "idempotence", "groups":
        code, said = run(conform, tmp_path / "traces" / f"1-{model}.jsonl")
        assert code == 0
        assert said.endswith(f"conforms to {model}\n")


@pytest.mark.slow
def test_shortened_trace_is_a_failure_of_both_commands(tmp_path, monkeypatch):
    monkeypatch.setattr(groups, "MOST_GENERATIONS", 0)
    code, said = run(simulate, "--seeds", 1, "--profile", "small", "--json", "--trace", tmp_path, "--out", tmp_path)
    (seed,) = json.loads(said)["seeds"]
    assert (code, seed["verdict"]) == (2, "unknown")
    assert seed["reason"] == "the trace of groups ends early: the group has more than 0 generations"
    code, said = run(conform, tmp_path / "1-groups.jsonl")
    assert code == 2
    assert said.endswith("unknown: the trace ends early: the group has more than 0 generations\n")


@pytest.mark.slow
def test_second_copy_of_a_batch_is_rejected(monkeypatch):
    """The broker forgets the check of sequence numbers, and producers repeat batches because their answers are lost."""
    faults = {"faults": ("cut-answers",), "certain": ("cut-answers",) * 4, "most_faults": 4, "victims": "producer-"}
    profile = attrs.evolve(PROFILES["network"], seconds=10, **faults)
    monkeypatch.setattr(ProducerStates, "check", lambda *_: ErrorCode.NONE)
    # A trace follows one producer on one partition, and in some seeds none of its repeated batches had reached the broker before.
    runs = (run_seed(seed, profile, traced=True, checks=Checks.DAMAGE) for seed in range(7, 17))
    results = (validated(run.traces["idempotence"].decode().splitlines()) for run in runs)
    found = next((result for result in results if result.verdict != "holds"), None)
    assert found is not None
    assert found.verdict == "violated"
    assert found.reason.startswith("append_next(")
    assert "previous < batch" in found.reason
