"""The plan of each known bug fails without the protection of its name, and holds with it.

`plans/` is a link to these plans. They are in the package, because `tautolog bugs` shows them.
"""

import attrs
import pytest

from tautolog.campaign.plans import KNOWN_BUGS, known_bug, run_plan
from tautolog.campaign.tries import reproduce
from tautolog.core.runtime.protections import Protection
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import GUARANTEES, broken_guarantee

OF_TWO_CLUSTERS = {"REMOTE_CHECK_BEFORE_DELETE", "REMOTE_CLAIM_BEFORE_DELETE", "REMOTE_CLAIM_BEFORE_REMOVAL"}
"""Their plans only name `test_store_claim.py`, which shows their bugs."""
PLANNED = sorted(set(Protection) - OF_TWO_CLUSTERS)
NOT_IN_KAFKA = {"ELECT_BY_LOGS", "FOLLOWER_KEEPS_COMMITTED"}
"""A plan may switch these off, too, because they would hide a bug that Kafka had."""
NAMED = {
    "COMMITTED_OFFSET_LIMIT": "skips no record",
    "KIP_101_TRUNCATE_BY_EPOCH": "replicas of a partition must not differ",
    "KIP_106_CLEAN_ELECTION": "committed records must survive",
    "KIP_848_WITHHOLD_UNRELEASED": "a partition has one owner",
    "QUORUM_UP_TO_DATE_VOTE": "committed metadata must survive",
    "QUORUM_VOTE_PERSISTED": "one active controller",
    "SHARE_ACKNOWLEDGED_BY_HOLDER": "one member at a time",
    "STATIC_MEMBER_FENCE": "replaced must not commit",
}
"""Words of the guarantee that some plans break: one plan for each source of guarantees."""


def test_each_protection_has_a_plan():
    assert {path.stem for path in KNOWN_BUGS.iterdir()} == set(Protection)
    assert {name for name in Protection if "drill" in known_bug(name).workload} == OF_TWO_CLUSTERS


@pytest.mark.parametrize("name", PLANNED)
@pytest.mark.slow
def test_plan_fails_only_without_its_protection(name):
    plan = known_bug(name)
    others = tuple(one for one in plan.without if one != name)
    assert name in plan.without
    assert set(others) <= NOT_IN_KAFKA
    assert not plan.digest
    assert plan.settings["guarantee"] != GUARANTEES["broker-failed"]
    assert NAMED.get(name, "") in plan.settings["guarantee"]
    found = reproduce(plan)
    assert broken_guarantee(found.result.verdict) == plan.settings["guarantee"]
    for without in dict.fromkeys([(), others]):
        assert run_plan(attrs.evolve(found.plan, without=without)).outcome is Outcome.HOLDS
    if found.tries:
        assert run_plan(attrs.evolve(plan, without=others)).outcome is Outcome.HOLDS
