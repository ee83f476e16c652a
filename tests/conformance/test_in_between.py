"""While something is still under way, Tautolog answers as Apache Kafka does, and never with a fatal error of its own.

`python -m conformance.runner record NAME` in `tests/` renews a recording. This needs `jdb`, which comes with the JDK.
"""

from __future__ import annotations

import pytest

from conformance import held, runner
from conformance.conversations.in_between import HELD_CONVERSATIONS
from tautolog.invariants.requests.client_errors import errors_of, is_fatal
from tautolog.protocol.errors import ErrorCode


@pytest.fixture(scope="module")
def live_kafka(tmp_path_factory):
    runner.need_kafka()
    with held.HeldKafka(tmp_path_factory.mktemp("kafka"), runner.SETTINGS | held.SETTINGS).running() as brokers:
        yield brokers


@pytest.mark.slow
@pytest.mark.parametrize("name", HELD_CONVERSATIONS)
def test_answers_in_between_equal_those_of_kafka(name):
    talk, theirs = runner.run_held(name, held.HeldOurs(runner.SETTINGS | held.SETTINGS)), runner.recorded(name)
    assert runner.unexpected(name, theirs, talk.notes) == []
    assert runner.stale(name, theirs, talk.notes) == [], "listed differences that no longer exist"
    of_kafka = {text: said.split() for note in theirs for text, said in note.items()}
    fatal = [
        (text, ErrorCode(error).name)
        for text, (key, version, answer) in talk.answers.items()
        for error in errors_of(answer)
        if is_fatal(key, version, error) and ErrorCode(error).name not in of_kafka[text]
    ]
    assert fatal == [], "no list of differences may allow these"


@pytest.mark.apache_kafka
@pytest.mark.parametrize("name", HELD_CONVERSATIONS)
def test_recordings_in_between_equal_the_answers_of_a_live_kafka(name, live_kafka):
    assert list(runner.differences(runner.recorded(name), runner.run_held(name, live_kafka).notes)) == []
