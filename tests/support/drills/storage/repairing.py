"""The real repairs of one broker, beside another replica that is only a log."""

from __future__ import annotations

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from support.drills.storage.memory import MemoryDisk
from support.runtime import FakeRuntime
from tautolog.common.steps import finish
from tautolog.core.log.config import LogConfig
from tautolog.core.log.integrity import Watch
from tautolog.core.log.log import Log
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.repair import copies
from tautolog.core.repair.repairs import Repairs
from tautolog.core.runtime.node import CONTROLLERS, Address, Answer, Failure, FailureKind
from tautolog.core.runtime.timers import Action
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream


class RepairingNode(FakeRuntime):
    """Broker 1 and its network. Broker 2 answers from `source`, or not at all without one. Broker 3 never answers."""

    def __init__(self, stream: Stream, settings: Mapping[str, object]) -> None:
        super().__init__(stream, settings)
        self.stream, self.watch = stream, Watch()
        self.storage = self.disk = MemoryDisk()
        self.source: Log | None = None
        self.spoils_answers = False
        self.delay_ms = 1
        self.discarded: list[str] = []
        self.partitions: dict[TopicPartition, Any] = {}
        brokers = {node_id: SimpleNamespace(endpoint={CONTROLLERS: ("other", node_id)}.get) for node_id in (2, 3)}
        metadata: Any = SimpleNamespace(image=SimpleNamespace(brokers=brokers))
        config: Any = SimpleNamespace(get_list=lambda _: self.discarded)
        self.repairs = Repairs(self, metadata, config, self.partitions, self.watch)

    def open(self, folder: str, config: LogConfig, watch: Watch) -> Log:
        """Open a log on its disk."""
        log = Log(self.disk, folder, config, lambda *_: None, self.when_durable, watch=watch)
        log.open(self.now)
        return log

    def add(self, log: Log, index: int = 0) -> None:
        """Make a log one of its partitions."""
        ids = {"topic": "events", "index": index, "topic_id": bytes(16), "node_id": 1, "isr": [1, 2, 3]}
        replicas = self.stream.pick([[1, 2], [3, 1, 2]])
        self.partitions["events", index] = SimpleNamespace(log=log, remote=RemoteLog(), replicas=replicas, **ids)

    def when_durable(self, action: Action, *_: Any, **_options: Any) -> None:
        """See `Runtime.when_durable`."""
        self.after(2, self.disk.begin_sync())
        self.after(2, action)

    def call(self, to: Address, *arguments: Any, **_options: Any) -> None:
        """See `Runtime.call`."""
        (body, then), log = arguments[-2:], self.source
        if log is None or to[1] != 2:
            self.after(3, lambda: then(Failure(FailureKind.UNREACHABLE)))
            return
        partition: Any = SimpleNamespace(
            log=log, high_watermark=log.high_watermark, last_stable_offset=log.high_watermark
        )
        answer = finish(copies.answering(self.disk, body, lambda *_: partition))
        part = answer.responses[0].partitions[0]
        if self.spoils_answers and part.records:
            part.records = bytes(byte ^ (at == 20) for at, byte in enumerate(part.records))
        self.after(self.delay_ms, lambda: then(Answer(17, answer)))
