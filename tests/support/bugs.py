"""The few bugs of `benchmarks/bug_sets/` that tests inject. `benchmarks.bugs.sets` has their format.

The sets are a benchmark (`make nightly-bugs`). Tests only show that each kind of check can still fail, because a search for a bug takes
seconds.
"""

import re

import pytest
from benchmarks.bugs import edits, runs
from benchmarks.bugs.sets import bugs_of

TESTED = {
    "coordinators": ["replaced_producer_takes_its_id_back"],
    "fatal-errors": ["unanswered_question_ends_the_transaction"],
    "histories": [
        "answers_before_the_sync",
        "accepts_every_producer_sequence",
        "appends_refused_records",
        "skips_a_batch_in_fetches",
        "loses_committed_offsets_at_a_restart",
    ],
    "loading": ["classic_group_forgets_its_generation"],
    "short-paths": [
        "idle_part_keeps_its_start",
        "idle_part_keeps_its_high_watermark",
        "shared_part_keeps_its_end",
        "shared_part_keeps_its_start",
        "fetch_keeps_its_permission",
        "fetch_keeps_its_leader",
        "fetch_keeps_its_epoch",
    ],
    "steps": ["follower_is_not_waited_for", "cleaner_drops_the_newest_value"],
    "tiered": ["orphans_stay"],
    "workers": ["missing_id_is_an_id"],
}


def chosen_bugs(name):
    """The bugs of a set that tests inject."""
    bugs = bugs_of(name)
    return [bugs[one] for one in TESTED.get(name, bugs)]


def each_bug(name):
    """Runs a test for each chosen `bug` of a set."""
    return pytest.mark.parametrize("bug", chosen_bugs(name), ids=lambda bug: bug.name)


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
