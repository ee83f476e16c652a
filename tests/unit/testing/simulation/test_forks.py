"""Jobs in forked processes."""

import os

import pytest

from tautolog.testing.simulation import forks


def test_results_and_outputs_come_in_the_order_of_the_jobs():
    def job(number):
        print(f"job {number}")  # noqa: T201  # the output is tested
        return number, os.getpid()

    found = list(forks.run_all([lambda number=number: job(number) for number in range(5)], at_once=2))
    assert [(result[0], output) for result, output in found] == [(n, f"job {n}\n") for n in range(5)]
    assert len({result[1] for result, _ in found}) == 5


@pytest.mark.slow
def test_job_that_never_ends_is_stopped_and_shows_its_line(monkeypatch):
    monkeypatch.setattr(forks, "LONGEST_SECONDS", 1)

    def job_without_an_end():
        while True:
            pass

    with pytest.raises(forks.RunDied, match="in job_without_an_end"):
        next(forks.run_all([job_without_an_end], at_once=1))
