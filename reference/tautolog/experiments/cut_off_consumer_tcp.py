"""`cut-off-consumer` with real processes: three brokers on this machine, and a proxy that can cut connections.

Each combination of settings has its own topic, group and two consumers, so all of them run at the same time. One broker
leads all topics, and another one coordinates all groups.

The operator moves the leader without a restart: another broker becomes the first replica, and the controller elects it.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import attrs
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener
from kafka import TopicPartition
from kafka.admin import KafkaAdminClient

from tautolog.client.watchdog import Watchdog
from tautolog.experiments import cut_off_consumer
from tautolog.experiments.cut_off_consumer import (
    ACT_AFTER_S,
    BOTH,
    COORDINATOR,
    CUT,
    HEARTBEAT,
    LEADER,
    MOVE_LEADER,
    NONE,
    OTHER_REPLICA,
    POLL_MS,
    REMEDY,
    SEND_MS,
    SESSION,
    WATCHDOG,
    outcome,
)
from tautolog.experiments.experiment import Row, Settings
from tautolog.local.load.clients import PATIENT, silence_client_log
from tautolog.local.proxy import Proxy
from tautolog.local.served import QUICK_GROUPS, Served

LEADING, COORDINATING, THIRD = 1, 2, 3
"""The brokers, by what they do. The third one has a replica of everything."""
RACKS: Final = {LEADING: "a", COORDINATING: "b", THIRD: "c"}
UNREACHABLE: Final = {LEADER: [LEADING], COORDINATOR: [COORDINATING], BOTH: [LEADING, COORDINATING]}
PREFERRED: Final = 0
"""The election type of Kafka that makes the first replica the leader."""
LONGEST_SESSION_MS: Final = 60_000
JOIN_S: Final = 120.0
"""How long the consumers may take to join their groups."""
SETTLE_S: Final = 2.0
"""The time to wait until a consumer reads from the replica in its rack."""
REQUEST_TIMEOUT_S: Final = 5.0
"""A consumer looks for the new leader when its request to the old one has timed out."""
MARGIN_S: Final = 6.0
"""How long the run goes on after the last timeout. A rebalance ends within this time."""


class RealMember(ConsumerRebalanceListener):  # type: ignore[misc]  # aiokafka has no types
    """A consumer that stores when it received records."""

    def __init__(self, bootstrap: str, name: str, topic: str, settings: Settings) -> None:
        self.name = name
        self.received_s: list[float] = []
        self.joined = 0
        """How many rebalances have ended."""
        self._topic = topic
        self._watched = settings[REMEDY] == WATCHDOG
        self._consumer = AIOKafkaConsumer(
            bootstrap_servers=bootstrap,
            client_id=name,
            client_rack=RACKS[THIRD] if settings[REMEDY] == OTHER_REPLICA else None,
            group_id=topic,
            session_timeout_ms=settings[SESSION],
            heartbeat_interval_ms=settings[HEARTBEAT],
            request_timeout_ms=int(REQUEST_TIMEOUT_S * 1000),
            auto_offset_reset="earliest",
            enable_auto_commit=False,  # when the group has removed it, aiokafka's `stop` would try to commit for ever
        )

    def on_partitions_revoked(self, revoked: Any) -> None:
        """Nothing has to be saved."""

    def on_partitions_assigned(self, assigned: Any) -> None:  # noqa: ARG002  # the consumer knows them
        self.joined += 1

    async def run(self) -> None:
        """Poll until the task is cancelled, or until the watchdog finds that no leader answers."""
        consumer = self._consumer
        await consumer.start()
        try:
            consumer.subscribe([self._topic], listener=self)
            watchdog: Watchdog[Any] = Watchdog(ACT_AFTER_S)
            while True:
                if await consumer.getmany(timeout_ms=POLL_MS):
                    self.received_s.append(time.monotonic())
                answers = {place: consumer.last_poll_timestamp(place) for place in consumer.assignment()}
                if watchdog.silent(time.monotonic(), answers) and self._watched:
                    return
        finally:
            await consumer.stop()


class Trial:
    """One combination of settings: two consumers. One of them loses its connection."""

    def __init__(self, bootstrap: str, topic: str, settings: Settings) -> None:
        self.topic = topic
        self.settings = settings
        self.members = [RealMember(bootstrap, f"{topic}-consumer-{number}", topic, settings) for number in (1, 2)]
        self.cut_s = 0.0
        self._joined = 0

    def ready(self) -> bool:
        """Whether both consumers are in the group, and one of them receives records."""
        return all(member.joined for member in self.members) and any(member.received_s for member in self.members)

    def cut(self, proxy: Proxy) -> None:
        """Cut the connection of the consumer that owns the partition."""
        self.members.sort(key=lambda member: member.received_s[-1:], reverse=True)
        owner, other = self.members
        other.received_s.clear()
        self._joined, self.cut_s = other.joined, time.monotonic()
        for broker in UNREACHABLE[self.settings[CUT]]:
            proxy.cut(owner.name, broker)

    def result(self) -> Row:
        """Return the measurements since the connection was cut."""
        owner, other = self.members
        row = outcome(self.settings, self.cut_s, time.monotonic(), owner.received_s, other.received_s)
        return row | {"rebalances": other.joined - self._joined}


def measure(combinations: Sequence[Settings]) -> list[Row]:
    """Cut one consumer off for each combination. At the end, all processes are stopped."""
    silence_client_log()
    with tempfile.TemporaryDirectory(prefix="tautolog-experiment-") as folder:
        settings = {
            "offsets.topic.num.partitions": 1,
            "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            **QUICK_GROUPS,
        }
        brokers = Served(Path(folder), settings, brokers=len(RACKS), fsync="interval")
        with Proxy(len(RACKS), brokers.address_of) as proxy:
            brokers.arguments = "--advertise", ",".join(proxy.addresses), "--racks", ",".join(RACKS.values())
            with brokers:
                return asyncio.run(_run(brokers.bootstrap, proxy, combinations))


async def _run(bootstrap: str, proxy: Proxy, combinations: Sequence[Settings]) -> list[Row]:
    trials = [Trial(bootstrap, f"orders-{number}", settings) for number, settings in enumerate(combinations)]
    admin = KafkaAdminClient(bootstrap_servers=bootstrap, **PATIENT)
    replicas = {trial.topic: [LEADING, COORDINATING, THIRD] for trial in trials}
    replicas["__consumer_offsets"] = [COORDINATING, LEADING, THIRD]
    admin.create_topics({name: {"assignments": {0: found}} for name, found in replicas.items()})
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap)
    await producer.start()

    async def wait(seconds: float, done: Callable[[], bool] = lambda: False) -> bool:
        """Send records at a steady rate until something is done, or time is up."""
        end_s = time.monotonic() + seconds
        while not done() and time.monotonic() < end_s:
            for trial in trials:
                await producer.send(trial.topic, b"x", partition=0)
            await asyncio.sleep(SEND_MS / 1000)
        return done()

    running = [asyncio.create_task(member.run()) for trial in trials for member in trial.members]
    try:
        if not await wait(JOIN_S, lambda: all(trial.ready() for trial in trials)):
            raise TimeoutError(
                f"the consumers did not join their groups within {JOIN_S:g} s; the machine may be overloaded, so try again"
            )
        await wait(SETTLE_S)
        for trial in trials:
            trial.cut(proxy)
        left_s = max(trial.settings[SESSION] / 1000 for trial in trials)
        if any(trial.settings[REMEDY] != NONE for trial in trials):
            await wait(ACT_AFTER_S)
            _move_leaders(admin, [trial.topic for trial in trials if trial.settings[REMEDY] == MOVE_LEADER])
            left_s = max(left_s - ACT_AFTER_S, 2 * REQUEST_TIMEOUT_S)
        await wait(left_s + MARGIN_S)
        return [trial.result() for trial in trials]
    finally:
        proxy.heal()
        for task in running:
            task.cancel()
        await asyncio.wait(running)
        await producer.stop()
        admin.close()


def _move_leaders(admin: Any, topics: Sequence[str]) -> None:
    """Let the third broker lead these topics."""
    if topics:
        admin.alter_partition_reassignments(
            {TopicPartition(topic, 0): [THIRD, COORDINATING, LEADING] for topic in topics}
        )
        admin.elect_leaders(PREFERRED, {topic: [0] for topic in topics})


def refuse(settings: Settings) -> str | None:
    """Return a sentence if the combination is impossible."""
    if settings[SESSION] > LONGEST_SESSION_MS:
        return f"{SESSION}={settings[SESSION]}: with real processes, the run would take longer; choose at most {LONGEST_SESSION_MS}"
    return cut_off_consumer.refuse(settings)


EXPERIMENT: Final = attrs.evolve(
    cut_off_consumer.EXPERIMENT,
    axes={**cut_off_consumer.EXPERIMENT.axes, HEARTBEAT: (3000,)},
    measure_all=measure,
    refuse=refuse,
)
