"""The membership of a worker in its consumer group: join, process the assigned partitions, leave.

When a member joins or leaves, the group has a rebalance. `owned.py` says what happens to the partitions and their handlers then.
The same happens when this worker leaves, so a membership can outlast its place in the group.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Sequence
from concurrent.futures import Executor

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.client.watchdog import Watchdog
from tautolog.history.operations import Operations
from tautolog.worker.connections.refusals import describe
from tautolog.worker.delay.topics import Names
from tautolog.worker.errors import CutOff, WorkerError
from tautolog.worker.group.clients import FATAL, Clients
from tautolog.worker.group.intake import Assignment, Intake
from tautolog.worker.group.lifetime import Leaving, Routines
from tautolog.worker.group.member import MemberIdentity
from tautolog.worker.group.owned import PAUSE_SECONDS, Occupied
from tautolog.worker.group.unread import Unread
from tautolog.worker.group.work import SAVE_SECONDS, Work
from tautolog.worker.monitoring import waits
from tautolog.worker.monitoring.counters import Counters
from tautolog.worker.monitoring.health import NO_STORE, NOT_JOINED, Health
from tautolog.worker.monitoring.status import REPORT_SECONDS, Reporter
from tautolog.worker.options import Options
from tautolog.worker.reading.reading import Source
from tautolog.worker.store import Store, StoreError

log = logging.getLogger("tautolog.worker")

SILENCE_SECONDS = 60.0
"""The worker leaves the group if no broker answers its fetches of a partition for this time."""
HANDOVER_SECONDS = 5.0
"""A rebalance waits this long for the store and for the commits. Then they go on beside it."""


class Membership:
    """A worker in its group.

    Attributes:
        joined: Set when the group has assigned partitions for the first time.
        left: Set when the worker is no longer in the group. Handlers may still run.
        cut_off: The reason, if it should join again.

    """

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
        occupied: Occupied,
        health: Health,
        identity: MemberIdentity,
    ) -> None:
        self.left = asyncio.Event()
        self.cut_off: CutOff | None = None
        self._leaving = Leaving()
        self._routines = Routines()
        self._occupied = occupied
        self._options = options
        self._store = store
        self._history = history
        clients = self._clients = Clients(options, delayed, counters, history, identity, self._leaving)
        self._work = Work(
            options, clients, store, threads, counters, history, unbatched, occupied, self._leaving, self._routines
        )
        self._assignment = Assignment()
        self._intake = Intake(
            options, clients, self._work, self._assignment, counters, occupied, self._leaving, self._routines
        )
        self.joined = self._intake.joined
        self._reporter = Reporter(store, clients.name, counters, self._work.runners, health)
        self._unread = Unread(options.group, clients.cluster, clients.admin, store, self._not_read)
        self._of_group: list[asyncio.Task[None]] = []
        self._reassigned = False  # after it has begun to leave
        self._had_new_ids = False
        self._lock = asyncio.Lock()
        self._stopping = stopping

    async def run(self) -> None:
        """Join the group, process messages until a part decides to leave, and leave. A cancelled `run` leaves in the same way."""
        try:
            async with contextlib.AsyncExitStack() as resources:
                await self._clients.start(resources, self._intake.opener.note_partitions)
                async with asyncio.TaskGroup() as self._routines.tasks:
                    await self._take_part()
        except CutOff as error:
            self._leaving.failure = error
        finally:
            self._note_left()
        if self._leaving.failure and not self.cut_off:
            raise self._leaving.failure

    async def before_join(self) -> None:
        """Prepare all partitions for any assignment."""
        self._assignment.partitions = []
        self._assignment.is_rebalancing = True
        await self._hand_over()
        busy = [one.topic_partition for one in self._work.owned.all if one.jobs.running or not one.lost]
        self._clients.handovers.busy = (
            busy if self._clients.handovers.agreed else ()
        )  # or else they have had their time

    def assigned(self, assigned: Collection[TopicPartition]) -> None:
        """Start reading."""
        self._assignment.reported = sorted(assigned)
        if (
            self._had_new_ids and not self._clients.fencing.agreed
        ):  # a worker has joined that would not fence these producers
            for one in self._work.owned.all if self._work.transactions else ():
                one.lose()
        self._had_new_ids = self._clients.fencing.agreed
        if self._clients.handovers.busy and not self._clients.handovers.agreed and self._routines:
            for one in self._work.owned.all:
                one.commit.allowed = one.topic_partition in assigned
            self._routines.begin(self._join_again())
            return
        self._assignment.is_rebalancing = False
        if self._leaving.begun.is_set():
            self._reassigned = True
            return
        if self._history:
            self._history.note(
                "assigned", [f"{partition.topic}-{partition.partition}" for partition in sorted(assigned)]
            )
        self._assignment.partitions = sorted(assigned)
        self._intake.start()

    async def _take_part(self) -> None:
        self._work.start()
        of_group = self._watch_partitions(), self._intake.watch_topics(), self._intake.open_again()
        of_lag = self._unread.follow_kafka(), self._unread.follow_store()
        self._of_group = list(map(self._routines.begin, (*of_group, *of_lag, self._work.watch_coordinator())))
        of_handlers = (
            self._work.keep_saving(),
            self._work.renew_leases(),
            self._work.watch_handlers(self._reporter.look_for_hangs),
            self._clients.delays.run(),
        )
        for routine in (*of_handlers, self._watch_stopping(), self._leave_early()):
            self._routines.begin(routine)
        try:
            identified = self._routines.begin(self._clients.handovers.identify(self._work.store, self._options.store))
            await asyncio.wait([identified], timeout=HANDOVER_SECONDS)
            self._of_group.append(self._routines.begin(self._stay_in_group()))
            await self._leaving.begun.wait()
            if self._leaving.cut_off:  # the next membership begins while long handlers run on
                await self._leave_group()
                while self._work.owned.closing and not self._stopping.is_set():
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for(self._stopping.wait(), SAVE_SECONDS)
        finally:
            self._leaving.begin()
            try:
                await self._intake.stop()
                await self._work.end()
            finally:
                self._work.stop()
                self._reporter.close()
                self._routines.cancel()

    async def _hand_over(self) -> None:
        """Prepare the partitions for another owner."""
        async with self._lock:
            await self._intake.stop()
            if self._work.owned.all:
                await (self._work.owned.suspend() if self._clients.handovers.agreed else self._work.owned.drain())
            if self._work.owned.all:
                await asyncio.wait([self._routines.begin(self._work.owned.hand_over())], timeout=HANDOVER_SECONDS)
            for partition in self._work.owned.all:
                partition.commit.allowed = False

    async def _join_again(self) -> None:
        """End the work on the partitions that the leader has left here for that, and let the group assign them anew."""
        await self._hand_over()
        if not self._leaving.begun.is_set():
            self._clients.member.join_again()

    async def _leave_group(self) -> None:
        """Let the other workers have the partitions. If they can wait for long handlers, this does not."""
        await self._hand_over()
        self._work.owned.close(list(self._work.owned.open.values()))
        for routine in self._of_group:
            routine.cancel()
        self._reporter.leave()
        self._routines.begin(self._intake.opener.release_unopened())
        await asyncio.wait(self._of_group)
        await self._clients.member.leave()
        self._note_left()

    def _note_left(self) -> None:
        self.cut_off = self._leaving.cut_off
        self.left.set()

    async def _watch_stopping(self) -> None:
        await self._stopping.wait()
        self._leaving.begin()

    async def _leave_early(self) -> None:
        """A worker that stops stays in its group for its last commits, but not if others would wait for its long handlers."""
        await self._leaving.begun.wait()
        while not self._leaving.cut_off and not self.left.is_set():
            await asyncio.sleep(PAUSE_SECONDS)
            is_wanted = self._work.runners.running and (self._reassigned or await self._has_colleagues())
            if (
                is_wanted and self._clients.handovers.agreed and not self._assignment.is_rebalancing
            ):  # a rebalance may bring any member
                await self._leave_group()

    async def _has_colleagues(self) -> bool:
        with contextlib.suppress(StoreError):
            return any(report.worker != self._clients.name for report in await self._store.workers())
        return False

    async def _stay_in_group(self) -> None:
        try:
            await self._clients.member.run(self)
        except FATAL as error:
            self._leaving.begin(WorkerError(f"group {self._options.group} refuses this worker: {describe(error)}"))
        except KafkaError as error:
            self._leaving.begin(CutOff(f"this worker is not in the group {self._options.group}: {error}"))
        except WorkerError as error:
            self._leaving.begin(error)

    async def _watch_partitions(self) -> None:
        """Write reports, and leave the group when a partition cannot be read any more."""
        watchdog: Watchdog[TopicPartition] = Watchdog(SILENCE_SECONDS)
        stalls, wait_log = waits.Stalls(), waits.WaitLog()
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            unopened = set(self._assignment.partitions) - self._work.owned.open.keys() - self._intake.opener.leased
            expected = self._work.store.available.is_set() and not self._leaving.begun.is_set()
            stalled = sorted(one for one in unopened if expected and one not in self._occupied)
            reading = self._assignment.partitions and not self._leaving.begun.is_set()
            answers = dict.fromkeys(stalled, -1) | (self._intake.reader.answers() if reading else {})
            if silent := watchdog.silent(asyncio.get_running_loop().time(), answers):
                names = ", ".join(f"{partition.topic}-{partition.partition}" for partition in silent)
                self._leaving.begin(
                    CutOff(
                        f"no broker has responded for {names} in {SILENCE_SECONDS:g} s: this worker leaves the group"
                    )
                )
            await self._report(stalls, wait_log)

    async def _report(self, stalls: waits.Stalls, wait_log: waits.WaitLog) -> None:
        """Report each assigned partition with its lag, and with what it waits for."""
        sources, paused = (
            dict(self._intake.sources()),
            self._work.transactions.paused if self._work.transactions else {},
        )
        stalled = stalls.look(list(sources.values()), self._work.runners.running)
        lag, ends, runnable, found = {}, {}, {}, {}
        for partition in dict.fromkeys([*sources, *self._assignment.reported]):
            name, source = f"{partition.topic}-{partition.partition}", sources.get(partition)
            if source and source.end is not None:
                assigned = source.partition
                lag[name], ends[name] = assigned.lag(source.end), source.end
                runnable[name] = 0 if assigned in paused else assigned.runnable_lag(source.end, self._options.in_flight)
                self._unread.note(partition, range(source.end - lag[name], source.end))
            elif known := self._unread.lag_and_end(partition):
                lag[name], ends[name] = known
                if ends[name]:
                    runnable[name] = 0
            if wait := self._wait_of(partition, source) or (source and stalled.get(source.partition)):
                found[name] = wait
        is_joining = self._assignment.is_rebalancing or not (self.joined.is_set() or self._clients.cluster.missing)
        without_partitions = {"this worker": self._outage() or waits.REBALANCE} if is_joining and not found else {}
        wait_log.note(found | without_partitions)
        await self._reporter.report(
            lag=lag,
            runnable=runnable,
            blocked={
                str(source.partition): waits.blocked_messages(source.partition)
                for source in sources.values()
                if source.partition.subscription.breaker
            },
            ends=ends,
            waiting=self._clients.delays.waiting(),
            waits={name: wait.what for name, wait in found.items()},
            paused=self._why_paused(),
            not_ready=self._why_not_ready(),
        )

    def _not_read(self) -> list[TopicPartition]:
        read = {partition for partition, source in self._intake.sources() if source.end is not None}
        return [partition for partition in self._assignment.reported if partition not in read]

    def _outage(self) -> waits.Wait | None:
        if not self._work.store.available.is_set():
            return waits.STORE
        return waits.KAFKA if self._clients.topics.unreachable else None

    def _wait_of(self, partition: TopicPartition, source: Source | None) -> waits.Wait | None:
        """What a partition waits for outside of its own messages."""
        if self._leaving.begun.is_set():
            return waits.STOP
        if wait := self._outage() or (waits.REBALANCE if self._assignment.is_rebalancing else None):
            return wait
        if source is None and (partition in self._occupied or partition in self._intake.opener.leased):
            return waits.OWN_HANDLER if partition in self._occupied else waits.LAST_OWNER
        if self._clients.cluster.leader(partition).node < 0:
            return waits.LEADER
        if source is None or source.end is None or source.partition.revoked or source.partition.jobs.suspended:
            return waits.OPENING
        pause = self._work.transactions.paused.get(source.partition) if self._work.transactions else None
        return None if pause is None else waits.Wait(f"Kafka: {pause.why}", None)

    def _why_not_ready(self) -> str | None:
        if self._leaving.begun.is_set():
            return "it is leaving its group"
        if not self._work.store.available.is_set():
            return NO_STORE
        if self._clients.topics.unreachable:
            return "Kafka is not responding"
        return None if self.joined.is_set() else NOT_JOINED

    def _why_paused(self) -> str | None:
        reasons = [pause.why for pause in self._work.transactions.paused.values()] if self._work.transactions else []
        reasons += [
            f"{one} is paused until Kafka accepts its records"
            for one in self._work.owned.open.values()
            if one.jobs.slow_writes
        ]
        return next(iter(reasons), None)
