"""The drill of the decisions about tiered storage: a request that is wrong in one field, late or repeated changes nothing."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from support.drills.expecting import expect, fail
from support.drills.remote.broker import TOPIC, TieredBroker
from tautolog.common.steps import finish
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import keys, restores
from tautolog.core.remote.objects import Index, decode_index, decode_published, encode_index, encode_published
from tautolog.core.remote.segments import SEGMENT, EpochStart, RemoteLog, RemoteSegment
from tautolog.core.remote.sweeps import is_garbage
from tautolog.core.remote.switching_off import align, common_start
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim.guarantees import Guarantee


class DecisionDrill(TieredBroker):
    """One drill. No time passes, so the broker itself asks for nothing."""

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self.elect()
        self._publish(self.stream.pick([0, 7]))
        self._publish(self.remote.end_offset)
        self._switch_off()
        self._publish(0)
        self._recover()
        self._refuse_objects()

    def _segment(self, base: int, epoch: int) -> RemoteSegment:
        return RemoteSegment(
            base, base + 2, epoch, self.stream.uuid(), 1, 1, 1, 1, -1, 0, [EpochStart(0, base), EpochStart(1, base + 1)]
        )

    def _ask(self, segment: RemoteSegment | None, **fields: Any) -> list[Any]:
        right: dict[str, Any] = {"broker_id": 1, "topic_id": self.topic_id, "partition_index": 0, "start_offset": 0}
        right |= {"leader_epoch": self.partition.leader_epoch, "segment": segment and SEGMENT.encode(segment)}
        changes = remote_logs.altered(self.image, AlterRemoteLogRequest(**right | fields))
        return changes if isinstance(changes, list) else []

    def _refuse(self, segment: RemoteSegment | None, **fields: Any) -> None:
        if self._ask(segment, **fields):
            fail(f"the controller accepts a wrong request with {fields} and {segment}", Guarantee.REMOTE_RECORDS)

    def _publish(self, base: int) -> None:
        epoch, start = self.partition.leader_epoch, base if self.remote.start_offset < 0 else 0
        good, kept = self._segment(base, epoch), max(start, self.remote.start_offset)
        for name, value in (
            ("broker_id", 2),
            ("leader_epoch", epoch - 1),
            ("leader_epoch", epoch + 1),
            ("partition_index", 1),
            ("partition_index", -1),
            ("topic_id", bytes(16)),
        ):
            self._refuse(None, start_offset=base + 1, **{name: value})
        wrong = [
            self._segment(*place)
            for place in ((base - 1, epoch), (base + 1, epoch), (base, epoch - 1), (base, epoch + 1))
        ]
        wrong += [good._replace(epochs=epochs) for epochs in ([], good.epochs[1:], good.epochs[:1] * 2)]
        for segment in (
            *wrong,
            good._replace(end_offset=base + 1),
            good._replace(parts=0),
            good._replace(producers_bytes=0),
        ):
            self._refuse(segment, start_offset=start)
        self.commit(*self._ask(good, start_offset=start))
        found = self.remote.start_offset, self.remote.segments[-1:]
        expect("the start and the last segment after a publication", found, (kept, [good]), Guarantee.REMOTE_RECORDS)
        self._refuse(good, start_offset=start)
        self._refuse(None, start_offset=kept)
        self.commit(*self._ask(None, start_offset=kept + 1))

    def _switch_off(self) -> None:
        """The replicas agree on a start, but give up no record that is uncommitted or from after the switch."""
        self.append(-1, -1, -1)
        end, partition, offsets = self.history.end, self.partition, []
        partition.high_watermark = end - 1
        self.configure(remote_storage_enable=True)
        expect("the removals of a topic that stays tiered", self.image.remote_removals, {}, Guarantee.REMOTE_RECORDS)
        for is_on in (False, True, False):
            offsets.append(self.next_offset)
            self.configure(remote_storage_enable=is_on)
        self._refuse(self._segment(0, partition.leader_epoch))
        self._refuse(None, finished_removal=offsets[0])
        self.append(-1)
        starts = [common_start(self.image.topics[TOPIC], partition, one) for one in (1, end)]
        self.stabilize()
        starts.append(common_start(self.image.topics[TOPIC], partition, end + 1))
        align(self.image.topics[TOPIC], partition, 1)
        self.configure(remote_storage_enable=True)
        starts.append(common_start(self.image.topics[TOPIC], partition, end))
        expect("the common starts after tiered storage", starts, [1, end - 1, end, 1], Guarantee.REPLICAS_AGREE)

    def _recover(self) -> None:
        """Only the uploads between the last switch and a loss of metadata may be published by a later leader, and they are no garbage."""
        first, end = self.partition.leader_epoch, self.remote.end_offset
        self.commit(records.RemoteLogRecord(self.topic_id, 0, self.remote.start_offset, [], 0, first + 1))
        self.elect()
        self.elect()
        for epoch in (first - 1, first, first + 1):
            segment, state = self._segment(end, epoch), self.image.topics[TOPIC].partitions[0]
            found = bool(self._ask(segment)), not is_garbage(keys.name_of(segment), state, marked=False)
            expect(
                f"whether an upload of epoch {epoch} is accepted and kept",
                found,
                (epoch == first,) * 2,
                Guarantee.LAST_COPY,
            )

    def _refuse_objects(self) -> None:
        """A restore gets a long list back, and nobody believes an object that is changed or misplaced."""
        segments = [self._segment(2 * number, 1) for number in range(self.stream.pick([50, 51]))]
        content = restores.encode_list(self.topic_id, [RemoteLog(), RemoteLog(0, segments), RemoteLog(5)])
        listed = [one for one, _ in finish(restores.decoding_list(content))]
        found = (
            {one.partition_id: one.start_offset for one in listed},
            [segment for one in listed for segment in one.segments],
        )
        expect("the list of a restore", found, ({1: 0, 2: 5}, segments), Guarantee.RESTORED)
        mark = encode_published(segments[0]).replace(b'"end_offset": 2', b'"end_offset": 3')
        for decode in (
            partial(decode_published, mark),
            partial(decode_index, segments[0], encode_index(bytes(16), Index([], []))),
        ):
            with suppress(RecordsError):
                fail(f"a changed or misplaced object is read as {decode()}", Guarantee.REMOTE_RECORDS)
