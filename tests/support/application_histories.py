"""Builds short histories of `tautolog test`, so that a test of a verdict needs no process and no clock."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tautolog.client.backlog import Standing
from tautolog.testing.application import history_file
from tautolog.testing.application.passwords import Passwords
from tautolog.testing.application.verdicts import verdict

TIMEOUT, SETTLE = 30, 2


def standing(name="orders", end=3, reached="done", committed=-1):
    level = ["dead", "read", "fetched", "done"].index(reached)
    return Standing(name, 0, end, level > 0, level > 1, level > 2, committed)


def stored(history, *passwords):
    """Return the failure that a history has after a way through its file."""
    with TemporaryDirectory() as folder:
        path = Path(folder, "history.jsonl")
        history_file.write(path, history, Passwords([f"password={password}" for password in passwords]))
        return verdict(history_file.read(path))


@pytest.fixture(autouse=True)
def same_verdict_from_the_file(monkeypatch):
    """In a module that imports this, each saved history must give the failure of its test again, word for word."""
    add_files, pairs = history_file.add_files, []

    def add(error, *arguments):
        text = str(error)
        add_files(error, *arguments)
        pairs.append((text, str(verdict(history_file.read(error.history_path)))))

    monkeypatch.setattr(history_file, "add_files", add)
    yield
    for live, from_file in pairs:
        assert from_file == live
