"""Whatever config the seeds of `swarm` change, some of them have the value that `tautolog serve` ships."""

import re
from pathlib import Path

import attrs
import pytest

from tautolog.campaign.plans import run_plan
from tautolog.campaign.swarm import settings, shipped
from tautolog.campaign.swarm.features import Focus, draw_mix
from tautolog.core.configs.definitions import broker_defaults
from tautolog.sim.choices import Seeded
from tautolog.sim.plan import Plan, PlanError


def configs_of(seed):
    choices = Seeded(seed)
    mix = draw_mix(choices, focus=None if seed else Focus.HEALING)
    return settings.broker_settings(
        choices, attrs.evolve(mix, shipped=shipped.draw_subjects(choices.stream("mix/shipped"), mix))
    )


def plan_with(**entries):
    workload = {"profile": "swarm", "brokers": 1, "seconds": 1, "clients": ["producer-1"], "features": [], **entries}
    return Plan(0, [], settings={"fsync": "always", "constant": []}, workload=workload)


@pytest.mark.slow
def test_each_config_has_its_default_in_some_seed():
    drawn, defaults = [configs_of(seed) for seed in range(300)], broker_defaults()
    changed = [{name for name, value in configs.items() if value != defaults.get(name)} for configs in drawn]
    assert set.intersection(*changed) == set()


@pytest.mark.parametrize("entries", [{}, {"shipped": ["broker-sessions"]}])
def test_plan_has_defaults_only_if_it_names_their_subject(entries):
    result = run_plan(plan_with(**entries))
    assert (b'"broker.session.timeout.ms":"9000"' in result.history.replace(b" ", b"")) == bool(entries)
    assert result.plan.workload.get("shipped") == entries.get("shipped")


@pytest.mark.parametrize(
    "entries", [{"shipped": ["all"]}, {"shipped": "logs"}, {"blackouts": True}, {"mixed_fsync": True}]
)
def test_wrong_entry_is_refused(entries):
    with pytest.raises(PlanError, match=f"wrong '{min(entries)}'"):
        run_plan(plan_with(**entries))


def test_reference_lists_each_subject():
    page = (Path(__file__).parents[3] / "docs/reference/faults.md").read_text(encoding="utf-8")
    (paragraph,) = (text for text in page.split("\n\n") if "`shipped`" in text)
    assert set(re.findall(r"`([\w-]+)`", paragraph.partition("`shipped`")[2])) == set(shipped.SUBJECTS)
