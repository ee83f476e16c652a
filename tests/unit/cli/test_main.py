"""The command `tautolog` without further arguments."""

import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [[], ["topic"]])
def test_command_group_without_arguments_prints_its_help(arguments):
    command = [sys.executable, "-m", "tautolog", *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert (ended.returncode, ended.stdout) == (64, "")
    assert ended.stderr.startswith(f"Usage: {' '.join(['tautolog', *arguments])} [OPTIONS] COMMAND")
    assert "(see" not in ended.stderr
