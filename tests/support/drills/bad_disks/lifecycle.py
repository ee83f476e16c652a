"""The drill of the lifecycle: the disk of a broker changes its state, and a played controller fails or forgets the broker.

* The controller soon knows the state of the disk, also if it has failed to write the mark. Then one heartbeat comes in each interval.
* The reader, retention, tiered storage and the quorum follow each change of the problem, also from one kind to another.
* A broker registers again when its epoch is stale, and acts only on metadata that has its registration. It stops once, when it may.
"""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.disk_state import RETAIN_AGAIN_MS, DiskProblem, DiskProblemKind, DiskState
from tautolog.core.lifecycle import RETRY_MS, Lifecycle
from tautolog.core.metadata import disks
from tautolog.core.metadata.records import RegisterBrokerRecord
from tautolog.core.runtime.node import Answer, Failure, FailureKind, Outcome
from tautolog.core.runtime.runtime import Then
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BEAT_MS: Final = RETAIN_AGAIN_MS
_ANSWER_MS: Final = 5
_same = partial(expect, guarantee=Guarantee.PROGRESS)


class LifecycleDrill(FakeRuntime):
    """One drill. It runs on broker 1, and is its channel to the controller."""

    def __init__(self, stream: Stream) -> None:
        beats, sessions = stream.pick([(1, 9), (9, 3)])
        super().__init__(
            stream, {"broker.heartbeat.interval.ms": beats * _BEAT_MS, "broker.session.timeout.ms": sessions * _BEAT_MS}
        )
        self._stream, self._epoch, self._errors, self._opening = stream, -1, 2, True
        self._events: list[str] = []
        self._told = {"reads": False, "full": False}
        channel: Any = self
        self._lifecycle = Lifecycle(
            self,
            channel,
            self.metadata,
            self.config,
            node_id=1,
            cluster_id="id",
            directory_id=bytes(16),
            listeners=[],
            features=[],
            kept_data=True,
            opening=lambda: self._opening,
            before_stop=self._before_stop,
        )
        self.metadata.subscribe(self._lifecycle.changed)
        parts: Any = SimpleNamespace(
            reader=SimpleNamespace(
                start=partial(self._told.update, reads=True), stop=partial(self._told.update, reads=False)
            ),
            end_epoch=partial(self._events.append, "resignation"),
            retain=partial(self._events.append, "retention"),
            tell_disk=self._told.update,
            backpressure=SimpleNamespace(),
        )
        self._disk = DiskState(self, parts, self._lifecycle, parts, parts)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream = self._stream
        self._lifecycle.start()
        self.run(3 * RETRY_MS, lambda: self._lifecycle.epoch >= 0)
        self._change()
        for self._opening in (True, False):
            self.run(RETRY_MS // 2)
            _same("whether a broker is fenced", self.metadata.image.brokers[1].fenced, self._opening)
        self._opening = True  # the logs of a new topic must not fence it
        for _ in range(10):
            self._errors = stream.below(3)
            for _ in range(stream.between(1, 3)):
                self._change()
                self.run(stream.pick([0, 1, 50]))
            self._rest()
            if stream.below(4) == 0:
                self._epoch, self._errors = -1, stream.below(3)
                self.run(_BEAT_MS + 3 * RETRY_MS, lambda: self._lifecycle.epoch >= 0 <= self._epoch)
                self._change()
                self._rest()
        self._events.clear()
        self._lifecycle.leave(partial(self._events.append, "stop"))
        self._change()
        self.run(RETRY_MS)
        steps = [one for one in self._events if one not in {"resignation", "retention", "heartbeat"}]
        _same("the steps of a stop", steps, ["wish"] * 3 + ["last report", "stop"])

    def _before_stop(self, then: Action) -> None:
        self._events.append("last report")
        then()

    def _change(self) -> None:
        kind, before = self._stream.pick([None, None, *DiskProblemKind]), self._disk.problem
        is_new, full = kind != (before and before.kind), kind is DiskProblemKind.FULL
        self.run(0)
        self._events.clear()
        self._disk.change(kind and DiskProblem(kind, f"at {self.now_ms}"))
        self.run(0)
        found = self._told, self._events, [one.kind for one in self.problems.now()]
        events = ["retention" if full else "resignation"] if kind and is_new else []
        _same(
            f"what follows from the problem {kind} after {before}",
            found,
            ({"reads": bool(kind), "full": full}, events, [kind] * bool(kind)),
        )

    def _rest(self) -> None:
        self.run(4 * RETRY_MS)
        own = self.metadata.image.brokers[1]
        _same(
            "whether a broker is active, and has the mark of a bad disk,",
            (own.active, disks.is_offline(own)),
            (True, self._told["reads"]),
        )
        self._errors = 0
        for event, interval_ms, count in (
            ("heartbeat", _BEAT_MS + _ANSWER_MS, 1),
            ("retention", RETAIN_AGAIN_MS, self._told["full"]),
        ):
            self._events.clear()
            self.run(interval_ms)
            _same(f"how often a {event} comes in its interval", self._events.count(event), count)

    # the controller

    def send(self, _key: int, _versions: object, body: Any, then: Then, **_options: object) -> None:
        """See `ControllerChannel.send`."""
        self.after(
            _ANSWER_MS, lambda: then(self._register() if type(body) is BrokerRegistrationRequest else self._beat(body))
        )

    def _write(self, record: RegisterBrokerRecord) -> None:
        self.metadata.apply([record], self.metadata.end_offset + 1)

    def _register(self) -> Outcome:
        self._errors -= 1
        if self._errors > 0:
            return Failure(FailureKind.TIMED_OUT)
        if self._errors == 0:
            return Answer(4, BrokerRegistrationResponse(0, ErrorCode.DUPLICATE_BROKER_REGISTRATION))
        self._epoch = self.metadata.end_offset
        self.after(4 * _ANSWER_MS, partial(self._write, RegisterBrokerRecord(1, bytes(16), self._epoch, [], [], None)))
        return Answer(4, BrokerRegistrationResponse(0, 0, self._epoch))

    def _beat(self, body: BrokerHeartbeatRequest) -> Outcome:
        self._events.append("wish" if body.want_shut_down else "heartbeat")
        if body.broker_epoch != self._epoch:
            return Answer(
                1,
                BrokerHeartbeatResponse(
                    0, self._stream.pick([ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED])
                ),
            )
        expect(
            "the metadata that a broker lacks up to its registration",
            max(self._epoch - body.current_metadata_offset, 0),
            0,
            Guarantee.FENCED_BROKER,
        )
        self._errors -= 1
        if self._errors > 0:
            return Failure(FailureKind.TIMED_OUT)
        if self._errors < 0:
            self._write(
                disks.marked(self.metadata.image.brokers[1], offline=bool(body.offline_log_dirs))._replace(
                    fenced=body.want_fence
                )
            )
        return Answer(
            1, BrokerHeartbeatResponse(is_fenced=body.want_fence, should_shut_down=self._events.count("wish") >= 3)
        )
