"""Workers beside one broker. The drill reads the logs of that broker, so it can check each transaction and each commit when it happens.

The faults are aimed: a worker or the broker ends at the moment at which a topic has new records.
"""

from __future__ import annotations

import gc
import logging
import signal
import sys
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from tautolog.campaign.swarm.drills.expecting import DrillFailed, fail
from tautolog.campaign.swarm.drills.servers.served import ServedCluster
from tautolog.core.transactions.transaction import DECIDED
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import PORT
from tautolog.sim.guarantees import CheckFailed, Guarantee, guarantee_of
from tautolog.sim.programs.pinning import pinned
from tautolog.sim.programs.program import Program
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.worker import Worker

GROUP: Final = "shop"
SOURCE: Final = "orders"
PARTITIONS: Final = 2
PATIENCE_MS: Final = 90_000
_SESSION_MS: Final = 1500
_LOOK_MS: Final = 100
_COMMIT: Final = b"\0\0\0\1"
"""The key of a marker that commits."""
_BROKER: Final = {
    "group.min.session.timeout.ms": 1000,
    "group.initial.rebalance.delay.ms": 0,
    "log.message.timestamp.after.max.ms": 1 << 60,
    "auto.create.topics.enable": "false",
}


class WorkerDrill(ABC):
    """A subclass has `worker`, `script` and `look`. `sent` has the records of `SOURCE` by their numbers, each with its partition."""

    has_faults: bool

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.cluster = ServedCluster(stream.below(1 << 30), 1, _BROKER, checked=False)
        self.world = self.cluster.world
        self.hosts: list[Program] = []
        self.sent: dict[int, tuple[int, Record]] = {}
        self.ahead_ms = 0
        """How far the clocks of the workers are ahead."""
        self.settings: dict[str, Any] = {
            "bootstrap": f"{self.cluster.brokers[0].host}:{PORT}",
            "stop_seconds": 1,
            "kafka": {"session_timeout_ms": _SESSION_MS, "heartbeat_interval_ms": 500},
        }
        self._joined = 0
        self._errors: list[Exception] = []
        self._logs: dict[TopicPartition, _Log] = {}

    @abstractmethod
    def worker(self) -> Worker:
        """Create the worker for one start of a host."""

    @abstractmethod
    def script(self) -> None:
        """Run the drill."""

    @abstractmethod
    def look(self) -> None:
        """Check the committed records. No transaction is between its markers now."""

    @classmethod
    def drill(cls, stream: Stream) -> None:
        """Run one drill, and free its workers. Raises `CheckFailed`, or `DrillFailed` if the broker or a worker stops."""
        failure = None
        with _quiet():
            try:
                cls(stream).run()
            except Exception as error:  # noqa: BLE001  # its traceback would keep the killed workers
                guarantee = guarantee_of(error)
                failure = (
                    DrillFailed(f"{type(error).__name__}: {error}")
                    if guarantee is None
                    else CheckFailed(1, str(error), guarantee)
                )
        if failure is not None:
            raise failure

    def run(self) -> None:
        """Run the script in a world of its own."""
        with self.cluster.running(), pinned(self.world):
            self.create(SOURCE)
            self.script()

    def broken(self, text: str, guarantee: Guarantee) -> None:
        """Report a broken guarantee from a handler, where an exception would only be a failed run."""
        self._errors.append(CheckFailed(1, text, guarantee))

    # time

    @property
    def wall_ms(self) -> int:
        """The time of day of the workers."""
        return EPOCH_WALL_MS + self.world.now_ms + self.ahead_ms

    def pass_time(self, duration_ms: int) -> None:
        """Run, and look from time to time."""
        end_ms = self.world.now_ms + duration_ms
        while self.world.now_ms < end_ms:
            self.world.run_for(min(_LOOK_MS, end_ms - self.world.now_ms))
            self._look()

    def wait(self, unfinished: Callable[[], Sequence[str]], within_ms: int, guarantee: Guarantee) -> None:
        """Run until nothing is `unfinished`. After faults it may take `PATIENCE_MS`."""
        end_ms = self.world.now_ms + (PATIENCE_MS if self.has_faults else within_ms)
        while left := unfinished():
            if self.world.now_ms >= end_ms:
                fail(f"{left[0]}, {'long after the last fault' if self.has_faults else 'without a fault'}", guarantee)
            self.pass_time(_LOOK_MS)

    # the broker

    def create(self, topic: str, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic."""
        self.cluster.ask(requests.create_topic(topic, PARTITIONS, configs, timeout_ms=5000), 7)

    def send(self, partition: int, key: bytes | None, headers: list[tuple[str, bytes | None]], padding: int = 0) -> int:
        """Produce a record whose value is its number, and return that."""
        number = len(self.sent)
        record = Record(0, self.wall_ms, key, b"%d" % number + b" " * padding, headers)
        while (part := self._produced(partition, record)) is None:
            self.pass_time(_LOOK_MS)
        self.sent[number] = partition, record._replace(offset=part.base_offset)
        return number

    def _produced(self, partition: int, record: Record) -> Any:
        if not self.cluster.is_ready():
            return None
        answer = self.cluster.ask(requests.produce(SOURCE, build([record]), partition), 9)
        part = answer.responses[0].partition_responses[0]
        return None if part.error_code else part

    def _replicas(self) -> dict[TopicPartition, Any]:
        broker = self.cluster.brokers[0]
        return broker.node.replicas.partitions if broker.is_serving and not broker.node.replicas.opening else {}

    def records(self, topic: str, partition: int | None = None) -> list[Record]:
        """The committed records of a topic or of one partition at the last look, also those that were deleted since."""
        logs = (log for key, log in self._logs.items() if key[0] == topic and partition in {None, key[1]})
        return [record for log in logs for record in log.committed]

    def start_offset(self, topic: str, partition: int) -> int:
        """The offset below which the records of a partition are deleted."""
        replica = self._replicas().get((topic, partition))
        return 0 if replica is None else int(replica.log_start_offset)

    def committed(self, topic: str, partition: int) -> int:
        """The offset that the group has committed."""
        group = self.cluster.brokers[0].node.groups.groups.get(GROUP)
        found = group and group.offsets.get(topic, {}).get(partition)
        return int(found.offset) if found else 0

    def finished(self) -> list[int]:
        """The numbers of the sent records whose offsets are committed."""
        offsets = [self.committed(SOURCE, partition) for partition in range(PARTITIONS)]
        return [number for number, (partition, record) in self.sent.items() if record.offset < offsets[partition]]

    def _look(self) -> None:
        if self._errors:
            raise self._errors[0]
        replicas, broker = self._replicas(), self.cluster.brokers[0]
        if not replicas or broker.node.groups.journal.unread or broker.node.transactions.journal.unread:
            return
        with broker.disk.without_faults():
            for key, replica in replicas.items():
                if not key[0].startswith("__"):
                    self._logs.setdefault(key, _Log()).follow(replica.log)
        if not any(one.state in DECIDED for one in broker.node.transactions.transactions.values()):
            self.look()

    # the workers

    def start(self) -> None:
        """Start one more host, and wait until it has joined the group."""
        name, joined = f"worker-{len(self.hosts) + 1}", self._joined
        self.hosts.append(Program(self.world.machine(name), name, self._work))
        self.world.add(self.hosts[-1])
        self.hosts[-1].start()
        self.wait(lambda: ["a worker has not joined its group"] * (self._joined == joined), 10_000, Guarantee.PROGRESS)

    async def _work(self) -> None:
        def ready(_line: str) -> None:
            self._joined += 1

        try:
            await self.worker().run(ready)
        except Exception as error:  # noqa: BLE001  # its host would start it again, and hide the error
            self._errors.append(error)

    def strike(self, topics: Sequence[str], *, gently: bool = False) -> None:
        """End a worker or the broker right after the next write to one of these topics. `gently` never kills or pauses a worker."""
        stream, broker, host = self.stream, self.cluster.brokers[0], self.stream.pick(self.hosts)
        logs = [replica.log for key, replica in self._replicas().items() if key[0] in topics]
        end = sum(log.end_offset for log in logs)
        self.world.run_for(800, lambda: sum(log.end_offset for log in logs) > end)
        self.world.run_for(stream.pick([0, 0, 1, 4]))
        how = stream.pick(["broker", "stop"] if gently else ["kill", "kill", "kill", "pause", "stop", "broker"])
        if how == "broker":
            broker.kill()
            broker.start()
        elif how == "pause":  # longer than its session, so it wakes up as a zombie
            host.pause()
            self.pass_time(2 * _SESSION_MS)
            host.resume()
        else:
            host.signal(signal.SIGKILL if how == "kill" else signal.SIGTERM)
            host.start()

    def set_clocks_ahead(self, by_ms: int) -> None:
        """Let the time of day of all workers jump."""
        self.ahead_ms += by_ms
        for host in self.hosts:
            host.machine.clock.step(by_ms)


class _Log:
    """What a consumer of committed records gets from one partition, and the committed records behind open transactions."""

    def __init__(self) -> None:
        self.committed: list[Record] = []
        self._open: dict[int, list[Record]] = {}
        self._end = 0

    def follow(self, log: Any) -> None:
        for batch, data in log.batches(max(self._end, log.start_offset)) if self._end < log.high_watermark else ():
            if batch.next_offset > log.high_watermark:
                break
            found, self._end = list(batch_records(data, batch)), batch.next_offset
            if batch.is_control:
                self.committed += self._open.pop(batch.producer_id, []) * (found[0].key == _COMMIT)
                self.committed.sort()
            elif batch.is_transactional:
                self._open.setdefault(batch.producer_id, []).extend(found)
            else:
                self.committed += found


@contextmanager
def _quiet() -> Iterator[None]:
    """Workers log each fault, and a killed one complains when Python frees it. Older objects stay out of these collections."""
    level, hook = logging.root.manager.disable, sys.unraisablehook
    logging.disable()
    sys.unraisablehook = lambda _: None
    gc.freeze()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        try:
            yield
        finally:
            gc.collect()
            gc.unfreeze()
            sys.unraisablehook = hook
            logging.disable(level)
