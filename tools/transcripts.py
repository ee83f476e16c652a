"""Plays transcripts of replication on whole simulated brokers: `python -m tools.transcripts [FILE ...]` writes the results into the files.

A transcript has one line for each event. Below it, indented, come the messages that it causes, and then the logs that it has changed:

    fetch 2
      2 -> 1  fetch from offset 1, after epoch 0
      1 -> 2  b0, high watermark 1
      broker 2  follower  a0 | b0

`a0` is the record `a`, which the leader of epoch 0 has appended. `|` is the high watermark of that broker. The network holds each fetch
of a follower until an event lets it pass, so a transcript decides who has which record. All else runs by itself, with the default configs.

    create 1 2 3 [CONFIG=VALUE ...]   create a topic with one partition on these brokers
    produce a [to=1] [acks=1]         send a record, by default to the leader and with acks=all
    fetch 2 [unanswered]              let one fetch of this follower pass; the network may lose its response
    crash 1, start 1                  kill the process of a broker; start it again
    isolate 1, reconnect 1            cut a broker off from all other nodes; end that
    backup 1, restore 1               copy the disk of a broker; give it that copy while it is down
    move 2 3 4                        move the partition to these brokers
    wait 10                           let so many seconds pass
    show TEXT                         print all logs; TEXT is the caption in the picture (`tools.images`)
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final, NamedTuple

from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.partition.follower.fetcher import CHANNEL
from tautolog.core.runtime.node import Call, Effect, Failure, FailureKind, Reply
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.alter_partition import AlterPartitionRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchResponse, PartitionData
from tautolog.protocol.messages.report_logs import ReportLogsRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests
from tautolog.sim.choices import SeededStream
from tautolog.sim.cluster import CONTROLLER_ID
from tautolog.sim.disk import SimDisk
from tautolog.sim.stepped.cluster import SteppedCluster, SteppedProcess, callee_of
from tautolog.sim.stepped.networks import IndependentCalls

FOLDER: Final = Path(__file__).parents[1] / "tests" / "unit" / "core" / "replication" / "transcripts"
TOPIC: Final = "orders"
BROKERS: Final = 1, 2, 3, 4
PRODUCER: Final = "producer"
CONTROLLER: Final = "controller"
LOST: Final = " (lost)"
SETTLE_MS: Final = 100
"""The time after each event, in which the brokers do all that needs no fetch and no timeout."""
PATIENCE_MS: Final = 60_000


class Sent(NamedTuple):
    """A message between brokers, the producer and the controller."""

    time_ms: int
    source: int | str
    target: int | str
    text: str
    is_response: bool


class Replica(NamedTuple):
    """The log of a broker. Each record is its value and its epoch."""

    leads: bool
    epoch: int
    records: tuple[tuple[str, int], ...]
    high_watermark: int

    def __str__(self) -> str:
        names = [f"{value}{epoch}" for value, epoch in self.records]
        names.insert(self.high_watermark, "|")
        return f"{'leader  ' if self.leads else 'follower'}  {' '.join(names)}"


class Transcript(SteppedCluster):
    """Four brokers and a controller. `sent`, `decided`, `events` and `history` keep what has happened, for a picture."""

    def __init__(self, without: frozenset[Protection] = frozenset()) -> None:
        stream = SeededStream(0, "transcript")
        super().__init__(stream, [CONTROLLER_ID, *BROKERS], network=IndependentCalls, without=without)
        self.sent: list[Sent] = []
        self.decided: list[tuple[int, str]] = []
        """Each state of the partition at the controller, with its time."""
        self.events: list[tuple[int, list[str]]] = []
        self.history: list[tuple[int, int, Replica]] = []
        """The time, the broker and its log, after each event that has changed it."""
        self._lines: list[str] = []
        self._shown: dict[int, Replica | None] = {}
        self._held: dict[tuple[int, int], Call] = {}
        self._passing: tuple[int, int] | None = None
        """The follower and the leader of the fetch that has no response yet."""
        self._reports: dict[int, str] = {}
        self._backups: dict[int, tuple[SimDisk, bytes]] = {}
        self.voters = self.voters[:1]
        for node_id, process in self.processes.items():
            process.settings["process.roles"] = "controller" if node_id == CONTROLLER_ID else "broker"
            process.slowest_sync_ms = 1
        self.start()

    def play(self, text: str) -> str:
        """Return a transcript with today's results. Comments and empty lines are kept."""
        for line in text.splitlines():
            if line.startswith(" "):
                continue
            self._lines.append(line)
            if words := line.partition("#")[0].split():
                self.events.append((self.now_ms, words))
                options = dict(word.split("=") for word in words[1:] if "=" in word)
                getattr(self, f"_on_{words[0]}")(*(word for word in words[1:] if "=" not in word), **options)
                self.run(SETTLE_MS)
                self._show_logs(changed_only=words[0] != "show")
        return "\n".join(self._lines) + "\n"

    # events

    def _on_create(self, *replicas: str, **configs: str) -> None:
        answer = self.ask(BROKERS[0], requests.place_topic(TOPIC, [[*map(int, replicas)]], configs))
        assert not answer.topics[0].error_code, answer

    def _on_produce(self, value: str, *, to: str = "", acks: str = "-1") -> None:
        node_id = int(to) if to else self.leader(TOPIC, 0)

        def answered(answer: Any) -> None:
            result = answer.responses[0].partition_responses[0]
            text = ErrorCode(result.error_code).name if result.error_code else "acknowledged"
            self._send(node_id, PRODUCER, f"{value}: {text}", is_response=True)

        data = bytearray(build([(None, value.encode())], timestamp=self.instant().wall_ms))
        self.sent.append(
            Sent(
                self.now_ms, PRODUCER, node_id, f"write {value}" + f", acks={acks}" * (acks != "-1"), is_response=False
            )
        )
        self.send(node_id, requests.produce(TOPIC, data, acks=int(acks), timeout_ms=10 * PATIENCE_MS), 9, answered)

    def _on_fetch(self, follower: str, fate: str = "") -> None:
        process = self.processes[int(follower)]
        link = process.node_id, process.broker.replicas.get(TOPIC, 0).leader
        # The held fetch may be from an earlier epoch. After a timeout, the follower names its current position.
        process.step(process.broker.answered, self._next_fetch(link).number, Failure(FailureKind.TIMED_OUT))
        call: Any = self._next_fetch(link)
        self._send(*link, _position(call.body.topics[0].partitions[0]))
        lost = {link[::-1]} - self.cut if fate == "unanswered" else set()
        self._passing = link
        self.cut |= lost
        self.network.carry(process, call)
        self.run(PATIENCE_MS, lambda: self._passing is None)
        self.cut -= lost

    def _next_fetch(self, link: tuple[int, int]) -> Call:
        assert self.run(PATIENCE_MS, lambda: link in self._held), f"broker {link[0]} does not fetch from {link[1]}"
        return self._held.pop(link)

    def _on_crash(self, node: str) -> None:
        self.processes[int(node)].kill()
        self._held = {link: call for link, call in self._held.items() if link[0] != int(node)}
        self._shown.pop(int(node), None)
        self._reports.pop(int(node), None)

    def _on_start(self, node: str) -> None:
        process = self.processes[int(node)]
        process.start()
        assert self.run(PATIENCE_MS, lambda: process.ready), self.reports

    def _on_isolate(self, node: str) -> None:
        self.separate(int(node))

    def _on_reconnect(self, node: str) -> None:
        self.cut = {link for link in self.cut if int(node) not in link}
        broker, controller = self.processes[int(node)].broker, self.processes[CONTROLLER_ID].broker

        def is_back() -> bool:
            is_current: bool = broker.metadata.end_offset == controller.metadata.end_offset
            return is_current and controller.image.brokers[int(node)].active

        assert self.run(PATIENCE_MS, is_back), self.reports

    def _on_backup(self, node: str) -> None:
        process = self.processes[int(node)]
        self._backups[int(node)] = process.disk.copy(), process.directory_id

    def _on_restore(self, node: str) -> None:
        self.processes[int(node)].replace_disk(self._backups.pop(int(node)))

    def _on_move(self, *replicas: str) -> None:
        answer = self.ask(self.leader(TOPIC, 0), requests.reassign(TOPIC, 0, [*map(int, replicas)]))
        assert not answer.responses[0].partitions[0].error_code, answer

    def _on_wait(self, seconds: str) -> None:
        self.run(int(seconds) * 1000)

    def _on_show(self, *_caption: str) -> None:
        """`play` prints the logs."""

    # the hooks of the cluster

    def delay_ms(self, source: int, target: int) -> int:  # noqa: ARG002  # it overrides a method
        """No message overtakes another one."""
        return 1

    def carry(self, sender: SteppedProcess, call: Call) -> None:
        """Hold the fetches of followers, and note what a broker tells the controller about the partition."""
        node_id, body = sender.node_id, call.body
        if call.channel == CHANNEL:
            self._held[node_id, callee_of(call)] = call
            return
        if self.reaches(node_id, CONTROLLER_ID):
            if isinstance(body, AlterPartitionRequest):
                members = body.topics[0].partitions[0].new_isr_with_epochs
                self._send(node_id, CONTROLLER, f"propose in sync {_ids([one.broker_id for one in members])}")
            elif isinstance(body, ReportLogsRequest) and body.logs:
                log = body.logs[0]
                text = f"my log ends at offset {log.end_offset}" + ("" if log.was_in_sync else ", after a restart")
                if self._reports.get(node_id) != text:  # a broker repeats its report
                    self._reports[node_id] = text
                    self._send(node_id, CONTROLLER, text)
        super().carry(sender, call)

    def effect_left(self, process: SteppedProcess, effect: Effect) -> None:
        """Note the response to the fetch that passes."""
        if self._passing is None or process.node_id != self._passing[1]:
            return
        if isinstance(effect, Reply) and isinstance(effect.message, FetchResponse):
            link, self._passing = self._passing[::-1], None
            topics = effect.message.responses
            text = _response(topics[0].partitions[0]) if topics else "no records"
            self._send(*link, text if self.reaches(*link) else text + LOST, is_response=True)

    def stepped(self, process: SteppedProcess) -> None:
        """Note each decision of the controller."""
        state = process.broker.image.partition(TOPIC, 0) if process.node_id == CONTROLLER_ID else None
        if state is None:
            return
        parts = ["no leader" if state.leader == NO_LEADER else f"leader {state.leader}", f"epoch {state.leader_epoch}"]
        sets = {"in sync": state.isr, "eligible": state.elr, "adding": state.adding, "removing": state.removing}
        text = ", ".join([*parts, *(f"{name} {_ids(nodes)}" for name, nodes in sets.items() if nodes)])
        if not self.decided or self.decided[-1][1] != text:
            self.decided.append((self.now_ms, text))
            self._lines.append(f"  {CONTROLLER}: {text}")

    # results

    def _send(self, source: int, target: int | str, text: str, *, is_response: bool = False) -> None:
        self.sent.append(Sent(self.now_ms, source, target, text, is_response))
        self._lines.append(f"  {source} -> {target}  {text}")

    def _show_logs(self, *, changed_only: bool) -> None:
        for node_id in BROKERS:
            if not self.processes[node_id].up:
                continue
            replica, before = self._replica(node_id), self._shown.get(node_id)
            self._shown[node_id] = replica
            if replica is not None and replica != before:
                self.history.append((self.now_ms, node_id, replica))
            if str(replica) != str(before) or (replica is not None and not changed_only):
                self._lines.append(f"  broker {node_id}  {replica or 'no replica'}")

    def _replica(self, node_id: int) -> Replica | None:
        partition = self.processes[node_id].broker.replicas.get(TOPIC, 0)
        if partition is None:
            return None
        log = partition.log
        data = log.reader.read(0, 1 << 20, log.end_offset, at_least_one=True)
        return Replica(partition.leads, partition.leader_epoch, _records(data), log.high_watermark)


