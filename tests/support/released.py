"""The code and the docs of earlier releases, from the history of this clone."""

from __future__ import annotations

import io
import os
import subprocess
import tarfile
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from tools.releases import COMMITS, FOLDERS

from tautolog.local.python import TAUTOLOG

ROOT = Path(__file__).parents[2]
EXTRACTED = ROOT / "build" / "releases"


def released_code(commit):
    """The environment variables with which Python imports the code of a release.

    All tests share the files, and so must not change them, because Python needs seconds to compile a release.
    """
    code = EXTRACTED / commit
    if not code.exists():
        parts = [part for part in FOLDERS if part != "files" or commit in COMMITS[2:]]
        archive = _archive(commit, *parts)
        EXTRACTED.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=EXTRACTED) as temporary:
            new = Path(temporary, commit)
            new.mkdir()
            subprocess.run(["tar", "-x", "-C", new], input=archive, check=True)
            try:
                new.rename(code)
            except OSError:
                if not code.exists():  # otherwise another process was faster
                    raise
    return {"PYTHONPATH": os.pathsep.join(map(str, code.iterdir()))}


def released_command(commit):
    """The command `tautolog` of a release."""
    return "env", f"PYTHONPATH={released_code(commit)['PYTHONPATH']}", *TAUTOLOG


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
