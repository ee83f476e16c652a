"""A store loses objects. No last copy is deleted, each trouble is reported, and the report ends with its cause.

Each event comes twice, because the first one may leave a wrong state behind.
"""

from contextlib import suppress

import pytest

from support.draws import drawn
from support.sizes import size
from support.tiered.store_runtime import Fate
from support.tiered.tiered_broker import TOPIC, TieredBroker
from tautolog.core.remote import claims, damage, keys
from tautolog.core.remote.cache import NotLoaded, Unreadable
from tautolog.core.remote.evidence import VALID_MS
from tautolog.core.remote.removals import LONGEST_PAUSE
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS
from tautolog.core.repair.repairs import Repairs
from tautolog.core.runtime.store_calls import Get, ListObjects, Put
from tautolog.invariants.log.tiering import objects_of
from tautolog.protocol.records.batch import HEADER_SIZE


class Broker(TieredBroker):
    def __init__(self, draws):
        super().__init__(draws.noise)
        self.draws, self.is_orderly = draws, False

    def _whether(self, text):
        return self.draws.choose(text, [False, True])

    def _says(self, text):
        return any(text in f"{one.kind} {one.text}" for one in self.problems.now())

    def _reported(self, text):
        self.wait(lambda: [f"health does not say: {text}"] * (not self._says(text)), 20_000)

    def _expect_local(self, offset):
        self.configure(local_retention_bytes=0)
        self.run(2500)
        assert self.log.start_offset == offset, "the local start"

    def _bring_back(self, lost, segment):
        if self.draws.choose("an operator", ["restores the objects", "deletes the records"]) == "restores the objects":
            self.objects.data |= lost
            self.skip()
        else:
            self.delete_records(segment.end_offset)

    def lose_copy(self):
        """A full disk begins an upload, so then the last index stays. `lose_last_index` has that case."""
        is_full = self._whether("the disk is full")
        data, segment = self.objects.data, self.remote.segments[-1 - is_full]
        key = self.draws.choose("object", objects_of(self.folder, segment))
        lost = {key: data.pop(key)}
        if self._whether("it is only shorter"):
            data[key] = lost[key][:-1]
        self.tiering.tell_disk(full=is_full)
        self._expect_local(segment.base_offset)
        self.tiering.tell_disk(full=False)
        self._reported("keeps local segments")
        self.skip(LONGEST_PAUSE)
        self._reported("missing objects")
        for problem in self.problems.now():
            if problem.kind == "remote-data-missing":
                assert ": tautolog backup " in problem.advice, "the advice deletes records that the local log still has"
        self._bring_back(lost, segment)

    def lose_after_list(self):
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

    def lose_object(self):
        """One wrong read is no damage, and neither is an outage. A second wrong read is, until the object is back."""
        data, segment = self.objects.data, self.remote.segments[0]
        names = [keys.part_key(self.folder, segment, 0), keys.index_key(self.folder, segment)]
        for lasts in (False, True):
            key = self.draws.choose("object", names)
            self.skip()  # the cache forgets
            content = data.pop(key)
            if self._whether("it is only changed"):
                data[key] = content[:35] + bytes([content[35] ^ 1]) + content[36:]
            with pytest.raises(Unreadable):  # noqa: PT012  # the read must first wait for the store
                for _ in range(3):
                    with suppress(NotLoaded):
                        self.reads.read(self.partition, segment.base_offset, 1, segment.end_offset, at_least_one=True)
                    self.run(10)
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
            assert found == [False, lasts], "the reports after a failed and a second read"
        self._bring_back({key: content}, segment)

    def lose_all(self):
        """It may be another store, so it gets nothing."""
        lost = {key: self.objects.data.pop(key) for key in self.objects.keys(self.folder)}
        if self._whether("a new leader epoch begins"):
            self.elect()
        self.fill()
        self.stabilize()
        self._reported("finds none")
        self.run(LONGEST_BACKOFF_MS + 1500)
        assert self.objects.keys(self.folder) == [], "the content of a wrong store"
        self._bring_back(lost, self.remote.segments[-1])

    def lose_last_index(self):
        """The uploads go on without its producers."""
        segment = self.remote.segments[-1]
        lost = {key: self.objects.data.pop(key) for key in [keys.index_key(self.folder, segment)]}
        self.history.known_from = segment.end_offset
        self.fill()
        self.stabilize()
        self.wait(lambda: ["a lost index stops the uploads"] * (self.remote.segments[-1] == segment))
        self._reported("missing objects")
        self._bring_back(lost, segment)

    def lose_claim(self):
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
        assert sorted(before - data.keys()) == [], "the deletions without the claim"
        self.claims.adopt(validate_only=False)

    def leave_damage(self):
        """Without another replica, a repair deletes up to the damage, but only if the store has all that goes."""
        repairs = Repairs(self, self.metadata, self.config, self.partitions, self.watch)
        repairs.stored_below = self.tiering.evidence.permitted
        segment, data = self.log.segments[-2], self.objects.data
        lost = {
            key: data.pop(key)
            for key in [keys.index_key(self.folder, self.remote.segments[-2])]
            * self._whether("the store lacks an earlier segment")
        }
        self.disk.rot(segment.log_path, HEADER_SIZE)
        self.log.integrity.suspect(segment.base_offset)
        self.run(2500)
        assert self._says("damaged-segment") == bool(lost), "whether the damage stays"
        data |= lost

    def spoil_log(self):
        """Damage never reaches the store, also if it comes before a repeated put. The upload pauses, and continues after the repair."""
        self.append(*[-1] * 6)
        self.fill()
        self.stabilize()
        segment, end = self.log.integrity.segment_of(self.remote.end_offset), self.remote.end_offset
        if self._whether("the first put fails"):
            self.strike(Put, ".data")
            self.run(50)
            self.release()
        self.disk.rot(segment.log_path, segment.size - 1)
        errors = self.tiering.copies.errors
        self.run(3000)
        found = self.remote.end_offset, self.tiering.copies.errors - errors
        assert found == (end, 1), "the remote end before damage, and the number of tries"
        self.disk.rot(segment.log_path, segment.size - 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "event",
    [
        Broker.lose_copy,
        Broker.lose_after_list,
        Broker.lose_object,
        Broker.lose_all,
        Broker.lose_last_index,
        Broker.lose_claim,
        Broker.leave_damage,
        Broker.spoil_log,
    ],
)
@drawn(size(4, 200))
def test_records_stay_and_the_broker_recovers(event, draws):
    broker = Broker(draws)
    for _ in range(2):
        broker.configure(local_retention_bytes=-1)
        broker.fill(draws.choose("new segments", [2, 3]), 3)
        broker.rest()
        broker.run(100)
        draws.step(event.__name__.replace("_", " "))
        event(broker)
        broker.rest()
    broker.finish()
