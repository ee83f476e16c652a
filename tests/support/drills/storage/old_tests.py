"""The drills of the storage hold on the shipped code, and are a part of each seed of `swarm`."""

import pytest

from support.drills.storage import DRILLS, run_storage_drills
from support.drills.storage.log import LogDrill
from tautolog.sim.choices import Seeded
from tautolog.sim.disk import ROOT
from tautolog.sim.guarantees import CheckFailed


@pytest.mark.slow
def test_shipped_code_holds():
    for seed in range(10):
        run_storage_drills(Seeded(seed))


@pytest.mark.parametrize("seed", [1176, 1516, 1636, 3211, 4325])
def test_crash_after_an_interrupted_truncation_holds(seed):
    LogDrill(Seeded(seed).stream("d")).run(DRILLS[LogDrill][1])


class GoingBack(LogDrill):
    """A log deletes all its records, begins again at a drawn offset, and loses its power."""

    def begin(self):
        weights = super().begin()
        self.do(self._append)
        self.do(self._catch_up)
        self._log.delete_before(self._history.end)
        self._history.start = self._losses.committed = self._history.end
        for action in (self._restart_at, self._append, self._power_cut):
            self.do(action)
        return weights


@pytest.mark.parametrize("seed", [11, 36])
def test_power_cut_may_undo_a_restart_at_a_lower_offset(seed):
    GoingBack(Seeded(seed).stream("d")).run(0)


class TornIndex(LogDrill):
    """A log saves the index of its first segment again, and `steps` follow. `tear` cuts this file as a power cut may."""

    INDEX = f"drill/{0:020d}.index"

    def __init__(self, steps):
        super().__init__(Seeded(0).stream("d"))
        self._steps, self._faults_ppm, self.lines = steps, 0, []
        self._config = self._config._replace(cleanup_policy=("delete",), segment_bytes=900, index_interval_bytes=0)

    def begin(self):
        self._open()
        while len(self._log.segments) < 3:
            self._append()
        self._compare()
        self._catch_up()
        self.disk.remove(self.INDEX)
        self._kill()
        self._log.segments[0].load()
        self._sync(whole=True)
        self._sync(whole=True)
        for step in self._steps.split():
            getattr(self, f"_{step}")()
        self._log.segments[0].load()
        return {}

    def _tear(self):
        file = self.disk.system.find(f"{ROOT}/{self.INDEX}")
        file.flush(self.disk.system.changes)
        file.durable.pop()
        file.folder.flush(self.disk.system.changes)
        self.disk.power_cut()
        self._open()

    def _fsync(self):
        self.disk.mark_dirty(self.INDEX)
        self.disk.sync_all()

    def _save_both(self):
        segment = self._log.segments[0]
        segment.rebuild("missing")
        segment.save()
        self.disk.system.find(f"{ROOT}/{segment.path('.timeindex')}").flush(self.disk.system.changes)

    def _report(self, level, text):
        self.lines.append(text)
        super()._report(level, text)


@pytest.mark.parametrize("steps", ["tear", "kill tear", "tear fsync"])
def test_power_cut_may_tear_an_index_that_was_built_again(steps):
    drill = TornIndex(steps)
    drill.run(0)
    assert drill.lines[-1].endswith("index damaged, built again")


@pytest.mark.parametrize("steps", ["fsync tear", "save_both tear"])
def test_index_that_was_synced_or_saved_too_early_must_not_be_torn(steps):
    with pytest.raises(CheckFailed, match="index damaged, built again"):
        TornIndex(steps).run(0)
