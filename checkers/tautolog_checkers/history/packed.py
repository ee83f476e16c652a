r"""The packed format, for histories of millions of operations.

A file is `TAUTOLOG1\n`, then blocks. Each block is a little-endian 32-bit length, a kind byte, and that many bytes:

* `L`: operations on append-only logs, in columns, in the order of their returns; operations that never returned come last. A
  header of five 32-bit numbers: how many operations, how many values, and the width in bytes (4 or 8) of positions, offsets
  and values. Then the columns, each an array of signed little-endian numbers: kind (1 byte: 0 append, 1 read, 2 read that
  reached the end), process (4 bytes), partition (4 bytes), call position, return position, offset, number of values (4 bytes),
  and the values of all operations. The partition is -1 without a `key`, and the return position is -1 for an
  operation that never returned. The index of an event is its position.
* `T`: the times of the events, 8 bytes each, in the order of their positions; the next `T` block continues.
* `E`: other events, one JSON line each.

A history is written as `L` blocks if they can hold all fields of its operations. Then `E` blocks hold only events of the system and
`info` completions. Any other history is written as `E` blocks.
"""

from __future__ import annotations

import struct
import sys
from array import array
from collections.abc import Iterable, Iterator
from io import SEEK_END, BytesIO
from pathlib import Path
from typing import Any, BinaryIO, TypeAlias

import attrs

from tautolog_checkers.history.events import INFO, INVOKE, OK, Event, History, acts_as_client, distinct, is_client
from tautolog_checkers.history.jsonl import dump_event, read_lines
from tautolog_checkers.history.loading import MAGIC
from tautolog_checkers.history.problems import Problems

BLOCK = 65536
"""Operations or events in one block."""

_HEAD = struct.Struct("<IB")
_COLUMNS = struct.Struct("<5I")
APPEND, READ, READ_END = 0, 1, 2


@attrs.frozen
class LogBlock:
    """Some operations on logs, in columns. `values` is the concatenation of the values of all operations."""

    kinds: array[int]
    processes: array[int]
    partitions: array[int]
    calls: array[int]
    returns: array[int]
    offsets: array[int]
    counts: array[int]
    values: array[int]


def _array(code: str, raw: bytes = b"") -> array[int]:
    made: array[int] = array(code)
    made.frombytes(raw)
    if sys.byteorder == "big":
        made.byteswap()
    return made


def _bytes(code: str, numbers: Iterable[int]) -> bytes:
    made: array[int] = array(code, numbers)
    if sys.byteorder == "big":
        made.byteswap()
    return made.tobytes()


def pack_log_block(block: LogBlock) -> bytes:
    """The bytes of one block."""
    positions = 8 if block.returns and max(block.returns) >= 1 << 31 else 4
    offsets = 8 if block.offsets and max(block.offsets) >= 1 << 31 else 4
    values = 8 if block.values and (max(block.values) >= 1 << 31 or min(block.values) < -(1 << 31)) else 4
    code = {4: "i", 8: "q"}
    parts = [_COLUMNS.pack(len(block.kinds), len(block.values), positions, offsets, values), bytes(block.kinds)]
    columns = [
        (block.processes, "i"), (block.partitions, "i"), (block.calls, code[positions]),
        (block.returns, code[positions]), (block.offsets, code[offsets]), (block.counts, "i"), (block.values, code[values]),
    ]  # fmt: skip
    body = b"".join(parts + [_bytes(kind, column) for column, kind in columns])
    return _HEAD.pack(len(body), ord("L")) + body


def _unpack_log_block(body: bytes) -> LogBlock:
    if len(body) < _COLUMNS.size:
        raise ValueError("a whole header of a block")
    count, many, positions, offsets, values = _COLUMNS.unpack_from(body)
    code = {4: "i", 8: "q"}
    if not {positions, offsets, values} <= code.keys():
        raise ValueError("widths of 4 or 8 bytes in a block")
    if len(body) != _COLUMNS.size + count * (13 + 2 * positions + offsets) + many * values:
        raise ValueError("columns of the lengths that the header of their block tells")
    at = _COLUMNS.size
    columns = []
    plan = [
        ("b", 1, count), ("i", 4, count), ("i", 4, count), (code[positions], positions, count),
        (code[positions], positions, count), (code[offsets], offsets, count), ("i", 4, count), (code[values], values, many),
    ]  # fmt: skip
    for kind, width, length in plan:
        columns.append(_array(kind, body[at : at + width * length]))
        at += width * length
    block = LogBlock(*columns)
    if sum(block.counts) != many or (block.kinds and not 0 <= min(block.kinds) <= max(block.kinds) <= READ_END):
        raise ValueError("known kinds, and as many values as the operations of their block have")
    if any(column and min(column) < 0 for column in (block.calls, block.offsets, block.counts)):
        raise ValueError("calls, offsets and numbers of values of at least 0")
    if any(many != 1 for kind, many in zip(block.kinds, block.counts, strict=True) if kind == APPEND):
        raise ValueError("one value in each append")
    return block


