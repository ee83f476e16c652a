"""Runs the broker with a defect that was added on purpose: `python -m tautolog.demo.defects NAME serve …`.

The demo uses it to show that the checkers find real defects. Only `tautolog demo --break` starts it.
"""

from __future__ import annotations

import runpy
import sys
from collections.abc import Callable, Sequence
from typing import Any

from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.joining import Following
from tautolog.core.partition.produce.validation import Checked
from tautolog.core.partition.results import Appended
from tautolog.core.runtime.ports import Instant
from tautolog.net.disk.storage import FileStorage
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, assign, parse
from tautolog.protocol.records.record import build, records

HELD_BYTES = 8 * 1024
"""The number of bytes that `unsynced_ack` keeps in memory before it writes them to a file."""


def is_client_topic(topic: str) -> bool:
    """Whether a client has created the topic. Internal topics get no defects, because the broker needs them for a restart."""
    return not topic.startswith("__")


def unsynced_ack() -> None:
    """Acknowledge records that are only in the memory of the broker, so that kill -9 loses them."""
    held: dict[str, bytearray] = {}
    append, read, size, truncate = FileStorage.append, FileStorage.read, FileStorage.size, FileStorage.truncate

    def flush(storage: FileStorage, path: str) -> None:
        data = held.pop(path, None)
        if data:
            append(storage, path, data)

    def append_to_memory(self: FileStorage, path: str, data: Buffer) -> int:
        if not path.endswith(".log") or not is_client_topic(path):
            return append(self, path, data)
        position = size(self, path) + len(held.get(path, b""))
        if len(held.get(path, b"")) > HELD_BYTES:  # before the append, so that the newest batch is always in memory
            flush(self, path)
        held.setdefault(path, bytearray()).extend(data)
        return position

    def read_both(self: FileStorage, path: str, position: int, length: int) -> Buffer:
        tail = held.get(path)
        if not tail:
            return read(self, path, position, length)
        written = size(self, path)
        head = bytes(read(self, path, position, min(length, written - position))) if position < written else b""
        rest = max(0, position - written)
        return head + bytes(tail[rest : rest + length - len(head)])

    def size_of_both(self: FileStorage, path: str) -> int:
        return size(self, path) + len(held.get(path, b""))

    def truncate_both(self: FileStorage, path: str, length: int) -> None:
        flush(self, path)
        truncate(self, path, length)

    _replace(FileStorage, append=append_to_memory, read=read_both, size=size_of_both, truncate=truncate_both)


def double_append() -> None:
    """Append every fortieth batch twice, as a retry does without idempotence."""
    append = Log.append
    count = [0]

    def twice(self: Log, data: Any, batches: Sequence[Batch], now: Instant) -> None:
        again = (
            [(r.key, r.value) for r in records(data)]
            if is_client_topic(self.folder) and not batches[0].compression
            else []
        )
        append(self, data, list(batches), now)
        count[0] += 1
        if again and count[0] % 40 == 0:
            copy = memoryview(build(again, timestamp=now.wall_ms))
            batch = parse(copy)
            assign(copy, batch, self.end_offset, batches[0].leader_epoch)
            append(self, copy, [batch], now)

    _replace(Log, append=twice)


def silent_drop() -> None:
    """Acknowledge every fortieth batch without writing it."""
    append = Partition.append
    count = [0]

    def dropping(
        self: Partition, data: Buffer | None, now: Instant, checked: Checked | None = None, _following: Following = ()
    ) -> Appended:
        count[0] += 1
        if count[0] % 40 == 0 and is_client_topic(self.topic):
            return Appended(ErrorCode.NONE, self.log_end_offset, -1, self.log_start_offset)
        return append(self, data, now, checked)  # without the following batches, so that each one is counted

    _replace(Partition, append=dropping)


DEFECTS: dict[str, Callable[[], None]] = {
    "unsynced-ack": unsynced_ack,
    "double-append": double_append,
    "silent-drop": silent_drop,
}
"""Name, as in `tautolog.demo.breaks` -> the function that adds the defect."""


def _replace(kind: type, **methods: Callable[..., Any]) -> None:
    for name, method in methods.items():
        setattr(kind, name, method)


def main() -> None:
    """Add the defect that the first argument names, then run `tautolog` with the other arguments."""
    DEFECTS[sys.argv.pop(1)]()
    runpy.run_module("tautolog", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
