"""The drill of the reads in threads: files are cut, overwritten, renamed and removed while their bytes are on the way from the disk.

* A reader gets the bytes that the file has at that moment, and the event loop never waits for them.
* Each reader ends, also beside a file that does not answer. The readers of that file get an error after the time limit.
* A failed read reaches its reader, and is not kept for the next one. Kept results leave the memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from tautolog.core.runtime.disk_reads import DiskIterator, DiskReads, Pause, awaiting_disk
from tautolog.core.runtime.ports import Extent, NotCached, StorageError
from tautolog.core.runtime.slices import Work
from tautolog.net.disk.cold_reads import KEPT_MS, UNUSED_BYTES
from tautolog.net.server.read_threads import MOST_OF_A_FILE, MOST_THREADS, TIMEOUT_S, ReadThreads
from tautolog.sim.choices import Seeded, Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.page_cache import PageCache
from tautolog.sim.process import Process
from tautolog.sim.world import World

_PATHS: Final = ("a/1", "a/2", "b/1")
_STUCK: Final = "stuck/1"
_PIECE: Final = 40_000
"""A thread reads more than this, so one result serves a piece and a part of the next."""
_KINDS: Final = ("changes", "stuck file", "changes", "failed read", "much data")


class ColdReadDrill:
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._kind, self._stream = stream.pick(_KINDS), stream
        self._world = World(Seeded(stream.below(1 << 30)))
        self._disk = self._world.machine("node").disk
        self._cache = PageCache(stream, stream.pick([60, 100]), 3, has_nowait=stream.below(4) > 0)
        self._files: dict[str, bytes] = {}
        self._open: list[str] = []
        self._refused: list[str] = []
        self._errors: list[Exception] = []

    def run(self) -> None:
        """Raises `CheckFailed`."""
        with self._world:
            process = self._world.add_application("node", self._main)
            process.start()
            self._world.run_for(200_000, lambda: not process.is_alive)
            assert process.main is not None
            if self._errors:
                raise self._errors[0]
            process.main.result()

    async def _main(self, _process: Process) -> None:
        for path in (*_PATHS, _STUCK):
            self._append(path, 4 * _PIECE)
        self._disk.close()  # a system without `nowait` takes its own new bytes for cached
        self._disk.open()
        self._disk.system.page_cache = self._cache
        threads = ReadThreads(self._disk, self._ended, lambda _line: None)
        self._reads = DiskReads(self._disk, threads.send)
        if self._kind == "stuck file":
            await self._beside_a_stuck_file()
        elif self._kind == "failed read":
            await self._with_a_failure()
        elif self._kind == "much data":
            await self._more_than_is_kept()
        else:
            await self._among_changes()
        await self._finished(3, "")
        if self._cache.waits and self._cache.has_nowait:
            fail(f"the event loop waits for {next(iter(self._cache.waits))}", Guarantee.LIMITS)
        await asyncio.sleep(KEPT_MS / 1000 + 2)
        expect(
            "whether an idle storage keeps results", self._disk.age_reads(0), False, Guarantee.LIMITS
        )  # the expected value
        threads.close()

    # the situations

    async def _among_changes(self) -> None:
        stream = self._stream
        for _ in range(40):
            path = stream.pick(_PATHS)
            if stream.below(6) == 0:
                self._start(path, self._walking(path))
            else:
                self._start(path, self._reading(path, stream.pick([0, 0, 5, _PIECE]), stream.pick([9, 2 * _PIECE])))
            await asyncio.sleep(stream.below(4) / 1000)
            if stream.below(2):
                self._change(path)
        expect("the list of the files that were refused", self._refused, [], Guarantee.READS)

    async def _beside_a_stuck_file(self) -> None:
        self._cache.cold_percent = 100
        self._cache.fixed_ms = lambda path: 1000 * TIMEOUT_S + 5000 if path == _STUCK else None
        for position in range(MOST_THREADS + 2):
            self._start(_STUCK, self._reading(_STUCK, position, 9))
        for path in _PATHS:
            self._start(path, self._walking(path))
        await self._finished(3, _STUCK)
        await self._finished(TIMEOUT_S + 1, "")
        expect("the list of the refused readers", self._refused, [_STUCK] * (MOST_THREADS + 2), Guarantee.READS)
        self._cache.fixed_ms = lambda _path: None
        await asyncio.sleep(6)
        self._start(_STUCK, self._walking(_STUCK))

    async def _with_a_failure(self) -> None:
        path, self._cache.cold_percent, self._cache.has_nowait = _PATHS[0], 100, False
        self._disk.fail("read", path, times=2)
        for _ in range(2):
            self._start(path, self._reading(path, 0, 9))
            await self._finished(3, "")
            self._disk.heal()
        expect("the list of the refused readers", self._refused, [path], Guarantee.READS)
        for position in range(MOST_OF_A_FILE + 2):  # some reads begin only when their file is gone
            self._start(_PATHS[1], self._reading(_PATHS[1], position, 9))
        self._disk.remove(_PATHS[1])

    async def _more_than_is_kept(self) -> None:
        """Results that nobody uses fill the memory, because each counts with the length that was asked for."""
        self._cache.cold_percent, self._cache.fixed_ms = 100, lambda _path: 1
        for position in range(3 * MOST_OF_A_FILE):
            self._reads.begin(NotCached(Extent(_STUCK, position, UNUSED_BYTES // 2)))
        await asyncio.sleep(0.02)
        for path in _PATHS:
            self._start(path, self._walking(path))
        await self._finished(10, "")

    async def _finished(self, seconds: int, besides: str) -> None:
        for _ in range(10 * seconds):
            if not (left := [path for path in self._open if path != besides]):
                return
            await asyncio.sleep(0.1)
        fail(f"a reader of {left[0]} still waits after {seconds} s", Guarantee.PROGRESS)

    # the files

    def _append(self, path: str, size: int) -> None:
        data = (self._stream.uuid() + b".") * (size // 17)
        self._disk.append(path, data)
        self._files[path] = self._files.get(path, b"") + data

    def _change(self, path: str) -> None:
        stream, disk, files = self._stream, self._disk, self._files
        match stream.pick(["append", "truncate", "overwrite", "rename", "remove"]):
            case "truncate":
                files[path] = files[path][: stream.pick([3, _PIECE])]
                disk.truncate(path, len(files[path]))
            case "overwrite":
                disk.overwrite(path, 2, data := stream.uuid())
                files[path] = files[path][:2] + data + files[path][18:]
            case "rename":
                target = stream.pick([one for one in _PATHS if one != path])
                disk.rename(path, target)
                files[target] = files.pop(path)
            case "remove":
                disk.remove(path)
                del files[path]
        self._append(path, _PIECE)

    # the readers

    def _read(self, path: str, position: int, length: int) -> bytes:
        found = bytes(self._disk.read(path, position, length))
        if found != self._files[path][position : position + length]:
            fail(f"a read of {path} at {position} gets bytes that the file does not have", Guarantee.READS)
        return found

    def _reading(self, path: str, position: int, length: int) -> Work:
        yield from awaiting_disk(self._disk, partial(self._read, path, position, length))

    def _walking(self, path: str) -> Work:
        def pieces(last: int | None) -> Iterator[int]:
            position = 0 if last is None else last + _PIECE
            while self._read(path, position, _PIECE):
                yield position
                position += _PIECE

        positions, expected = DiskIterator(self._disk, pieces), 0
        while (position := (yield from positions.next())) is not None:
            expect(f"the next piece of {path}", position, expected, Guarantee.READS)
            expected += _PIECE
        if expected < len(self._files[path]):
            fail(f"a walk through {path} ends at {expected}, before the end of the file", Guarantee.READS)

    def _start(self, path: str, work: Work) -> None:
        self._open.append(path)
        self._continue(path, work)

    def _continue(self, path: str, work: Work) -> None:
        try:
            for cost in work:
                if type(cost) is Pause:
                    self._reads.after(cost, partial(self._continue, path, work))
                    return
        except StorageError:
            self._refused.append(path)
        self._open.remove(path)

    def _ended(self, extent: Extent, timed_out: bool) -> None:  # noqa: FBT001  # as in the server
        try:
            for action in self._reads.end(extent, timed_out=timed_out):
                action()
        except Exception as error:  # noqa: BLE001  # the event loop would only log it
            self._errors.append(error)