def blocks(file: BinaryIO) -> Iterator[tuple[str, bytes]]:
    """The blocks of a packed file, one at a time.

    Raises:
        ValueError: it is no packed file, or ends in the middle of a block.

    """
    if file.read(len(MAGIC)) != MAGIC:
        raise ValueError("the header of a packed history")
    start, end = file.tell(), file.seek(0, SEEK_END)
    file.seek(start)
    while head := file.read(_HEAD.size):
        if len(head) < _HEAD.size:
            raise ValueError("a whole block")
        length, kind = _HEAD.unpack(head)
        body = file.read(min(length, end))  # `read` allocates what a damaged length asks for
        if len(body) < length:
            raise ValueError("a whole block")
        if kind not in b"ELT":
            raise ValueError("blocks of the kinds L, T and E")
        yield chr(kind), body


def log_blocks(file: BinaryIO, *, ignore_times: bool = False) -> Iterator[LogBlock] | None:
    """The log operations of a file, read block by block; None if the file does not begin with log operations.

    Raises:
        ValueError: while reading, if the file is malformed, holds other operations, too, or has a time that goes back.

    """
    start = file.tell()
    file.seek(start + len(MAGIC) + 4)
    begins = file.read(1) == b"L"
    file.seek(start)
    return _only_log_blocks(file, ignore_times=ignore_times) if begins else None


def _only_log_blocks(file: BinaryIO, *, ignore_times: bool) -> Iterator[LogBlock]:
    times: list[int] = []
    for kind, body in blocks(file):
        if kind == "L":
            yield _unpack_log_block(body)
        elif kind == "T" and not ignore_times:
            times = times[-1:] + _array("q", body).tolist()
            if times != sorted(times):
                raise ValueError("times in the order of the events")
        elif kind == "E" and any(_is_operation(event) for event in read_lines(body, Problems())):
            raise ValueError("log operations only")


def _is_operation(event: Event) -> bool:
    """Whether an event is needed to check a log. An `info` completion is not: it means the same as no completion."""
    return event.type != INFO if is_client(event.process) else acts_as_client(event, ("append", "read"))


def read_packed(data: bytes, problems: Problems) -> History:
    """Read a packed file as events."""
    lines: list[bytes] = []
    events: list[Event] = []
    times = array("q")
    try:
        for kind, body in blocks(BytesIO(data)):
            if kind == "L":
                _log_events(_unpack_log_block(body), events)
            elif kind == "T":
                times.extend(_array("q", body))
            else:
                lines.append(body)
        _set_times(events, times)
    except ValueError as error:
        problems.report(0, f"{error}; this packed history is corrupt or truncated, so copy or record it again")
    others = read_lines(b"".join(lines), problems).events
    if events:
        others = sorted(events + others, key=lambda event: event.index)
    return History(distinct(others, problems), problems, "packed")


def _set_times(events: list[Event], times: array[int]) -> None:
    if times and max((event.index for event in events), default=0) >= len(times):
        raise ValueError("a time for every event")
    for event in events if times else ():
        event.time = times[event.index]


def _log_events(block: LogBlock, events: list[Event]) -> None:
    at = 0
    columns = zip(
        block.kinds,
        block.processes,
        block.partitions,
        block.calls,
        block.returns,
        block.offsets,
        block.counts,
        strict=True,
    )
    for kind, process, partition, call, ret, offset, count in columns:
        values = list(block.values[at : at + count])
        at += count
        extra = None if partition < 0 else {"key": partition}
        if kind == APPEND:
            events.append(Event(call, process, INVOKE, "append", values[0], None, extra))
            if ret >= 0:
                events.append(Event(ret, process, OK, "append", [offset, values[0]], None, extra))
        else:
            events.append(Event(call, process, INVOKE, "read", {"from": offset}, None, extra))
            if ret >= 0:
                told = {"from": offset, "values": values, "end": kind == READ_END}
                events.append(Event(ret, process, OK, "read", told, None, extra))


