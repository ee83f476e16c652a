"""The workers of a campaign end with their parent, also if it had no time to tell them."""

import subprocess
import sys

import pytest

PARENT = """
import os, signal
from tautolog.campaign.executor import run_seeds
for _ in run_seeds(range(100), abs, jobs=2):
    os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.slow
def test_workers_end_when_the_campaign_is_killed():
    # The workers inherit the pipe, so it ends only when all of them have ended.
    done = subprocess.run([sys.executable, "-c", PARENT], capture_output=True, timeout=30, check=False)
    assert done.returncode == -9, done.stderr
