"""Runs the demo: broker, producer, three workers, kill -9, restart, and a last read of everything.

The result is a history and a few measurements. The checkers decide the verdict.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import attrs
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import KafkaAdminClient
from kafka.errors import KafkaError, KafkaTimeoutError

from tautolog.common.stray_files import is_stray
from tautolog.demo.orders import worker
from tautolog.demo.workers import Workers
from tautolog.history.file import HistoryFile
from tautolog.local.load.clients import (
    PATIENT,
    PRODUCING,
    OrderProducer,
    read_everything,
    silence_client_log,
)
from tautolog.local.process import until
from tautolog.local.python import TAUTOLOG, module
from tautolog.local.served import QUICK_GROUPS, Served
from tautolog_files.outputs import FileKind

PARTITIONS, WORKERS, ORDERS, RATE = 6, 3, 6000, 1200
GROUP_SECONDS, READ_SECONDS = 300.0, 300.0
TOPIC, PRODUCER = "orders", "demo-producer"
TOPIC_PARTITIONS = [TopicPartition(TOPIC, part) for part in range(PARTITIONS)]
RULES = "at-least-once"
"""The rules of the checkers for the demo's clients. The history names them."""
HISTORY = "history.jsonl"
"""The first file that a demo writes. A folder with this file belongs to an earlier demo."""
_OF_DEMO = FileKind("the history of a demo", rb'\{[^\n]*"f": ?"rules", ?"value": ?"%s"' % RULES.encode())
"""`tautolog record` writes a file of the same name, perhaps beside a folder `data` that a demo must not remove."""

Progress = Callable[[str, float], None]
"""Called with one line of text and the part of the run that is done, from 0 to 1."""
Fault = Callable[[Served, HistoryFile], float]
"""A fault in the middle of the run. It returns the seconds that the restart of a broker took."""


class ForeignFolderError(Exception):
    """The folder is not empty and does not belong to an earlier demo."""


@attrs.frozen(kw_only=True)
class Measurements:
    """The measurements of the demo.

    Attributes:
        history: the file with the history.
        acknowledged: how many orders the broker acknowledged.
        unknown: how many orders ended without an acknowledgement.
        processed: how many orders the workers' results contain.
        unavailable_seconds: the longest time without an acknowledgement.
        restart_seconds: how long the killed broker took to start again.

    """

    history: Path
    acknowledged: int
    unknown: int
    processed: int
    unavailable_seconds: float
    restart_seconds: float


def run(folder: Path, progress: Progress, defect: str | None = None, count: int = 1) -> Measurements:
    """Run the demo with `count` brokers in `folder` and replace an earlier one there. No process is left behind.

    Raises:
        ForeignFolderError: the folder holds files that no demo has written.

    """
    silence_client_log()
    if (
        folder.exists()
        and not all(is_stray(path.name) for path in folder.iterdir())
        and not _OF_DEMO.includes(folder / HISTORY)
    ):
        raise ForeignFolderError(f"{folder} is not empty and holds no earlier demo; choose another folder")
    for name in ("data", "store.sqlite", "store.sqlite-wal", "store.sqlite-shm", "broker.log", "workers.log"):
        target = folder / name
        shutil.rmtree(target) if target.is_dir() else target.unlink(missing_ok=True)
    folder.mkdir(parents=True, exist_ok=True)
    program = TAUTOLOG if defect is None else (*module("tautolog.demo.defects"), defect)
    # With `always`, the restarted broker would miss records that it has noted as synced, and wait for an operator.
    fsync = "interval" if defect == "unsynced-ack" else "always"
    brokers = Served(folder, QUICK_GROUPS, brokers=count, fsync=fsync, program=program)
    return run_with(brokers, kill_the_leader, progress)


def run_with(brokers: Served, fault: Fault, progress: Progress, orders: int = ORDERS, rate: int = RATE) -> Measurements:
    """Send `orders`, `rate` a second, through these brokers, and cause the fault half-way."""
    workers = Workers(brokers.folder, brokers.folder / HISTORY, WORKERS)
    with HistoryFile(brokers.folder / HISTORY) as recorder:
        try:
            return _run(brokers, workers, recorder, fault, progress, orders, rate)
        finally:
            workers.stop()
            brokers.stop()


