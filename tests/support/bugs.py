"""The bugs of `benchmarks/bug_sets/` in tests. `benchmarks.bugs.sets` has their format."""

import re

import pytest
from benchmarks.bugs import edits, runs
from benchmarks.bugs.sets import bugs_of


def each_bug(name, *, slow=True):
    """Runs a test for each `bug` of a set, or only for those that are not slow."""
    chosen = [bug for bug in bugs_of(name).values() if slow or not bug.slow]
    return pytest.mark.parametrize("bug", chosen, ids=lambda bug: bug.name)


def findings(bug, monkeypatch, seeds):
    """Inject a bug, and yield how each of its first runs ends."""
    edits.inject(bug, monkeypatch.setattr)
    for seed in range(bug.run.seed, bug.run.seed + seeds):
        yield runs.run(bug.run, seed)


def find(bug, monkeypatch, seeds):
    """Inject a bug, and return the first of its runs that ends with its message. The test fails if there is none."""
    reasons = set()
    for finding in findings(bug, monkeypatch, seeds):
        if finding.outcome and re.search(bug.message, finding.reason):
            return finding
        reasons.add(finding.reason)
    raise AssertionError(f"{seeds} seeds do not report {bug.message!r}, but {sorted(reasons)[:5]}")
