"""Damaged frames, before and after the login, neither stop the broker nor use much memory."""

import json
import subprocess
import sys
from pathlib import Path

from support.sizes import FIRST_SEED, needs_minutes, size


@needs_minutes(30)
def test_broker_survives_damaged_frames():
    frames = size(2000, 3_000_000)  # a frame needs up to 0.4 ms, and only a turn that ends is checked
    command = [sys.executable, "-m", "support.wire.fuzzing", str(frames), str(FIRST_SEED + 1)]
    result = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3]))
    assert min(result["before"], result["after"], result["handled"]) > frames // 10
    assert result["peak_mb"] < 300