def _records(data: Buffer) -> tuple[tuple[str, int], ...]:
    """Each batch of a transcript has one record."""
    pairs = zip(records(data), batches(data), strict=True)
    return tuple((bytes(record.value or b"").decode(), batch.leader_epoch) for record, batch in pairs)


def _position(wanted: FetchPartition) -> str:
    after = f", after epoch {wanted.last_fetched_epoch}" if wanted.last_fetched_epoch >= 0 else ""
    return f"fetch from offset {wanted.fetch_offset}{after}"


def _response(data: PartitionData) -> str:
    if data.error_code:
        return ErrorCode(data.error_code).name
    if data.diverging_epoch.epoch >= 0:
        return f"diverges: epoch {data.diverging_epoch.epoch} ends at offset {data.diverging_epoch.end_offset}"
    names = " ".join(f"{value}{epoch}" for value, epoch in _records(data.records or b""))
    return f"{names or 'no records'}, high watermark {data.high_watermark}"


def _ids(nodes: list[int]) -> str:
    return " ".join(map(str, sorted(nodes)))


if __name__ == "__main__":
    for file in [*map(Path, sys.argv[1:])] or sorted(FOLDER.glob("*.txt")):
        file.write_text(Transcript().play(file.read_text(encoding="utf-8")), encoding="utf-8")
