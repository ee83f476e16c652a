"""Turns the logs of an Apache Kafka cluster into traces of the model `replication-elr`.

`python -m conformance.replication record` (in `tests/`) starts three brokers, kills and restarts some of them, and stores what they
logged in `recorded/replication.txt`. Each line has what one broker logged about one of its replicas, or a batch of the metadata log.
`python -m conformance.replication trace FOLDER` writes the traces of this recording to a folder.

Each broker logs its changes in order, and this order is kept. All brokers run on one machine, so its clock orders the
changes of different brokers within a leader epoch.

The recording shows four things. The killed leader had a record that no follower had, and replaced it after its restart. A leader with fewer
in-sync replicas than min.insync.replicas accepted a record with acks=1, but committed it only when a follower was back. The controller
removed the killed replica from the ELR when it registered again, but not after a clean shutdown. And Kafka removes a leader and elects the
next one in one metadata record, where the model has two steps and two leader epochs.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from heapq import merge
from pathlib import Path
from typing import Any

from conformance.batches import batch
from conformance.cluster import ClusterTalk, Kafka
from tautolog.core.metadata import records as metadata
from tautolog.core.metadata.image import Image
from tautolog.experiments.systems.kafka import ApacheKafka, cluster, start_all
from tautolog.invariants.refinement.replication.history import Decision, PartitionHistory, Registration, ReplicaView
from tautolog.invariants.refinement.replication.replicas import trace_of
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

RECORDED = Path(__file__).parent / "recorded" / "replication.txt"
THREE, TWO = "replication.three", "replication.two"
"""Topics with one partition each, and with three and two replicas."""
MIN_ISR = 2
SETTINGS = {"auto.leader.rebalance.enable": "false", "log.initial.task.delay.ms": "86400000"}
LEVELS = {
    "state.change.logger": "info",
    "kafka.cluster.Partition": "debug",
    "org.apache.kafka.storage.internals.log.UnifiedLog": "trace",
    "org.apache.kafka.storage.internals.epoch.LeaderEpochFileCache": "debug",
}
"""The levels at which Apache Kafka logs each change of a replica."""

CONTROLLER = "controller"
CHANGES = {
    "create": r"Creating new partition",
    "lead": r"starts at leader epoch (\d+) from offset (\d+) with partition epoch (\d+), high watermark (\d+)",
    "follow": r"starts at leader epoch (\d+) from offset (\d+) with partition epoch (\d+) and high watermark (\d+)\. "
    r"Current leader is (-?\d+)",
    "learn": r"partitionEpoch=(\d+)\) and isNew=false since it is already the leader",
    "alter": r"ISR updated to .* and version updated to (\d+)",
    "propose": r"Submitting ISR state change .*?isrWithBrokerEpoch=\[.*?\]",
    "count": r"Recorded replica (\d+) log end offset \(LEO\) position (\d+)",
    "begin": r"Appended new epoch entry EpochEntry\[epoch=(\d+), startOffset=(\d+)\]",
    "append": r"Appended message set with last offset: \d+, first offset: \d+, next offset: (\d+)",
    "truncate": r"Truncating to offset (\d+)",
    "commit": r"Setting high watermark \(offset=(\d+), segment=\[\S*\]\)",
}
"""The messages of Apache Kafka 4.3 that a trace needs. `Replica` has a method for each of them."""


class Replica:
    """A replica of Apache Kafka in one process, as far as its broker has logged it."""

    def __init__(self, node_id: int, before: Replica | None = None) -> None:
        self.view = ReplicaView(0, node_id, 0, 0, metadata.NO_LEADER, -1, -1, MIN_ISR, 0, 0, 0, ())
        if before is not None:
            self._change(process=before.view.process + 1, end=before.view.end, epochs=before.view.epochs)

    def _change(self, **fields: Any) -> None:
        self.view = self.view._replace(**fields)

    def lead(self, epoch: int, end_offset: int, partition_epoch: int, high_watermark: int) -> None:
        self.follow(epoch, end_offset, partition_epoch, high_watermark, self.view.node_id)

    def follow(self, epoch: int, end_offset: int, partition_epoch: int, high_watermark: int, leader: int) -> None:
        self._change(leader=leader, epoch=epoch, end=end_offset, high_watermark=high_watermark, counted=())
        self.learn(partition_epoch)

    def learn(self, partition_epoch: int) -> None:
        self._change(partition_epoch=partition_epoch, proposal=None)

    alter = learn

    def propose(self, *members: int) -> None:
        self._change(proposal=members)

    def count(self, follower: int, _end_offset: int) -> None:
        self._change(counted=tuple(sorted({*self.view.counted, (follower, -1)})))

    def begin(self, epoch: int, start_offset: int) -> None:
        self._change(epochs=(*self.view.epochs, (epoch, start_offset)))

    def append(self, end_offset: int) -> None:
        self._change(end=end_offset)

    def truncate(self, end_offset: int) -> None:
        self._change(end=end_offset, epochs=tuple(entry for entry in self.view.epochs if entry[1] < end_offset))

    def commit(self, high_watermark: int) -> None:
        self._change(high_watermark=high_watermark)


def trace(lines: Iterable[str], topic: str) -> list[dict[str, Any]]:
    """The trace of the first partition of this topic, in the file format."""
    history, image = PartitionHistory(topic, 0), Image()
    replicas: dict[int, Replica] = {}
    processes: Counter[int] = Counter()
    for number, line in enumerate(lines, 1):
        who, _, rest = line.partition(" ")
        if who == CONTROLLER:
            registered = []
            for record in map(_decision, json.loads(rest)):
                image.apply(record)
                if isinstance(record, metadata.RegisterBrokerRecord):
                    registered.append(Registration(record.broker_id, processes[record.broker_id], record.broker_epoch))
                    processes[record.broker_id] += 1
            if topic in image.topics:
                history.decisions.append(_state(image, topic, number, registered))
            continue
        node_id = int(who)
        place, _, text = rest.partition(" ")
        if place != f"{topic}-0":
            continue
        change, found = next((name, found) for name, regex in CHANGES.items() if (found := re.search(regex, text)))
        if change == "create":  # also after each start of the broker
            replicas[node_id] = Replica(node_id, replicas.get(node_id))
            continue
        numbers = re.findall(r"brokerId=(\d+)", text) if change == "propose" else found.groups()
        getattr(replicas[node_id], change)(*map(int, numbers))
        if replicas[node_id].view.epoch >= 0:  # it knows the metadata
            history.add(replicas[node_id].view._replace(time_ns=number))
    return trace_of(history).document()


def _state(image: Image, topic: str, number: int, registered: list[Registration]) -> Decision:
    """The first partition of this topic after the batch in the line `number`."""
    state = image.topics[topic].partitions[0]
    sets = map(frozenset, (state.replicas, state.isr, state.elr))
    active = frozenset(node_id for node_id in state.replicas if image.brokers[node_id].active)
    own = tuple(registration for registration in registered if registration.node_id in state.replicas)
    return Decision(
        number, 1, number, *sets, state.leader, state.leader_epoch, state.partition_epoch, MIN_ISR, active, own
    )


def _decision(record: dict[str, Any]) -> metadata.MetadataRecord:
    """A record of Apache Kafka's metadata log, with the fields that the trace needs."""
    match record:
        case {"type": "TOPIC_RECORD", "data": data}:
            return metadata.TopicRecord(data["name"], data["topicId"])
        case {"type": "PARTITION_RECORD", "data": data}:
            who = data["partitionId"], data["topicId"], data["replicas"], data["isr"]
            return metadata.PartitionRecord(*who, data["leader"], data["leaderEpoch"], data["partitionEpoch"])
        case {"type": "PARTITION_CHANGE_RECORD", "data": data}:
            return metadata.PartitionChangeRecord(
                data["partitionId"],
                data["topicId"],
                data.get("leader", metadata.SAME_LEADER),
                data.get("isr"),
                eligible_leader_replicas=data.get("eligibleLeaderReplicas"),
            )
        case {"type": "REGISTER_BROKER_RECORD", "data": data}:
            return metadata.RegisterBrokerRecord(data["brokerId"], b"", data["brokerEpoch"], [], [], None)
        case {"data": data}:
            changes = data.get("fenced", 0), data.get("inControlledShutdown", 0)
            return metadata.BrokerRegistrationChangeRecord(data["brokerId"], data["brokerEpoch"], *changes)
    raise AssertionError(record)


