"""The drill of the queues: they count each byte once, admit by the rule of `tautolog.core.runtime.queues`, and forget no connection that waits."""

from __future__ import annotations

from functools import partial
from typing import Final

from support.drills.expecting import expect, fail
from tautolog.core.runtime import queues
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_CONNECTIONS: Final = range(5)
_MOST, _SHARE = 20, 6

_same = partial(expect, guarantee=Guarantee.LIMITS)


def drill_queues(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _drill(stream, queues.ByteQueue(_MOST, _SHARE))
    _drill(stream, queues.ReceiveQueue(_MOST))
    _drill_records(stream)


def _drill(stream: Stream, queue: queues.ByteQueue) -> None:
    receives = isinstance(queue, queues.ReceiveQueue)
    held, line, resumed = dict.fromkeys(_CONNECTIONS, 0), list[int](), list[int]()

    def admitted(connection: int) -> bool:
        total = sum(held.values())
        if receives:
            return total <= _MOST or [*line, connection][0] == connection
        return total <= _MOST and held[connection] < (1 if total > _MOST / 2 else _SHARE)

    for _ in range(150):
        connection, wakes = stream.pick(_CONNECTIONS), False
        resumed.clear()
        match stream.below(7):
            case 0 | 1 | 2:
                expected = not admitted(connection)
                found = queue.holds_back(connection, partial(resumed.append, connection))
                _same(f"whether connection {connection} waits, with the bytes {held},", found, expected)
                if expected or sum(held.values()) > _MOST:
                    line += [connection] * (connection not in line)
                elif connection in line:
                    line.remove(connection)
                if not expected:
                    held[connection] += stream.between(1, 9)
                    queue.put(connection, held[connection])
            case 3 if connection in line:
                line.remove(connection)
                queue.leave(connection)
                wakes = True
            case _:
                size = stream.pick([0, stream.between(0, held[connection])])
                wakes, held[connection] = size < held[connection], size
                queue.put(connection, size)
        if wakes and resumed != (due := list(filter(admitted, line))):
            fail(f"the connections {resumed} get a turn, and not {due}, with the bytes {held}", Guarantee.ANSWERED)
        if wakes and receives and sum(held.values()) <= _MOST:
            line.clear()
        _same("the content of a queue", queue.held, {one: size for one, size in held.items() if size})
        _same("the size of a queue", queue.total, sum(held.values()))


def _drill_records(stream: Stream) -> None:
    queue, kept = queues.RecordQueue(), dict[object, tuple[int, int]]()
    for owner in range(30):
        connection = stream.pick(_CONNECTIONS)
        if stream.below(3):
            sizes = [[stream.below(300) for _ in range(stream.between(1, 2))] for _ in range(stream.between(1, 2))]
            topics = [
                TopicProduceData("t", bytes(16), [PartitionProduceData(0, bytes(n)) for n in one]) for one in sizes
            ]
            queue.keep(owner, connection, ProduceRequest(None, 1, 0, topics))
            kept[owner] = connection, sum(size + queues.BATCH_BYTES for one in sizes for size in one)
        elif stream.below(3):
            queue.release(earlier := stream.between(0, owner))
            kept.pop(earlier, None)
        else:
            queue.release_all(connection)
            kept = {one: its for one, its in kept.items() if its[0] != connection}
        for one in _CONNECTIONS:
            expected = sum(size for its, size in kept.values() if its == one)
            _same(f"the size of the records that connection {one} keeps", queue.held.get(one, 0), expected)
