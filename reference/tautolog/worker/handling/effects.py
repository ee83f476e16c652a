"""Calls a handler, and commits its effects: the records that it sends, what it writes to the store, and the ids of its messages.

The guarantees differ in what is committed together:

| class | guarantees | a crash between two steps |
|---|---|---|
| `Effects` | "at-least-once", "lease" | repeats the attempt: first the handler, then its records, then its ids |
| `EffectsInStore` | "inbox" | cannot happen: one transaction of the store has the effects, the ids and the finished offsets |
| `EffectsInKafka` | "transactional" | cannot happen: the records wait in their partition for the transaction that commits their offset |
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Executor
from contextvars import Context
from functools import partial

from tautolog.worker.attempt import Journal, Revocable
from tautolog.worker.dead_letters import DeadLetters, reason
from tautolog.worker.django_hooks.connections import call_and_tidy
from tautolog.worker.errors import Reject, SendError
from tautolog.worker.guarantees import Guarantee
from tautolog.worker.handling.ambiguous_records import rejection_of
from tautolog.worker.handling.calls import AttemptFailed, Overdue, call
from tautolog.worker.handling.fencing_tokens import FencingTokens
from tautolog.worker.handling.ids import BUSY_SECONDS, Claim, Identity, Ids
from tautolog.worker.handling.repeats import pass_for_letter
from tautolog.worker.handling.undone_cleanups import JobLost, UndoneCleanups, leave_out, lost_among
from tautolog.worker.message import DeadLetter, Message, Outbox, Record
from tautolog.worker.partition.assigned import Assigned, Job
from tautolog.worker.partition.handler_task import HandlerTask
from tautolog.worker.partition.offsets import to_ranges
from tautolog.worker.sending.delivering import Refused
from tautolog.worker.sending.own_transactions import entry_of
from tautolog.worker.sending.sending import (
    AFTER_COMMIT,
    AfterCommit,
    Outgoing,
    add_ids,
    note_failed_write,
    remove_copied_ids,
    reuse_ids,
)
from tautolog.worker.steps import NotNow
from tautolog.worker.store import LeaseLost, Note, PartlyRefused, Progress, RolledBack, StoreUnavailable
from tautolog.worker.store.retrying import RetryingStore
from tautolog.worker.subscription.retries import FIRST_ATTEMPT
from tautolog.worker.telemetry.counters import Counters

log = logging.getLogger("tautolog.worker")

EXPLICIT_FORM = (
    "with worker.send(…, transaction=…), a record commits or rolls back with the session or connection that you pass"
)


class Revoked(Exception):  # noqa: N818  # the state of the partition
    """The partition was revoked while an attempt waited for its beginning."""


class NotCommitted(Exception):  # noqa: N818  # the result of an attempt
    """The store had an outage during an attempt. It answers again, and has not committed the attempt."""


class PartlyCommitted(Exception):  # noqa: N818  # the result of an attempt
    """The store has committed an attempt, except for some commands of the handler, or some messages of its batch."""

    def __init__(self, claim: Claim, progress: Progress, refusal: PartlyRefused) -> None:
        self.claim = claim
        self.progress = progress
        self.refusal = refusal


class Effects:
    """Commits each effect of an attempt by itself. `Processor` describes the arguments."""

    def __init__(
        self,
        *,
        store: RetryingStore,
        ids: Ids,
        dead_letters: DeadLetters,
        group: str,
        outgoing: Outgoing,
        threads: Executor,
        counters: Counters,
    ) -> None:
        self._store = store
        self._ids = ids
        self._dead_letters = dead_letters
        self._group = group
        self._outgoing = outgoing
        self._threads = threads
        self._counters = counters
        self._cleanups = UndoneCleanups(store)
        self._tokens = FencingTokens(store)

    def run(self, job: Job, messages: list[Message], found: Mapping[Message, Identity] | None) -> Awaitable[None]:
        """Call the handler for the messages that are no copies of finished ones. `found` has the messages with an id.

        This and `_run_with_ids` are no coroutines, because each wait for the store resumes every coroutine above it.
        """
        if found:
            job.runner.waits_for = "the store, or another attempt that has the same id"
            if job.partition.subscription.rate_limit and self._ids.is_reserved(found.values()):
                # It is probably a duplicate. A wait here would keep its reservation of the rate for a whole attempt.
                raise NotNow("another attempt has the same id", BUSY_SECONDS)
            return self._run_with_ids(job, messages, found)
        job.runner.waits_for = "the store"
        return self._run_claimed(job, Claim(messages))

    async def write_dead_letter(self, partition: Assigned, message: Message, letter: DeadLetter) -> None:
        """Write a dead letter. Raises `KafkaError`."""
        partition.past.usage.letters |= partition.past.is_exact
        await self._dead_letters.send(message, letter, pass_for_letter(partition, message))

    async def call(
        self, job: Job, messages: list[Message], outbox: Outbox | None = None, transaction: Revocable | None = None
    ) -> list[Record]:
        """Call the handler, and return its records. An attempt that the worker has cancelled has no result, even if the handler returns."""
        outbox = outbox or Outbox(self._outgoing)
        outbox._messages = messages  # noqa: SLF001  # handlers see the other members of `Outbox`
        outbox._past = job.partition.past  # noqa: SLF001  # same
        subscription, runner = job.partition.subscription, job.runner
        if subscription.rate_limit:
            subscription.rate_limit.use(job)
        runner.attempt, runner.seconds, runner.hangs = outbox, None, False
        try:
            await call(subscription, messages, self._threads, outbox, transaction)
        except AttemptFailed as failed:
            outbox.open = False
            if isinstance(failed, Overdue) and outbox.threads:
                log.warning("%s: %s; its key waits until its thread ends", job, reason(failed.error))
                with contextlib.suppress(asyncio.CancelledError, LeaseLost):  # neither ends the thread
                    await self.count_unended(job, failed.error)
                await runner.wait_for_threads()
            if runner.task.cancelling():
                await _end_if_dismissed(runner)
            raise
        else:
            outbox.open = False
            if runner.task.cancelling():
                await _end_if_dismissed(runner)
        finally:
            outbox.open, runner.attempt, runner.waits_for = False, None, "the store"
        return outbox.records

    async def count_unended(self, job: Job, error: BaseException) -> None:
        """Count an attempt as failed that may never end. Otherwise each next owner would begin with the same attempt."""
        partition, offsets = job.partition, job.runner.offsets
        if partition.subscription.policy.waits_on(error):
            return
        attempt, subscription = partition.pending.get(offsets[0], FIRST_ATTEMPT).attempt, partition.subscription
        partition.unsaved.attempts |= dict.fromkeys(offsets, attempt)
        delay = subscription.policy.delay_after(attempt, error, 0.0)
        if delay is not None or len(offsets) > 1:
            due = time.time() + delay if delay else 0.0
            for offset in offsets:  # the thread still runs, so the flag of `crashes.py` stays
                partition.unsaved.notes[offset] = partition.flags.flagged.get(offset, Note())._replace(due=due)
        elif not await partition.past.was_reset():
            letter = DeadLetter(subscription.dead_letter, attempt, reason(error))
            await self._store.save(
                partition.with_epoch(Progress(dead={partition.log: {offsets[0]: letter}})), partition.held
            )

    async def deliver(self, job: Job, records: list[Record], messages: list[Message]) -> None:
        """Write the records that the attempt of these messages has sent."""
        if not records:
            return
        named = add_ids(records, self._group, restored(messages))
        job.partition.past.usage.sent = True
        if job.failed_writes:
            reuse_ids(named, job.failed_writes)
        try:
            with job.runner.writing(records):
                await self._outgoing.deliver(records)
        except SendError as error:
            if job.partition.subscription.batch:
                job.failed_writes = job.failed_writes or {}
                note_failed_write(named, job.failed_writes)
            raise AttemptFailed(Reject(str(error)) if isinstance(error, Refused) else error) from None

    def _run_with_ids(self, job: Job, messages: list[Message], found: Mapping[Message, Identity]) -> Awaitable[None]:
        return self._ids.run(found, messages, partial(self._run_claimed, job))

    async def _run_claimed(self, job: Job, claim: Claim) -> None:
        """`claim` lacks the messages that are copies of finished ones."""
        if claim.messages:
            if job.partition.token is not None:
                await self._tokens.assign(job.partition, claim)
            await self._call_and_commit(job, claim)
        self._counters.finished[job.partition.subscription.topic] += len(claim.messages)

    async def _call_and_commit(self, job: Job, claim: Claim) -> None:
        if records := await self.call(job, claim.messages):
            await self.deliver(job, records, claim.messages)
        if claim.keys:
            if await job.partition.past.was_reset():  # as `raise_if_reset`, without a second coroutine
                raise Revoked
            await self._ids.save(claim, job.partition.held)

    async def _call_with(
        self, job: Job, messages: list[Message], transaction: object, outbox: Outbox | None = None
    ) -> list[Record]:
        """Call the handler with a transaction, which `Assigned.abandon` revokes at once: a handler may ignore its cancellation."""
        revocable = transaction if isinstance(transaction, Revocable) else None
        awaited = job.partition.subscription.awaits
        for index, message in enumerate(messages):
            message.transaction = transaction if revocable is None else revocable.for_message(index, awaited=awaited)
        job.partition.jobs.transactions[job] = revocable
        try:
            return await self.call(job, messages, outbox, revocable)
        finally:
            del job.partition.jobs.transactions[job]
            if revocable is not None:
                revocable.seal()
                for message in messages:
                    message.transaction = revocable.after_run(message.transaction)


class EffectsInStore(Effects):
    """Commits the effects of an attempt in one transaction of the store."""

    def _run_with_ids(self, job: Job, messages: list[Message], found: Mapping[Message, Identity]) -> Awaitable[None]:
        run = self._ids.run_claiming if self._store.claims_ids else self._ids.run
        return run(found, messages, partial(self._run_claimed, job))

    async def _call_and_commit(self, job: Job, claim: Claim) -> None:
        """Call the handler in a transaction. Raises `RolledBack` or `NotCommitted` if the attempt must be repeated."""
        partition = job.partition
        finished = to_ranges(message.offset for message in claim.messages)
        progress = partition.with_epoch(Progress(finished={partition.log: finished}, ids=list(claim.keys)))
        if job.split is None and not claim.held:  # or else it may have waited for another attempt since then
            progress.ready = job.ready
        at_risk = await self._cleanups.among(claim.messages) if self._cleanups.may_concern(claim.messages) else ()
        called, journal, skipped = False, Journal(), None
        try:
            async with self._store.transaction(progress, {**partition.held, **claim.held}) as transaction:
                _raise_if_revoked(partition)  # SQLite lets one transaction wait for the other
                outbox, journal = Outbox(self._outgoing, transaction), transaction.journal
                await self._call_with(job, claim.messages, transaction, outbox)
                if at_risk and (lost := lost_among(at_risk, journal)):
                    skipped = leave_out(partition, restored(claim.messages), lost, progress)
                if journal.entries:
                    await transaction.settle_journal()
                    if journal.ambiguous and (rejection := rejection_of(journal)):
                        raise AttemptFailed(rejection)  # noqa: TRY301  # as a handler's exception
                    self._add_records(progress, journal, claim.messages)
                    partition.past.usage.sent |= bool(progress.sent)
                await raise_if_reset(partition)
                called = True
        except StoreUnavailable as error:  # the transaction may have been committed: check that
            is_outage = not called or not await self._store.takes_writes()
            await self._store.wait(error)
            if not await self._is_committed(partition, progress):
                await self._cleanups.note(partition, restored(claim.messages), journal)
                raise (NotCommitted() if is_outage else RolledBack(error)) from None
        except JobLost:
            restored(claim.messages)
            await self._cleanups.extend_to_batch(job)
            raise
        except PartlyRefused as refusal:
            raise PartlyCommitted(claim, progress, refusal) from None
        except Exception as error:
            is_in_doubt = called and not isinstance(error, LeaseLost | RolledBack)
            if not is_in_doubt or not await self._is_committed(partition, progress):
                await self._cleanups.note(partition, restored(claim.messages), journal)
                if is_in_doubt:
                    raise AttemptFailed(error) from None  # the store refuses what the handler has written
                raise
            log.warning("%s is committed, although its commit has raised %s", job, reason(error))
        finally:
            if journal.finalizers:
                await asyncio.shield(asyncio.get_running_loop().run_in_executor(self._threads, journal.finalize))
        if journal.entries or journal.undone:
            await self._follow_commit(job, claim.messages, progress, journal)
        if skipped:
            raise PartlyCommitted(claim, progress, skipped)

    async def _is_committed(self, partition: Assigned, progress: Progress) -> bool:
        """Ask the store, because an exception may also come after the commit, as from an unreadable response."""
        return await self._store.is_finished(partition.log, progress.finished[partition.log][0].start)

    async def _follow_commit(self, job: Job, messages: list[Message], progress: Progress, journal: Journal) -> None:
        _warn_of_records(job, journal)
        if progress.sent and self._store.outbox:
            self._store.outbox.added()
        if functions := list(filter(callable, journal.entries)):
            ended = threading.Event()  # a task that outlives the functions may also outlive the store
            after_commit = self._after_commit(job, messages, ended) if self._store.outbox else None
            try:
                for function in functions:
                    await self._call_after_commit(job.runner, partial(_call_and_log, function, after_commit))
            finally:
                ended.set()

    def _after_commit(self, job: Job, messages: list[Message], ended: threading.Event) -> AfterCommit:
        """The message is finished, so no retry would repeat a record that Kafka does not take. The outbox keeps it."""
        loop = asyncio.get_running_loop()
        loop_thread = threading.get_ident()
        numbers = itertools.count()

        async def save(record: Record) -> None:
            assert self._store.outbox is not None
            add_ids([record], f"{self._group}\0on_commit {next(numbers)}", restored(messages))
            job.partition.past.usage.sent = True
            await self._store.save(Progress(sent=[entry_of(record)]), {})
            self._store.outbox.added()

        def wait_for_save(record: Record) -> None:
            asyncio.run_coroutine_threadsafe(save(record), loop).result()

        def can_save() -> bool:
            """A task that a function starts inherits its context. In the worker's loop, it would wait for itself."""
            return threading.get_ident() != loop_thread and not ended.is_set()

        return AfterCommit(self._outgoing, wait_for_save, can_save)

    async def _call_after_commit(self, runner: HandlerTask, function: Callable[[], object]) -> None:
        """The function occupies the runner as a handler does, so `hangs.py` must see it as an attempt."""
        runner.attempt, runner.seconds, runner.hangs = Outbox(), None, False
        try:
            await asyncio.get_running_loop().run_in_executor(self._threads, Context().run, function)
        finally:
            runner.attempt = None

    def _add_records(self, progress: Progress, journal: Journal, messages: list[Message]) -> None:
        """Put the records of an attempt into its transaction."""
        records = [one for one in journal.entries if isinstance(one, Record)]
        if records:
            add_ids(records, self._group, restored(messages))
            progress.sent = list(map(entry_of, records))


