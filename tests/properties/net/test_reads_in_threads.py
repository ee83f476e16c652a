"""Files are cut, overwritten, renamed and removed while their bytes are on the way from the disk.

* A reader gets the bytes that the file has at that moment, and the event loop never waits for them.
* Each reader ends, also beside a file that does not answer. The readers of that file get an error after the time limit.
* A failed read reaches its reader, and is not kept for the next one. Kept results leave the memory.
"""

import asyncio
from functools import partial

import pytest

from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.disk_reads import DiskIterator, DiskReads, Pause, awaiting_disk
from tautolog.core.runtime.ports import Extent, NotCached, StorageError
from tautolog.core.runtime.queues import ByteQueue
from tautolog.net.disk.cold_reads import KEPT_MS
from tautolog.net.server.read_threads import MOST_OF_A_FILE, MOST_THREADS, TIMEOUT_S, ReadThreads
from tautolog.sim.choices import Seeded
from tautolog.sim.page_cache import PageCache
from tautolog.sim.world import World

PATHS = ("a/1", "a/2", "b/1")
STUCK = "stuck/1"
ROOM_BYTES = 64 << 20
PIECE = 40_000
"""A thread reads more than this, so one result serves a piece and a part of the next."""


class Readers:
    def __init__(self, draws):
        self.draws = draws
        self.world = World(Seeded(draws.noise.below(1 << 30)))
        self.disk = self.world.machine("node").disk
        self.cache = PageCache(
            draws.noise,
            draws.choose("percent of the reads that miss", [60, 100]),
            3,
            has_nowait=draws.choose("the system has nowait", [True, True, True, False]),
        )
        self.files = {}
        self.open = []
        self.refused = []
        self.errors = []

    def run(self, situation):

        with self.world:
            process = self.world.add_application("node", lambda _process: self.main(situation))
            process.start()
            self.world.run_for(200_000, lambda: not process.is_alive)
            assert process.main is not None
            if self.errors:
                raise self.errors[0]
            process.main.result()

    async def main(self, situation):
        for path in (*PATHS, STUCK):
            self.append(path, 4 * PIECE)
        self.disk.close()  # a system without `nowait` takes its own new bytes for cached
        self.disk.open()
        self.disk.system.page_cache = self.cache
        threads = ReadThreads(self.disk, room := ByteQueue(ROOM_BYTES), self.ended, lambda _line: None)
        self.reads = DiskReads(self.disk, threads.send)
        await situation(self)
        await self.finished(3, "")
        assert not self.cache.waits or not self.cache.has_nowait, (
            f"the event loop waits for {next(iter(self.cache.waits))}"
        )
        await asyncio.sleep(KEPT_MS / 1000 + 2)
        assert not self.disk.age_reads(0), "whether an idle storage keeps results"
        assert room.total == 0
        threads.close()

    # the situations

    async def among_changes(self):
        draws = self.draws
        for _ in range(40):
            path = draws.pick(PATHS)
            if draws.below(6) == 5:
                draws.step(f"walk through {path}")
                self.start(path, self.walking(path))
            else:
                position, length = draws.pick([0, 0, 5, PIECE]), draws.pick([9, 2 * PIECE])
                draws.step(f"read {length} bytes of {path} at {position}")
                self.start(path, self.reading(path, position, length))
            await asyncio.sleep(draws.below(4) / 1000)
            if draws.below(2):
                self.change(path)
        assert self.refused == [], "the list of the files that were refused"

    async def beside_a_stuck_file(self):
        self.cache.cold_percent = 100
        self.cache.fixed_ms = lambda path: 1000 * TIMEOUT_S + 5000 if path == STUCK else None
        for position in range(MOST_THREADS + 2):
            self.start(STUCK, self.reading(STUCK, position, 9))
        for path in PATHS:
            self.start(path, self.walking(path))
        await self.finished(3, STUCK)
        await self.finished(TIMEOUT_S + 1, "")
        assert self.refused == [STUCK] * (MOST_THREADS + 2), "the list of the refused readers"
        self.cache.fixed_ms = lambda _path: None
        await asyncio.sleep(6)
        self.start(STUCK, self.walking(STUCK))

    async def with_a_failure(self):
        path, self.cache.cold_percent, self.cache.has_nowait = PATHS[0], 100, False
        self.disk.fail("read", path, times=2)
        for _ in range(2):
            self.start(path, self.reading(path, 0, 9))
            await self.finished(3, "")
            self.disk.heal()
        assert self.refused == [path], "the list of the refused readers"
        for position in range(MOST_OF_A_FILE + 2):  # some reads begin only when their file is gone
            self.start(PATHS[1], self.reading(PATHS[1], position, 9))
        self.disk.remove(PATHS[1])

    async def more_than_is_kept(self):
        """Results that nobody uses fill the memory, because each counts with the length that was asked for."""
        self.cache.cold_percent, self.cache.fixed_ms = 100, lambda _path: 1
        for position in range(3 * MOST_OF_A_FILE):
            self.reads.begin(NotCached(Extent(STUCK, position, ROOM_BYTES // 4)), connection=7)
        await asyncio.sleep(0.02)
        for path in PATHS:
            self.start(path, self.walking(path))
        await asyncio.sleep(0.2)
        assert not self.open, "a reader waits for the results of another connection"
        await asyncio.sleep(10)

    async def finished(self, seconds, besides):
        for _ in range(10 * seconds):
            if not (left := [path for path in self.open if path != besides]):
                return
            await asyncio.sleep(0.1)
        pytest.fail(f"a reader of {left[0]} still waits after {seconds} s")

    # the files

    def append(self, path, size):
        data = (self.draws.noise.uuid() + b".") * (size // 17)
        self.disk.append(path, data)
        self.files[path] = self.files.get(path, b"") + data

    def change(self, path):
        draws, disk, files = self.draws, self.disk, self.files
        change = draws.pick(["append to", "truncate", "overwrite", "rename", "remove"])
        draws.step(f"{change} {path}")
        match change:
            case "truncate":
                files[path] = files[path][: draws.pick([3, PIECE])]
                disk.truncate(path, len(files[path]))
            case "overwrite":
                disk.overwrite(path, 2, data := draws.noise.uuid())
                files[path] = files[path][:2] + data + files[path][18:]
            case "rename":
                target = draws.choose("to", [one for one in PATHS if one != path])
                disk.rename(path, target)
                files[target] = files.pop(path)
            case "remove":
                disk.remove(path)
                del files[path]
        self.append(path, PIECE)

    # the readers

    def read(self, path, position, length):
        found = bytes(self.disk.read(path, position, length))
        assert found == self.files[path][position : position + length], (
            f"a read of {path} at {position} gets bytes that the file does not have"
        )
        return found

    def reading(self, path, position, length):
        yield from awaiting_disk(self.disk, partial(self.read, path, position, length))

    def walking(self, path):
        def pieces(last):
            position = 0 if last is None else last + PIECE
            while self.read(path, position, PIECE):
                yield position
                position += PIECE

        positions, expected = DiskIterator(self.disk, pieces), 0
        while (position := (yield from positions.next())) is not None:
            assert position == expected, f"the next piece of {path}"
            expected += PIECE
        assert expected >= len(self.files[path]), (
            f"a walk through {path} ends at {expected}, before the end of the file"
        )

    def start(self, path, work):
        self.open.append(path)
        self._continue(path, work)

    def _continue(self, path, work):
        try:
            for cost in work:
                if type(cost) is Pause:
                    self.reads.after(cost, partial(self._continue, path, work))
                    return
        except StorageError:
            self.refused.append(path)
        self.open.remove(path)

    def ended(self, extent, timed_out):
        try:
            for action in self.reads.end(extent, timed_out=timed_out):
                action()
        except Exception as error:  # noqa: BLE001  # the event loop would only log it
            self.errors.append(error)


@pytest.mark.slow
@drawn(size(8, 640))
def test_reader_gets_the_bytes_that_its_file_has_now(draws):
    Readers(draws).run(Readers.among_changes)


@drawn(size(2, 40))
def test_stuck_file_holds_up_only_its_own_readers(draws):
    Readers(draws).run(Readers.beside_a_stuck_file)


@drawn(size(2, 40))
def test_failed_read_reaches_its_reader_and_is_not_kept(draws):
    Readers(draws).run(Readers.with_a_failure)


@drawn(size(2, 40))
def test_unused_results_hold_up_no_reader(draws):
    Readers(draws).run(Readers.more_than_is_kept)
