"""The checks of tiered storage find injected bugs, and the traces of tiered runs conform to their model.

The plans of the known bugs show more of them (`test_plans.py`).
"""

import re

import attrs
import pytest

from support.injected_bugs.loading import Edit
from support.sizes import size
from tautolog.campaign import run as runs
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.swarm.ending import SwarmEnding
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.core.partition import reads
from tautolog.core.remote import sweeps
from tautolog.core.remote.uploads import Upload
from tautolog.invariants import Check, loading, steps
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog_modelcheck.conform.trace_file import parse_trace
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

pytestmark = pytest.mark.slow

CRASH = [Fault(500, "kill", ("@node",), 20, on="uploading")]
BUGS = {
    "orphans_stay": Edit(
        sweeps.is_garbage,
        "if upload.leader_epoch > part",
        "if True or upload.leader_epoch > part",
        "",
        "nobody refers to",
    ),
    "index_has_no_aborted_transactions": Edit(
        Upload.copying, "Index(self._chunks, aborted)", "Index(self._chunks, [])", "", "wrongly calls the batch"
    ),
    "last_part_is_not_sent": Edit(
        Upload.copying, "if self._part.tell():", "if self._part.tell() and not self._parts:", "", "other batches"
    ),
    "publication_does_not_wait": Edit(Upload.copying, "lambda: not self._open", "lambda: True", "", "it is missing"),
    "remote_read_skips_a_record": Edit(
        reads.read_partition,
        "remote.read(partition, offset,",
        "remote.read(partition, offset + 1,",
        "",
        "not the next committed",
    ),
    "remote_read_hides_aborted_transactions": Edit(
        reads.read_partition, "in old.aborted", "in ()", "", "an aborted batch as committed"
    ),
}


@pytest.fixture(autouse=True)
def cheaper(monkeypatch):
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(runs, "run_drills", lambda *_: None)
    monkeypatch.setattr(SwarmEnding, "finish_ms", 10_000)


def run(seed, **options):
    mix = draw_mix(Seeded(seed), features=[Feature.TIERED_STORAGE, Feature.TRANSACTIONS], brokers=1, seconds=3)
    return runs.Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, plan=CRASH, **options).execute()


@pytest.mark.parametrize("name", size([*BUGS][:1], [*BUGS]))
def test_injected_bug_is_found(monkeypatch, name):
    BUGS[name].inject(monkeypatch)
    assert any(re.search(BUGS[name].message, run(seed).verdict.reason) for seed in range(20))


def test_trace_has_the_whole_life_of_a_record_and_conforms():
    result = run(0, traced=True)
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
    monkeypatch.setattr(steps, "checks", lambda _: [])
    monkeypatch.setattr(runs, "RemoteObjects", lambda _: Check())
    reasons = (run_plan(attrs.evolve(known_bug(name), seed=seed)).verdict.reason for seed in range(10))
    assert any(f"model remote-storage: {action}" in reason for reason in reasons)
