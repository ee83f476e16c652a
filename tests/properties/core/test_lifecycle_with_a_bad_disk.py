"""The disk of a broker changes its state, while the controller fails or forgets the broker.

* The controller soon knows the state of the disk, also if it has failed to write the mark. Then one heartbeat comes in each interval.
* The reader, retention, tiered storage and the quorum follow each change of the problem, also from one kind to another.
* A broker registers again when its epoch is stale, and acts only on metadata that has its registration. It stops once, when it may.
"""

from functools import partial

from support.broker.metadata import FEATURES
from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.disk_state import RETAIN_AGAIN_MS, DiskProblem, DiskProblemKind, DiskState
from tautolog.core.lifecycle import RETRY_MS, Lifecycle
from tautolog.core.metadata import disks
from tautolog.core.metadata.records import RegisterBrokerRecord
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatResponse
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse

BEAT_MS = RETAIN_AGAIN_MS
ANSWER_MS = 5


class Parts:
    """The parts of a broker that `DiskState` tells of a problem."""

    def __init__(self, events):
        self.events, self.reads, self.full = events, False, False
        self.reader = self.backpressure = self

    def start(self):
        self.reads = True

    def stop(self):
        self.reads = False

    def end_epoch(self):
        self.events.append("resignation")

    def retain(self):
        self.events.append("retention")

    def tell_disk(self, *, full):
        self.full = full


class Broker(FakeRuntime):
    """The lifecycle of broker 1. The controller fails in its next `errors` requests."""

    def __init__(self, draws):
        beats, sessions = draws.choose("interval of the heartbeats, and timeout", [(1, 9), (9, 3)])
        super().__init__(
            draws, {"broker.heartbeat.interval.ms": beats * BEAT_MS, "broker.session.timeout.ms": sessions * BEAT_MS}
        )
        self.draws, self.epoch, self.errors, self.opening = draws, -1, 2, True
        self._events = []
        self.callee, self.answer_ms, self.parts = self.play, ANSWER_MS, Parts(self._events)
        self.lifecycle = Lifecycle(
            self,
            self.controller,
            self.metadata,
            self.config,
            node_id=1,
            cluster_id="id",
            directory_id=bytes(16),
            listeners=[],
            kept_data=True,
            opening=lambda: self.opening,
            before_stop=self.before_stop,
        )
        self.metadata.subscribe(self.lifecycle.changed)
        self.disk = DiskState(self, self.parts, self.lifecycle, self.parts, self.parts)

    def before_stop(self, then):
        self._events.append("last report")
        then()

    def change(self):
        kind, before = self.draws.pick([None, None, *DiskProblemKind]), self.disk.problem
        is_new, full = kind != (before and before.kind), kind is DiskProblemKind.FULL
        self.run(0)
        self._events.clear()
        self.draws.step(f"the disk is {kind or 'good'}")
        self.disk.change(kind and DiskProblem(kind, f"at {self.now_ms}"))
        self.run(0)
        assert (self.parts.reads, self.parts.full) == (bool(kind), full)
        assert self._events == (["retention" if full else "resignation"] if kind and is_new else [])
        assert [one.kind for one in self.problems.now()] == [kind] * bool(kind)

    def rest(self):
        self.run(4 * RETRY_MS)
        own = self.metadata.image.brokers[1]
        assert (own.active, disks.is_offline(own)) == (True, self.parts.reads), (
            "whether a broker is active, and has the mark of a bad disk"
        )
        self.errors = 0
        for event, interval_ms, count in (
            ("heartbeat", BEAT_MS + ANSWER_MS, 1),
            ("retention", RETAIN_AGAIN_MS, self.parts.full),
        ):
            self._events.clear()
            self.run(interval_ms)
            assert self._events.count(event) == count, f"how often a {event} comes in its interval"

    # the controller

    def play(self, call):
        return self.admit() if type(call.body) is BrokerRegistrationRequest else self.beat(call.body)

    def write(self, record):
        self.metadata.apply([record], self.metadata.end_offset + 1)

    def admit(self):
        self.errors -= 1
        if self.errors > 0:
            return Failure(FailureKind.TIMED_OUT)
        if self.errors == 0:
            return Answer(4, BrokerRegistrationResponse(0, ErrorCode.DUPLICATE_BROKER_REGISTRATION))
        self.epoch = self.metadata.end_offset
        record = RegisterBrokerRecord(1, self.lifecycle.incarnation_id, self.epoch, [], FEATURES, None)
        self.after(4 * ANSWER_MS, partial(self.write, record))
        return Answer(4, BrokerRegistrationResponse(0, 0, self.epoch))

    def beat(self, body):
        self._events.append("wish" if body.want_shut_down else "heartbeat")
        if body.broker_epoch != self.epoch:
            return Answer(
                1,
                BrokerHeartbeatResponse(
                    0, self.draws.pick([ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED])
                ),
            )
        assert max(self.epoch - body.current_metadata_offset, 0) == 0, (
            "the metadata that a broker lacks up to its registration"
        )
        self.errors -= 1
        if self.errors > 0:
            return Failure(FailureKind.TIMED_OUT)
        if self.errors < 0:
            self.write(
                disks.marked(self.metadata.image.brokers[1], offline=bool(body.offline_log_dirs))._replace(
                    fenced=body.want_fence
                )
            )
        return Answer(
            1, BrokerHeartbeatResponse(is_fenced=body.want_fence, should_shut_down=self._events.count("wish") >= 3)
        )


