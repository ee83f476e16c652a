"""`redis://host:port/db`: a store in Redis or Valkey, for workers on any number of machines.

Each call is one Lua script, which Redis executes atomically. With the guarantee `inbox`, handlers add their commands to a `MULTI`
pipeline that also saves the progress. Redis executes the whole pipeline, or nothing if another worker has taken over the partition.
After a crash of Redis, its persistence settings decide which data survives: set `appendonly yes` for `inbox`.
`writes.py` says how the worker notices a loss.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import chain
from typing import Any
from uuid import uuid4

from attrs import evolve
from redis import exceptions
from redis.asyncio import Redis
from redis.asyncio.client import Pipeline
from redis.commands.core import AsyncScript

from tautolog.worker.connections.own_threads import own_threads
from tautolog.worker.errors import StoreError
from tautolog.worker.message import DeadLetter
from tautolog.worker.store.base import (
    KEEP_IDS_SECONDS,
    Known,
    LeaseLost,
    Note,
    Partition,
    PartlyRefused,
    PlacedId,
    Progress,
    Store,
    StoreUnavailable,
    WorkerStatus,
    hash_of,
    refuse_later_version,
)
from tautolog.worker.store.layout import AttemptRow, inline_attempts, rows_of, with_rows
from tautolog.worker.store.ranges import text_contains
from tautolog.worker.store.redis.commands import Commands, Queue, RawPipeline
from tautolog.worker.store.redis.errors import BROKEN, ELSEWHERE, PASSING, code_of, described, is_about_another_slot
from tautolog.worker.store.redis.outbox import RedisOutbox, member
from tautolog.worker.store.redis.primary import primary_of
from tautolog.worker.store.redis.scripts import EXCHANGE, FORGET, LEASE, OUTBOX, RELEASE, RESERVE, SAVE, SEEN
from tautolog.worker.store.redis.writes import Writes

log = logging.getLogger("tautolog.worker")

VERSION = 1
"""The value of the key `version`. A worker refuses a later version."""
RETRY_SECONDS = 0.5
"""The delay between attempts to find the result of a transaction after its connection broke."""
IDLE_SECONDS = 0.9
"""After a handler that runs longer than this, the handler's connection may be gone: Redis closes idle clients after
`timeout`, which is at least one second."""
HOLD_SECONDS = 5.0
"""Relays wait this long for the worker of a transaction. If it has died, its messages stay finished, so their records are sent."""


class RedisStore(Store):
    """A store in one Redis server, which Sentinel or a cluster may replace."""

    exchanges_ids = True

    def __init__(self, group: str, url: str) -> None:
        super().__init__(group)
        self._prefix = f"tautolog:{{{group}}}:"
        self._primary = primary_of(url, self._prefix)
        self._name = self._primary.name
        self._held: dict[str, int] = {}
        self._writes: dict[str, Writes] = {}
        self._owed: list[Progress] = []
        self._trusted: Redis | None = None
        self._save, self._seen, self._lease, self._reserve, self._release, self._outbox = map(
            self._primary.latest.register_script, (SAVE, SEEN, LEASE, RESERVE, RELEASE, OUTBOX)
        )
        self._exchange = self._primary.latest.register_script(EXCHANGE)
        self._forget = self._primary.latest.register_script(FORGET)
        self.outbox = RedisOutbox(partial(self._run, self._outbox), self._topics)

    async def open(self) -> None:
        """Connect. Raises `StoreError` if this Redis may evict keys, or has those of a later version."""
        try:
            async with self._server() as client:
                memory = await client.info("memory")
                version = await client.get(self._key("version"))
                if version is None:
                    with suppress(exceptions.ResponseError):  # a full or read-only Redis still shows the reports
                        await client.set(self._key("version"), VERSION, nx=True)
            refuse_later_version(self._name, int(version or VERSION), VERSION)
        except BaseException:
            await self.close()
            raise
        policy = memory.get("maxmemory_policy", "noeviction")
        if policy != "noeviction":
            await self.close()
            raise StoreError(
                f"{self._name} may evict keys (maxmemory-policy {policy}), and finished messages with them: "
                "set it to noeviction"
            )

    async def close(self) -> None:
        await self._primary.close()

    async def load(self, partitions: Collection[Partition]) -> dict[Partition, Known]:
        async with self._server() as client, client.pipeline(transaction=False) as pipe:
            for partition in partitions:
                pipe.hgetall(self._key("partition", partition))
            hashes = await pipe.execute()
        return {partition: _known(fields) for partition, fields in zip(partitions, hashes, strict=True)}

    async def is_finished(self, partition: Partition, offset: int) -> bool:
        async with self._server() as client:
            finished = await client.hget(self._key("partition", partition), "finished")
        return text_contains(str(finished or "[]"), offset)

    async def has_ids_from(self, log: str, offset: int) -> bool:
        return bool(await self._run(self._forget, log, offset, "{}", 1))

    async def seen(self, ids: Collection[str]) -> set[str]:
        if not ids:
            return set()
        ids = list(ids)
        places = await self._run(self._seen, json.dumps(_members(ids)))
        return {ids[place - 1] for place in places}

    async def exchange_ids(self, finished: list[str], held: Mapping[str, int], wanted: list[str]) -> set[str]:
        """Do both in one script."""
        if not (finished and wanted):
            return await super().exchange_ids(finished, held, wanted)
        progress = Progress(ids=finished)
        expected = self._expected(held)
        arguments = _arguments(progress, held, expected)
        response, places = await self._run(self._exchange, *arguments, json.dumps(_members(wanted)))
        await self._check_saved(response, expected, progress)
        return {wanted[place - 1] for place in places}

    async def save(self, progress: Progress, held: Mapping[str, int] | None = None) -> None:
        """Check the leases and save the progress in one script. Also raises `LeaseLost` if Redis has lost writes."""
        for name, offset in progress.forgotten.items():
            while response := await self._run(self._forget, name, offset, json.dumps(held or {}), 0):
                if isinstance(response, str):
                    await self._check_saved(response, self._expected(held or {}), progress)
        await self._save_with(progress, held or {})

    async def _save_with(self, progress: Progress, held: Mapping[str, int], **options: object) -> None:
        expected = self._expected(held)
        response = await self._run(self._save, *_arguments(progress, held, expected, tidies=True, **options))
        await self._check_saved(response, expected, progress)

    async def _check_saved(self, response: str | list[int], expected: Mapping[str, int], progress: Progress) -> None:
        if isinstance(response, str):
            # The lease may be gone with other data, which the operator must know.
            await self._with_lost_writes(expected)
            raise LeaseLost(f"the lease on {response} is held by another worker")
        if expected and (older := self._compare(expected, response, progress)):
            raise LeaseLost(f"{self._name} has lost writes of {older[0]}")

    @asynccontextmanager
    async def transaction(self, progress: Progress, held: Mapping[str, int]) -> AsyncIterator[Pipeline]:
        """Watch the holders of the leases. `EXEC` does nothing if one has changed.

        If one command fails, Redis does not undo the others. Then the message is rejected, not retried. A script cannot see this
        failure, so the records are held back from the relays until the answer is here. They are then dropped, unless
        another message of the batch has succeeded. If the worker crashes or loses its connection first, they are sent.

        If the save itself fails, the handler's commands have run, too. So the save is repeated, and never the handler.
        Meanwhile it is one of the `owed_saves`, for which a stop and a rebalance wait.
        """
        ticket = self._key("transaction", uuid4().hex)
        client = await self._client()
        pipe = RawPipeline(client)
        queue = Queue()
        now = asyncio.get_running_loop().time

        async def watch() -> None:
            await _unwatch(pipe)
            async with self._server(client):
                await pipe.watch(ticket, *(self._key("holder", name) for name in held))
            await self._check(held)

        try:
            await watch()
            watched = now()
            yield Commands(client, queue)
            queue.open = False
            if now() - watched > IDLE_SECONDS:  # no token returns, so a new `WATCH` proves as much as the old one
                try:
                    await watch()
                except StoreUnavailable:  # redis-py 5.0 takes closed connections from its pool, which is empty now
                    await watch()
            if client is not self._primary.latest:
                raise StoreUnavailable(
                    f"{self._name} failed over to another primary during a transaction, which was not executed"
                )
            pipe.multi()  # type: ignore[no-untyped-call]  # redis-py
            pipe.scripts |= queue.scripts
            # This writes nothing, because the key never exists. But a Redis that takes no writes now refuses the whole
            # transaction. Otherwise it would execute a PUBLISH, and refuse only the scripts that try to write.
            pipe.set(self._prefix, "", xx=True)
            for command in queue.commands:
                pipe.execute_command(*command.arguments)
            hold = ticket if progress.sent and queue.commands else None
            counter = _counter_of(ticket)
            expected = self._expected(held)
            arguments = _arguments(progress, {}, expected, hold=hold and (hold, HOLD_SECONDS), counter=counter)
            pipe.eval(SAVE, 1, self._prefix, *arguments)
            replies = await self._execute(client, pipe, ticket, progress, held)
            if replies and not isinstance(replies[-1], Exception):
                self._compare(expected, replies[-1], progress)
        finally:
            queue.open = False
            await _unwatch(pipe)
        refusal = _refusal(queue, replies[1:-1])
        failed = False
        if refusal:  # a record of a batch may belong to any of its messages, so it stays if one of them is finished
            messages = sum(len(offsets) for ranges in progress.finished.values() for offsets in ranges)
            failed = all(map(refusal.concerns, range(messages)))
        is_unsaved = bool(replies) and isinstance(replies[-1], Exception)
        with self._owing(progress) if is_unsaved else nullcontext():
            if hold:
                await self._end_hold(hold, {entry.topic for entry in progress.sent} if failed else ())
            if is_unsaved:
                await self._repeat_save(evolve(progress, sent=[]) if failed else progress, held, counter, replies[-1])
        if refusal:
            raise refusal

    def owed_saves(self) -> Collection[Partition]:
        return {partition for progress in self._owed for partition in progress.finished}

    @contextmanager
    def _owing(self, progress: Progress) -> Iterator[None]:
        self._owed.append(progress)
        try:
            yield
        finally:
            self._owed.remove(progress)

    async def _repeat_save(self, progress: Progress, held: Mapping[str, int], counter: str, error: Exception) -> None:
        """Save the progress of a transaction whose other commands are executed, however long Redis refuses it."""
        messages = _names(progress)
        text = "%s has executed the handler's commands for %s, but refuses to save them as finished, so they wait: %s"
        log.error(text, self._name, messages, error)
        try:
            while True:
                try:
                    await self._save_with(progress, held, counter=counter, is_repeat=True)
                    break
                except LeaseLost:
                    raise
                except StoreError:
                    await _pause()
        except (LeaseLost, asyncio.CancelledError):
            log.error("%s may not be saved as finished, so the next owner may repeat the handler's commands", messages)  # noqa: TRY400  # no bug
            raise
        log.warning("%s has now saved %s as finished", self._name, messages)

    async def _end_hold(self, ticket: str, delete_from: Collection[str]) -> None:
        with suppress(StoreError):  # the hold expires, and the caller must get the result of the transaction
            await self._run(self._outbox, "end hold", ticket, *sorted(delete_from))

    async def _execute(
        self, client: Redis, pipe: Pipeline, ticket: str, progress: Progress, held: Mapping[str, int]
    ) -> list[Any]:
        """Return the replies to a transaction that Redis has executed.

        If they are lost, the list has only the error of the save, or is empty if that has succeeded.
        """
        replies: list[Any] | None
        try:
            async with self._server(client):
                replies = await pipe.execute(raise_on_error=False)
        except (StoreUnavailable, exceptions.WatchError):
            if (replies := await self._find_result(ticket, progress, held)) is None:
                await self._check(held)
                raise StoreUnavailable(f"{self._name} did not execute a transaction") from None
        except StoreError:  # Redis has responded, so the transaction is no longer under way
            raise
        except Exception as error:
            if (replies := await self._find_result(ticket, progress, held)) is None:
                raise
            log.warning("%s has executed a transaction, but its response cannot be read: %r", self._name, error)
        return replies or []

    async def _find_result(self, ticket: str, progress: Progress, held: Mapping[str, int]) -> list[Any] | None:
        """Find out what `_execute` returns for a transaction without a response. None says that it was not executed.

        Redis may still receive the transaction later. The transaction watches the ticket, so it does nothing after the ticket is
        written here.
        """
        while True:
            try:
                async with self._server() as client:
                    await client.set(ticket, "void", ex=3600)
                    has_failed = await client.exists(_counter_of(ticket))
                await self._with_lost_writes(held)  # it learns the count, which may include this transaction
                if has_failed:
                    return [StoreError("the response with the reason was lost")]
                return [] if await self._has_transaction(progress) else None
            except StoreUnavailable:
                await _pause()

    async def lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        """Take or renew the leases in one script.

        A lease is not renewed if Redis has lost writes under it. A quiet partition has no `save` that would notice.
        """
        names = list(names)
        tokens = await self._run(self._lease, owner, int(seconds * 1000), int(force), *names) if names else []
        granted = {name: token for name, token in zip(names, tokens, strict=True) if token}
        if seconds < KEEP_IDS_SECONDS:  # longer leases belong to messages, not to this worker
            self._held |= granted
        if force:  # with "inbox", the worker opens these partitions, and then reads what Redis has
            await self._count_writes(granted)
        else:
            for name in await self._with_lost_writes(granted):
                del granted[name]
        return granted

    async def reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        """Reserve all names in one script."""
        return set(await self._run(self._reserve, int(seconds * 1000), json.dumps(owners)))

    async def release(self, held: Mapping[str, int]) -> None:
        """Release the leases in one script."""
        if held:
            await self._run(self._release, *chain.from_iterable(held.items()))
        for name in held.keys() & self._held.keys():
            if self._held[name] == held[name]:
                del self._held[name]

    async def record(self, name: str, value: str) -> None:
        async with self._server() as client:
            await client.hsetnx(self._key("facts"), name, value)

    async def facts(self, names: Collection[str]) -> dict[str, str]:
        if not names:
            return {}
        async with self._server() as client:
            values = await client.hmget(self._key("facts"), list(names))
        return {name: str(value) for name, value in zip(names, values, strict=True) if value is not None}

    async def report(self, status: WorkerStatus, seconds: float = 10.0) -> None:
        """Write the report to a key that expires, and add the worker's name to a set."""
        async with self._server() as client, client.pipeline() as pipe:
            pipe.sadd(self._key("workers"), status.worker)
            pipe.set(self._key("worker", status.worker), status.stored(), px=int(seconds * 1000))
            await pipe.execute()

    async def workers(self) -> list[WorkerStatus]:
        """Return the reports that have not expired, and remove the names of the other workers from the set."""
        async with self._server() as client:
            names = sorted(await client.smembers(self._key("workers")))
            texts = await client.mget(self._key("worker", name) for name in names) if names else []
            silent = [name for name, text in zip(names, texts, strict=True) if text is None]
            if silent:
                await client.srem(self._key("workers"), *silent)
        return [WorkerStatus.from_stored(text) for text in texts if text is not None]

    async def _topics(self) -> Any:
        async with self._server() as client:
            return await client.smembers(self._key("outbox"))

    def _key(self, *parts: object) -> str:
        return self._prefix + ":".join(map(str, parts))

    async def _run(self, script: AsyncScript, *arguments: Any) -> Any:
        """Run a script. Its declared key never exists, so a cluster refuses it for as long as the slot is divided between nodes."""
        async with self._server() as client:
            return await script(keys=[self._prefix], args=arguments, client=client)

    async def _check(self, held: Mapping[str, int]) -> None:
        if held:
            await self.save(Progress(), held)

    async def _count_writes(self, names: Collection[str]) -> None:
        """Begin to compare the writes of these partitions."""
        async with self._server() as client, client.pipeline(transaction=False) as pipe:
            for name in names:
                pipe.incr(self._key("writes", name))
            counts = await pipe.execute()
        self._writes |= zip(names, map(Writes, counts), strict=True)

    def _expected(self, names: Iterable[str]) -> dict[str, int]:
        """Call this before a request. By its response, Redis may have acknowledged writes that came after it."""
        return {name: self._writes[name].expected for name in names if name in self._writes}

    async def _with_lost_writes(self, names: Iterable[str]) -> list[str]:
        """Return the names of the partitions whose writes Redis has lost."""
        if not (expected := self._expected(names)):
            return []
        counts = await self._run(self._save, *_arguments(Progress(), {}, expected))
        return self._compare(expected, counts, Progress())

    def _compare(self, expected: Mapping[str, int], counts: list[int], progress: Progress) -> list[str]:
        """Note the response of `save.lua` to this progress. Return the partitions whose writes Redis has lost."""
        older = [name for name, count in zip(expected, counts, strict=True) if count < expected[name]]
        written = set(map(str, progress.partitions()))
        for name, count in zip(expected, counts, strict=True):
            writes = self._writes[name]
            if name in older and not writes.is_lost:
                writes.is_lost = True
                self._distrust()
            elif name in written and not older:
                writes.acknowledge(count + 1)
            else:
                writes.see(count)
        return older

    def has_lost(self, partition: Partition) -> bool:
        writes = self._writes.get(str(partition))
        return writes is not None and writes.is_lost

    def _distrust(self) -> None:
        """Treat the server as a new primary at the next call."""
        if self._trusted is not None:
            self._trusted = None
            log.warning(
                "%s has lost writes that it had acknowledged, which counts as a failover; "
                "if it was restarted, set appendonly yes",
                self._name,
            )

    async def _client(self) -> Redis:
        """Return the client of the primary. A new primary first takes the leases of this worker away.

        It may lack the last writes. Without its leases, the worker cannot save progress that covers them. It opens its partitions
        again, and continues at what the store has.
        """
        with own_threads():  # also for the task that watches the Sentinels
            client = await self._primary.client()
        if client is not self._trusted:
            if held := dict(self._held):
                pairs: list[Any] = [*chain.from_iterable(held.items())]
                async with self._server(client):
                    await self._release(keys=[self._prefix], args=pairs, client=client)
                if client is not self._trusted:
                    log.warning(
                        "%s has failed over to another primary, which may lack the last writes, so this worker releases its leases",
                        self._name,
                    )
                self._held = dict(self._held.items() - held.items())
            self._trusted = client
        return client

    @asynccontextmanager
    async def _server(self, client: Redis | None = None) -> AsyncIterator[Redis]:
        """Yield the client of the primary, and convert its errors: `StoreUnavailable` if a retry can help, else `StoreError`."""
        task = asyncio.current_task()
        cancellations = task.cancelling() if task else 0
        client = client or await self._client()
        try:
            with own_threads():  # redis-py connects when it needs to, and packs a long pipeline in a thread
                yield client
        except exceptions.AuthenticationError as error:
            raise StoreError(f"{self._name} refused the login of the worker: {error}") from error
        except BROKEN as error:
            await self._primary.doubt(client)
            raise StoreUnavailable(f"{self._name} cannot be used now: {described(error)}") from error
        except exceptions.ResponseError as error:
            code, slot = code_of(error), self._primary.slot
            if slot is None and code == "MOVED":
                raise StoreError(f"{self._name} is a node of a cluster: give redis+cluster://HOST:PORT") from error
            if slot is not None and is_about_another_slot(error, slot):
                raise StoreError(
                    f"in a Redis Cluster, every key of a transaction needs the hash tag {{{self.group}}}, "
                    f"as in {{{self.group}}}:stock; nothing was written: {error}"
                ) from error
            if code == "READONLY":  # behind one address, the client stays the same
                self._trusted = None
            if code in ELSEWHERE:
                await self._primary.doubt(client)
            if code in PASSING:
                raise StoreUnavailable(f"{self._name} cannot be used now ({code}): {error}") from error
            what = "a permission" if code == "NOPERM" else "a command"
            raise StoreError(f"{self._name} refused {what}: {error}") from error
        if task and task.cancelling() > cancellations:  # redis-py has swallowed it, so the worker would never stop
            raise asyncio.CancelledError