class EffectsInKafka(Effects):
    """Keeps the records of an attempt for the transaction of Kafka that commits its offset (`sending/transactions.py`)."""

    async def write_dead_letter(self, partition: Assigned, message: Message, letter: DeadLetter) -> None:
        """Keep a dead letter like a record of the handler. Raises `KafkaError`."""
        await self._ids.give_back(partition, message)
        partition.records.add([message.offset], [await self._dead_letters.record(message, letter)])

    async def _run_with_ids(self, job: Job, messages: list[Message], found: Mapping[Message, Identity]) -> None:
        first = await self._ids.first_copies(found, messages)
        await self._run_claimed(job, Claim(first))

    async def _call_and_commit(self, job: Job, claim: Claim) -> None:
        partition, messages = job.partition, claim.messages
        offsets, outbox = [message.offset for message in messages], Outbox(self._outgoing)
        await self._call_with(job, messages, outbox, outbox)
        remove_copied_ids(outbox.records, partition.subscription.topic, messages)
        partition.records.add(offsets, outbox.records)


def effects_of(guarantee: Guarantee) -> type[Effects]:
    """The class that commits what a handler has done under this guarantee."""
    if guarantee.in_store:
        return EffectsInStore
    if guarantee.in_kafka:
        return EffectsInKafka
    return Effects


