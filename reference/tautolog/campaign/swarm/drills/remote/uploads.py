"""The drill of the uploads: each kind of change interrupts the work at any request, while the store fails or is slow."""

from __future__ import annotations

from typing import Final

from tautolog.campaign.swarm.drills.expecting import expect
from tautolog.campaign.swarm.drills.remote.broker import KEY, TOPIC, TieredBroker
from tautolog.campaign.swarm.drills.remote.node import Fate, path_of
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import keys
from tautolog.core.remote.uploads import OPEN_PUTS
from tautolog.core.runtime.store_calls import Delete, Get, ListObjects, Put
from tautolog.core.runtime.timers import Action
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

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self.stream
        self.configure(local_retention_bytes=stream.pick([0, 0, -1]))
        changes: list[Action] = [self.elect, self._follow, self.start, self._reopen, self._delete, self._delete]
        changes += [self._pause_copies, stream.pick([self._switch_off, self._switch_off, self._replace]), self._wait]
        for change in sorted(changes, key=lambda _: stream.below(1000)):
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
        self._limit_puts()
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
        self.run(8000)
        self.rest()
        self.is_orderly = True

    def _follow(self) -> None:
        self.elect(2)
        self.run(self.stream.pick([0, 500]))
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
        self.run(400)
        self.configure(remote_log_copy_disable=False)

    def _switch_off(self) -> None:
        self.allowed_start = max(self.allowed_start, self.log.start_offset)
        self.configure(remote_storage_enable=False)
        self.run(self.stream.pick([0, 400]))
        self.configure(remote_storage_enable=True)

    def _replace(self) -> None:
        self.commit()
        self.close()
        removals = remote_logs.deleted(self.image, [self.image.topics[TOPIC]], self.next_offset)
        self.write([*removals, records.RemoveTopicRecord(self.topic_id)])
        self.create()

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
