"""The code of earlier releases, from the history of this clone."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from tools.releases import COMMITS

ROOT = Path(__file__).parents[2]


def released_code(commit, folder):
    """The environment variables with which Python imports the code of a release."""
    code = folder / commit
    if not code.exists():
        parts = ["reference", "spec", "checkers", *["files"] * (commit in COMMITS[2:])]
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *parts], capture_output=True, check=False)
        if archive.returncode:
            pytest.skip("this clone lacks the commit of the release")
        code.mkdir()
        subprocess.run(["tar", "-x", "-C", code], input=archive.stdout, check=True)
    return {"PYTHONPATH": os.pathsep.join(map(str, code.iterdir()))}
