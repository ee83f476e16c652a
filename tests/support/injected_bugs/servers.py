"""Bugs in the server (`tautolog.net`). The simulator runs the same server, so it must find them."""

from collections import deque

from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.net.server.answers import PRODUCE, Answers, OpenRequest
from tautolog.net.server.calls import Calls
from tautolog.net.server.connection import Connection
from tautolog.net.server.durability import Durability
from tautolog.net.server.node import Driver
from tautolog.net.server.receiving import ReceiveBuffer
from tautolog.net.server.syncs import Syncs
from tautolog.sim.disk import SimDisk

from . import Bug


def answers_do_not_wait_for_a_sync(patch):
    real = Durability.hold
    patch.setattr(Durability, "hold", lambda self, effect: self._data.begun > self._data.ended and real(self, effect))


def writes_during_a_sync_count_as_synced(patch):
    real = Durability.end

    def end(self, series, release):
        if series is self._data:
            self._for_all = deque((0, 0, effect) for _, _, effect in self._for_all)
        return real(self, series, release)

    patch.setattr(Durability, "end", end)


def failed_sync_counts_as_successful(patch):
    def synced(self, series, sync, _done):
        self._storage.end_sync(sync)
        if not self._closed:
            self._end(series)

    patch.setattr(Syncs, "_synced", synced)


def only_metadata_is_synced(patch):
    real = SimDisk.begin_sync
    patch.setattr(SimDisk, "begin_sync", lambda self, _folder="", **_: real(self, METADATA_FOLDER))


def answers_are_sent_out_of_order(patch):
    def collect(self):
        for request in [request for request in self.open if request.answer_bytes is not None]:
            self.open.remove(request)
            self.ready += request.answer_bytes
            self.size += sum(map(len, request.answer_bytes))

    patch.setattr(Answers, "collect", collect)
    patch.setattr(Answers, "hold_back", lambda self, _key: False)


def bytes_after_an_incomplete_frame_are_lost(patch):
    real = ReceiveBuffer._move

    def move(self, size):
        self.end = min(self.end, self.begin + 64)
        real(self, size)

    patch.setattr(ReceiveBuffer, "_move", move)


def frame_before_an_incomplete_one_is_served_twice(patch):
    real = ReceiveBuffer.settle

    def settle(self):
        if self.begin < self.end and self.data is self._shared:
            self.begin = 0
        real(self)

    patch.setattr(ReceiveBuffer, "settle", settle)


def waiting_request_is_dropped(patch):
    def answered(self):
        self._answers.collect()
        if not self._turn_due:
            self._send()

    patch.setattr(Connection, "answered", answered)


def earlier_timer_does_not_replace_a_later_one(patch):
    real = Driver.settle

    def settle(self):
        if self._wake is None:
            real(self)

    patch.setattr(Driver, "settle", settle)


def answer_of_another_produce_request_is_sent(patch):
    real = OpenRequest.encode
    earlier = []

    def encode(self, message):
        if self.key == PRODUCE:
            earlier.append(message)
            message = earlier[-2 if len(earlier) % 20 == 0 else -1]
        return real(self, message)

    patch.setattr(OpenRequest, "encode", encode)


def unanswered_call_has_no_outcome(patch):
    real = Calls.ended

    def ended(self, place):
        for pending in self._channels[place]._sent:
            if pending.timer is not None:
                pending.timer.cancel()
        self._channels[place]._sent.clear()
        real(self, place)

    patch.setattr(Calls, "ended", ended)


BUGS = [
    Bug(answers_do_not_wait_for_a_sync, "power-cut", 2),
    Bug(writes_during_a_sync_count_as_synced, "power-cut", 4, slow=True),
    Bug(failed_sync_counts_as_successful, "disk", 3),
    Bug(only_metadata_is_synced, "power-cut", 0),
    Bug(answers_are_sent_out_of_order, "calm", 0),
    Bug(bytes_after_an_incomplete_frame_are_lost, "calm", 0),
    Bug(frame_before_an_incomplete_one_is_served_twice, "calm", 0),
    Bug(waiting_request_is_dropped, "calm", 2),
    Bug(earlier_timer_does_not_replace_a_later_one, "calm", 22),
    Bug(answer_of_another_produce_request_is_sent, "calm", 0),
    Bug(unanswered_call_has_no_outcome, "cluster", 402, slow=True),
]