def _counter_of(ticket: str) -> str:
    """The key that `save.lua` writes if the save of this transaction fails."""
    return f"{ticket}:records"


async def _pause() -> None:
    if (task := asyncio.current_task()) and task.cancelling():  # redis-py can swallow a cancellation
        raise asyncio.CancelledError from None
    await asyncio.sleep(RETRY_SECONDS)


def _names(progress: Progress) -> str:
    """The finished messages, for the log."""
    return ", ".join(
        f"the offsets {offsets.start} to {offsets.stop - 1} of partition {partition}"
        for partition, ranges in progress.finished.items()
        for offsets in ranges
    )


async def _unwatch(pipe: Pipeline) -> None:
    # A failed `UNWATCH` must not replace the result of the handler.
    with suppress(exceptions.RedisError, OSError), own_threads():
        await pipe.reset()  # type: ignore[no-untyped-call]  # redis-py


def _refusal(queue: Queue, answers: list[Any]) -> PartlyRefused | None:
    """`answers` has the replies to the handler's commands only."""
    if not (errors := [answer for answer in answers if isinstance(answer, Exception)]):
        return None
    results = [
        (one.message, isinstance(answer, Exception)) for one, answer in zip(queue.commands, answers, strict=False)
    ]
    return PartlyRefused(
        f"Redis refused one command of the handler and executed the others: {errors[0]}",
        refused={message for message, refused in results if refused},
        executed={message for message, refused in results if not refused},
    )


