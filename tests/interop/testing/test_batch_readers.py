"""A reader that fetches only if records wait gets its verdict, and a slow consumer is not taken for one."""

import sys
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.sizes import size
from tautolog.testing.application import driver
from tautolog.testing.application.check import Lost

pytestmark = pytest.mark.kafka(partitions=2)

BATCHES = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "batch_program.py")]
COMPARE = {"compare": True, "records": 12}


@pytest.fixture
def survive(kafka, tmp_path, monkeypatch):
    def run(mode, **options):
        kafka.topic("orders", exact=True)
        usual = {"allow": "duplicates", "seeds": 1, "timeout": 10, "faults": "kill", "moments": "after_commit"}
        program = kafka.run([*BATCHES, mode], cwd=tmp_path)
        return program.assert_survives("orders", tmp_path / "charged", reset="rm -f charged", **usual | options)

    monkeypatch.setattr(driver, "POLLED_S", 0.5)
    return run


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
def test_correct_batch_reader_holds(survive, kafka, check):
    assert survive("batches", **check)
    assert not any("latest" in text for text in kafka.programs[0].not_tried)


def test_batch_reader_that_commits_first_loses_records(survive):
    with pytest.raises(Lost):
        survive("commits-first")


@pytest.mark.parametrize("check", [{}, COMPARE])
def test_slow_consumer_with_latest_is_not_blamed_for_the_input_before_its_start(survive, check):
    assert survive("slow-latest", allow=["duplicates", "late-start"], **check)


@pytest.mark.parametrize("check", [{}, COMPARE])
def test_input_waits_for_a_consumer_with_latest_that_has_fetched_only_some_partitions(survive, check):
    assert survive("latest-in-steps", allow=["duplicates", "late-start"], **check)
