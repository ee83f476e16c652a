"""Damaged frames, before and after the login, neither stop the broker nor use much memory."""

import json
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
@pytest.mark.parametrize("frames", [2000, pytest.param(10_000_000, marks=pytest.mark.nightly)])
def test_broker_survives_damaged_frames(frames):
    command = [sys.executable, "-m", "support.fuzzing", str(frames), "1"]
    result = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3]))
    assert min(result["before"], result["after"], result["handled"]) > frames // 10
    assert result["peak_mb"] < 300
