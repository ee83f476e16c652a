"""Runs the handlers of a membership, saves their progress, and stops them when their partition is lost.

It depends neither on reading nor on the group, so it goes on through a rebalance, and after the worker has left.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial

from aiokafka.errors import KafkaError

from tautolog.history.operations import Operations
from tautolog.worker.connections import kafka
from tautolog.worker.connections.fencing import start_producer
from tautolog.worker.dead_letters import DeadLetters
from tautolog.worker.errors import CutOff
from tautolog.worker.group.clients import Clients
from tautolog.worker.group.lifetime import Leaving, Routines
from tautolog.worker.group.owned import Occupied, Owned
from tautolog.worker.group.saving import Saver
from tautolog.worker.group.standstills import Standstills
from tautolog.worker.group.status import REPORT_SECONDS
from tautolog.worker.handling.ids import Ids
from tautolog.worker.handling.processing import Processor
from tautolog.worker.handling.runners import Runners
from tautolog.worker.options import Options
from tautolog.worker.partition.assigned import Assigned, Job
from tautolog.worker.partition.leases import RENEW_SECONDS, Leases
from tautolog.worker.partition.pauses import PauseChecks
from tautolog.worker.reading.replaced import is_compacted_away
from tautolog.worker.sending.transactions import Transactions
from tautolog.worker.store import Store
from tautolog.worker.store.retrying import RetryingStore
from tautolog.worker.telemetry.counters import Counters

log = logging.getLogger("tautolog.worker")

SAVE_SECONDS = 0.2
LOST_SECONDS = 10.0
"""The worker joins the group again if it still has a partition this long after it lost the lease."""
ASK_SECONDS, ANSWER_SECONDS = 1.0, 2.0
"""How often a worker with a long job asks its coordinator, and how long it waits for the answer. The sum of the two
times is shorter than a session."""


class Work:
    """The work on the open partitions.

    Attributes:
        store: The store, with retries.
        standstills: Notices long pauses of the process.
        transactions: None if the guarantee does not need them.
        outdated: Set when the work on a partition cannot continue, so that it must be opened again.

    """

    def __init__(
        self,
        options: Options,
        clients: Clients,
        store: Store,
        threads: Executor,
        counters: Counters,
        history: Operations | None,
        unbatched: set[str],
        occupied: Occupied,
        leaving: Leaving,
        routines: Routines,
    ) -> None:
        self._options = options
        self._admin = clients.admin
        self._leaving = leaving
        self._routines = routines
        self.outdated = asyncio.Event()
        self._expiring: set[Assigned] = set()  # their handlers are cancelled, because their leases end
        self.store = RetryingStore(store)
        self.standstills = Standstills(options.group, clients.cluster, clients.admin, self.reopen)
        self.leases = Leases(self.store, clients.owner)
        self.transactions = self._new_transactions(clients, unbatched) if options.guarantee.in_kafka else None
        self.runners = Runners(options.concurrency, self.store.available, options.subscriptions.values())
        saver = Saver(self.store, clients.member, self.transactions, history, self._lose)
        self.owned = Owned(options, self.runners, saver, self.leases, self.transactions, occupied, store.owed_saves)
        self._processor = Processor(
            store=self.store,
            ids=Ids(self.store, self.leases if options.guarantee.leases else None),
            dead_letters=DeadLetters(
                clients.producer, options.group, clients.compressing, clients.settings["max_request_size"]
            ),
            group=options.group,
            outgoing=options.outgoing,
            guarantee=options.guarantee,
            threads=threads,
            run=self.runners.put,
            lost=self._lose,
            counters=counters,
            history=history,
            is_compacted_away=partial(is_compacted_away, clients.cluster),
        )

    def _new_transactions(self, clients: Clients, unbatched: set[str]) -> Transactions:
        options = self._options
        return Transactions(
            options.group,
            partial(start_producer, options.group, partial(kafka.producer, options.bootstrap, options.kafka)),
            self.store,
            self._fail,
            self.reopen,
            unbatched,
            PauseChecks(options.group, options.bootstrap, clients.settings, clients.admin),
            clients.cluster,
            clients.settings["max_request_size"],
        )

    def start(self) -> None:
        """Start the tasks that run the handlers."""
        self.runners.start(self._routines.tasks, self._processor.process)

    def stop(self) -> None:
        """At last: give up what could not be saved, and cancel the tasks of the handlers."""
        self.owned.forget_all()
        self.runners.stop()

    async def finish(self) -> None:
        """Give the handlers `stop_seconds`, and save and commit what they have finished."""
        await self.owned.cancel_all()
        with contextlib.suppress(TimeoutError):  # then the next owner processes the unsaved messages again
            async with asyncio.timeout(self._options.stop_seconds):
                await self.owned.release_all()
        if self.transactions:
            await self.transactions.close()

    def _lose(self, partition: Assigned) -> None:
        """Stop the work on a partition at once, because its lease is lost."""
        if not partition.held:  # it has no lease to lose: the store was restored, or has applied a reset
            partition.past.is_void = True
            self.reopen(partition)
        elif not partition.lost:
            if self.store.has_lost(partition.log):
                log.warning("%s stops until it is opened again, because the store has lost data", partition)
            else:
                log.warning(
                    "%s was taken over by another worker, or the store has lost its lease; "
                    "if this recurs, look for long pauses of this process, and for restarts of the store",
                    partition,
                )
            partition.lose()
            self.runners.cancel([partition])
            asyncio.get_running_loop().call_later(LOST_SECONDS, self._leave_if_assigned, partition)

    def _fail(self, partition: Assigned, reason: str) -> None:
        """Join the group again after a failed transaction. Then the partition continues at its committed offset."""
        partition.lose()
        if partition.commit.allowed:  # or else the next owner may have fenced its producer, as it should
            self._leaving.begin(CutOff(reason))
        else:
            self.outdated.set()

    def reopen(self, partition: Assigned) -> None:
        """Continue at the committed offset, as after a refused record. The healthy worker stays in its group."""
        partition.lose()
        self.outdated.set()

    def _leave_if_assigned(self, partition: Assigned) -> None:
        """Join again if there was no rebalance: the lease is lost, but no other worker reads the partition."""
        if partition in self.owned.open.values():
            self._leaving.begin(CutOff(f"the store has lost the lease on {partition}"))

    async def watch_coordinator(self) -> None:
        """Keep the partitions of long jobs while the group may expel this worker. It would learn of that too late."""
        running: set[Job] = set()
        while not self._options.guarantee.excludes_by_lease:
            await asyncio.sleep(ASK_SECONDS)
            before, running = running, set(self.runners.running)
            if long := [job.partition.topic_partition for job in running & before]:
                try:
                    async with asyncio.timeout(ANSWER_SECONDS):
                        await self._admin.committed(self._options.group, [min(long)])
                except (KafkaError, TimeoutError):
                    await self.owned.keep_busy()

    async def keep_saving(self) -> None:
        """Save and commit the progress until this is cancelled."""
        while True:
            await asyncio.sleep(SAVE_SECONDS)
            await self.owned.save()
            if self.transactions:
                self._hold_back_stalled(self.transactions)

    def _hold_back_stalled(self, transactions: Transactions) -> None:
        """Start no job behind a stalled transaction while records fill the memory. They may outweigh their messages."""
        partitions = self.owned.open.values()
        is_full = sum(partition.records.size for partition in partitions) > self._options.in_flight_bytes
        for partition in partitions:
            was_held = partition.jobs.slow_writes
            partition.jobs.slow_writes = int(is_full and transactions.is_stalled(partition))
            if was_held and not partition.jobs.slow_writes:
                partition.jobs.let_go(self.runners.put)

    async def renew_leases(self) -> None:
        """Renew the leases until this is cancelled."""
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            lost = await self.leases.renew()
            for partition in [one for one in self.owned.all if str(one.log) in lost]:
                self._lose(partition)

    async def watch_handlers(self, look_for_hangs: Callable[[], None]) -> None:
        """Cancel the handlers whose time or whose lease is ending. This waits neither for the store nor for Kafka."""
        now = asyncio.get_running_loop().time
        while True:
            began = now()
            self.standstills.count()
            await asyncio.sleep(SAVE_SECONDS)
            # The process stood still, or a handler has blocked the event loop. It is too late to be in time then, and
            # cancelling such a handler would repeat it for ever. So the renewal, which is due as well, decides.
            if now() - began > RENEW_SECONDS:
                await asyncio.sleep(REPORT_SECONDS)
            if self._options.guarantee.excludes_by_lease:
                self._cancel_before_leases_end()
            look_for_hangs()
            if late := self.owned.enforce_deadlines():
                self._routines.begin(self.owned.give_up(late))

    def _cancel_before_leases_end(self) -> None:
        cancelled = self._expiring
        self._expiring = {partition for partition in self.owned.all if self.leases.ends_soon(str(partition.log))}
        for partition in self.owned.all:
            if partition in self._expiring and partition not in cancelled:
                log.warning(
                    "the lease on %s could not be renewed: its handlers are cancelled; check the connection to the store",
                    partition,
                )
                self.runners.cancel([partition], spare_threads=True)
                self.outdated.set()
