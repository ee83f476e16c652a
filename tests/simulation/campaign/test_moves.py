"""The seeds in which leaders move and messages are late meet bugs of replication and transactions, and the checks report them."""

import pytest

from support.bugs import each_bug, find
from support.sizes import size

pytestmark = pytest.mark.slow


@each_bug("moves", slow=size(False, True))
def test_a_bug_is_found(monkeypatch, bug):
    assert find(bug, monkeypatch, seeds=60)
