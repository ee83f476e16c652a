"""The search for patches also sees frozen objects, and leaves the heap frozen."""

import gc

import pytest

from tautolog.testing.simulation.patches import find_patchers


@pytest.mark.slow
def test_patchers_from_before_and_after_a_freeze_are_found():
    older = pytest.MonkeyPatch()
    gc.freeze()
    newer = pytest.MonkeyPatch()
    assert {older, newer} <= set(find_patchers())
    assert not any(tracked is older for tracked in gc.get_objects())
