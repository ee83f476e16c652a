"""The same conversation with Apache Kafka and with Tautolog must give the same notes.

`make test-slow` compares Tautolog with the recorded answers of Apache Kafka 4.4.0. `make nightly-kafka` compares these with a live one.
"""

from __future__ import annotations

import pytest

from conformance import runner
from conformance.talk import CONVERSATIONS
from tautolog.experiments.systems.kafka import ApacheKafka


@pytest.fixture(scope="session")
def ours(serve_session):
    return serve_session(settings=runner.SETTINGS | runner.ONLY_OURS).bootstrap


@pytest.fixture(scope="session")
def live_kafka(tmp_path_factory):
    runner.need_kafka()
    with ApacheKafka(tmp_path_factory.mktemp("kafka"), settings=runner.SETTINGS) as running:
        yield running.bootstrap


@pytest.mark.slow
@pytest.mark.xdist_group("conformance")
@pytest.mark.parametrize("name", CONVERSATIONS)
def test_answers_equal_those_of_kafka(name, ours):
    theirs = runner.recorded(name)
    notes = runner.run(name, ours)
    assert runner.unexpected(name, theirs, notes) == []
    assert runner.stale(name, theirs, notes) == [], "listed differences that no longer exist"


@pytest.mark.apache_kafka
@pytest.mark.parametrize("name", CONVERSATIONS)
def test_recordings_equal_the_answers_of_a_live_kafka(name, live_kafka):
    assert list(runner.differences(runner.recorded(name), runner.run(name, live_kafka))) == []


def test_number_of_conversations():
    assert len(CONVERSATIONS) >= 60


def test_differences_are_found():
    assert list(runner.differences([{"a": [1, {"b": 2}]}], [{"a": [1, {"b": 3}]}])) == [
        ("/0/a/1/b", "Kafka says 2, ours 3")
    ]
    assert runner.unexpected("x", [{"a": 1}], [{"a": True}]) == ["/0/a: Kafka says 1, ours True"]


@pytest.mark.parametrize("noted", [lambda name: {"name": name}, lambda name: [name, "1"]], ids=["object", "row"])
@pytest.mark.parametrize(
    ("theirs", "ours", "differs"),
    [
        (["segment.ms"], ["segment.ms", "our.own"], False),
        (["segment.ms"], ["segment.ms", "undeclared"], True),
        (["segment.ms"], ["segmnet.ms", "our.own"], True),
        (["our.own"], ["our.own"], True),  # the declaration is wrong, because Kafka has the config
    ],
)
def test_only_configs_that_are_declared_as_ours_are_skipped(noted, theirs, ours, differs, monkeypatch):
    monkeypatch.setattr(runner, "own_configs", lambda: {"our.own"})
    notes = ([{"configs": [noted(name) for name in names]}] for names in (theirs, ours))
    assert bool(runner.unexpected("x", *notes)) == differs
