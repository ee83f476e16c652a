"""Runs conversations with a broker, stores the notes, and compares two sets of notes.

`python -m conformance.runner record` (in `tests/`) runs all conversations with a new Apache Kafka and writes `recorded/`.
`python -m conformance.runner ours BOOTSTRAP [NAME…]` prints the differences between a running broker and the recorded notes.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Any

from conformance import conversations, held  # noqa: F401  # registers them
from conformance.cluster import Cluster, ClusterTalk, Kafka
from conformance.conversations import held_waits  # noqa: F401  # registers them
from conformance.conversations.in_between import HELD_CONVERSATIONS
from conformance.differences import DIFFERENCES, Difference
from conformance.held_talk import HeldTalk
from conformance.talk import CLUSTER_CONVERSATIONS, CONVERSATIONS, Talk
from support.config_names import own_configs
from tautolog.experiments.systems.kafka import ApacheKafka, cluster, start_all

RECORDED = Path(__file__).parent / "recorded"
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "4",
    "transaction.state.log.num.partitions": "4",
    "share.coordinator.state.topic.num.partitions": "4",
    "group.share.min.record.lock.duration.ms": "1000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    "log.initial.task.delay.ms": "86400000",
    "group.streams.topology.description.plugin.class": "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
}
"""Settings of both brokers: short delays and few internal partitions. No old records are deleted. Topologies are described.
All others have their defaults."""

CLUSTER_SETTINGS = {"offsets.topic.replication.factor": "3", "default.replication.factor": "3"}
"""More settings for clusters. Apache Kafka elects preferred leaders every five minutes."""

ONLY_OURS = {"min.insync.replicas.auto": "false"}
"""More settings for Tautolog, which give it Kafka's default. The responses do not list them."""


def need_kafka() -> None:
    """Download Apache Kafka if necessary. Without it a test fails: if it were skipped, `make nightly-kafka` would check nothing."""
    if (why := ApacheKafka.missing()) is not None:
        raise RuntimeError(f"Apache Kafka cannot run: {why}")


@contextmanager
def kafka_cluster(folder: Path, settings: dict[str, str] = SETTINGS | CLUSTER_SETTINGS) -> Iterator[Kafka]:
    """Three new brokers of Apache Kafka."""
    nodes = cluster(folder, settings)
    try:
        start_all(nodes)
        yield Kafka(nodes)
    finally:
        for node in nodes:
            node.stop()


def run(name: str, bootstrap: str) -> list[Any]:
    """Run one conversation. Return the notes as JSON values."""
    talk = Talk(name, bootstrap)
    try:
        CONVERSATIONS[name](talk)
    finally:
        talk.close()
    notes: list[Any] = json.loads(json.dumps(talk.notes))
    return notes


def run_in_cluster(name: str, cluster: Cluster) -> list[Any]:
    """Run one conversation with three brokers. Return the notes as JSON values."""
    talk = ClusterTalk(name, cluster)
    try:
        CLUSTER_CONVERSATIONS[name](talk)
    finally:
        talk.close()
    notes: list[Any] = json.loads(json.dumps(talk.notes))
    return notes


def run_held(name: str, cluster: held.HeldCluster) -> HeldTalk:
    """Run one conversation about a state in between."""
    talk = HeldTalk(name, cluster)
    try:
        HELD_CONVERSATIONS[name](talk)
    finally:
        talk.close()
    return talk


def recorded(name: str) -> list[Any]:
    """The recorded notes of this conversation with Apache Kafka."""
    notes: list[Any] = json.loads((RECORDED / f"{name}.json").read_text(encoding="utf-8"))
    return notes


def record(name: str, notes: list[Any]) -> None:
    """Store the notes of a conversation with Apache Kafka."""
    lines = ",\n".join(json.dumps(note, ensure_ascii=False) for note in notes)
    (RECORDED / f"{name}.json").write_text(f"[\n{lines}\n]\n", encoding="utf-8")


