"""The reference names every class, rule, event and field. Each example on the anomalies page has its anomaly."""

import json
import re
from pathlib import Path

import pytest

from tautolog.testing.stateful.findings.guarantee_names import OF_CHECKERS
from tautolog_checkers import check_history
from tautolog_checkers.guarantees import GUARANTEES
from tautolog_checkers.kafka.rules import (
    ALWAYS,
    CLASSES,
    JEPSEN,
    NAMED,
    SETTINGS,
    WHOLE_RUN,
    default_rules,
    named_rules,
)
from tautolog_checkers.kafka.worker_events import WORKER

REFERENCE = Path(__file__).parents[3] / "docs/reference"
RULES = "../how-to/check-your-kafka.md"
SECTIONS = dict(re.findall(r"^### `(.+?)`\n(.+?)(?=^##|\Z)", (REFERENCE / "anomalies.md").read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL))  # fmt: skip


def named(page):
    """Everything between backticks on a page."""
    text = re.sub(r"```.*?```", "", (REFERENCE / page).read_text(encoding="utf-8"), flags=re.DOTALL)
    return set(re.findall(r"`([^`]+)`", text))


def test_every_class_has_a_guarantee_and_a_section():
    assert set(SECTIONS) == set(GUARANTEES) == {*CLASSES, "nonlinearizable"}


@pytest.mark.parametrize("name", SECTIONS)
def test_example_history_has_its_anomaly(name):
    section = SECTIONS[name]
    assert f"(guarantees.md#{OF_CHECKERS[name]})" in section
    events = [json.loads(line) for line in re.search(r"```json\n(.+?)```", section, re.DOTALL)[1].splitlines()]
    rules = re.search(r"`--rules (\S+)`", section)
    verdict = check_history(events, rules and rules[1], ww_edges="--ww-deps" in section)
    assert name in verdict.anomalies


def test_every_name_and_setting_of_rules_is_in_the_reference():
    page = named(RULES)
    assert set(NAMED) <= page
    settings = ",".join(page)
    assert all(f"{name}=" in settings for name in SETTINGS)
    text = (REFERENCE / RULES).read_text("utf-8")
    derived = re.findall(r"^\| `(\S+)` \| as `(\S+)`, plus `forbid=(\S+)` \|$", text, re.MULTILINE)
    for name, base, added in derived:
        assert named_rules(name).forbidden == named_rules(base).forbidden | set(added.split("+"))
    assert {NAMED[name] for name in NAMED.keys() - {name for name, _, _ in derived}} <= page


def test_every_event_and_field_of_workers_is_in_the_reference():
    page = named("histories.md")
    fields = {"group", "generation", "member", "order-key", "producer-id", "transactional-id", "epoch", "sequence"}
    marks = {"last-stable-offset", "high-watermark", "rebalance-log", "crash"}
    run = {"rules", "guarantee", "final-read", "quiet", "incomplete", "failed"}
    assert {*WORKER, *fields, *marks, *run} <= page


def test_default_rules_equal_those_of_jepsen():
    def allowed(**options):
        return set(JEPSEN) - default_rules(**options).forbidden

    writes = {"int-send-skip", "G0", "G0-process", "G0-realtime"}
    assert allowed(subscribes=False, ww_edges=False) == writes
    assert allowed(subscribes=True, ww_edges=False) == writes | {"poll-skip", "nonmonotonic-poll"}
    assert allowed(subscribes=False, ww_edges=True) == writes | {"G1c", "G1c-process", "G1c-realtime"}
    assert default_rules(subscribes=True, ww_edges=True, worker="none").forbidden <= {*WHOLE_RUN, *JEPSEN, *ALWAYS}
