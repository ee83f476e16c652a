"""Which effect waits for which sync, step by step."""

import pytest

from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Report, Synced
from tautolog.net.server.durability import Durability
from tautolog.sim.disk import SimDisk

VOTES, RECORDS = f"{METADATA_FOLDER}/state", "orders-0/log"


class Held:
    def __init__(self, *paths, always):
        self.disk, self.due, self.released = SimDisk(), [], []
        self.rule = Durability(self.disk, self.due.append, always=always)
        for path in paths:
            self.disk.append(path, b"x")

    def end(self, series, sync):
        sync.run()
        self.disk.end_sync(sync)
        return self.rule.end(series, self.released.extend)


@pytest.mark.parametrize(
    ("effect", "syncs_if_never", "syncs_if_always"),
    [
        (Report("info", "", Durable.NOTHING), 0, 0),
        (Report("info", "", Durable.DATA), 0, 2),
        (Report("info", "", Durable.METADATA), 1, 1),
        (Synced(1, Durable.DATA), 2, 2),
        (Synced(1, Durable.DATA, forced=False), 0, 2),
    ],
)
def test_effect_is_released_by_the_last_sync_that_it_needs(effect, syncs_if_never, syncs_if_always):
    for always, syncs in ((False, syncs_if_never), (True, syncs_if_always)):
        held = Held(VOTES, RECORDS, always=always)
        assert held.rule.hold(effect) == (syncs > 0)
        for series in held.due:
            assert not held.released
            assert not held.end(series, series.begin())
        assert held.released == [effect] * (syncs > 0)
        held.disk.power_cut()
        assert [name for name in held.disk.list("") if held.disk.list(name[:-1])] == [
            f"{METADATA_FOLDER}/",
            "orders-0/",
        ][:syncs]


def test_patient_effect_causes_no_sync_and_holds_up_no_other():
    held, patient, other = Held(RECORDS, always=False), Synced(1, Durable.DATA, patient=True), Synced(2, Durable.DATA)
    assert (held.rule.hold(patient), held.due) == (True, [])
    assert held.rule.hold(other)
    (series,) = held.due
    running = series.begin()
    held.disk.append(RECORDS, b"x")
    assert held.rule.hold(Synced(3, Durable.DATA, patient=True))
    assert not held.end(series, running)
    assert held.released == [other, patient]


def test_writes_during_a_sync_share_the_next_one():
    held = Held(RECORDS, always=True)
    first, *later = (Report("info", text, Durable.DATA) for text in "abc")
    assert held.rule.hold(first)
    (series,) = held.due
    running = series.begin()
    for effect in later:
        held.disk.append(RECORDS, b"x")
        assert held.rule.hold(effect)
    assert held.end(series, running)
    assert held.released == [first]
    assert not held.end(series, series.begin())
    assert held.released == [first, *later]
    assert held.due == [series]
    assert not held.rule.hold(first), "nothing is left to sync"