def kill_the_leader(brokers: Served, recorder: HistoryFile) -> float:
    """Kill the broker that leads the first partition with kill -9, and start it again."""
    victim = leader(brokers.bootstrap)
    recorder.event("nemesis", "info", "kill", f"broker-{victim}")
    brokers.kill(victim)
    time.sleep(0.3 if brokers.count == 1 else 2.0)  # the other brokers of a cluster continue alone
    began = time.monotonic()
    brokers.restart(victim)
    restart_seconds = time.monotonic() - began
    recorder.event("nemesis", "info", "restart", f"broker-{victim}")
    return restart_seconds


def _run(
    brokers: Served,
    workers: Workers,
    recorder: HistoryFile,
    fault: Fault,
    progress: Progress,
    orders: int,
    rate: int,
) -> Measurements:
    progress("starting the broker" if brokers.count == 1 else f"starting {brokers.count} brokers", 0.0)
    recorder.event("cluster", "info", "rules", RULES)
    brokers.start()
    with closing(KafkaAdminClient(bootstrap_servers=brokers.bootstrap, **PATIENT)) as admin:
        admin.create_topics({TOPIC: {"num_partitions": PARTITIONS, "replication_factor": -1}})
        workers.start(brokers.bootstrap)
        until(lambda: not workers.running or _all_have_joined(admin), GROUP_SECONDS)  # or no worker may see the fault
    client = KafkaProducer(bootstrap_servers=brokers.bootstrap, client_id=PRODUCER, **PRODUCING)
    producer = OrderProducer(client, recorder, TOPIC_PARTITIONS, range(orders), rate)
    producer.thread.start()
    while producer.sent < orders // 2 and not producer.finished.is_set():
        progress(f"{producer.acknowledged} orders acknowledged", producer.sent / orders * 0.8)
        time.sleep(0.05)
    progress("kill -9", 0.4)
    restart_seconds = fault(brokers, recorder)
    while not producer.finished.wait(0.05):
        progress(f"{producer.acknowledged} orders acknowledged", producer.sent / orders * 0.8)
    with suppress(KafkaTimeoutError):  # the producer has this failure, too
        client.close(timeout=5)
    progress("waiting for the workers", 0.9)
    wait_for_group(brokers.bootstrap, workers, GROUP_SECONDS)
    if code := workers.stop():
        recorder.event("cluster", "info", "incomplete", f"the workers ended with exit code {code}: read {workers.log}")
    progress("reading everything once more", 0.95)
    with closing(KafkaConsumer(bootstrap_servers=brokers.bootstrap, client_id="demo-reader", **PATIENT)) as reader:
        read_everything(reader, recorder, TOPIC_PARTITIONS, READ_SECONDS)
    if producer.failure is not None:
        problem = f"the producer failed: {type(producer.failure).__name__}: {producer.failure}"
        recorder.event("cluster", "info", "incomplete", problem)
    progress("done", 1.0)
    return Measurements(
        history=recorder.path,
        acknowledged=producer.acknowledged,
        unknown=producer.unknown,
        processed=workers.processed(),
        unavailable_seconds=producer.unavailable_ns / 1e9,
        restart_seconds=restart_seconds,
    )


def _all_have_joined(admin: KafkaAdminClient) -> bool:
    try:
        group = admin.describe_groups([worker.group])[worker.group]
    except KafkaError:  # the coordinator does not work yet
        return False
    return group["group_state"] == "Stable" and len(group["members"]) == WORKERS


def leader(bootstrap: str) -> int:
    """Return the broker that leads partition 0."""
    with closing(KafkaAdminClient(bootstrap_servers=bootstrap, **PATIENT)) as admin:
        (topic,) = admin.describe_topics([TOPIC])
    return next(int(part["leader_id"]) for part in topic["partitions"] if part["partition_index"] == 0)


def wait_for_group(bootstrap: str, workers: Workers, seconds: float) -> None:
    """Wait until the group has committed the end of every partition, the workers have ended, or time is up."""
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, client_id="demo-lag", group_id=worker.group, **PATIENT)
    deadline = time.monotonic() + seconds
    try:
        ends = consumer.end_offsets(TOPIC_PARTITIONS)
        while time.monotonic() < deadline and workers.running:
            if all((consumer.committed(partition) or 0) >= ends[partition] for partition in TOPIC_PARTITIONS):
                return
            time.sleep(0.1)
    finally:
        consumer.close(autocommit=False)
