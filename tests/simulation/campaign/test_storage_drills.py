"""The drills of the storage hold on the shipped code, and are a part of each seed of `swarm`."""

import re

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.campaign.swarm.drills.storage import DRILLS, run_storage_drills
from tautolog.campaign.swarm.drills.storage.files import FileDrill
from tautolog.campaign.swarm.drills.storage.log import LogDrill
from tautolog.campaign.swarm.features import draw_mix
from tautolog.sim.choices import Seeded


@pytest.mark.slow
def test_shipped_code_holds():
    for seed in range(10):
        run_storage_drills(Seeded(seed))


@pytest.mark.parametrize("seed", [1176, 1516, 1636, 3211, 4325])
def test_crash_after_an_interrupted_truncation_holds(seed):
    LogDrill(Seeded(seed).stream("d")).run(DRILLS[LogDrill][1])


@pytest.mark.slow
def test_failure_of_a_drill_fails_its_seed(monkeypatch):
    monkeypatch.setattr(FileDrill, "_content", lambda _: 1 // 0)
    mix = draw_mix(Seeded(0), features=[], brokers=1, seconds=1)
    verdict = Run(Seeded(0), PROFILES["swarm"], None, mix=mix).execute().verdict
    assert re.search(r"in a drill of the storage: ZeroDivisionError.*\(after ", verdict.reason)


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
