"""The service in `examples/django_confluent` passes its test, and the test finds each of its bugs."""

from __future__ import annotations

import shutil
from contextlib import closing
from importlib import import_module
from pathlib import Path

import pytest

from support.sizes import size
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings

EXAMPLE = Path(__file__).parents[4] / "examples" / "django_confluent"
pytestmark = pytest.mark.slow


def first_failure(project, seeds):
    """The failure is not shrunk, because each run imports Django several times."""
    shutil.copytree(EXAMPLE, project.root, dirs_exist_ok=True)
    test = import_module("test_warehouse").test_each_order_is_shipped_and_announced.__wrapped__
    with closing(Explorer(test, Settings(), "test", project.root).runs((seed, None) for seed in range(seeds))) as runs:
        return next((result.text for result, _ in runs if result.error), "")


@pytest.mark.parametrize("bug", ["auto-commit", "no-flush"])
def test_bug_is_found(project, monkeypatch, bug):
    monkeypatch.setenv("BUG", bug)
    assert "is lost" in first_failure(project, 20)


def test_correct_service_passes(project, monkeypatch):
    monkeypatch.delenv("BUG", raising=False)
    assert first_failure(project, size(2, 200)) == ""
