"""What the end of a sync does: it releases effects or stops the node, unless the node is stopping already."""

import pytest

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.node import Durable, Synced
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.server.syncs import Syncs
from tautolog.sim.disk import SimDisk


class Node:
    """One effect waits for a sync, which runs until the test calls `end_sync` with its error."""

    def __init__(self):
        self.released = []
        self.failures = []
        self._due = []
        disk = SimDisk()
        self.syncs = Syncs(disk, self, self.released.extend, self.failures.append, always=True)
        disk.append("orders-0/log", b"records")
        assert self.syncs.durability.hold(Synced("acknowledgement", Durable.DATA))
        self._due.pop()()

    def soon(self, action):
        self._due.append(action)

    def run(self, _series, sync, ended):
        sync.run()
        self.end_sync = ended

    def close(self):
        pass


def test_effect_is_released_when_its_sync_ends():
    node = Node()
    assert node.released == []
    node.end_sync(None)
    assert [effect.mark for effect in node.released] == ["acknowledgement"]
    assert node.failures == []


@pytest.mark.parametrize(
    ("error", "reported"),
    [(SyncFailed("no disk"), [SyncFailed]), (KeyError("a bug"), [InvariantBroken])],
    ids=["failed", "crashed"],
)
def test_sync_that_does_not_succeed_releases_nothing(error, reported):
    node = Node()
    node.end_sync(error)
    assert node.released == []
    assert [type(failure) for failure in node.failures] == reported


@pytest.mark.parametrize("error", [None, SyncFailed("no disk")], ids=["succeeded", "failed"])
def test_sync_that_ends_after_the_node_has_closed_has_no_effect(error):
    node = Node()
    node.syncs.close()
    node.end_sync(error)
    assert node.released == []
    assert node.failures == []
