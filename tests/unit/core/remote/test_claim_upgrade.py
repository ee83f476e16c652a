"""A cluster with remote objects gets its claim when its last broker is upgraded."""

import pytest

from support.tiered.tiered_cluster import TieredCluster
from tautolog.core.metadata import data_version
from tautolog.core.remote import claims


@pytest.mark.slow
def test_mixed_cluster_uploads_and_removes_nothing_until_it_has_a_claim(monkeypatch):
    with monkeypatch.context() as old:
        old.setattr(data_version, "CURRENT", claims.DATA_VERSION - 1)
        world = TieredCluster(3)
    world.create_tiered().write(7)
    world.uploaded(6)
    assert world.delete_records(3) == (0, 3)
    for process in world.processes.values():
        world.run(1000)
        assert (len(world.uploads()), world.store.claims.data) == (2, {})
        assert {replica.log.start_offset for replica in world.replicas} == {6}
        process.kill()
        process.start()
        assert world.run(20_000, lambda process=process: process.ready)
    world.claimed().run(1000)
    assert world.uploads() == world.published()
    assert (len(world.uploads()), len(world.store.claims.data)) == (1, 1)
    assert not world.broker.problems.now()