@drawn(size(10, 1500))
def test_controller_soon_knows_the_state_of_the_disk(draws):
    broker = Broker(draws)

    broker.lifecycle.start()
    broker.run(3 * RETRY_MS, lambda: broker.lifecycle.epoch >= 0)
    broker.change()
    for broker.opening in (True, False):
        broker.run(RETRY_MS // 2)
        assert broker.metadata.image.brokers[1].fenced == broker.opening, "whether a broker is fenced"
    broker.opening = True  # the logs of a new topic must not fence it
    for _ in range(10):
        broker.errors = draws.choose("failures of the controller", range(3))
        for _ in range(draws.between(1, 3)):
            broker.change()
            broker.run(draws.pick([0, 1, 50]))
        broker.rest()
        if draws.happens(250_000):
            draws.step("the controller forgets the broker")
            broker.epoch, broker.errors = -1, draws.below(3)
            broker.run(BEAT_MS + 3 * RETRY_MS, lambda: broker.lifecycle.epoch >= 0 <= broker.epoch)
            broker.change()
            broker.rest()
    broker._events.clear()
    draws.step("the broker wants to stop")
    broker.lifecycle.leave(partial(broker._events.append, "stop"))
    broker.change()
    broker.run(RETRY_MS)
    steps = [one for one in broker._events if one not in {"resignation", "retention", "heartbeat"}]
    assert steps == ["wish"] * 3 + ["last report", "stop"], "the steps of a stop"


@drawn(size(3, 100))
def test_late_refusal_of_an_earlier_epoch_does_not_end_the_new_registration(draws):
    broker = Broker(draws)
    broker.errors = 0
    broker.opening = False
    broker.lifecycle.start()
    broker.run(4 * RETRY_MS)
    broker.rest()

    draws.step("the controller forgets the broker, and its response to the next heartbeat is slow")
    broker.epoch = -1
    broker.answer_ms = BEAT_MS // 2
    broker.disk.change(DiskProblem(DiskProblemKind.FULL, "for a moment"))
    broker.run(0)
    broker.answer_ms = ANSWER_MS
    broker.disk.change(None)
    assert broker.run(BEAT_MS // 4, lambda: broker.lifecycle.epoch == broker.epoch >= 0)

    epoch = broker.epoch
    assert not broker.run(2 * BEAT_MS, lambda: broker.lifecycle.epoch != epoch), "the broker has given up its epoch"
