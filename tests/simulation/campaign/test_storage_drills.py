"""The drills hold on the shipped code, find injected bugs, and are a part of each seed of `swarm`."""

import re

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.campaign.swarm.drills.storage import DRILLS, run_storage_drills
from tautolog.campaign.swarm.drills.storage.directory import DirectoryDrill
from tautolog.campaign.swarm.drills.storage.files import FileDrill
from tautolog.campaign.swarm.drills.storage.log import LogDrill
from tautolog.campaign.swarm.features import draw_mix
from tautolog.core.log.compaction import Cleaner
from tautolog.core.log.reader import Reader
from tautolog.net.disk import directory, storage
from tautolog.sim.choices import Seeded
from tautolog.sim.steps import BrokenInvariant

REPLACEMENTS = storage.replacements


def ordered_as_text(names, read):
    return sorted(REPLACEMENTS(names, read), key=lambda found: found[0].split("~")[1])


BUGS = {
    "order": (FileDrill, storage, "replacements", ordered_as_text, "state: the length|finds"),
    "half append": (FileDrill, storage.FileStorage, "_undo", lambda *_: None, "in the storage, but|finds"),
    "cache": (LogDrill, Reader, "forget", lambda _: None, "in a drill of a log"),
    "tombstone": (LogDrill, Cleaner, "_has_passed", lambda _, horizon: horizon is not None, "a tombstone or a marker"),
    "loss": (DirectoryDrill, directory, "_last_run", lambda *_: directory.CLEAN, "may have lost some"),
}


def test_shipped_code_holds():
    for seed in range(10):
        run_storage_drills(Seeded(seed))


@pytest.mark.parametrize("seed", [1176, 1516, 1636, 3211, 4325])
def test_crash_after_an_interrupted_truncation_holds(seed):
    LogDrill(Seeded(seed).stream("d")).run(DRILLS[LogDrill][1])


@pytest.mark.parametrize("name", BUGS)
def test_injected_bug_is_found(monkeypatch, name):
    kind, owner, attribute, replacement, message = BUGS[name]
    monkeypatch.setattr(owner, attribute, replacement)

    def search():
        for seed in range(150):
            kind(Seeded(seed).stream("drill")).run(DRILLS[kind][1])

    with pytest.raises(BrokenInvariant, match=message):
        search()


@pytest.mark.slow
def test_failure_of_a_drill_fails_its_seed(monkeypatch):
    monkeypatch.setattr(FileDrill, "_content", lambda _: 1 // 0)
    mix = draw_mix(Seeded(0), features=[], brokers=1, seconds=1)
    verdict = Run(Seeded(0), PROFILES["swarm"], None, mix=mix).execute().verdict
    assert re.search(r"in a drill of the storage: ZeroDivisionError.*\(after ", verdict.reason)