def recorded() -> list[str]:
    """The lines of the stored recording."""
    return RECORDED.read_text(encoding="utf-8").splitlines()


# --- a new recording


def _logged(node: ApacheKafka) -> Iterator[tuple[str, str]]:
    """The time and the line of each change that this broker logged."""
    place = re.compile(rf"({THREE}|{TWO})-0")
    regex = re.compile("|".join(f"(?:{one})" for one in CHANGES.values()))
    time, counted = "", set()
    for line in (node.folder / "server.log").read_text(encoding="utf-8").splitlines():
        where, found = place.search(line), regex.search(line)
        if not where or not found:
            continue
        time = max(time, line[1:24])  # its threads may write their lines in another order
        text = f"{node.node_id} {where[0]} {found[0]}"
        if "Recorded replica" not in text:
            counted.clear()
        elif text in counted:
            continue  # an idle follower sends the same offset twice a second
        counted.add(text)
        yield time, text


FIELDS = (
    *("name", "topicId", "partitionId", "replicas", "isr", "eligibleLeaderReplicas", "leader", "leaderEpoch"),
    *("partitionEpoch", "brokerId", "brokerEpoch", "fenced", "inControlledShutdown"),
)
"""The fields of metadata records that a trace needs."""


def _decided(node: ApacheKafka) -> Iterator[tuple[str, str]]:
    """The time and the line of each batch in the metadata log of this broker that a trace needs."""
    files = sorted((node.folder / "data" / "__cluster_metadata-0").glob("*.log"))
    names = ",".join(map(str, files))
    tool = node.java("128m", "org.apache.kafka.tools.DumpLogSegments", "--cluster-metadata-decoder", "--files", names)
    said = subprocess.run(tool, check=True, capture_output=True, text=True, timeout=node.start_s).stdout
    for dumped in said.split("\nbaseOffset: ")[1:]:
        records = []
        for one in map(json.loads, re.findall(r" payload: (.*)", dumped)):
            data = {name: one["data"][name] for name in FIELDS if name in one["data"]}
            if _is_needed(one["type"], data):
                records.append({"type": one["type"], "data": data})
        if records:
            created = datetime.fromtimestamp(int(re.search(r"CreateTime: (\d+)", dumped)[1]) / 1000, UTC)
            time = created.isoformat(timespec="milliseconds").replace(".", ",")
            yield time[:23], f"{CONTROLLER} {json.dumps(records)}"