def write_packed(events: Iterable[Event], target: str | Path) -> int:
    """Write a history and return how many events it had."""
    listed = list(events)
    rows, others = _as_log(listed)
    with Path(target).open("wb") as file:
        file.write(MAGIC)
        file.writelines(pack_log_block(_columns(rows[start : start + BLOCK])) for start in range(0, len(rows), BLOCK))
        if rows and listed[0].time is not None:
            for start in range(0, len(listed), BLOCK):
                body = _bytes("q", [event.time or 0 for event in listed[start : start + BLOCK]])
                file.write(_HEAD.pack(len(body), ord("T")) + body)
        for start in range(0, len(others), BLOCK):
            text = "".join(dump_event(event) + "\n" for event in others[start : start + BLOCK])
            body = text.encode(errors="backslashreplace")
            file.write(_HEAD.pack(len(body), ord("E")) + body)
    return len(listed)


class _OtherwiseError(Exception):
    """The history cannot be written as `L` blocks."""


Row: TypeAlias = tuple[int, int, int, int, int, int, list[int]]
"""Kind, process, partition, call, return, offset and values of one operation."""


def _as_log(events: list[Event]) -> tuple[list[Row], list[Event]]:
    """The history as log operations and all other events; no operations if `L` blocks cannot hold them."""
    rows: list[Row] = []
    unreturned: list[Event] = []
    others: list[Event] = []
    pending: dict[Any, Event] = {}
    timed = bool(events) and events[0].time is not None
    try:
        for position, event in enumerate(events):
            _expect(event.index == position and (event.time is not None) is timed and _small(event.time or 0))
            if not is_client(event.process):
                others.append(event)
                continue
            _expect(type(event.process) is int and 0 <= event.process < 1 << 31)
            if event.type == INVOKE:
                _expect(event.process not in pending)
                pending[event.process] = event
                continue
            _expect(event.type in {OK, INFO} and event.process in pending)
            invoked = pending.pop(event.process)
            if event.type == OK:
                rows.append(_row(invoked, event))
            else:
                unreturned.append(invoked)
                others.append(event)
        rows += [_row(event, None) for event in (*unreturned, *pending.values())]
    except _OtherwiseError:
        return [], events
    return (rows, others) if rows else ([], events)


def _columns(rows: list[Row]) -> LogBlock:
    kinds, processes, partitions, calls, returns, offsets, values = zip(*rows, strict=True)
    return LogBlock(
        kinds=array("b", kinds),
        processes=array("q", processes),
        partitions=array("q", partitions),
        calls=array("q", calls),
        returns=array("q", returns),
        offsets=array("q", offsets),
        counts=array("q", map(len, values)),
        values=array("q", [value for listed in values for value in listed]),
    )


def _row(invoked: Event, completed: Event | None) -> Row:
    partition = -1
    extra = invoked.extra
    if extra:
        _expect(list(extra) == ["key"] and _small(extra["key"]) and 0 <= extra["key"] < 1 << 31)
        partition = extra["key"]
    _expect(completed is None or completed.extra == extra)
    ret = -1 if completed is None else completed.index
    told = None if completed is None else completed.value
    if invoked.f == "append":
        _expect(_small(invoked.value))
        offset = 0
        if completed is not None:
            _expect(isinstance(told, list) and len(told) == 2 and _small(told[0]) and told[1] == invoked.value)
            offset = told[0] if isinstance(told, list) else 0
        return APPEND, invoked.process, partition, invoked.index, ret, offset, [invoked.value]
    _expect(invoked.f == "read" and isinstance(invoked.value, dict) and list(invoked.value) == ["from"])
    start = invoked.value["from"]
    _expect(_small(start))
    if completed is None:
        return READ, invoked.process, partition, invoked.index, ret, start, []
    _expect(isinstance(told, dict) and list(told) == ["from", "values", "end"] and told["from"] == start)
    values, end = (told["values"], told["end"]) if isinstance(told, dict) else ([], False)
    _expect(isinstance(values, list) and all(map(_small, values)) and type(end) is bool)
    return READ_END if end else READ, invoked.process, partition, invoked.index, ret, start, values


def _small(value: Any) -> bool:
    return type(value) is int and -(1 << 62) < value < 1 << 62


def _expect(holds: bool) -> None:  # noqa: FBT001  # an assertion
    if not holds:
        raise _OtherwiseError
