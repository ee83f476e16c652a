"""Each kind of change interrupts the uploads at any request, while the store fails or is slow. `TieredBroker` has the rules."""

import pytest

from support.draws import drawn
from support.sizes import size
from support.tiered.store_runtime import Fate, path_of
from support.tiered.tiered_broker import KEY, TOPIC, TieredBroker
from tautolog.common.steps import finish
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import claims, keys
from tautolog.core.runtime.store_calls import Delete, Get, ListObjects, Put

REQUESTS = (
    (Put, ".data"),
    (Put, keys.INDEX),
    (Put, keys.PUBLISHED),
    (Put, ".json"),
    (Get, TOPIC),
    (Delete, ""),
    (ListObjects, TOPIC),
)


class Broker(TieredBroker):
    def __init__(self, draws):
        super().__init__(draws.noise)
        self.draws = draws
        self.configure(local_retention_bytes=draws.choose("local.retention.bytes", [0, 0, -1]))

    def begin_uploads(self):
        """Stop in the middle of them."""
        draws = self.draws
        fate = draws.choose("before that, a trouble of the store", list(Fate)[1:])
        if (some := draws.pick([*REQUESTS, *[None] * len(REQUESTS)])) is None:
            draws.detail("for a third of all requests")
            self.fate = lambda request: fate if TOPIC in path_of(request) and not self.stream.below(3) else Fate.WORKS
        else:
            draws.detail(f"for each {some[0].__name__} with {some[1]!r}")
            self.strike(*some, fate)
        self.lost_requests = draws.choose("lost requests to the controller", [0, 0, 1, 2])
        self.fill(draws.choose("new segments", [1, 1, 2]), draws.pick([3, 9]))
        if draws.choose("they are committed in two steps", [False, True]):
            self.partition.log.local.set_high_watermark(
                max(self.log.high_watermark, draws.pick(self.history.entries[-3:]).end)
            )
            self.run(60)
        self.stabilize()
        self.requests.clear()
        count = draws.choose("requests before the change", [1, 2, 3, *range(1, 10)])
        self.run(1500, lambda: len(self.requests) >= count)

    def report(self, level, text):
        """The disk is intact, so no upload has a reason to give up."""
        assert "upload failed" not in text, f"the broker logs the {level}: {text}"

    def lose_the_claim(self):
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

    def load_a_snapshot(self):
        finish(self.metadata.restoring(self.metadata.snapshot(), self.metadata.end_offset))

    def _stay_away(self):
        """A partition that this broker need not upload has no backlog."""
        if self.draws.choose("it lasts", [False, True, True]):
            self.run(400)
            pressure = self.tiering.backpressure
            before, pressure.space = pressure.space, lambda: (1 << 20, 0)
            assert not pressure.refuses(TOPIC), "a short disk refuses a topic for which no upload is due"
            pressure.space = before

    def follow_for_a_while(self):
        self.elect(2)
        self._stay_away()
        self.elect()

    def reopen_the_log(self):
        """The log may be opened a while after the change of the metadata."""
        self.close()
        self.tiering.look(KEY)
        self.run(self.draws.choose("ms until it is opened", [0, 50]))
        self.open()
        self.partition.update(self.metadata.image.topics[TOPIC].partitions[0], self.now, self.without)

    def delete_some_records(self):
        start, end = self.partition.log_start_offset, self.log.end_offset
        borders = [one.end_offset for one in self.remote.segments]
        inside = self.draws.between(start, end)
        self.delete_records(self.draws.choose("below offset", [end, inside, inside, *borders[-2:]]))

    def pause_the_copies(self):
        self.configure(remote_log_copy_disable=True)
        self._stay_away()
        self.configure(remote_log_copy_disable=False)

    def switch_off_and_on(self):
        self.allowed_start = max(self.allowed_start, self.log.start_offset)
        self.configure(remote_storage_enable=False)
        self._stay_away()
        self.configure(remote_storage_enable=True)

    def replace_the_topic(self):
        self.commit()
        self.close()
        removals = remote_logs.deleted(self.image, [self.image.topics[TOPIC]], self.next_offset)
        self.write([*removals, records.RemoveTopicRecord(self.topic_id)])
        self.create()


@pytest.mark.slow
@drawn(size(20, 500))
def test_uploads_stay_exact_and_catch_up_after_each_change(draws):
    broker = Broker(draws)
    changes = [
        broker.elect,
        broker.follow_for_a_while,
        broker.start,
        broker.reopen_the_log,
        *[broker.delete_some_records] * 2,
    ]
    changes += [
        broker.pause_the_copies,
        broker.switch_off_and_on,
        broker.replace_the_topic,
        broker.load_a_snapshot,
        broker.lose_the_claim,
    ]
    for change in draws.steps(6, changes):
        broker.begin_uploads()
        change()
        broker.stabilize()
        broker.run(draws.choose("ms until the trouble ends", [0, 400, 2000]))
        broker.rest()
    broker.finish()
