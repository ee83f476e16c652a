"""The checks that compare loaded state with live state find state that is lost, name it, and change nothing in a run."""

import json
import re
from collections import OrderedDict

import attrs
import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.runs import prepare

from support.bugs import each_bug
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.core.log.log import Log
from tautolog.invariants import loading
from tautolog.invariants.loading.comparison import Comparison, Rules
from tautolog.invariants.loading.sampling import Candidate, Sampler
from tautolog.sim.choices import Seeded
from tautolog.sim.plan import from_json


def run_with_checks(runs, seed):
    """Run a seed with only these checks, so that no other one reports the bug first."""
    run = prepare(runs, seed)
    run._attached.checks = loading.checks()
    return run.execute()


def failure(result):
    failed = [json.loads(line) for line in result.history.splitlines() if b'"f":"failed"' in line]
    return failed[0]["value"] if failed else ""


@pytest.mark.slow
@each_bug("loading")
def test_lost_state_is_found_and_named(monkeypatch, bug):
    edits.inject(bug, monkeypatch.setattr)
    texts = (failure(run_with_checks(bug.run, seed)) for seed in range(1, 61))
    assert re.search(bug.message, next(filter(None, texts), "no run has failed"))


@pytest.mark.slow
def test_checks_change_nothing_in_a_run(monkeypatch):
    def run():
        features = Feature.COPYING, Feature.SHARE_GROUP, Feature.COMPACTION, Feature.RETENTION
        mix = draw_mix(Seeded(1), features=features, brokers=1, seconds=2)
        return make_run(Seeded(1), PROFILES["swarm"], None, seed=1, mix=mix).execute()

    checked = run()
    monkeypatch.setattr(loading, "checks", list)
    assert not failure(checked)
    assert checked.digest == run().digest


@pytest.mark.slow
def test_stop_on_a_full_disk_need_not_write_a_checkpoint(monkeypatch):
    workload = {"profile": "swarm", "brokers": 1, "seconds": 5, "clients": ["operator-sharers"], "focus": "groups"}
    settings = {"fsync": "always", "constant": ["network", "disk", "cuts", "character"]}
    faults = [
        {"at_ms": 2128, "kind": "fill-disk", "target": ["broker-1"], "for_ms": 1000, "amount": 0},
        {"at_ms": 2455, "kind": "stop", "target": ["broker-1"], "for_ms": 1000, "amount": 0},
    ]
    plan = {"version": 1, "seed": 7300104, "settings": settings, "without": [], "faults": faults, "digest": "0" * 32}
    unsaved, close = [], Log.close

    def noting_close(log):
        close(log)
        unsaved.append(log.high_watermark - log.checkpoints.written.high_watermark)

    monkeypatch.setattr(Log, "close", noting_close)
    assert not failure(run_plan(from_json(plan | {"workload": workload | {"features": []}})))
    assert any(unsaved)


class Part:
    __slots__ = ("cache", "owner", "values")

    def __init__(self, values, cache=None):
        self.values, self.cache, self.owner = values, cache, self


@attrs.define(slots=False, eq=False)
class Whole:
    parts: dict


def difference(live, loaded):
    found = Comparison(Rules(volatile={Part: ["cache"]})).difference(live, loaded)
    return found and found.text("the whole", "after a load")


def test_comparison_names_the_field_and_both_values():
    live, loaded = Whole({"a": Part([1, 2])}), Whole({"a": Part([1, 3])})
    assert (
        difference(live, loaded)
        == "the state of the whole differs after a load (parts['a'].values[1] is 2 in memory, and 3 there)"
    )
    assert difference(live, Whole({})).endswith("(parts['a'] is a Part in memory, and absent there)")


def test_comparison_skips_only_the_fields_that_a_rule_names():
    live, loaded = Whole({"a": Part([], cache=1)}), Whole({"a": Part([], cache=2)})
    assert difference(live, loaded) is None
    live.added_later = 7
    assert difference(live, loaded).endswith("(added_later is 7 in memory, and absent there)")


def test_only_an_ordered_table_must_keep_its_order():
    assert difference({1: Part([]), 2: 0}, {2: 0, 1: Part([])}) is None
    assert difference(OrderedDict({1: 0, 2: 0}), OrderedDict({2: 0, 1: 0}))


def test_sampler_keeps_its_budget_and_gives_each_candidate_a_turn():
    sampler, checked = Sampler(100), []
    for look in range(90):
        sampler.look(Candidate(name, look, None, lambda name=name: checked.append(name) or 1000) for name in "abc")
    assert "".join(checked) == "abcabcabc"
