"""The drill of the accounts of the reader: the backlog of a partition, its offsets, and the budget that partitions share.

* Each committed record is taken once, however answers and parts are cut. A part keeps its limits.
* The offset to commit is the first unfinished one. The store learns each finished offset, and no other.
* The counted memory is that of the unfinished messages, and is zero at the end.
* Partitions that take all their room stay within the budget, and leave some to each other one.
"""

from __future__ import annotations

from functools import partial

from aiokafka import TopicPartition

from support.drills.expecting import expect, fail
from support.drills.workers.model_logs import ModelLog
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.record import Record
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.worker.group.offsets import Offsets
from tautolog.worker.reading.backlog import Backlog
from tautolog.worker.reading.memory import Budget

_same = partial(expect, guarantee=Guarantee.READS)


def drill_backlog(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    log = ModelLog(1)
    for _ in range(10):
        records = [Record(0, 0, None, bytes(stream.pick([0, 900])))] * stream.between(1, 4)
        log.append(records, stream.pick([-1, 1]), stream.pick([0, Codec.gzip]), stream.below(2))
        log.end_transaction(1, commit=bool(stream.below(2)))
    counting = Backlog(TopicPartition("orders", 0), "", 0)
    _fetch(log, counting, 1 << 20)
    _same(
        "the count of a dropped backlog, and its memory",
        (counting.drop(), counting.fetched_bytes),
        (len(log.committed), 0),
    )
    _read(stream, log, stream.below(4))
    _share(stream)


def _fetch(log: ModelLog, backlog: Backlog, most_bytes: int) -> None:
    answer = log.read(0, backlog.position, most_bytes, committed=True, first=True)
    backlog.add(memoryview(answer.records or b""), answer.aborted_transactions or ())


def _read(stream: Stream, log: ModelLog, start: int) -> None:
    backlog, offsets = Backlog(TopicPartition("orders", 0), "", start), Offsets(start)
    owed = [one.offset for one in log.committed if one.offset >= start]
    taken, unfinished, saved = list[int](), dict[int, int](), set[int]()
    for turn in range(len(owed) + 2 * len(log.batches)):
        _fetch(log, backlog, stream.pick([1, 2000]))
        count, room = stream.between(1, 5), stream.pick([1, 2000, 1 << 20])
        messages, sizes, _ = backlog.take(count, room, room)
        weights = list(sizes.values())
        if (
            len(messages) > count
            or sum(weights[:-1]) >= room
            or any(sizes[one.offset] <= len(one.value or b"") for one in messages)
        ):
            fail(f"a part of {count} messages and {room} bytes has the sizes {weights}", Guarantee.PROGRESS)
        offsets.weigh(sizes)
        offsets.take(list(sizes))
        offsets.skip_to(backlog.taken)
        taken += sizes
        unfinished |= sizes
        _same("the list of the taken offsets", taken, [one for one in owed if one < backlog.taken])
        offsets.finish(ended := stream.some(list(unfinished), 400_000 if backlog.taken < log.end else 1_000_000))
        unfinished = {at: size for at, size in unfinished.items() if at not in ended}
        found = offsets.committable, offsets.unfinished
        _same(
            "the offset to commit and the unfinished messages",
            found,
            (min(unfinished, default=backlog.taken), len(unfinished)),
        )
        if turn % 3:
            _same("the memory of the unfinished messages", offsets.unfinished_bytes, sum(unfinished.values()))
        if stream.below(2):
            saved.update(*offsets.unsaved())
            _same("the set of the saved offsets", saved & {*owed}, {*taken} - {*unfinished})
        if backlog.taken == log.end:
            break
    _same(
        "the position and the memory at the end",
        (backlog.taken, backlog.fetched_bytes, backlog.open_bytes),
        (log.end, 0, 0),
    )


def _share(stream: Stream) -> None:
    limit, count = stream.between(100, 1000), stream.between(2, 6)
    for first in (limit // 2, 5 * limit):  # one message may have any size
        used, budget = [first], Budget(limit, [0] * count)
        _same("the room of the only busy partition", budget.room(0), limit // 2)
        budget.grow(0, first)
        while len(used) < count:
            used.append(budget.room(0))
            budget.grow(0, used[-1])
        if not all(used) or sum(used[1:]) > limit // 2 or any(map(Budget(limit, used).room, used)):
            fail(f"partitions that share {limit} bytes take {used}, or have room after that", Guarantee.PROGRESS)
    _same("the room beside two large messages", Budget(limit, [limit, limit, 0]).room(0), 0)
