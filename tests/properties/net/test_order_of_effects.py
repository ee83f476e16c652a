"""An effect leaves exactly when the writes before it are synced, and a vote never waits for records."""

import pytest

from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Durable, Reply, Synced
from tautolog.net.server.durability import Durability
from tautolog.sim.disk import SimDisk


class Writes:
    """A storage that counts the writes of the metadata, and those of the data."""

    def __init__(self):
        self.written, self.covered, self.synced = [0, 0], [0, 0], [0, 0]

    def dirty_in(self, _folder):
        return self.written[0] > self.covered[0]

    def dirty_outside(self, _folder):
        return self.written[1] > self.covered[1]

    def begin_sync(self, _folder="", *, without=None):
        kind = int(without is not None)
        self.covered[kind] = self.written[kind]
        return kind

    def has_synced(self, counts):
        return all(count <= synced for count, synced in zip(counts, self.synced, strict=False))


@pytest.mark.slow
@drawn(size(15, 2000))
def test_effect_leaves_with_the_sync_that_covers_its_writes(draws):

    always, due, running, held = draws.choose("--fsync always", [False, True]), [], {}, {}
    writes = Writes()
    durability = Durability(writes, due.append, always=always)

    def write_and_send():
        if written := draws.pick(["", "", "metadata", "data"]):
            draws.step(f"write {written}")
            writes.written[written == "data"] += 1
        number, after, forced = max(held, default=0) + 1, draws.pick(list(Durable)), draws.pick([True, False, None])
        draws.step(f"effect {number} must follow {after.name}" + ", forced" * bool(forced))
        kinds = {Durable.METADATA: 1, Durable.DATA: 2 if always or forced else 0}.get(after, 0)
        waits = durability.hold(Reply(number, None, after) if forced is None else Synced(number, after, forced))
        assert waits == (not writes.has_synced(writes.written[:kinds])), "whether an effect waits"
        if waits:
            held[number] = writes.written[:kinds]

    def release(effects):
        found = [one.token if type(one) is Reply else one.mark for one in effects]
        right = sorted((one for one in held if writes.has_synced(held[one])), key=lambda one: len(held[one]))
        assert found == right, "the list of the effects that leave after a sync"
        for number in found:
            del held[number]
        if draws.below(2):  # a released effect can be a step of the node
            write_and_send()

    for _ in range(80):
        series = draws.pick([None, None, *due, *running])
        if series is None:
            write_and_send()
        elif series in running:
            if (kind := running.pop(series)) is not None:
                draws.step(f"the sync of the {'data' if kind else 'metadata'} ends")
                writes.synced[kind] = writes.covered[kind]
            due.extend([series] * durability.end(series, release))
        else:
            due.remove(series)
            running[series] = kind = series.begin()
            if kind is not None:
                draws.step(f"a sync of the {'data' if kind else 'metadata'} begins")
        assert len({*due, *running}) >= len(due) + len(running), (
            "two syncs of one kind overlap, or an effect waits without a sync"
        )
        assert not held or due or running, "two syncs of one kind overlap, or an effect waits without a sync"


class PlainDisk(SimDisk):
    """A user's disk, which cannot sync a list of folders."""

    begin_sync_of = None


@pytest.mark.parametrize("make_disk", [SimDisk, PlainDisk])
@drawn(size(15, 1000))
def test_sync_of_some_logs_releases_no_effect_that_needs_the_others(make_disk, draws):
    disk, due, running, held = make_disk(), [], [], []
    durability = Durability(
        disk,
        due.append,
        always=False,
        limits=NodeLimits(sync_slice_folders=draws.choose("folders in a slice", [1, 2, 32])),
    )
    written, durable = dict.fromkeys("abc", 0), dict.fromkeys("abc", 0)

    def release(effects):
        for effect in effects:
            assert all(durable[folder] >= count for folder, count in effect.mark.items())
            held.remove(effect)

    def continue_sync():
        if running:
            series, sync, covered = running.pop()
            disk.end_sync(sync)
            durable.update(covered)
            due.extend([series] * durability.end(series, release))
        elif due:
            series = due.pop()
            sync = series.begin()
            running.append((series, sync, {folder: written[folder] for folder in "abc" if not disk.dirty_in(folder)}))

    for _ in range(80):
        action, folder = draws.pick(["write", "sync", "wait for one", "wait for all", "be patient"]), draws.pick("abc")
        draws.step(f"{action} ({folder})")
        if action == "write":
            written[folder] = disk.append(f"{folder}/log", b"x") + 1
        elif action == "sync":
            continue_sync()
        else:
            only = folder if action == "wait for one" else None
            needed = {folder: written[folder]} if only else dict(written)
            held.append(Synced(needed, Durable.DATA, patient=action == "be patient", folder=only))
            if not durability.hold(held[-1]):
                release(held[-1:])
    while durability.busy:
        continue_sync()
    assert all(effect.patient for effect in held)
    durability.want_all()
    while durability.busy:
        continue_sync()
    assert not held
