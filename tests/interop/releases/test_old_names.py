"""The old names do what they did, and neither help nor docs show them."""

import gzip
import json
from pathlib import Path

import pytest
from tautolog_checkers.delivery.judge import judge_delivery
from tautolog_checkers.kafka.profiles import Profile
from tools.releases import STORED

from support.command import command
from tautolog_checkers import Outcome, Verdict, check_history
from tautolog_checkers.history.events import as_history
from tautolog_checkers.linearizability.models import load_model
from tautolog_checkers.linearizability.stream import Stream

FIRST = STORED / "94a5fb4"
TWICE = [
    {"process": 0, "type": kind, "f": "send", "value": [["send", "k", value]]}
    for offset in (0, 1)
    for kind, value in (("invoke", 7), ("ok", [offset, 7]))
]


def events_of(name):
    return list(map(json.loads, gzip.decompress((FIRST / f"{name}.jsonl.gz").read_bytes()).splitlines()))


@pytest.mark.quick
def test_profile_chooses_the_rules():
    assert "duplicate" in check_history(TWICE).forbidden
    verdict = check_history(TWICE, profile="fire-and-forget")
    assert verdict.holds
    assert verdict.profile == verdict.as_json()["profile"] == verdict.rules
    assert verdict.findings["duplicate"][0].anomaly == "duplicate"
    assert check_history(TWICE, profile=Profile("mine", frozenset({"duplicate"}))).forbidden == ("duplicate",)


def test_verdict_is_created_with_old_keywords():
    verdict = Verdict(outcome=Outcome.VIOLATED, profile="mine", stuck=("a state",))
    assert (verdict.rules, verdict.stuck, verdict.last_states[0].text) == ("mine", ("a state",), "a state")


def test_option_profile(tmp_path):
    file = tmp_path / "twice.jsonl"
    file.write_text("".join(f"{json.dumps(event)}\n" for event in TWICE), encoding="utf-8")
    assert command("check", file)[0] == 1
    assert command("check", file, "--profile", "fire-and-forget")[0] == 0
    assert command("check", file, "--profile", "idempotent", "--rules", "default")[0] == 64


def test_old_keys_have_old_values():
    listed = json.loads(command("museum", "--json")[1])["bugs"]
    assert all(one["switch"] == one["fix"] and one["story"] == one["description"] for one in listed)
    assert ("everything_ends", "every_record_is_finished") in {(one["promise"], one["guarantee"]) for one in listed}


def test_help_and_docs_show_no_old_names():
    pages = [path.read_text(encoding="utf-8") for path in (Path(__file__).parents[3] / "docs").rglob("*.md")]
    assert "--profile" not in command("check", "--help")[1]
    for text in (command("--help")[1], *pages):
        assert [name for name in ("museum", "check --profile", "OldResult", "judge_") if name in text] == []


@pytest.mark.quick
def test_delivery_checks_only_a_whole_run():
    good, bad = events_of("holds"), as_history(events_of("committed-unread"))
    assert (judge_delivery(as_history(good)).outcome, judge_delivery(as_history(good)).anomalies) == (Outcome.HOLDS, {})
    assert judge_delivery(as_history(one for one in good if one["f"] != "final-read")).outcome is Outcome.UNKNOWN
    assert judge_delivery(bad).forbidden == ("committed-unread",)
    assert judge_delivery(bad, allowed=frozenset({"committed-unread"})).holds


@pytest.mark.quick
def test_old_request_for_committed_offsets_is_checked():
    events = events_of("holds")
    [one for one in events if one["f"] == "seek" and one["type"] == "ok" and one["value"]][-1]["value"] = {}
    assert check_history(events, "simulation").forbidden == ("committed-offset-regression",)


STREAMS = json.loads(gzip.decompress((FIRST / "streams.json.gz").read_bytes()))
"""Random histories, each with the outcome that the first release gave after each event, and its checkpoint in the middle."""


@pytest.mark.quick("released checkpoint")
@pytest.mark.parametrize("start", ["beginning", "own checkpoints", "released checkpoint"])
def test_stream_gives_the_released_outcomes(start):
    assert {case["outcomes"][-1] for case in STREAMS} == {"holds", "violated"}
    for case in STREAMS:
        model, events = load_model(case["model"]), as_history(case["events"]).events
        first = case["checkpoint"]["position"] if start == "released checkpoint" else 0
        stream = Stream.resume(model, case["checkpoint"]) if first else Stream(model)
        for event, outcome in zip(events[first:], case["outcomes"][first:], strict=True):
            if start == "own checkpoints":
                stream = Stream.resume(model, json.loads(json.dumps(stream.checkpoint())))
            assert str(stream.feed(event)) == outcome
        assert stream.checkpoint()["violation"] == case["violation"]