def differences(theirs: Any, ours: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Every place where two notes differ: (path, sentence)."""
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in [*theirs, *(k for k in ours if k not in theirs)]:
            yield from differences(theirs.get(key, "<absent>"), ours.get(key, "<absent>"), f"{path}/{key}")
    elif isinstance(theirs, list) and isinstance(ours, list):
        if len(theirs) != len(ours):
            yield path, f"Kafka has {len(theirs)} items, ours {len(ours)}: {_only(theirs, ours)}"
        else:
            for index, (left, right) in enumerate(zip(theirs, ours, strict=True)):
                yield from differences(left, right, f"{path}/{index}")
    elif theirs != ours or type(theirs) is not type(ours):
        yield path, f"Kafka says {theirs!r}, ours {ours!r}"


def _only(theirs: list[Any], ours: list[Any]) -> str:
    left = [item for item in theirs if item not in ours][:12]
    right = [item for item in ours if item not in theirs][:12]
    return f"only Kafka: {left}; only ours: {right}"


def without_configs(notes: Any, names: set[str]) -> Any:
    """Remove these configs from each list. A config is an object with a name, or a row that begins with one."""
    if isinstance(notes, dict):
        return {key: without_configs(value, names) for key, value in notes.items()}
    if isinstance(notes, list):
        return [without_configs(item, names) for item in notes if _name(item) not in names]
    return notes


def _name(item: Any) -> str | None:
    match item:
        case {"name": str(name)} | [str(name), *_]:
            return name
    return None


def unexpected(name: str, theirs: list[Any], ours: list[Any]) -> list[str]:
    """The differences that are not listed, as lines. The configs that are declared as our own do not count."""
    allowed = [d for d in DIFFERENCES if d.conversation == name]
    found = differences(theirs, without_configs(ours, own_configs()))
    return [f"{path}: {text}" for path, text in found if not any(_covers(d, path, text) for d in allowed)]


def stale(name: str, theirs: list[Any], ours: list[Any]) -> list[str]:
    """Listed differences that do not exist any more."""
    found = list(differences(theirs, without_configs(ours, own_configs())))
    return [d.path for d in DIFFERENCES if d.conversation == name and not any(_covers(d, *one) for one in found)]


def _covers(listed: Difference, path: str, text: str) -> bool:
    return fnmatchcase(path, listed.path) and (listed.ours == "*" or fnmatchcase(text, f"*, ours '{listed.ours}'"))


def record_all(names: list[str]) -> None:
    """Run conversations with a new Apache Kafka. Store the notes and print the changes."""
    need_kafka()
    single = [name for name in CONVERSATIONS if name in names or not names]
    three = [name for name in CLUSTER_CONVERSATIONS if name in names or not names]
    between = [name for name in HELD_CONVERSATIONS if name in names or not names]
    with tempfile.TemporaryDirectory() as folder:
        if single:
            with ApacheKafka(Path(folder) / "single", settings=SETTINGS) as kafka:
                for name in single:
                    _record(name, partial(run, name, kafka.bootstrap))
        if three:
            with kafka_cluster(Path(folder) / "cluster") as brokers:
                for name in three:
                    _record(name, partial(run_in_cluster, name, brokers))
        if between:
            with held.HeldKafka(Path(folder) / "held", SETTINGS | held.SETTINGS).running() as holding:
                for name in between:
                    _record(name, lambda name=name: run_held(name, holding).notes)


def _record(name: str, talk: Callable[[], list[Any]]) -> None:
    old = recorded(name) if (RECORDED / f"{name}.json").exists() else []
    try:
        record(name, talk())
    except Exception as error:  # noqa: BLE001  # a tool for the console: say it and go on
        print(f"{name}: {type(error).__name__}: {error}"[:500])  # noqa: T201  # a tool for the console
        return
    changed = list(differences(old, recorded(name)))
    print(f"{name}: {len(changed)} changes")  # noqa: T201  # a tool for the console
    for path, text in changed[:5]:
        print(f"    {path}: {text[:300]}")  # noqa: T201  # a tool for the console


def main() -> None:
    """Record conversations, or compare the notes with those of a running broker."""
    command, *rest = sys.argv[1:]
    if command == "record":
        record_all(rest)
    else:
        bootstrap, *names = rest
        for name in names or CONVERSATIONS:
            try:
                lines = [line[:300] for line in unexpected(name, recorded(name), run(name, bootstrap))]
            except Exception as error:  # noqa: BLE001  # a tool for the console: say it and go on
                lines = [f"{type(error).__name__}: {error}"]
            print(f"{name}: {'same' if not lines else ''}", *lines, sep="\n    ")  # noqa: T201  # a tool for the console


if __name__ == "__main__":
    main()
