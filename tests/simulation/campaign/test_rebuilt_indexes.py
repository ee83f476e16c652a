"""The check of power cuts accepts a torn index only while a log builds it again for an old segment."""

from types import SimpleNamespace

from tautolog.invariants.loading.rebuilt_indexes import RebuiltIndexes
from tautolog.sim.disk import SimDisk


def test_only_the_unsynced_index_of_an_old_segment_may_be_torn():
    disk = SimDisk()
    segments = [SimpleNamespace(log_path=f"t/{offset}.log", base_offset=offset) for offset in (0, 5, 9)]
    log = SimpleNamespace(folder="t", segments=segments, checkpoints=SimpleNamespace(recovery_point=5))
    rebuilt = RebuiltIndexes(disk, lambda: [log])
    for offset in (0, 5):
        disk.append(f"t/{offset}.index", b"entries")
    old, recent = (f"t/{offset}.log: index damaged, rebuilt" for offset in (0, 5))
    assert (rebuilt.explains(old), rebuilt.explains(recent)) == (True, False)
    disk.sync_all()
    assert not rebuilt.explains(old)
