"""The membership of a worker in its consumer group: join, process the assigned partitions, leave.

When a member joins or leaves, the group has a rebalance. `owned.py` says what happens to the partitions and their handlers then.
The same happens when this worker leaves, so a membership can outlast its place in the group.

This module takes the steps of a rebalance and of leaving. Each part owns its state, and uses only the parts above it:

| part | job |
|---|---|
| `lifetime.py` | the decision to leave, and the tasks |
| `clients.py` | the connections to Kafka |
| `work.py` | handlers, saves and leases |
| `intake.py` | opens and reads the assigned partitions |
| `observer.py` | reports them |
| `commands.py`, `key_actions.py` | let an operator act on a key that waits |
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection
from concurrent.futures import Executor

from aiokafka import TopicPartition
from aiokafka.errors import KafkaError

from tautolog.common.passwords import without_login
from tautolog.history.operations import Operations
from tautolog.worker.connections.refusals import describe
from tautolog.worker.delay.topics import Names
from tautolog.worker.errors import CutOff, WorkerError, WrongStoreError
from tautolog.worker.group.clients import FATAL, Clients
from tautolog.worker.group.commands import CommandReader
from tautolog.worker.group.intake import Assignment, PartitionIntake
from tautolog.worker.group.key_actions import KeyActions
from tautolog.worker.group.lifetime import Leaving, Routines
from tautolog.worker.group.member import MemberIdentity
from tautolog.worker.group.observer import Observer
from tautolog.worker.group.owned import PAUSE_SECONDS, Occupied
from tautolog.worker.group.same_store import Verdict
from tautolog.worker.group.work import SAVE_SECONDS, Work
from tautolog.worker.monitoring.health import Health
from tautolog.worker.options import Options
from tautolog.worker.store import Store, StoreError
from tautolog.worker.telemetry.counters import Counters

log = logging.getLogger("tautolog.worker")

HANDOVER_SECONDS = 5.0
"""A rebalance waits this long for the store and for the commits. Then they go on beside it."""
IDENTIFY_SECONDS = 1.0
"""Each later rebalance waits this long for the id of the store."""
MAX_WAIT_SECONDS = 60.0
"""A worker that is kept out joins again after a delay that doubles up to this, because rebalances pause the group."""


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
        delayed: list[Names],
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
        leaving = Leaving()
        routines = Routines()
        assignment = Assignment()
        clients = Clients(options, delayed, counters, history, identity, leaving)
        work = Work(options, clients, store, threads, counters, history, unbatched, occupied, leaving, routines)
        intake = PartitionIntake(options, clients, work, assignment, counters, occupied, leaving, routines)
        self.joined = intake.joined
        self.left = asyncio.Event()
        self.cut_off: CutOff | None = None
        self._options = options
        self._store = store
        self._history = history
        self._stopping = stopping
        self._leaving = leaving
        self._routines = routines
        self._assignment = assignment
        self._clients = clients
        self._work = work
        self._intake = intake
        self._observer = Observer(
            options, clients, work, intake, assignment, store, counters, occupied, health, leaving
        )
        actions = KeyActions(intake.source_of, work.runners.put, in_kafka=options.guarantee.in_kafka)
        self._commands = CommandReader(options.group, clients.admin.cluster, clients.producer, actions.respond)
        self._of_group: list[asyncio.Task[None]] = []
        self._reassigned = False  # after it has begun to leave
        self._handing_over = asyncio.Lock()
        self._identifying: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Join the group, and process messages until a part decides to leave. A cancelled `run` leaves in that way."""
        try:
            async with contextlib.AsyncExitStack() as resources:
                await self._clients.start(resources, self._intake.opener.first_offsets.note_partitions)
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
        if self._options.guarantee.leases and self._routines and not self._leaving.begun.is_set():
            await self._identify_store(IDENTIFY_SECONDS)
        handovers = self._clients.handovers
        if handovers.agreed:
            busy = [partition for partition in self._work.owned.all if partition.jobs.running or not partition.lost]
            handovers.busy = [partition.topic_partition for partition in busy]
        else:  # the handlers have had their time
            handovers.busy = ()

    def assigned(self, assigned: Collection[TopicPartition]) -> None:
        """Start reading."""
        handovers = self._clients.handovers
        self._assignment.reported = sorted(assigned)
        if handovers.verdict:
            self._stay_out(handovers.verdict)
            return
        if handovers.busy and not handovers.agreed and self._routines:
            for partition in self._work.owned.all:
                partition.commit.allowed = partition.topic_partition in assigned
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
        of_group = (
            self._observer.watch_partitions(),
            self._intake.watch_topics(),
            self._intake.open_again(),
            self._observer.unread.follow_kafka(),
            self._observer.unread.follow_store(),
            self._work.watch_coordinator(),
            self._commands.follow(),
            self._name_stranded(),
        )
        self._of_group = list(map(self._routines.begin, of_group))
        self._routines.begin(self._work.keep_saving())
        self._routines.begin(self._work.renew_leases())
        self._routines.begin(self._work.watch_handlers(self._observer.reporter.look_for_hangs))
        self._routines.begin(self._clients.delays.run())
        self._routines.begin(self._watch_stopping())
        self._routines.begin(self._leave_early())
        try:
            await self._identify_store(HANDOVER_SECONDS)
            await self._look_before_joining()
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
                # In Python 3.11.2, which Debian 12 has, each timeout in a cancelled task raises `CancelledError`.
                await asyncio.create_task(self._work.finish())
            finally:
                self._work.stop()
                self._observer.reporter.close()
                self._routines.cancel()

    async def _name_stranded(self) -> None:
        await self.joined.wait()  # so the group has a coordinator, and the start is not delayed
        await self._clients.delays.name_stranded()

    async def _identify_store(self, seconds: float) -> None:
        """Read the id of the store. If that takes longer, the worker joins without a current one."""
        if self._identifying is None or self._identifying.done():
            self._identifying = self._routines.begin(self._clients.store_identity.read(self._work.store, self._store))
        await asyncio.wait([self._identifying], timeout=seconds)

    async def _look_before_joining(self) -> None:
        """Stop while the group can stay empty. If Kafka or the store is slow, the opening finds the same."""
        with contextlib.suppress(KafkaError, TimeoutError):
            async with asyncio.timeout(HANDOVER_SECONDS):
                await self._intake.opener.look_before_joining()

    def _stay_out(self, verdict: Verdict) -> None:
        """The leader has given this worker no partition, because its store is not known to be that of the group."""
        options = self._options
        self._work.owned.close(list(self._work.owned.open.values()))
        if verdict is Verdict.STOP:
            self._leaving.begin(
                WrongStoreError(
                    f"the store {without_login(options.store)} is not that of the other workers of the group "
                    f"{options.group}, so guarantee={options.guarantee.name!r} cannot hold, and this worker stops: "
                    "give all of them the same store=, not a copy, and PostgreSQL or Redis on several machines; "
                    "to change the store, stop all workers first"
                )
            )
        elif self._routines:
            self._routines.begin(self._join_later())

    async def _join_later(self) -> None:
        handovers = self._clients.handovers
        waits = handovers.waits
        if waits > 1:
            log.warning("this worker gets no partition until it is known to have the store of its group")
        await asyncio.sleep(min(2 ** (waits - 1), MAX_WAIT_SECONDS))
        if handovers.waits == waits and not self._leaving.begun.is_set():
            self._clients.member.join_again()

    async def _hand_over(self) -> None:
        """Prepare the partitions for another owner."""
        owned = self._work.owned
        async with self._handing_over:
            await self._intake.stop()
            if owned.all:
                await (owned.suspend() if self._clients.handovers.agreed else owned.drain())
            if owned.all:
                await asyncio.wait([self._routines.begin(owned.hand_over())], timeout=HANDOVER_SECONDS)
            for partition in owned.all:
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
        self._observer.reporter.leave()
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
            if self._store.owed_saves():  # the cause may also refuse the handover leases
                continue
            # A rebalance may bring any member, so the last agreement says nothing during one.
            if is_wanted and self._clients.handovers.agreed and not self._assignment.is_rebalancing:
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
