"""The journaling storage under kills, power cuts, full disks and failed calls, and the bugs that this search must find."""

from collections import Counter

import pytest

from support.sizes import seeds, size
from support.storage.journal_fuzz import Fuzz
from tautolog.net.disk import journaling
from tautolog.net.disk.journal import groups, replay
from tautolog.net.disk.journal.laps import Laps
from tautolog.net.disk.journaling import JournalingStorage
from tautolog.net.disk.reserve import ReservingStorage
from tautolog.net.disk.syncing import SyncThreads


def test_no_crash_takes_synced_bytes_or_brings_foreign_ones():
    counts = sum((Fuzz(seed).run() for seed in seeds(40, 3000)), Counter())
    reached = (
        "syncs of the journal",
        "cuts",
        "crashes in a call",
        "crashes in a start",
        "failed syncs",
        "refusals",
        "waits",
    )
    assert all(counts[name] for name in reached), counts


def test_power_cut_in_a_replay_after_a_kill_tears_no_synced_bytes():
    """In this seed, the replay writes an entry that is only in the page cache over bytes that are durable."""
    assert Fuzz(590088642).run()["crashes in a start"]


@pytest.mark.slow
def test_storage_without_a_journal_passes_the_same_search():
    for seed in seeds(30, 1000):
        Fuzz(seed, ReservingStorage).run()


def after(owner, name, act):
    """A method that also calls `act` with its object and its arguments."""
    real = getattr(owner, name)

    def method(self, *arguments):
        result = real(self, *arguments)
        act(self, *arguments)
        return result

    return owner, name, method


def skipped(name):
    return JournalingStorage, name, getattr(ReservingStorage, name)


def shortening_to(length):
    real = Laps.shorten
    return Laps, "shorten", lambda self, path, _length: real(self, path, length)


def voiding_when_the_sync_begins():
    real = JournalingStorage._begin_sync

    def begin(self, files, folders):
        self._laps.synced(0, files)
        return real(self, files, folders)

    return JournalingStorage, "_begin_sync", begin


def voiding_after_a_failed_sync():
    real = JournalingStorage.end_sync

    def end(self, sync=None):
        if sync in self._covered:
            self._laps.synced(*self._covered.pop(sync))
        return real(self, sync)

    return JournalingStorage, "end_sync", end


def replay_without_a_sync():
    real = replay.replay

    class Idle(SyncThreads):
        def sync(self, *_):
            pass

    return replay, "replay", lambda root, system, _threads: real(root, system, Idle(system, 0))


BUGS = {
    "no replay": (replay, "fitting", lambda *_: ()),
    "a replay syncs nothing": replay_without_a_sync(),
    "a replay leaves the reserve alone": (replay, "release", lambda *_: None),
    "a replay writes over no zeros": (replay, "_fits", lambda present, data: data.startswith(present)),
    "a replay trusts one read of a segment": (replay, "READ_ATTEMPTS", 1),
    "a replay trusts one read of a lap": (groups, "READ_ATTEMPTS", 1),
    "a replay takes the newer lap first": (groups, "attrgetter", lambda _: lambda group: -group.lap),
    "the id of the journal is not written": (journaling, "set_journal_id", lambda *_: None),
    "a truncation voids nothing": skipped("truncate"),
    "a truncation voids everything": shortening_to(0),
    "a removal voids nothing": skipped("remove"),
    "a rename does not wait": skipped("rename"),
    "an overwrite does not wait": skipped("overwrite"),
    "an append does not wait for a voiding": after(Laps, "shorten", lambda laps, *_: laps.shortened.clear()),
    "the bytes of a failed append stay below entries": skipped("_undo"),
    "entries are voided when the sync of their file begins": voiding_when_the_sync_begins(),
    "entries are voided after a failed sync": voiding_after_a_failed_sync(),
    "a lap is emptied before its files are synced": after(Laps, "_begin_lap", lambda laps: laps._retiring.clear()),
    "the laps are not synced": (Laps, "unsynced", lambda _: []),
    "a removed lap is only created again": after(Laps, "replace_file", lambda laps, *_: laps.needed.clear()),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", size(list(BUGS)[:1], BUGS))
def test_search_finds_a_planted_bug(bug, monkeypatch):
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(Exception, match=r"wrong bytes|lost synced bytes|a kill has changed|No space left"):  # noqa: PT012  # any seed may find it
        for seed in range(3000):
            Fuzz(seed).run()
