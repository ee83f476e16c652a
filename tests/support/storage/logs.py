"""Helpers for tests of the log: batches, a log on a simulated disk, and its records."""

from __future__ import annotations

import contextlib
import random
from itertools import accumulate

from tautolog.common.steps import bytes_cost, finish
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.records.batch import LOG_APPEND_TIME, assign, batches, parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim.disk import SimDisk

FOLDER = "orders-0"
START = Instant(0, 1_000_000)


def at(wall_ms):
    return Instant(wall_ms, wall_ms)


def sealed(data):
    """Return a changed batch with a correct checksum."""
    data[17:21] = crc32c(memoryview(data)[21:]).to_bytes(4, "big")
    return data


def compressed(data, codec=Codec.zstd):
    """Return the batch after its compression."""
    return packed(data, parse(data), codec)[0]


def appended_at(data, timestamp):
    data[22] |= LOG_APPEND_TIME
    data[35:43] = timestamp.to_bytes(8, "big")
    return sealed(data)


def compact_some(log, now, budget_bytes=1 << 20):
    """Compact for as long as a copy of `budget_bytes` takes. Return whether there is more work."""
    costs = accumulate(log.compaction.cleaning(now))
    return any(spent > bytes_cost(budget_bytes) for spent in costs) or log.compaction.awaits_sync


class TryLog:
    """A log with short methods for tests. All its records are committed. `reports` are its log lines.

    Methods with the name of a method of the log also carry out the syncs that it waits for.
    """

    def __init__(self, disk=None, *, opened=True, now=START, folder=FOLDER, **settings):
        self.folder = folder
        self.disk = SimDisk() if disk is None else disk
        self.config = LogConfig(**settings)
        self.reports = []
        self.now = now
        self.log = None
        self.waiting = []
        self.storage = None
        if opened:
            self.reopen()

    def reopen(self, **settings):
        """Open the log in a new process, without the memory of the old one."""
        self.config = self.config._replace(**settings)
        self.disk.close()
        self.waiting.clear()
        self.storage = CutShort(self.disk)
        self.log = Log(self.storage, self.folder, self.config, self.report, self.waiting.append)
        self.log.open(self.now)
        self.log.check_invariants()
        return self.log

    def report(self, level, text):
        self.reports.append((level, text))

    def cut_short(self, calls, seed, act):
        """Cut the power during `act`, after `calls` changes of the disk, and open the log again. Return whether `act` was done."""
        done = False
        self.storage.left = calls
        with contextlib.suppress(PowerGone):
            act()
            done = True
        self.storage.halt()
        self.disk.power_cut(Seeded(seed))
        self.reopen()
        return done

    def settle(self):
        """Sync until no callback waits for a sync."""
        while self.waiting:
            actions = self.waiting.copy()
            self.waiting.clear()
            self.storage.sync_all()
            for action in actions:
                action()
            self.log.check_invariants()

    def checkpoint(self):
        self.log.local.high_watermark = self.log.end_offset
        self.log.checkpoints.begin()
        self.settle()

    def close(self):
        self.log.local.high_watermark = self.log.end_offset
        self.log.prepare_close()
        self.storage.sync_all()
        self.log.close()
        self.storage.sync_all()

    def truncate(self, offset):
        self.log.truncate(offset, lambda: None)
        self.settle()

    def delete_before(self, offset):
        self.log.retention.delete_before(offset)
        self.settle()

    def retain(self, now):
        self.log.local.high_watermark = self.log.end_offset
        count = finish(self.log.retention.retaining(now))
        self.settle()
        return count

    def compact(self, now, **options):
        self.log.local.high_watermark = self.log.end_offset
        more = compact_some(self.log, now, **options)
        self.settle()
        return more

    def cleaned_to(self):
        """The first offset that the cleaner has not processed, as the checkpoint has it."""
        checkpoint = Checkpoint.decode(self.content(f"{self.folder}/{FILE}")) if FILE in self.names() else None
        return checkpoint.cleaned_to if checkpoint else 0

    def configure(self, **settings):
        self.config = self.log.local.config = self.config._replace(**settings)

    def append(self, *entries, epoch=0, timestamp=1000, change=None, **fields):
        """Append one batch. An entry is a value, a (key, value), or a `Record` with its own timestamp."""
        records = [
            entry
            if isinstance(entry, Record)
            else Record(0, timestamp, *(entry if isinstance(entry, tuple) else (None, entry)))
            for entry in entries
        ]
        data = build(records, **fields)
        if change is not None:
            data = change(data)
        return self.append_data(data, epoch=epoch)

    def append_data(self, data, epoch=0):
        batch = parse(data)
        assign(data, batch, self.log.end_offset, epoch)
        self.log.append(data, [batch], self.now)
        return batch

    def fill(self, count, size=100, **fields):
        for _ in range(count):
            self.append(b"v" * size, **fields)

    def path(self, offset, suffix=".log"):
        return f"{self.folder}/{offset:020d}{suffix}"

    def names(self, suffix=""):
        return [name for name in self.disk.list(self.folder) if name.endswith(suffix)]

    def content(self, path):
        return bytes(self.disk.read(path, 0, self.disk.size(path)))


class PowerGone(Exception):  # noqa: N818  # an event, not an error
    """The machine loses its power during a call."""


class CutShort:
    """A disk that raises `PowerGone` after `left` more changes; None for no limit."""

    def __init__(self, disk):
        self._disk = disk
        self.left = None

    def halt(self):
        """Turn the machine off. Later calls of its process, such as cleanup, do not change the disk."""
        self._disk, self.left = SimDisk(), None

    def __getattr__(self, name):
        method = getattr(self._disk, name)
        if self.left is None or name in {"read", "size", "list"}:
            return method

        def call(*arguments):
            if not self.left:
                raise PowerGone
            self.left -= 1
            return method(*arguments)

        return call


class Seeded:
    """Random numbers from a seed."""

    def __init__(self, seed):
        self._random = random.Random(seed)

    def below(self, bound):
        return self._random.randrange(bound)


def offsets(data):
    """(base offset, last offset) of each batch."""
    return [(batch.base_offset, batch.last_offset) for batch in batches(data)]


def everything(log):
    """All records of a log, each with the leader epoch and the producer id of its batch."""
    return [
        (batch.leader_epoch, batch.producer_id, record)
        for batch, buffer in log.reader.batches(log.start_offset)
        for record in batch_records(buffer, batch)
        if record.offset >= log.start_offset
    ]
