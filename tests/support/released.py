"""The code and the docs of earlier releases, from the history of this clone."""

from __future__ import annotations

import io
import os
import subprocess
import tarfile
from functools import cache
from pathlib import Path

import pytest
from tools.releases import COMMITS, FOLDERS

from tautolog.local.python import TAUTOLOG

ROOT = Path(__file__).parents[2]


def released_code(commit, folder):
    """The environment variables with which Python imports the code of a release."""
    code = folder / commit
    if not code.exists():
        parts = [part for part in FOLDERS if part != "files" or commit in COMMITS[2:]]
        archive = _archive(commit, *parts)
        code.mkdir()
        subprocess.run(["tar", "-x", "-C", code], input=archive, check=True)
    return {"PYTHONPATH": os.pathsep.join(map(str, code.iterdir()))}


def released_command(commit, folder):
    """The command `tautolog` of a release."""
    return "env", f"PYTHONPATH={released_code(commit, folder)['PYTHONPATH']}", *TAUTOLOG


@cache
def released_pages(commit):
    """The text of each page of a release's manual, by its path."""
    with tarfile.open(fileobj=io.BytesIO(_archive(commit, "README.md", "docs/*.md"))) as archive:
        return {page.name: archive.extractfile(page).read().decode() for page in archive if page.isfile()}


def _archive(commit, *paths):
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *paths], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this clone lacks the commit {commit}")
    return archive.stdout
