"""The command `tautolog` without further arguments."""

import gc
import subprocess
import sys

import pytest

from support.command import command


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [[], ["topic"]])
def test_command_group_without_arguments_prints_its_help(arguments):
    program = [sys.executable, "-m", "tautolog", *arguments]
    ended = subprocess.run(program, capture_output=True, text=True, check=False, timeout=120)
    assert (ended.returncode, ended.stdout) == (64, "")
    assert ended.stderr.startswith(f"Usage: {' '.join(['tautolog', *arguments])} [OPTIONS] COMMAND")
    assert "(see" not in ended.stderr


@pytest.mark.quick("True")
@pytest.mark.parametrize("is_imported", [True, False])
def test_command_leaves_the_heap_frozen(monkeypatch, is_imported):
    """Otherwise the next garbage collection of the tests would scan all their objects."""
    command("topic", "--help")
    if not is_imported:
        monkeypatch.delitem(sys.modules, "tautolog.cli.topics.topic")
        monkeypatch.delattr("tautolog.cli.topics.topic")
    marker = []
    gc.freeze()
    command("topic", "--help")
    assert not any(one is marker for one in gc.get_objects())