def _arguments(
    progress: Progress, held: Mapping[str, int], writes: Mapping[str, int], **options: object
) -> tuple[str, int]:
    """The arguments of `save.lua`, which describes the `options`."""
    partitions = {
        str(partition): {
            "finished": sorted((offsets.start, offsets.stop) for offsets in progress.finished.get(partition, ())),
            "attempts": inline_attempts(progress, partition),
            "dead": progress.dead.get(partition, {}),
            "rows": [["" if value is None else str(value) for value in row] for row in rows_of(progress, partition)],
            "reopened": sorted(progress.reopened.get(partition, ())),
            "epoch": progress.epochs.get(partition, -1),
            "replaced": partition in progress.replaced,
            "moved": partition in progress.moved,
            "unfenced": progress.unfenced,
            **({"open": str(int(progress.open[partition]))} if partition in progress.open else {}),
        }
        for partition in progress.partitions()
    }
    members = _members(progress.ids)
    document: dict[str, object] = {"held": held, "partitions": partitions, "ids": members}
    if places := [
        (key.log, str(key.offset), number)
        for key, number in zip(progress.ids, members, strict=True)
        if type(key) is PlacedId
    ]:
        document["places"] = places
    if progress.facts:
        document["facts"] = progress.facts
    document |= {name: value for name, value in options.items() if value}
    if writes:
        document["writes"] = list(writes.items())
    if progress.sent:
        document["sent"] = list(map(member, progress.sent))
    return json.dumps(document), KEEP_IDS_SECONDS


def _members(ids: Iterable[str]) -> list[str]:
    """The hashes of ids as signed numbers, which Redis stores in 8 bytes."""
    return [f"{number - (1 << 63)}" for number in map(hash_of, ids)]


def _known(fields: Mapping[str, str]) -> Known:
    finished = fields.get("finished", "[]")
    known = Known(
        [range(*ends) for ends in json.loads(finished)],
        {int(offset): count for offset, count in json.loads(fields.get("attempts", "{}")).items()},
        {int(offset): DeadLetter(*letter) for offset, letter in json.loads(fields.get("dead", "{}")).items()},
        {int(offset): Note(*note) for offset, note in json.loads(fields.get("notes", "{}")).items()},
        fields.get("open") == "1",
    )
    if fields.get("finished_with_epoch", finished) == finished:  # `save.lua` says why
        known.epoch = int(fields.get("epoch", known.epoch))
    rows = []
    for name, value in fields.items():
        kind, _, offset = name.partition(":")
        if kind == "note":
            rows.append(AttemptRow(int(offset), None, value))
        elif kind == "attempts" and offset:
            rows.append(AttemptRow(int(offset), int(value), None))
    return with_rows(known, rows)
