"""The check of a leader asks only about positions whose right answer the copy of its log shows."""

from unittest.mock import Mock

import pytest

from tautolog.invariants.replicas.terms import _positions


@pytest.mark.parametrize(("next_base", "is_asked"), [(2, True), (4, False)], ids=["whole copy", "missing segment"])
def test_epoch_counts_as_absent_only_if_no_missing_batch_can_have_it(next_base, is_asked):
    entries = [Mock(epoch=0, base=0, end=2), Mock(epoch=2, base=next_base, end=6)]
    leader = Mock(leader_epoch=3, first=0, start=0, end=6, entries=entries)
    leader.committed = Mock(compacted=False, since_epoch=0, at=lambda _: None)
    leader.disk.losses.misplaced.return_value = set()
    refused = {(wanted.fetch_offset, wanted.last_fetched_epoch) for wanted, right in _positions(leader) if not right}
    assert ((2, 1) in refused) == is_asked
