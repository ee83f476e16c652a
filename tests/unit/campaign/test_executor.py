"""Workers return the results in the order of the seeds, also if the seeds have no end."""

import sys
from contextlib import closing
from itertools import islice
from operator import neg

import pytest

from tautolog.campaign.executor import run_seeds


@pytest.mark.parametrize("jobs", [1, 2])
def test_first_results_of_a_campaign_without_an_end(jobs):
    with closing(run_seeds(range(sys.maxsize), neg, jobs)) as results:
        assert list(islice(results, 50)) == list(range(0, -50, -1))
    assert list(run_seeds(range(3), neg, jobs)) == [0, -1, -2]
