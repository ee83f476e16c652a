"""The drill of the uploads: each kind of change interrupts the work at any request, while the store fails or is slow."""

from __future__ import annotations

from typing import Final

from support.drills.expecting import expect, fail
from support.drills.remote.broker import KEY, TOPIC, TieredBroker
from support.drills.remote.node import Fate, path_of
from tautolog.common.steps import finish
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import claims, keys
from tautolog.core.remote.uploads import OPEN_PUTS
from tautolog.core.runtime.store_calls import Delete, Get, ListObjects, Put
from tautolog.core.runtime.timers import Action
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_REQUESTS: Final = (
    (Put, ".data"),
    (Put, keys.INDEX),
    (Put, keys.PUBLISHED),
    (Put, ".json"),
    (Get, TOPIC),
    (Delete, ""),
    (ListObjects, TOPIC),
)


class UploadDrill(TieredBroker):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._last = stream.pick(
            [self._limit_puts, self._limit_rate, self._share, self._begin_later, self._leave_gap, self._wait]
        )
        super().__init__(stream)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        self.configure(local_retention_bytes=stream.pick([0, 0, -1]))
        changes: list[Action] = [self.elect, self._follow, self.start, self._reopen, self._delete, self._delete]
        changes += [
            self._pause_copies,
            stream.pick([self._switch_off, self._switch_off, self._replace]),
            self._load_snapshot,
            self._lose_claim,
        ]
        for change in sorted(changes, key=lambda _: stream.below(1000))[:6]:
            self._disturb()
            self.fill(stream.pick([1, 1, 2]), stream.pick([3, 9]))
            if stream.below(2):
                self.partition.high_watermark = max(self.log.high_watermark, stream.pick(self.history.entries[-3:]).end)
                self.run(60)
            self.stabilize()
            self._run_requests(stream.between(1, stream.pick([3, 9])))
            change()
            self.stabilize()
            self.run(stream.pick([0, 400, 2000]))
            self.rest()
        self._last()
        self.finish()

    def _run_requests(self, count: int) -> None:
        self.requests.clear()
        self.run(1500, lambda: len(self.requests) >= count)

    def _disturb(self) -> None:
        stream, fate = self.stream, self.stream.pick(list(Fate)[1:])
        self.lost_requests = stream.pick([0, 0, 1, 2])
        if stream.below(2):
            self.strike(*stream.pick(_REQUESTS), fate)
        else:
            self.fate = lambda request: fate if TOPIC in path_of(request) and not stream.below(3) else Fate.WORKS

    def _wait(self) -> None:
        """The pauses between the tries reach their longest."""
        self.is_orderly = False
        self.strike(*self.stream.pick(_REQUESTS))
        self.fill()
        self.stabilize()
        self.run(8000)
        self.rest()
        self.is_orderly = True

    def report(self, level: str, text: str) -> None:
        """The disk is intact, so no upload has a reason to give up."""
        if "uploaded later" in text:
            fail(f"the broker logs the {level}: {text}", Guarantee.PROGRESS)

    def _lose_claim(self) -> None:
        """The held requests end while the store is read-only, and no further ones follow."""
        self.strike(Put, TOPIC, Fate.HELD)
        self.fill()
        self.stabilize()
        self.run(20_000, lambda: self.view.may_write)
        self.run(50)
        record = self.image.store_claim
        assert record is not None
        self.commit(record._replace(state=claims.ClaimState.COPIED))
        self.release()
        self.run(500)
        self.claims.adopt(validate_only=False)

    def _leave_gap(self) -> None:
        """The cleaner has removed the last offsets of a segment, before the topic was tiered."""
        self.configure(cleanup_policy=("compact", "delete"))
        self.append(-1)
        self.history.end = self.log.end_offset = self.log.end_offset + 2
        self.log.roll(self.now)
        self.fill()

    def _load_snapshot(self) -> None:
        finish(self.metadata.restoring(self.metadata.snapshot(), self.metadata.end_offset))

    def _stay_away(self) -> None:
        """A partition that this broker need not upload has no backlog."""
        if self.stream.below(3):
            self.run(400)
            pressure = self.tiering.backpressure
            before, pressure.space = pressure.space, lambda: (1 << 20, 0)
            if pressure.refuses(TOPIC):
                fail("a short disk refuses a topic for which no upload is due", Guarantee.LIMITS)
            pressure.space = before

    def _follow(self) -> None:
        self.elect(2)
        self._stay_away()
        self.elect()

    def _reopen(self) -> None:
        """The log may be opened a while after the change of the metadata."""
        self.close()
        self.tiering.look(KEY)
        self.run(self.stream.pick([0, 50]))
        self.open()
        self.partition.update(self.metadata.image.topics[TOPIC].partitions[0], self.now, self.without)

    def _delete(self) -> None:
        start, end = self.partition.log_start_offset, self.log.end_offset
        borders = [one.end_offset for one in self.remote.segments]
        self.delete_records(
            self.stream.pick([end, self.stream.between(start, end), self.stream.between(start, end), *borders[-2:]])
        )

    def _pause_copies(self) -> None:
        self.configure(remote_log_copy_disable=True)
        self._stay_away()
        self.configure(remote_log_copy_disable=False)

    def _switch_off(self) -> None:
        self.allowed_start = max(self.allowed_start, self.log.start_offset)
        self.configure(remote_storage_enable=False)
        self._stay_away()
        self.configure(remote_storage_enable=True)

    def _replace(self) -> None:
        self.commit()
        self.close()
        removals = remote_logs.deleted(self.image, [self.image.topics[TOPIC]], self.next_offset)
        self.write([*removals, records.RemoveTopicRecord(self.topic_id)])
        self.create()

    def _begin_later(self) -> None:
        """A leader has deleted records before the topic was tiered. The start follows, so that no segment has a gap."""
        self.delete_records(self.log.end_offset)
        self.rest()
        self.fill(2)
        self.stabilize()
        self.log.delete_before(self.log.segments[-2].base_offset)
        self.allowed_start = self._local_start = self.log.start_offset
        self.lost_requests = 1

    def _share(self) -> None:
        """An upload goes on while others have all open puts, and needs no slot while it waits for the controller."""
        self.fill()
        self.stabilize()
        self.tiering.copies.open_puts += OPEN_PUTS
        self.lost_requests = 100
        self.wait(lambda: ["an upload waits for the puts of others"] * (self.lost_requests == 100))
        self.tiering.copies.open_puts -= OPEN_PUTS
        self.run(10_000)
        expect(
            "the held slots without a controller", len(self.tiering.slots[0].first_tries.holders), 0, Guarantee.LIMITS
        )
        self.lost_requests = 0

    def _limit_rate(self) -> None:
        """The first part uses the bytes of a minute."""
        self.set_broker_configs({"remote.log.manager.copy.max.bytes.per.second": 1})
        self.start()
        self.fill()
        self.stabilize()
        self.wait(lambda: ["no upload begins"] * (not self.tiering.copies.copied_bytes))
        self.run(2000)
        if self.remote.end_offset == self.log.segments[-1].base_offset:
            fail("an upload exceeds remote.log.manager.copy.max.bytes.per.second", Guarantee.LIMITS)
        self.set_broker_configs({})
        self.start()
        self.elect()

    def _limit_puts(self) -> None:
        """A segment with many parts has only some of them in memory."""
        self.append(*[-1] * (OPEN_PUTS + 2))
        self.log.roll(self.now)
        self.configure(segment_bytes=180)
        self.stabilize()
        self.strike(Put, ".data", Fate.HELD)
        self.wait(lambda: ["no upload begins"] * (not self.held))
        self.run(400)
        expect("the number of open puts", len(self.held), OPEN_PUTS, Guarantee.LIMITS)
