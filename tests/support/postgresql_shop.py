"""Runs transactions of the PostgreSQL store as a worker does, without Kafka."""

from __future__ import annotations

import contextlib
import math

from tautolog.worker.store import Partition, Progress, open_store

ORDERS = Partition("t1", 0)
INSERT = "INSERT INTO effects VALUES (%s)"


class Shop:
    """A store with the lease on `ORDERS`, and a table `effects` beside it."""

    def __init__(self, schema, run, stack):
        self.schema, self.run, self.stack = schema, run, stack
        schema.ask("CREATE TABLE effects (number integer UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        self.use(schema.url)

    def open(self, url=None, group="shop"):
        store = open_store(url or self.schema.url, group)
        self.run(store.open())
        self.stack.callback(lambda: self.run(store.close()))
        return store

    def use(self, url):
        self.store = self.open(url)
        self.held = self.run(self.store.lease([str(ORDERS)], "a", 100, force=True))

    @contextlib.asynccontextmanager
    async def work(self, offset, *, awaited=False, ready=math.inf):
        progress = Progress({ORDERS: [range(offset, offset + 1)]}, ready=ready)
        async with self.store.transaction(progress, self.held) as self.last:
            yield self.last.for_message(0, awaited=awaited)

    def handle(self, handler, offset=0, ready=math.inf):
        async def once():
            async with self.work(offset, ready=ready) as connection:
                return handler(connection)

        return self.run(once())

    def state(self):
        """The effects, and the finished offsets."""
        finished = self.run(self.store.load([ORDERS]))[ORDERS].finished
        effects = [number for (number,) in self.schema.ask("SELECT * FROM effects ORDER BY number")]
        return effects, [offset for offsets in finished for offset in offsets]

    def waiting(self):
        return self.schema.ask("SELECT count(*) FROM pg_locks WHERE NOT granted")[0][0]
