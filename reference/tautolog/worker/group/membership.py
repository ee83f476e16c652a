"""The membership of a worker in its consumer group: join, process the assigned partitions, leave.

When a member joins or leaves, the group has a rebalance. Before it, this worker starts no more handlers, waits for the running
ones, saves and commits. Only then the rebalance continues. The next owner fetches the messages again that were not started.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import uuid
from collections.abc import Collection, Sequence
from concurrent.futures import Executor
from functools import partial

from aiokafka import ConsumerRebalanceListener, TopicPartition
from aiokafka.errors import InconsistentGroupProtocolError, InvalidGroupIdError, InvalidSessionTimeoutError, KafkaError

from tautolog.client.watchdog import Watchdog
from tautolog.history.operations import Operations
from tautolog.worker import settings
from tautolog.worker.connections import kafka
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.refusals import DENIED, describe
from tautolog.worker.delay.delays import Delays
from tautolog.worker.delay.topics import Names
from tautolog.worker.errors import CutOff, WorkerError
from tautolog.worker.group.assigned import Assigned
from tautolog.worker.group.fencing import Fencing
from tautolog.worker.group.leases import RENEW_SECONDS, Leases
from tautolog.worker.group.opening import Opener
from tautolog.worker.group.pauses import PauseChecks
from tautolog.worker.group.saving import Saver
from tautolog.worker.group.topics import Topics
from tautolog.worker.handling.dead_letters import DeadLetters
from tautolog.worker.handling.ids import Ids
from tautolog.worker.handling.processing import Processor
from tautolog.worker.handling.runners import Runners
from tautolog.worker.monitoring.counters import Counters
from tautolog.worker.monitoring.status import REPORT_SECONDS, Reporter, name_of
from tautolog.worker.options import Options
from tautolog.worker.reading.fetching import Fetcher, Reactions
from tautolog.worker.reading.reading import Reader
from tautolog.worker.sending.transactions import Transactions
from tautolog.worker.store import Store
from tautolog.worker.store.retrying import RetryingStore

log = logging.getLogger("tautolog.worker")

SAVE_SECONDS = 0.2
RETRY_SECONDS = 0.5
SILENCE_SECONDS = 60.0
"""The worker leaves the group if no broker answers its fetches of a partition for this time."""
LOST_SECONDS = 10.0
"""The worker joins the group again if it still has a partition this long after it lost the lease."""
NO_PARTITION = TopicPartition("", 0)

FATAL = (*DENIED, InconsistentGroupProtocolError, InvalidGroupIdError, InvalidSessionTimeoutError)
"""Errors for which a retry does not help."""


class Membership(ConsumerRebalanceListener):  # type: ignore[misc]  # aiokafka has no types
    """A worker in its group. `joined` is set when the group has assigned partitions for the first time."""

    def __init__(
        self,
        options: Options,
        delayed: Sequence[Names],
        store: Store,
        threads: Executor,
        counters: Counters,
        history: Operations | None,
        stopping: asyncio.Event,
        unbatched: set[str],
    ) -> None:
        self.joined = asyncio.Event()
        self._options = options
        self._store = store
        self._history = history
        self._name = name_of()
        all_settings = settings.of(options, self._name)
        self._admin = Admin(options.bootstrap, all_settings)
        self._delays = Delays(options, delayed, all_settings, self._admin, counters, history, self.leave)
        subscriptions = self._delays.subscriptions
        self._cluster = KnownCluster(options.bootstrap, all_settings, subscriptions)
        self._fencing = Fencing(options.group)
        fences = options.guarantee.in_kafka or any(one.delayed for one in subscriptions.values())
        self._consumer = kafka.consumer(
            options.bootstrap, options.group, self._fencing.announced(all_settings) if fences else all_settings
        )
        self._topics = Topics(subscriptions, self._cluster, self._consumer, self)
        new_producer = partial(kafka.producer, options.bootstrap, options.kafka)
        self._dead_letters = DeadLetters(new_producer, options.group)
        retrying = self._retrying = RetryingStore(store)
        owner = f"{self._name}-{uuid.uuid4().hex[:8]}"  # a restarted worker is another owner of leases
        self._leases = Leases(retrying, owner) if options.guarantee.leases else None
        self._transactions = (
            Transactions(
                options.group,
                partial(self._fencing.start, new_producer),
                retrying,
                self._fail,
                self._refused,
                unbatched,
                PauseChecks(options.group, options.bootstrap, all_settings, self._admin),
                self._cluster.warn,
            )
            if options.guarantee.in_kafka
            else None
        )
        self._opener = Opener(
            options.group,
            options.guarantee,
            subscriptions,
            self._cluster,
            self._admin,
            self._consumer,
            retrying,
            self._leases,
            self._transactions,
        )
        self._fetcher = Fetcher(self._cluster, counters, Reactions(self.leave, self._truncated, self._opener.refresh))
        self._saver = Saver(retrying, self._consumer, self._transactions, history, self._lose)
        self._runners = Runners(options.concurrency, retrying.available, options.subscriptions.values())
        self._processor = Processor(
            store=retrying,
            ids=Ids(retrying, self._leases),
            dead_letters=self._dead_letters,
            group=options.group,
            outgoing=options.outgoing,
            guarantee=options.guarantee,
            threads=threads,
            run=self._runners.put,
            lost=self._lose,
            counters=counters,
            history=history,
        )
        self._reporter = Reporter(store, self._name, counters, self._runners)
        self._partitions: dict[TopicPartition, Assigned] = {}
        self._tasks: asyncio.TaskGroup
        self._assigned: list[TopicPartition] = []
        self._reader = self._new_reader()
        self._reading: list[asyncio.Task[None]] = []
        self._outdated = asyncio.Event()
        self._lock = asyncio.Lock()
        self._stopping = stopping
        self._leaving = asyncio.Event()
        self._failure: WorkerError | None = None

    def leave(self, failure: WorkerError | None = None) -> None:
        """Leave the group when the running handlers have ended. Then `run` ends, and raises `failure` if there is one."""
        self._failure = self._failure or failure
        self._leaving.set()

    async def run(self) -> None:
        """Join the group, process messages until `leave` is called, and leave. A cancelled `run` leaves in the same way."""
        async with contextlib.AsyncExitStack() as clients:
            await self._start(clients)
            async with asyncio.TaskGroup() as self._tasks:
                self._runners.start(self._tasks, self._processor.process)
                routines = [
                    self._tasks.create_task(routine)
                    for routine in (
                        self._save(),
                        self._renew_leases(),
                        self._watch_partitions(),
                        self._watch_group(),
                        self._watch_topics(),
                        self._open_again(),
                        self._watch_stopping(),
                        self._delays.run(),
                    )
                ]
                self._topics.subscribe()
                try:
                    await self._leaving.wait()
                finally:
                    self._leaving.set()
                    await self._release_partitions()
                    self._runners.stop()
                    for routine in routines:
                        routine.cancel()
        if self._failure:
            raise self._failure

    async def on_partitions_revoked(self, revoked: Collection[TopicPartition]) -> None:  # noqa: ARG002  # always all of them
        """End the work on all partitions before a rebalance. aiokafka sends heartbeats until this returns."""
        self._assigned = []
        await self._release_partitions()

    def on_partitions_assigned(self, assigned: Collection[TopicPartition]) -> None:
        """Start reading. aiokafka sends no heartbeats until this returns, so it does not wait for the store."""
        self._consumer.pause(*assigned)
        for partition in assigned:
            self._consumer.seek(partition, 0)  # without a position, the consumer would ask for one
        if self._leaving.is_set():
            return
        if self._history:
            self._history.note(
                "assigned", [f"{partition.topic}-{partition.partition}" for partition in sorted(assigned)]
            )
        self._assigned = sorted(assigned)
        self._start_reading()

    async def _start(self, clients: contextlib.AsyncExitStack) -> None:
        clients.callback(self._cluster.close)
        clients.callback(self._delays.close)
        clients.callback(self._admin.close)
        clients.push_async_callback(kafka.close, self._dead_letters.stop)
        clients.push_async_callback(kafka.close, self._consumer.stop)
        try:
            await self._cluster.refresh()  # first, because aiokafka does not say why it cannot connect
            await self._opener.note_partitions()
            if await self._delays.prepare():  # before the consumer looks for the topics
                await self._cluster.refresh()
            await self._dead_letters.start()
            await self._consumer.start()
        except FATAL as error:
            raise WorkerError(f"this worker cannot start: {describe(error)}") from error
        except KafkaError as error:
            raise CutOff(describe(error)) from error

    def _new_reader(self) -> Reader:
        options = self._options
        return Reader(self._cluster, self._fetcher, self._runners.put, options.in_flight, options.in_flight_bytes)

    def _start_reading(self) -> None:
        self._outdated.clear()
        routines = self._open(), self._reader.run(), self._delays.move(self._assigned, self._fencing)
        self._reading = [self._tasks.create_task(routine) for routine in routines]

    async def _release_partitions(self) -> None:
        """End the work on all partitions: wait for running handlers, save and commit."""
        async with self._lock:
            for task in self._reading:
                task.cancel()
            if self._reading:
                await asyncio.wait(self._reading)
            self._reader = self._new_reader()
            partitions = list(self._partitions.values())
            self._partitions.clear()
            late = await self._runners.drain(partitions, self._options.stop_seconds)
            for job in late:
                log.warning("%s: a handler was cancelled after %g s", job, self._options.stop_seconds)
            with contextlib.suppress(TimeoutError):  # then the next owner processes the unsaved messages again
                async with asyncio.timeout(self._options.stop_seconds):
                    await self._saver.save(partitions)
                    if self._leases:
                        await self._leases.release(at_once=not late)
            for partition in partitions:
                partition.lost = True  # a save that still waits must not write its records
            if self._transactions:
                await self._transactions.close()

    def _lose(self, partition: Assigned) -> None:
        """Stop the work on a partition at once, because another worker has taken it over."""
        if not partition.lost:
            log.warning("%s was taken over by another worker", partition)
            partition.lost = True
            partition.revoke()
            self._runners.cancel([partition])
            asyncio.get_running_loop().call_later(LOST_SECONDS, self._leave_if_assigned, partition)

    def _fail(self, partition: Assigned, reason: str) -> None:
        """Join the group again after a failed transaction. Then the partition continues at its committed offset."""
        partition.lost = True
        partition.revoke()
        self.leave(CutOff(reason))

    def _refused(self, partition: Assigned) -> None:
        """Continue at the committed offsets after Kafka has refused a record. This worker is healthy, so it stays in the group."""
        partition.lost = True
        partition.revoke()
        self._outdated.set()

    def _leave_if_assigned(self, partition: Assigned) -> None:
        """Join the group again if there was no rebalance: the lease is lost, but no other worker reads the partition."""
        if partition in self._partitions.values():
            self.leave(CutOff(f"the store has lost the lease on {partition}"))

    async def _open(self) -> None:
        """Open the assigned partitions, and give each to the reader."""
        waiting = list(self._assigned)
        while waiting:
            if self._cluster.settings["auto_offset_reset"] != "latest":
                self.joined.set()  # with "latest", a message is sure to be read only when its partition is open
            try:
                for opened in await self._opener.open(waiting):
                    self._partitions[opened.partition.topic_partition] = opened.partition
                    self._delays.attach(opened.partition)
                    self._reader.add(*opened)
            except FATAL as error:
                self.leave(WorkerError(f"the partitions cannot be opened: {describe(error)}"))
            except WorkerError as error:
                self.leave(error)
            except KafkaError as error:
                self._cluster.report(error)
            if waiting := [partition for partition in waiting if partition not in self._partitions]:
                await asyncio.sleep(RETRY_SECONDS)
        self.joined.set()

    def _truncated(self, partition: Assigned, offset: int) -> None:
        self._opener.truncated[partition.log] = offset
        partition.revoke()
        self._outdated.set()

    def _look_for_new_topics(self) -> None:
        for partition, source in self._reader.sources.items():
            topic = self._cluster.topics.get(partition.topic)
            if topic is not None and topic.uuid != source.uuid:
                self._cluster.warn(
                    f"topic {partition.topic} was deleted and created again: the worker reads the new one"
                )
                source.partition.revoke()
                source.partition.lost = True  # its offsets must not be committed to the new topic
                self._outdated.set()

    async def _open_again(self) -> None:
        """Open the partitions again when the work on one cannot continue. The group needs no rebalance for this."""
        while True:
            await self._outdated.wait()
            self._outdated.clear()
            if assigned := self._assigned:
                await self._release_partitions()
                if self._assigned is assigned and not self._leaving.is_set():
                    self._start_reading()

    async def _watch_topics(self) -> None:
        try:
            await self._topics.follow(self._look_for_new_topics)
        except WorkerError as error:
            self.leave(error)

    async def _watch_stopping(self) -> None:
        await self._stopping.wait()
        self.leave()

    async def _watch_group(self) -> None:
        """Leave if the group refuses this worker. aiokafka reports this only in `getmany`, and does nothing until then."""
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            try:
                await self._consumer.getmany(NO_PARTITION, timeout_ms=0)
            except FATAL as error:
                self.leave(WorkerError(f"group {self._options.group} refuses this worker: {describe(error)}"))
            except KafkaError as error:
                self.leave(CutOff(f"this worker is not in the group {self._options.group}: {error}"))

    async def _save(self) -> None:
        while True:
            await asyncio.sleep(SAVE_SECONDS)
            await self._saver.save(list(self._partitions.values()))

    async def _renew_leases(self) -> None:
        while self._leases:
            await asyncio.sleep(RENEW_SECONDS)
            lost = await self._leases.renew()
            for partition in [one for one in self._partitions.values() if str(one.log) in lost]:
                self._lose(partition)

    async def _watch_partitions(self) -> None:
        """Write reports, and leave the group when a partition cannot be read any more."""
        watchdog: Watchdog[TopicPartition] = Watchdog(SILENCE_SECONDS)
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            unopened = set(self._assigned) - self._partitions.keys() - self._opener.leased
            stalled = sorted(unopened) if self._retrying.available.is_set() and not self._lock.locked() else []
            answers = dict.fromkeys(stalled, -1) | self._reader.answers()
            if silent := watchdog.silent(asyncio.get_running_loop().time(), answers):
                names = ", ".join(f"{partition.topic}-{partition.partition}" for partition in silent)
                self.leave(
                    CutOff(f"no broker answered for {names} for {SILENCE_SECONDS:g} s: this worker leaves the group")
                )
            known = {one.partition: one.end for one in self._reader.sources.values() if one.end is not None}
            await self._reporter.report(
                lag={str(one): max(0, end - one.offsets.committable) for one, end in known.items()},
                ends={str(one): end for one, end in known.items()},
                waiting=self._delays.waiting(),
                paused=self._why_paused(),
            )

    def _why_paused(self) -> str | None:
        reasons = [pause.why for pause in self._transactions.paused.values()] if self._transactions else []
        reasons += [
            f"{one} is paused until Kafka takes its records"
            for one in self._partitions.values()
            if one.jobs.slow_writes
        ]
        return next(iter(reasons), None)
