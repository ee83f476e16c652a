"""A takeover races against a save. If the old owner's save succeeds, the new owner must have loaded it."""

import asyncio
import itertools
from contextlib import AsyncExitStack

import pytest
from redis.asyncio.client import Pipeline

from support.sizes import size
from tautolog.worker.store import open_store
from tautolog.worker.store.base import LeaseLost, Partition, Progress, StoreUnavailable
from tautolog_modelcheck.drive import drive, gate
from tautolog_spec.language import Model, Sort, Step, action, function

PARTITION = Partition("orders", 0)
LEASE = "orders-0"

Worker = Sort("Worker")
Count = Sort("Count", values=range(2))
owner = function("owner", Worker, meaning="the worker that has the partition")
finished = function("finished", Count, initial=0, meaning="the number of messages that are saved as finished")


@action(Worker)
def take(worker):
    """A worker takes the partition, and loads its progress."""
    return Step(updates=(owner.set(worker),), returns=finished[()])


@action(Worker)
def save(worker):
    """The owner saves that it has finished the first message."""
    return Step(requires=(owner[()] == worker,), updates=(finished.set(1),))


MODEL = Model("takeover", "", "", relations=(owner, finished), initial=(), actions=(take, save), invariants=())


class Workers:
    groups = itertools.count()

    def __init__(self, url, *, in_transaction):
        self.url = url
        self.in_transaction = in_transaction
        self.held = {"worker0": {LEASE: 0}, "worker1": {LEASE: 0}}

    async def __aenter__(self):
        group = f"group-{next(self.groups)}"
        self.stack = AsyncExitStack()
        self.stores = {name: await self.stack.enter_async_context(open_store(self.url, group)) for name in self.held}
        return self

    async def __aexit__(self, *_):
        await self.stack.aclose()

    async def take(self, worker):
        self.held[worker] = await self.stores[worker].lease([LEASE], worker, 600, force=True)
        return int(await self.stores[worker].is_finished(PARTITION, 0))

    async def save(self, worker):
        progress = Progress(finished={PARTITION: [range(1)]})
        try:
            if self.in_transaction:
                async with self.stores[worker].transaction(progress, self.held[worker]):
                    pass
            else:
                await self.stores[worker].save(progress, self.held[worker])
        except (LeaseLost, StoreUnavailable):  # a takeover ends the sessions of the old owner
            return False
        return True

    async def state(self):
        return {"finished": int(await self.stores["worker0"].is_finished(PARTITION, 0))}


def race(url, *, in_transaction):
    with gate(url) as db:
        options = {"gates": [db], "crashes": False, "callers": ["Worker"], "walks": 0}
        options["preemptions"] = size(1, 2)  # one is enough for the two tests that remove a fence
        return drive(MODEL, {"Worker": 2}, lambda: Workers(db.url, in_transaction=in_transaction), **options)


LOST_SAVE = r"take\(worker='worker.'\) returns 0\n.*save\(worker='worker.'\) returns True"


@pytest.mark.parametrize("in_transaction", [False, True])
def test_postgresql(postgresql, in_transaction):
    assert race(postgresql.schema().url, in_transaction=in_transaction).interleavings


@pytest.mark.parametrize("in_transaction", [False, True])
def test_redis(empty_redis, in_transaction):
    assert race(empty_redis.url, in_transaction=in_transaction).interleavings


def test_postgresql_fails_without_the_lock_of_the_fence(postgresql):
    schema = postgresql.schema()
    asyncio.run(create_tables(schema.url))
    ((definition,),) = schema.ask("SELECT pg_get_functiondef('tautolog_fence'::regproc)")
    schema.ask(definition.replace("pg_advisory_xact_lock_shared(_lock)", "_lock"))
    with pytest.raises(AssertionError, match=LOST_SAVE):
        race(schema.url, in_transaction=False)


def test_redis_fails_without_the_watch_of_the_fence(empty_redis, monkeypatch):
    watch = Pipeline.watch
    monkeypatch.setattr(Pipeline, "watch", lambda pipeline, *_: watch(pipeline, "another key"))
    with pytest.raises(AssertionError, match=LOST_SAVE):
        race(empty_redis.url, in_transaction=True)


async def create_tables(url):
    async with open_store(url, "first"):
        pass
