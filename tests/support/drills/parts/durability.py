"""The drill of the durability: an effect leaves exactly when the writes before it are synced, and a vote never waits for records."""

from __future__ import annotations

from typing import Any

from support.drills.expecting import expect, fail
from tautolog.core.runtime.node import Durable, Reply, Synced
from tautolog.net.server.durability import Durability, Series
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee


class _Writes:
    """A storage that counts the writes of the metadata, and those of the data."""

    def __init__(self) -> None:
        self.written, self.covered, self.synced = [0, 0], [0, 0], [0, 0]

    def dirty_in(self, _folder: str) -> bool:
        return self.written[0] > self.covered[0]

    def dirty_outside(self, _folder: str) -> bool:
        return self.written[1] > self.covered[1]

    def begin_sync(self, _folder: str = "", *, without: str | None = None) -> int:
        kind = int(without is not None)
        self.covered[kind] = self.written[kind]
        return kind

    def has_synced(self, counts: list[int]) -> bool:
        return all(count <= synced for count, synced in zip(counts, self.synced, strict=False))


def drill_durability(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    always, due, running, held = stream.below(2) == 0, list[Series](), dict[Series, Any](), dict[int, list[int]]()
    writes: Any = _Writes()
    durability = Durability(writes, due.append, always=always)

    def write_and_send() -> None:
        writes.written[stream.below(2)] += stream.below(2)
        number, after, forced = max(held, default=0) + 1, stream.pick(list(Durable)), stream.pick([True, False, None])
        kinds = {Durable.METADATA: 1, Durable.DATA: 2 if always or forced else 0}.get(after, 0)
        waits = durability.hold(Reply(number, None, after) if forced is None else Synced(number, after, forced))
        expect("whether an effect waits", waits, not writes.has_synced(writes.written[:kinds]), Guarantee.DURABLE)
        if waits:
            held[number] = writes.written[:kinds]

    def release(effects: list[Any]) -> None:
        found = [one.token if type(one) is Reply else one.mark for one in effects]
        right = sorted((one for one in held if writes.has_synced(held[one])), key=lambda one: len(held[one]))
        expect("the list of the effects that leave after a sync", found, right, Guarantee.DURABLE)
        for number in found:
            del held[number]
        if stream.below(2):  # a released effect can be a step of the node
            write_and_send()

    for _ in range(200):
        series = stream.pick([None, None, *due, *running])
        if series is None:
            write_and_send()
        elif series in running:
            if (kind := running.pop(series)) is not None:
                writes.synced[kind] = writes.covered[kind]
            due.extend([series] * durability.end(series, release))
        else:
            due.remove(series)
            running[series] = series.begin()
        if len({*due, *running}) < len(due) + len(running) or (held and not due and not running):
            fail("two syncs of one kind overlap, or an effect waits without a sync", Guarantee.DURABLE)