def _is_needed(kind: str, data: dict[str, Any]) -> bool:
    """Whether the record changes a partition or the availability of a broker."""
    if kind == "BROKER_REGISTRATION_CHANGE_RECORD":
        return "fenced" in data or "inControlledShutdown" in data
    return kind in {"TOPIC_RECORD", "PARTITION_RECORD", "PARTITION_CHANGE_RECORD", "REGISTER_BROKER_RECORD"}


def collect(nodes: list[ApacheKafka]) -> list[str]:
    """The lines of all brokers and of the metadata log."""
    decided = max((list(_decided(node)) for node in nodes), key=len)
    return [line for _, line in merge(decided, *map(_logged, nodes), key=lambda one: one[0])]


def write(talk: ClusterTalk, leader: int, *topics: str, acks: int = -1) -> None:
    """Write a record to each of these topics. A new leader may need time."""
    for topic in topics:
        data = TopicProduceData(topic, talk.ids[topic], [PartitionProduceData(0, batch(b"value"))])
        talk.eventually(
            lambda data=data: talk.quietly(ProduceRequest(None, acks, 30000, [data]), 9, f"{leader} setup"),
            lambda answer: answer.responses[0].partition_responses[0].error_code == 0,
        )


def play(nodes: list[ApacheKafka]) -> None:
    """Kill the leader of both partitions, start it again, and shut the next leader down.

    With min.insync.replicas=2, the partition with two replicas has an eligible leader replica while one of its brokers is down.
    """
    talk = ClusterTalk("replication", Kafka(nodes))
    talk.topic("three", [1, 2, 3], min_insync_replicas="2")
    talk.topic("two", [1, 2], min_insync_replicas="2")
    write(talk, 1, THREE, TWO)
    write(talk, 1, THREE, TWO)
    for node in nodes[1:]:
        os.kill(node.process.pid, signal.SIGSTOP)
    time.sleep(1)  # until the leader has answered the last fetches, after 0.5 s
    write(talk, 1, THREE, TWO, acks=1)  # no follower gets these records
    nodes[0].kill()
    for node in nodes[1:]:
        os.kill(node.process.pid, signal.SIGCONT)
    talk.stop(1)
    talk.led(THREE, 2, [2, 3], asked=(2, 3))
    talk.led(TWO, 2, [2], asked=(2, 3))
    write(talk, 2, THREE)
    write(talk, 2, TWO, acks=1)
    talk.start(1)
    talk.led(THREE, 2, [1, 2, 3])
    talk.led(TWO, 2, [1, 2])
    write(talk, 2, THREE, TWO)
    talk.stop(2)
    talk.led(THREE, 1, [1, 3], asked=(1, 3))
    talk.led(TWO, 1, [1], asked=(1, 3))
    write(talk, 1, THREE)
    talk.start(2)
    talk.led(THREE, 1, [1, 2, 3])
    talk.led(TWO, 1, [1, 2])
    write(talk, 1, THREE, TWO)
    talk.close()


def record(folder: Path) -> list[str]:
    """Run Apache Kafka, and return what it logged."""
    nodes = cluster(folder, SETTINGS, levels=LEVELS)
    try:
        start_all(nodes)
        play(nodes)
    finally:
        for node in nodes:
            node.kill()
    return collect(nodes)


def main() -> None:
    """Renew the recording, or write its traces."""
    if sys.argv[1:] == ["record"]:
        why = ApacheKafka.missing()
        if why is not None:
            sys.exit(f"not recorded: {why}")
        with tempfile.TemporaryDirectory() as folder:
            lines = record(Path(folder))
        RECORDED.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    else:
        _, folder = sys.argv[1:]
        for topic in THREE, TWO:
            document = trace(recorded(), topic)
            Path(folder, f"{topic}.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in document), "utf-8")


if __name__ == "__main__":
    main()
