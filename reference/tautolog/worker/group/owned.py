"""The partitions of a membership through a rebalance, and until their last handler has ended.

A member gives up all partitions before each rebalance, and only the assignment says which of them come back. A worker that waited
there for a job of minutes would halt its whole group. So it waits only for a moment, and then treats each partition by itself:

| the partition | before the rebalance | if it comes back | if it moves |
|---|---|---|---|
| runs no handler | is closed: saved, committed and released | is opened again | is opened by the next owner at once |
| runs a handler | starts no job, and gets a *handover* lease | goes on untouched | is closed when its handlers have ended |

The next owner opens a partition only when its handover lease is free. So a long job runs once, and only its partition waits. Kafka
takes no commit of a partition that has moved, but the store takes its finished offsets, and the next owner skips these.

A worker whose session expires has no rebalance. So while a handler runs for more than a second or two, it asks its coordinator each
second, and takes the handover leases if it gets no answer.

The handlers of a partition that is being closed are cancelled after `stop_seconds`, except plain ones: a thread would
run on anyway, so its result counts. Autoscaling moves partitions and removes workers when nobody has asked for it, so
it must end no job. There, a handler gets the time after which it would count as hanging. Some limit is needed, because
the next owner waits. No limit applies while the store refuses the progress of effects that it has executed
(`Store.owed_saves`).

All this needs members that see the handover leases (`handovers.py`). With others, a worker closes all partitions before a rebalance.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Collection
from concurrent.futures import Future
from typing import Any

import attrs
from aiokafka import TopicPartition

from tautolog.worker.group.saving import COMMIT_SECONDS, Saver
from tautolog.worker.handling.hangs import hang_seconds
from tautolog.worker.handling.runners import Runners
from tautolog.worker.options import Options
from tautolog.worker.partition.assigned import Assigned, Job
from tautolog.worker.partition.leases import Leases, handover_of
from tautolog.worker.sending.transactions import Transactions
from tautolog.worker.store import Partition

log = logging.getLogger("tautolog.worker")

PAUSE_SECONDS = 1.0
"""A rebalance waits this long for running handlers. Most end within it, and their partitions then move at once."""
DRAIN_SECONDS = 0.1
REMINDER_SECONDS = 10.0
OWES_SAVE = (
    "this worker does not end before the store has saved the progress of %s, or the next owner would repeat the "
    "handler's commands: remove the cause of the refusal; SIGKILL ends the worker without the save"
)


class Occupied:
    """The partitions that one `Worker` must not open, because it still works on them: also in an earlier membership or `run`.

    Attributes:
        autoscaled: The work on a partition that has moved may go on beyond `stop_seconds`.
        retiring: So may the work of the worker that stops, because autoscaling has removed it.

    """

    def __init__(self) -> None:
        self.autoscaled = self.retiring = False
        self.closing: set[TopicPartition] = set()
        self.threads: dict[TopicPartition, list[Future[Any]]] = {}

    def __contains__(self, partition: TopicPartition) -> bool:
        return partition in self.closing or not all(thread.done() for thread in self.threads.get(partition, ()))


@attrs.define
class Deadlines:
    """When a partition began to close, when its handlers are cancelled, and when its last transaction is, which holds up every save."""

    closed: float
    handlers: float | None
    commit: float = math.inf


class Owned:
    """The partitions of one membership.

    Attributes:
        open: The partitions that are read, or that may come back after a rebalance.
        closing: The partitions that start no job any more.

    """

    def __init__(
        self,
        options: Options,
        runners: Runners,
        saver: Saver,
        leases: Leases,
        transactions: Transactions | None,
        occupied: Occupied,
        owed_saves: Callable[[], Collection[Partition]],
    ) -> None:
        self.open: dict[TopicPartition, Assigned] = {}
        self.closing: dict[Assigned, Deadlines] = {}
        self._options = options
        self._runners = runners
        self._saver = saver
        self._leases = leases
        self._transactions = transactions
        self._occupied = occupied
        self._owed_saves = owed_saves
        self._saving = asyncio.Lock()

    @property
    def all(self) -> list[Assigned]:
        """The open partitions, and those that are being closed."""
        return [*self.open.values(), *self.closing]

    async def suspend(self) -> None:
        """Before a rebalance: start no job, wait for a moment, and begin to close the partitions that run no handler."""
        for partition in self.open.values():
            partition.suspend()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(PAUSE_SECONDS, self._options.stop_seconds)):
                for partition in self.all:
                    await partition.jobs.wait_until_idle()
        self.close([one for one in self.open.values() if one.revoked or not one.jobs.running])

    async def drain(self) -> None:
        """In the place of `suspend`, if a next owner may not wait: close all partitions, and give their handlers `stop_seconds`."""
        self.close(list(self.open.values()))
        now = asyncio.get_running_loop().time
        deadline = now() + self._options.stop_seconds
        for deadlines in self.closing.values():
            if deadlines.handlers is not None:
                deadlines.handlers = min(deadlines.handlers, deadline)
        while now() < deadline and any(one.jobs.running for one in self.closing):  # noqa: ASYNC110  # or until `forget_all`
            await asyncio.sleep(DRAIN_SECONDS)
        self.enforce_deadlines()

    async def hand_over(self) -> None:
        """After `suspend`: make the next owners wait for the handlers that still run, and save."""
        await self.keep_busy()
        await self.save()

    async def keep_busy(self) -> None:
        """Take the handover leases of the partitions that run a handler. A lost one needs it, too: its threads run on."""
        busy = [handover_of(one.log) for one in self.all if one.jobs.running]
        if busy and not self._options.guarantee.excludes_by_lease:  # its lease is renewed as long, also if it was lost
            await self._leases.keep(busy)

    async def resume(self, partitions: Collection[Assigned]) -> None:
        """After a rebalance: let the partitions go on that have come back."""
        for partition in partitions:
            partition.commit.allowed = True
            partition.resume(self._runners.put)
        await self._leases.hand_back([handover_of(one.log) for one in partitions])

    def close(self, partitions: Collection[Assigned]) -> None:
        """Begin to close these open partitions. The first `save` after the end of their handlers completes the closing."""
        now = asyncio.get_running_loop().time()
        for partition in partitions:
            del self.open[partition.topic_partition]
            self._occupied.closing.add(partition.topic_partition)
            partition.revoke()
            self.closing[partition] = Deadlines(now, now + self._grace_seconds(partition))
        if partitions:
            self._runners.drop_revoked()

    def _grace_seconds(self, partition: Assigned) -> float:
        may_finish = self._occupied.autoscaled and not partition.lost
        return max(self._options.stop_seconds, hang_seconds(partition.subscription.timeout) if may_finish else 0.0)

    def enforce_deadlines(self) -> list[Assigned]:
        """Cancel the late handlers of closing partitions. Return the partitions whose transaction is late, for `give_up`."""
        now = asyncio.get_running_loop().time()
        for partition, deadlines in list(self.closing.items()):
            if not partition.jobs.running:
                deadlines.commit = min(deadlines.commit, now + COMMIT_SECONDS)
            elif deadlines.handlers is not None and now >= deadlines.handlers and not self._owes_save(partition):
                seconds, deadlines.handlers = round(deadlines.handlers - deadlines.closed, 1), None
                self._log(self._runners.cancel([partition], spare_threads=True), seconds)
                if not partition.jobs.abandoned:
                    log.warning(
                        "%s waits for a plain handler (def) to return, because its thread cannot be cancelled",
                        partition,
                    )
        late = [one for one, deadlines in self.closing.items() if now >= deadlines.commit and not one.lost]
        return late if self._transactions else []

    async def save(self) -> None:
        """Save and commit all partitions, and let the next owners have those whose handlers have ended."""
        async with self._saving:
            ended = [one for one in self.closing if not one.jobs.running]
            idle = [one for one in self.open.values() if not one.jobs.running]
            await self._saver.save(self.all)
            if ended:
                await self._release(ended)
            await self._leases.hand_back([handover_of(one.log) for one in idle if not one.jobs.running])

    async def give_up(self, partitions: Collection[Assigned]) -> None:
        """Commit nothing more of these closing partitions."""
        for partition in partitions:
            partition.lose()  # a save that still waits must not write its records
        if self._transactions:
            await self._transactions.close([one.topic_partition for one in partitions])

    async def cancel_all(self) -> None:
        """At the end of the worker: wait `stop_seconds` for the handlers, cancel the rest, and wait for owed saves."""
        self.close(list(self.open.values()))
        while self._occupied.retiring and self._has_jobs_in_time():  # noqa: ASYNC110  # a signal ends the wait, too
            await asyncio.sleep(DRAIN_SECONDS)
        for deadlines in self.closing.values():
            deadlines.handlers = None
        seconds = self._options.stop_seconds
        self._log(await self._runners.drain(list(self.closing), seconds, self._owes_save), seconds)
        while owing := list(filter(self._owes_save, self.closing)):
            log.error(OWES_SAVE, ", ".join(map(str, owing)))
            self._log(await self._runners.drain(owing, REMINDER_SECONDS, self._owes_save), seconds)

    def _owes_save(self, partition: Assigned) -> bool:
        return partition.log in self._owed_saves()

    def _has_jobs_in_time(self) -> bool:
        return any(partition.jobs.running and due.handlers is not None for partition, due in self.closing.items())

    async def release_all(self) -> None:
        """After `cancel_all`: save, and release all partitions."""
        async with self._saving:
            await self._saver.save(self.all)
            await self._release(list(self.closing))
            await self._leases.release()

    def forget_all(self) -> None:
        """At last: give up what could not be saved, and note the threads that live on."""
        for job in self._runners.running:
            self._occupied.threads.setdefault(job.partition.topic_partition, []).extend(job.runner.threads)
        self.close(list(self.open.values()))
        for partition in list(self.closing):
            self._forget(partition)

    def _log(self, cancelled: Collection[Job], seconds: float) -> None:
        for job in cancelled:
            log.warning(
                "%s: a handler was cancelled after %g s; to give handlers more time at a stop or a rebalance, raise stop_seconds",
                job,
                seconds,
            )

    async def _release(self, partitions: Collection[Assigned]) -> None:
        await self.give_up(partitions)
        # A cancelled handler may have a thread that the worker does not know.
        await self._leases.release([str(one.log) for one in partitions if one.jobs.abandoned], at_once=False)
        await self._leases.hand_back([name for one in partitions for name in (str(one.log), handover_of(one.log))])
        for partition in partitions:
            self._forget(partition)

    def _forget(self, partition: Assigned) -> None:
        partition.lose()
        if self.closing.pop(partition, None):
            self._occupied.closing.remove(partition.topic_partition)
