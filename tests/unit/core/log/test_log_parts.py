"""The parts of a log notice a wrong state, and an exception in any of them names their log."""

from operator import attrgetter

import pytest

from support.storage.logs import TryLog
from tautolog.core.errors import IllegalChange
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.log import local_log_of


@pytest.mark.parametrize(
    ("part", "field", "value", "invariant"),
    [
        ("local", "size_bytes", 1, "the size of its segments"),
        ("local", "high_watermark", 4, "the high watermark is inside"),
        ("local", "end_offset", 2, "cancels the checkpoint in flight"),
        ("local.active", "log_path", "0.log.swap", "announces each unfinished swap"),
        ("local.watch.manifest", "growing", {}, "knows a growing log"),
        ("producers", "_open", {7: 0}, "the open transactions"),
        ("checkpoints", "written", Checkpoint(start_offset=1), "the stored start offset"),
        ("checkpoints", "written", Checkpoint(discarded_to=3), "has the mark"),
    ],
)
def test_wrong_state_breaks_an_invariant(part, field, value, invariant):
    tried = TryLog()
    tried.fill(3)
    tried.log.checkpoints.begin()
    tried.log.check_invariants()
    setattr(attrgetter(part)(tried.log), field, value)
    with pytest.raises(IllegalChange, match=invariant):
        tried.log.check_invariants()


def test_each_part_that_changes_a_log_leads_to_it():
    log = TryLog().log
    others = {name for name, part in vars(log).items() if local_log_of(part) is not log.local}
    assert others == {"folder", "segments", "integrity", "_work"}
    assert local_log_of(log) is log.local