async def _end_if_dismissed(runner: HandlerTask) -> None:
    """Wait for the runner's threads, and end the runner if it is dismissed.

    A cancelled attempt keeps its key, its ids and its partition as long as one of its threads lives.
    """
    if runner.threads:
        await runner.wait_for_threads()
    await runner.end_if_dismissed()


def _warn_of_records(job: Job, journal: Journal) -> None:
    """Name the records of a committed attempt that are not sent."""
    if topics := [entry.topic for entry in journal.undone if isinstance(entry, Record)]:
        text = "%s: a rollback, or a close without a commit, has undone %d of its records, for %s; %s"
        log.warning(text, job, len(topics), ", ".join(dict.fromkeys(topics)), EXPLICIT_FORM)


async def raise_if_reset(partition: Assigned) -> None:
    """Call this before a write to the store that an attempt makes itself. Raises `Revoked`."""
    if await partition.past.was_reset():
        raise Revoked


def _raise_if_revoked(partition: Assigned) -> None:
    if partition.revoked:
        raise Revoked


def restored(messages: list[Message]) -> list[Message]:
    """Undo what a handler has changed in these messages, and return them."""
    for message in messages:
        message.restore()
    return messages


def _call_and_log(function: Callable[[], object], after_commit: AfterCommit | None) -> None:
    AFTER_COMMIT.set(after_commit)  # each call has a context of its own
    try:
        call_and_tidy(lambda _: function(), None)
    except BaseException:  # the code of the user, like a handler
        log.exception("a function of on_commit has failed; its message is finished, so it does not run again")
