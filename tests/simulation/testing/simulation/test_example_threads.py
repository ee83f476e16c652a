"""The example services with threads pass their tests, and the tests find each of their bugs."""

from __future__ import annotations

import shutil
from contextlib import closing
from importlib import import_module
from pathlib import Path

import pytest

from support.sizes import every, seeds
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings
from tautolog.testing.simulation.runtime.injector import DEFAULT

EXAMPLES = Path(__file__).parents[4] / "examples"
TESTS = {
    "kafka_python_threads": ("test_billing_threads", "test_each_order_is_charged_once"),
    "faststream_plain": ("test_parcels", "test_each_order_is_shipped_once"),
}
pytestmark = pytest.mark.slow


def load(project, example):
    shutil.copytree(EXAMPLES / example, project.root, dirs_exist_ok=True)
    module, name = TESTS[example]
    return getattr(import_module(module), name).__wrapped__


@pytest.mark.parametrize("example", TESTS)
def test_correct_service_passes_and_a_seed_repeats_its_run(project, example):
    test = load(project, example)
    # After a power cut of its broker, kafka-python can need more than five minutes to consume again.
    settings = {"faults": DEFAULT, "fault_seconds": 10, "limit_seconds": 900}
    first = project.explore(test, seeds=seeds(3, 100), **settings)
    assert not first.failure
    last = max(map(int, first.digests))
    again = project.explore(test, seeds=range(last, last + 1), **settings)
    assert again.digests[str(last)] == first.digests[str(last)]


@pytest.mark.parametrize(
    ("example", "bug", "found"),
    every(
        2,
        [
            ("kafka_python_threads", "auto-commit", "is lost"),
            ("kafka_python_threads", "key-before-effect", "is lost"),
            ("faststream_plain", "ack-first", "is lost"),
            ("faststream_plain", "effect-before-key", "twice"),
        ],
    ),
)
def test_bug_is_found(project, monkeypatch, example, bug, found):
    monkeypatch.setenv("BUG", bug)
    explorer = Explorer(load(project, example), Settings(fault_seconds=10), "test", project.root)
    with closing(explorer.runs((seed, None) for seed in range(20))) as runs:  # without the time to shrink the plan
        assert found in next(result.text for result, _ in runs if result.error)
