"""`tautolog simulate --coverage` names what no run has reached, and does not change the runs."""

import json
import re

import attrs
import pytest
from click.testing import CliRunner

from tautolog.campaign import coverage, preconditions
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog.cli.evidence.simulate import simulate
from tautolog.common.extras import how_to_install
from tautolog.core import api
from tautolog.invariants.cluster.quorum import Elections


@pytest.fixture
def short(monkeypatch):
    """Runs one short seed of one broker, which is killed, with `--coverage`. Returns the output."""
    monkeypatch.setitem(PROFILES, "short", attrs.evolve(PROFILES["calm"], seconds=1, small=True, certain=("kill",)))
    line = ["--profile", "short", "--seeds", "1", "--coverage"]
    return lambda *more: CliRunner().invoke(simulate, [*line, *more], catch_exceptions=False).stdout


@pytest.mark.slow
def test_handlers_and_faults_are_named_without_the_extra(short, monkeypatch):
    monkeypatch.setattr(coverage, "find_spec", lambda _: None)
    handlers = dict(api.for_clients())
    said = short()
    assert re.search(r"^  faults: 1 of \d+; not reached: latency, ", said, re.MULTILINE)
    missed = re.search(r"^  handlers: \d+ of \d+; not reached: (.*)", said, re.MULTILINE)[1].split(", ")
    assert {"end_txn", "vote", "delete_topics"} <= set(missed)
    assert not {"produce", "create_topics", "broker_heartbeat"} & set(missed)
    assert "features:" not in said
    assert said.endswith(f"needs coverage.py; {how_to_install('coverage')}\n")
    assert api.for_clients() == handlers


@pytest.mark.slow
def test_statements_are_counted_in_the_same_run(short):
    document = json.loads(short("--json"))
    assert document["seeds"][0]["digest"] == run_seed(1, PROFILES["short"]).digest
    statements = document["coverage"]["statements"]
    assert 0.3 < statements["run"] / statements["total"] < 0.7
    missing = {one["file"]: one["missing"] for one in statements["files"]}
    assert not any(file.startswith("messages/") for file in missing)
    source = (coverage.CORE / "api" / "sasl_handshake.py").read_text("utf-8").splitlines()
    assert [source[line - 1].split()[0] for line in missing["api/sasl_handshake.py"]] == ["return"]


@pytest.mark.slow
def test_preconditions_are_counted_for_the_checks_that_run():
    shipped = Elections.answered.__code__
    with preconditions.counting() as counts:
        assert Elections.answered.__code__ is not shipped
        run_seed(1, attrs.evolve(PROFILES["calm"], seconds=1, small=True))
    assert any(name.startswith("invariants/log/") and count > 10 for name, count in counts.items())
    assert any(name.startswith("campaign/healing/") for name in set(preconditions.all_checks()) - counts.keys())
    assert Elections.answered.__code__ is shipped
