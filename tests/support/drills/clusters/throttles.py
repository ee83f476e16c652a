"""The drill of the throttles: new replicas are copied at the rate of their throttle, and nothing else waits for it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from support.checked_cluster import CheckedCluster
from support.drills.expecting import fail
from tautolog.core.configs import throttles
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata import displaced
from tautolog.protocol.records.record import Record
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_BATCH_BYTES, _BATCHES = 470, 14
_FETCH_BYTES: Final = 1000
_PROMPT_MS: Final = 100
_SOON_MS: Final = 1200


class ThrottleDrill(CheckedCluster):
    """The topics `slow` and `free` get replicas on broker 3, and `live` has one there. Only `free` is in no list."""

    def __init__(self, stream: Stream) -> None:
        self._kind = stream.pick(["follower", "controller", "leader"])
        self._rate = stream.pick([3000, 6000])
        settings = {
            "replica.fetch.max.bytes": _FETCH_BYTES,
            "replica.fetch.wait.max.ms": 200,  # a replica that has waited for the throttle also waits for the open fetch
            "replication.quota.window.num": 1,
            "leader.imbalance.check.interval.seconds": 1,
            displaced.RATE: self._rate,
        }
        super().__init__(stream, (1, 2, 3), settings)

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        self.start()
        self.create("live", [[1, 3]])
        (self._of_controller if self._kind == "controller" else self._of_operator)()

    def _fill(self, topic: str, batches: int) -> None:
        for index in range(len(self.image.topics[topic].partitions)):
            for _ in range(batches):
                self._write(topic, index, _BATCH_BYTES - 70)

    def _write(self, topic: str, index: int, size: int) -> None:
        began_ms = self.now_ms
        part = self.write(topic, index, [Record(0, self.instant().wall_ms, None, bytes(size))])
        if part is None or part.error_code or self.now_ms - began_ms > _PROMPT_MS:
            fail(
                f"a write to {topic}-{index} takes {self.now_ms - began_ms} ms, while replicas are throttled",
                Guarantee.LIMITS,
            )

    def _copied(self) -> list[int]:
        found = (
            self.up[3].node.replicas.get("slow", index) for index in range(len(self.image.topics["slow"].partitions))
        )
        return [0 if one is None else one.log.size_bytes for one in found]

    def _moving(self, topic: str) -> Iterator[str]:
        return (f"{topic} still moves" for state in self.image.topics[topic].partitions if state.adding)

    def _of_operator(self) -> None:
        stream = self.stream
        on_leader, on_follower = self._kind == "leader" or stream.below(3) == 0, self._kind == "follower"
        leaders = [1, 1] if on_leader and not on_follower else [1, stream.between(1, 2)]
        lists = {throttles.LEADER_REPLICAS: stream.pick(["*", f"0:1,1:{leaders[1]}"])}
        lists[throttles.FOLLOWER_REPLICAS] = stream.pick(["*", "0:3, 01:3"])
        self.create("slow", [[one] for one in leaders], lists)
        self.create("free", [[1]], stream.pick([{}, dict.fromkeys(lists, "0:2,1:3,1:1")]))
        if counts_live := stream.below(2):
            self.admin(requests.alter_configs("live", dict.fromkeys(lists, "*")))
        self._fill("slow", _BATCHES)
        self._fill("free", _BATCHES)
        rates = [throttles.LEADER_RATE] * on_leader + [throttles.FOLLOWER_RATE] * on_follower
        self.admin(requests.alter_configs("", dict.fromkeys(rates, self._rate), Resource.BROKER))
        for index, leader in enumerate(leaders):
            self.admin(requests.reassign("slow", index, [leader, 3]))
        began_ms = self.now_ms
        self.admin(requests.reassign("free", 0, [1, 3]))
        self.wait(lambda: self._moving("free"), 600)
        if stream.below(3):
            self._watch(began_ms, 2 * _BATCHES * _BATCH_BYTES)
        else:
            for _ in range(10 * counts_live):  # far above the rate
                self._write("live", 0, 5000)
            self.admin(requests.alter_configs("", dict.fromkeys(rates, stream.pick([None, 1 << 30])), Resource.BROKER))
            self.wait(lambda: self._moving("slow"), _SOON_MS)

    def _of_controller(self) -> None:
        """The moves that the controller begins by itself need no list."""
        self.processes[3].kill()
        self.wait(lambda: ["broker 3 is not fenced"] * self.image.brokers[3].active)
        self.admin(requests.create_topic("slow", 6, replication_factor=1))
        self.wait(lambda: [f"slow-{at} has no leader" for at in range(6) if not self.leading("slow", at)])
        self._fill("slow", _BATCHES)
        self.processes[3].start()
        if not self.run(10_000, lambda: displaced.has_moves(self.image)):
            fail("no partition moves to the broker that has returned", Guarantee.PROGRESS)
        self.run(30)
        self._watch(self.now_ms - 30, len(displaced.moves(self.image)) * _BATCHES * _BATCH_BYTES)

    def _watch(self, began_ms: int, total: int) -> None:
        """An idle throttle has saved the bytes of a second, and each fetch may exceed it by one part for each partition."""
        while any(self._moving("slow")):
            self._write("live", 0, 1)
            self.run(200)
            copied, seconds = self._copied(), (self.now_ms - began_ms) / 1000
            if sum(copied) > self._rate * (seconds + 0.2) + 4 * _FETCH_BYTES:
                fail(f"{sum(copied)} bytes are copied in {seconds} s, at a rate of {self._rate}", Guarantee.LIMITS)
            if sum(copied) < min(0.7 * self._rate * (seconds - 1), total) or seconds > 2 * total / self._rate + 3:
                fail(f"only {copied} bytes are copied in {seconds} s, at a rate of {self._rate}", Guarantee.PROGRESS)
            if sum(copied) > 0.7 * total and sum(map(bool, copied)) < total // (_BATCHES * _BATCH_BYTES):
                fail(f"the throttled replicas do not take turns: they have {copied} bytes", Guarantee.PROGRESS)
