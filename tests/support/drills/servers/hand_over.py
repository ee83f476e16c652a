"""The drill of the hand-over: the disk of one broker is slow, full, stalled or failing, and then works again.

* A disk that is only slow, or a process that is only paused, hands nothing over.
* Otherwise the broker names the right problem in time, other replicas take writes, and the broker sends clients to them.
* A partition without another replica keeps its leader.
* The broker returns by itself, but not before its good rounds, of which it needs twice as many after a relapse.
"""

from __future__ import annotations

import errno
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.servers.served import ServedCluster
from tautolog.core.disk_state import DiskProblemKind
from tautolog.net.disk.disk_probe import GOOD_ROUNDS, ROUNDS
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.clients.link import Failure
from tautolog.sim.faults import Fault, apply
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS

_ROUND_MS: Final = 100
_STALL_MS: Final = 2500
_SOON_MS: Final = 1200
"""Less than the interval of the heartbeats, which must not be waited for. It has room for the election of a controller."""


class HandOverDrill:
    """One drill. The broker with the bad disk leads `shared` and `alone`, and follows in `other`."""

    def __init__(self, stream: Stream) -> None:
        self._kind, is_controller = stream.pick([(kind, leads) for leads in (True, False) for kind in DiskProblemKind])
        self._stream, self._is_controller = stream, is_controller
        settings = {
            "disk.stall.timeout.ms": ROUNDS * _ROUND_MS,
            "disk.reserve.bytes": 16 << 20,
            "broker.heartbeat.interval.ms": 4000,
            "controller.quorum.election.backoff.max.ms": 100,
            "replica.fetch.backoff.ms": 200,
        }
        self._cluster = ServedCluster(
            stream.below(1 << 30), 3, settings, checked=self._kind is not DiskProblemKind.FAILING
        )
        self._bad = 1

    @property
    def _broker(self) -> Any:
        return self._cluster.brokers[self._bad - 1].node

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        cluster = self._cluster
        with cluster.running():
            nodes = [one.node for one in cluster.brokers]
            self._bad = next(one.node_id for one in nodes if (one.quorum.leader is not None) == self._is_controller)
            good = self._bad % 3 + 1
            for name, replicas in (("shared", [self._bad, good]), ("other", [good, self._bad]), ("alone", [self._bad])):
                cluster.ask(requests.place_topic(name, [replicas], timeout_ms=5000), 7, good)
            cluster.world.run_for(50)
            self._harmless()
            # A sync of one stall may end during the next one, which then has no exact beginning.
            for relapses in range(1 if self._kind is DiskProblemKind.STALLED else self._stream.between(1, 2)):
                self._hand_over(good, GOOD_ROUNDS[0] << relapses)

    def _write(self, topic: str, node_id: int) -> int | None:
        batch = build([(None, bytes(300))], timestamp=EPOCH_WALL_MS + self._cluster.world.now_ms)
        answer = self._cluster.ask(requests.produce(topic, batch, timeout_ms=800), 9, node_id, 1000)
        return None if isinstance(answer, Failure) else int(answer.responses[0].partition_responses[0].error_code)

    def _state(self, node_id: int) -> list[tuple[int, list[int]]]:
        topics = self._cluster.brokers[node_id - 1].node.image.topics
        return [
            (state.leader, sorted(state.isr))
            for name in ("shared", "other", "alone")
            for state in topics[name].partitions
        ]

    def _harmless(self) -> None:
        world, name, before = self._cluster.world, self._cluster.brokers[self._bad - 1].name, self._state(self._bad)
        kind, amount = self._stream.pick([("disk-slow", 2 * _ROUND_MS), ("pause", 0)])
        apply(world, Fault(world.now_ms, kind, (name,), 8 * _ROUND_MS, amount))
        self._write("alone", self._bad)
        world.run_for(10 * _ROUND_MS, lambda: self._broker.disk.problem is not None)
        found = self._broker.disk.problem, self._state(self._bad)
        expect(f"the state of a broker after the fault {kind}", found, (None, before), Guarantee.LIMITS)

    def _hand_over(self, good: int, good_rounds: int) -> None:
        cluster, world, bad = self._cluster, self._cluster.world, self._bad
        process, began_ms = cluster.brokers[bad - 1], world.now_ms
        if self._kind is DiskProblemKind.STALLED:
            apply(world, Fault(began_ms, "disk-stall", (process.name,), _STALL_MS))
        elif self._kind is DiskProblemKind.FULL:
            process.disk.capacity = process.disk.used_bytes
        else:
            process.disk.system.probe_error = errno.EROFS
        cluster.expect_within(
            (ROUNDS + 3) * _ROUND_MS, lambda: self._broker.disk.problem, f"the disk is not {self._kind}"
        )
        expect("the problem", [one.kind for one in self._broker.problems.now()], [self._kind], Guarantee.DESCRIPTIONS)
        handed_over = [(good, [good]), (good, [good]), (bad, [bad])]
        cluster.expect_within(_SOON_MS, lambda: self._state(good) == handed_over, "the broker has not handed over")
        expect("the error of a write to the next leader", self._write("shared", good), 0, Guarantee.PROGRESS)
        cluster.expect_within(300, lambda: self._state(bad) == handed_over, "the broker does not know the next leaders")
        answer = cluster.ask(MetadataRequest([MetadataRequestTopic(name="shared")]), 9, bad, _ROUND_MS)
        if isinstance(answer, Failure):
            fail(f"a broker with the problem {self._kind} does not send clients to the next leader", Guarantee.ANSWERED)
        world.run_for(
            max(began_ms + _STALL_MS - 10 - world.now_ms, 0) if self._kind is DiskProblemKind.STALLED else 3 * _ROUND_MS
        )
        expect("the replicas while the disk does not work", self._state(good), handed_over, Guarantee.PROGRESS)
        process.disk.capacity, process.disk.system.probe_error = None, 0
        if world.run_for((good_rounds - 1) * _ROUND_MS - 10, lambda: self._broker.disk.problem is None):
            fail(f"the broker returns before {good_rounds} good rounds", Guarantee.LIMITS)
        limit_ms = 4 * _ROUND_MS + _STALL_MS * (
            self._kind is DiskProblemKind.STALLED
        )  # a sync that has just begun is slow, too
        cluster.expect_within(limit_ms, lambda: self._broker.disk.problem is None, "the broker still has its problem")
        whole = [(good, sorted([bad, good]))] * 2 + [(bad, [bad])]
        cluster.expect_within(2 * _SOON_MS, lambda: self._state(good) == whole, "the broker is not in sync again")
        expect("the error of a write after the return", self._write("alone", bad), 0, Guarantee.PROGRESS)
