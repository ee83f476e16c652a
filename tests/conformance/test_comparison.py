"""On generated requests, Tautolog differs from Apache Kafka only where `testing/conformance/compare/allowed/` says so.

`make test-slow` replays Kafka's recorded responses, and `make nightly-kafka` draws fresh requests for a live one.
"""

import json

import pytest

from conformance import recorded_comparison as recordings
from support.command import command
from support.servers import apache_kafka
from tautolog.testing.conformance.compare.allowed import ALLOWED, Status


@pytest.mark.slow
@pytest.mark.parametrize("target", recordings.TARGETS, ids=str)
def test_reference_differs_from_the_recording_exactly_where_it_is_listed(target):
    """If the reference took Kafka's side of a listed difference, that difference would vanish."""
    cluster, examples = recordings.read(target)
    for example in examples:
        played = recordings.replay(cluster, example)
        assert recordings.failures(played) == [], example["prefix"]
        assert recordings.listed(played) == example["listed"], example["prefix"]
        responses = [exchange for exchange in example["exchanges"] if "response" in exchange]
        setups = [
            exchange for exchange in played.script.exchanges[: played.sent] if exchange.request.purpose == "setup"
        ]
        assert len(played.responses) + len(setups) >= len(responses), "the script has changed: record it anew"


@pytest.mark.slow
def test_recordings_show_each_listed_behaviour_and_bug_of_kafka():
    examples = [example for target in recordings.TARGETS for example in recordings.read(target)[1]]
    shown = {name for example in examples for _, name in example["listed"]}
    assert shown == {entry.name for entry in ALLOWED if entry.status != Status.LEGAL}


@pytest.mark.apache_kafka
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("version", ["4.4.0", "3.9.1"])
def test_fresh_requests_show_no_unlisted_difference(version, brokers, tmp_path):
    """Without `--seed`, the command draws one, and its report has it."""
    with apache_kafka.running(version, tmp_path, brokers, apache_kafka.FOR_COMPARISONS) as kafka:
        options = ["--compare", "--no-tests", "--minutes", 5, "--out", tmp_path / "out", "--json"]
        code, text = command("test-broker", kafka.bootstrap, *options)
    assert code == 0, text
    assert json.loads(text)["comparison"]["counts"]["requests"] > 1000
