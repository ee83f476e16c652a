"""The checks of tiered storage find injected bugs, and the traces of tiered runs conform to their model.

The plans of the known bugs show more of them (`test_plans.py`).
"""

import re

import attrs
import pytest
from benchmarks.bugs.runs import prepare
from benchmarks.bugs.sets import bugs_of

from support.bugs import each_bug, find
from support.sizes import size
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.swarm.ending import SwarmEnding
from tautolog.invariants import Check, attaching, loading, steps
from tautolog_modelcheck.conform.trace_file import parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def cheaper(monkeypatch):
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(SwarmEnding, "finish_ms", 10_000)


@each_bug("tiered")
def test_injected_bug_is_found(monkeypatch, bug):
    assert find(bug, monkeypatch, seeds=20)


def test_trace_has_the_whole_life_of_a_record_and_conforms():
    result = prepare(bugs_of("tiered")["orphans_stay"].run, 0, traced=True).execute()
    assert not result.outcome, result.verdict.reason
    recording = parse_trace(result.traces["remote-storage"].decode().splitlines())
    assert Validator(load("remote-storage"), recording.bounds).run(recording).verdict == "holds"
    actions = set(re.findall(r'"action":"(\w+)"', result.traces["remote-storage"].decode()))
    assert actions >= {"commit", "start_upload", "publish", "delete_local", "delete_orphan", "finish_delete"}


@pytest.mark.parametrize(
    ("name", "action"),
    [
        ("REMOTE_COPY_BEFORE_DELETE", "delete_local"),
        *size([], [("REMOTE_COMMITTED_ONLY", "start_upload")]),
    ],
)
def test_model_alone_finds_a_known_bug(monkeypatch, name, action):
    monkeypatch.setattr(steps, "RULES", ())
    monkeypatch.setattr(attaching, "RemoteObjects", lambda _: Check())
    reasons = (run_plan(attrs.evolve(known_bug(name), seed=seed)).verdict.reason for seed in range(10))
    assert any(f"model remote-storage: {action}" in reason for reason in reasons)
