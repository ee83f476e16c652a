"""The same conversation with three brokers of Apache Kafka and with three of Tautolog must give the same notes.

The answers of Apache Kafka are recorded. `python -m conformance.runner record` in `tests/` renews them, and
`make nightly-kafka` compares them with a live cluster.
"""

from __future__ import annotations

import pytest

from conformance import runner
from conformance.cluster import Ours
from conformance.talk import CLUSTER_CONVERSATIONS
from support.forking import Served
from tautolog.local.served import QUICK_GROUPS


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = QUICK_GROUPS | runner.SETTINGS | runner.CLUSTER_SETTINGS | runner.ONLY_OURS
    with Served(tmp_path_factory.mktemp("brokers"), settings, brokers=3) as brokers:
        yield Ours(brokers)


@pytest.fixture(scope="module")
def live_kafka(tmp_path_factory):
    runner.need_kafka()
    with runner.kafka_cluster(tmp_path_factory.mktemp("kafka")) as brokers:
        yield brokers


@pytest.mark.slow
@pytest.mark.xdist_group("conformance")
@pytest.mark.parametrize("name", CLUSTER_CONVERSATIONS)
def test_answers_equal_those_of_a_kafka_cluster(name, cluster):
    theirs, notes = runner.recorded(name), runner.run_in_cluster(name, cluster)
    assert runner.unexpected(name, theirs, notes) == []
    assert runner.stale(name, theirs, notes) == [], "listed differences that no longer exist"


@pytest.mark.apache_kafka
@pytest.mark.parametrize("name", CLUSTER_CONVERSATIONS)
def test_recordings_equal_the_answers_of_a_live_kafka_cluster(name, live_kafka):
    assert list(runner.differences(runner.recorded(name), runner.run_in_cluster(name, live_kafka))) == []
