"""The drill of a store that loses, refuses or gains objects. Each event comes twice, because the first one may leave a wrong state behind.

No last copy is deleted, each trouble is reported, and the report ends with its cause.
"""

from __future__ import annotations

from contextlib import suppress

from support.drills.expecting import expect, fail
from support.drills.remote.broker import TOPIC, TieredBroker
from support.drills.remote.node import Fate
from tautolog.core.metadata import records
from tautolog.core.remote import claims, damage, keys
from tautolog.core.remote.cache import NotLoaded, Unreadable
from tautolog.core.remote.evidence import VALID_MS
from tautolog.core.remote.removals import LONGEST_PAUSE
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS
from tautolog.core.remote.upkeep import PATIENCE_MS
from tautolog.core.repair.repairs import Repairs
from tautolog.core.runtime.store_calls import Get, ListObjects, Put
from tautolog.invariants.log.tiering import objects_of
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee


class LossDrill(TieredBroker):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        scripts = [
            self._lose_copy,
            self._lose_object,
            self._lose_mark,
            self._lose_all,
            self._lose_last_index,
            self._lose_claim,
        ]
        scripts += [
            self._lose_metadata,
            self._gain_objects,
            self._refuse_for_long,
            self._spoil_log,
            self._lose_state,
            self._leave_damage,
            self._lose_after_list,
        ]
        self._script = stream.pick(scripts)
        super().__init__(stream)
        self.is_orderly = False

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        for self._is_second in (False, True):
            self.configure(local_retention_bytes=-1)
            self.fill(self.stream.between(2, 3), 3)
            self.rest()
            self.run(100)
            self._script()
            self.rest()
        self.finish()

    def _says(self, text: str) -> bool:
        return any(text in f"{one.kind} {one.text}" for one in self.problems.now())

    def _reported(self, text: str) -> None:
        self.wait(lambda: [f"health does not say: {text}"] * (not self._says(text)), 20_000)

    def _expect_local(self, offset: int) -> None:
        self.configure(local_retention_bytes=0)
        self.run(2500)
        expect("the local start", self.log.start_offset, offset, Guarantee.LAST_COPY)

    def _bring_back(self, lost: dict[str, bytes], segment: RemoteSegment) -> None:
        """The operator restores the objects, or gives their records up."""
        if self.stream.below(2):
            self.objects.data |= lost
            self.skip()
        else:
            self.delete_records(segment.end_offset)

    def _lose_copy(self) -> None:
        data, segment = self.objects.data, self.remote.segments[-1 - self._is_second]
        key = self.stream.pick(objects_of(self.folder, segment))
        lost = {key: data.pop(key)}
        if self.stream.below(2):
            data[key] = lost[key][:-1]
        self.tiering.tell_disk(full=self._is_second)
        self._expect_local(segment.base_offset)
        self.tiering.tell_disk(full=False)
        self._reported("keeps local segments")
        self.skip(LONGEST_PAUSE)
        self._reported("misses objects")
        self._bring_back(lost, segment)

    def _lose_after_list(self) -> None:
        """An old list justifies no deletion."""
        self.run(1500)
        self.strike(Get, self.claim_key, Fate.HELD)
        self.tiering.tell_disk(full=True)
        self.run(VALID_MS + 1000)
        segment = self.remote.segments[-2]
        lost = {key: self.objects.data.pop(key) for key in objects_of(self.folder, segment)}
        self.release()
        self._reported("keeps local segments")
        self.tiering.tell_disk(full=False)
        self._bring_back(lost, segment)

    def _lose_mark(self) -> None:
        segment = self.stream.pick(self.remote.segments[-2:])
        del self.objects.data[keys.published_key(self.folder, segment)]
        self._expect_local(segment.base_offset)

    def _lose_state(self) -> None:
        del self.objects.data[self.states()[-1]]
        self.skip(LONGEST_PAUSE)

    def _lose_object(self) -> None:
        """One wrong read is no damage, and neither is an outage. A second wrong read is, until the object is back."""
        data, segment = self.objects.data, self.remote.segments[0]
        names = [keys.part_key(self.folder, segment, 0), keys.index_key(self.folder, segment)]
        for lasts, key in ((False, self.stream.pick(names)), (True, names[self._is_second])):
            self.skip()  # the cache forgets
            content = data.pop(key)
            if self.stream.below(2):
                data[key] = content[:35] + bytes([content[35] ^ 1]) + content[36:]
            with suppress(Unreadable):
                for _ in range(3):
                    with suppress(NotLoaded):
                        self.reads.read(self.partition, segment.base_offset, 1, segment.end_offset, at_least_one=True)
                    self.run(10)
                fail(f"a read of the damaged object {key} gets no error", Guarantee.READS)
            self.strike(Get, key)
            self.run(damage.AGAIN_MS[0] + 100)
            found = [self._says(key) or self.reads.damage.is_confirmed(key)]
            self.release()
            data |= {} if lasts else {key: content}
            self.run(damage.AGAIN_MS[0])
            with suppress(NotLoaded):  # another range of the same object proves nothing
                self.reads.producers(self.partition, segment)
            self.run(10)
            found.append(self._says(key))
            expect("the reports after a failed and a second read", found, [False, lasts], Guarantee.DESCRIPTIONS)
        self._bring_back({key: content}, segment)

    def _lose_all(self) -> None:
        """It may be another store, so it gets nothing."""
        lost = {key: self.objects.data.pop(key) for key in self.objects.keys(self.folder)}
        if self._is_second:
            self.elect()
        self.fill()
        self.stabilize()
        self._reported("finds none")
        self.run(LONGEST_BACKOFF_MS + 1500)
        expect("the content of a wrong store", self.objects.keys(self.folder), [], Guarantee.REMOTE_RECORDS)
        self._bring_back(lost, self.remote.segments[-1])

    def _lose_last_index(self) -> None:
        """The uploads go on without its producers."""
        segment = self.remote.segments[-1]
        lost = {key: self.objects.data.pop(key) for key in [keys.index_key(self.folder, segment)]}
        self.history.known_from = segment.end_offset
        self.fill()
        self.stabilize()
        self.wait(lambda: ["a lost index stops the uploads"] * (self.remote.segments[-1] == segment))
        self._reported("misses objects")
        self._bring_back(lost, segment)

    def _lose_claim(self) -> None:
        """Another cluster adopts the store just before a list, so that list justifies no deletion."""
        data, start = self.objects.data, self.log.start_offset
        self.strike(ListObjects, TOPIC, Fate.HELD)
        data[keys.index_key(self.folder, keys.UploadName(0, 0, self.stream.uuid()))] = b""
        self.configure(local_retention_bytes=0)
        self.elect()
        self.run(1500)
        data[self.claim_key] = data[self.claim_key].replace(b'"holder": "', b'"holder": "00')
        before = set(data)
        self.release()
        self._reported(claims.READ_ONLY)
        self.fill()
        self.stabilize()
        self._expect_local(start)
        expect("the deletions without the claim", sorted(before - data.keys()), [], Guarantee.LAST_COPY)
        self.claims.adopt(validate_only=False)

    def _lose_metadata(self) -> None:
        """As after `tautolog recover`, the cluster has forgotten segments that are no longer on the disk."""
        self._expect_local(self.remote.end_offset)
        segments, topic_id = list(self.remote.segments), self.topic_id
        known = segments[: self.stream.below(len(segments)) * self._is_second]
        recovered = records.RemoteLogRecord(topic_id, 0, 0 if known else -1, known, 0, self.partition.leader_epoch + 1)
        self.commit(
            records.PartitionChangeRecord(0, topic_id, 1), records.RemoteLogRecord(topic_id, 0, -1, []), recovered
        )
        self.strike(ListObjects, TOPIC, Fate.SLOW)
        self.fill()
        self.stabilize()
        self.run(100)
        self.rest()
        expect("the remote segments", self.remote.segments[: len(segments)], segments, Guarantee.LAST_COPY)

    def _gain_objects(self) -> None:
        """A sweep deletes only the uploads that can never be published, and marks those of another cluster."""
        self.elect()
        self.rest()
        data, folder, epoch, end = self.objects.data, self.folder, self.partition.leader_epoch, self.remote.end_offset
        places = (end - 1, epoch), (end, epoch - 1), (end, epoch), (0, epoch + 1), (0, epoch)
        passed, deposed, running, later, foreign = (keys.UploadName(*place, self.stream.uuid()) for place in places)
        garbage = [keys.index_key(folder, passed), keys.index_key(folder, deposed), keys.state_key(folder, 10**6)]
        garbage.append(keys.foreign_key(folder, keys.name_of(self.remote.segments[0])))
        kept = [keys.index_key(folder, one) for one in (running, later, foreign)]
        kept += [keys.published_key(folder, foreign), f"{folder}/notes", keys.index_key(f"{folder}/old", passed)]
        data |= dict.fromkeys([*garbage, *kept], b"?")
        self.skip(LONGEST_PAUSE)
        self.run(1000)
        mark = keys.foreign_key(folder, foreign)
        if mark in data or garbage[2] not in data:
            fail("a leader calls an object foreign before its metadata is newer than its list", Guarantee.RESTORED)
        self.wait(lambda: ["a foreign segment gets no mark"] * (mark not in data))
        self.skip()
        self._reported("remote-foreign-segments")
        expect("the rest", [key for key in (*garbage, *kept) if key in data], kept, Guarantee.REMOTE_RECORDS)
        for key in (*kept, mark):
            del data[key]
        self.skip()

    def _refuse_for_long(self) -> None:
        """A store that takes no description still gets marks and deletions, and one without lists still gets marks."""
        first, data = self.remote.segments[0], self.objects.data
        if self._is_second:
            self.strike(ListObjects, TOPIC)
            self.elect()
        else:
            self.strike(Put, ".json")
            self.delete_records(first.end_offset)
        self.run(PATIENCE_MS + 500)
        self.fill()
        self.stabilize()
        self.run(300)
        self.wait(lambda: [f"a refused request holds up {key}" for key in sorted(self.needed() - data.keys())])
        expect(
            "whether the first segment stays",
            keys.index_key(self.folder, first) in data,
            self._is_second,
            Guarantee.PROGRESS,
        )
        self._reported("remote-storage-down")

    def _leave_damage(self) -> None:
        """Without another replica, a repair deletes up to the damage, but only if the store has all that goes."""
        repairs = Repairs(self, self.metadata, self.config, self.partitions, self.watch)
        repairs.stored_below = self.tiering.evidence.permitted
        segment, data = self.log.segments[-2], self.objects.data
        lost = {key: data.pop(key) for key in [keys.index_key(self.folder, self.remote.segments[-2])] * self._is_second}
        self.disk.rot(segment.log_path, HEADER_SIZE)
        self.log.integrity.suspect(segment.base_offset)
        self.run(2500)
        expect("whether the damage stays", self._says("damaged-segment"), bool(lost), Guarantee.LAST_COPY)
        data |= lost

    def _spoil_log(self) -> None:
        """Damage never reaches the store, also if it comes before a repeated put. The upload pauses, and continues after the repair."""
        self.append(*[-1] * 6)
        self.fill()
        self.stabilize()
        segment, end = self.log.integrity.segment_of(self.remote.end_offset), self.remote.end_offset
        if self._is_second:
            self.strike(Put, ".data")
            self.run(50)
            self.release()
        self.disk.rot(segment.log_path, segment.size - 1)
        errors = self.tiering.copies.errors
        self.run(3000)
        found = self.remote.end_offset, self.tiering.copies.errors - errors
        expect("the remote end before damage, and the number of tries", found, (end, 1), Guarantee.REMOTE_RECORDS)
        self.disk.rot(segment.log_path, segment.size - 1)
