"""The worker of `tautolog route`. It is an ordinary transactional worker, so delay, expiry and dead letters work as in any other."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import attrs

from tautolog.worker.errors import Reject
from tautolog.worker.message import NULL, Message, Record, writable
from tautolog.worker.routes.file import Routes
from tautolog.worker.routes.rules import Router
from tautolog.worker.worker import Worker


def worker_for(routes: Routes, **settings: Any) -> Worker:
    """Return a worker that copies records by these routes. `settings` are more arguments of `Worker`."""
    worker = Worker(routes.group, guarantee="transactional", **settings)
    for source, targets in routes.targets.items():
        router = Router(route for route in routes.routes if route.source == source)
        worker.on(source, delayed=True)(_handler(router))
        worker.subscriptions[source] = attrs.evolve(worker.subscriptions[source], targets=tuple(targets))
    return worker


def _handler(router: Router) -> Callable[[Message], Awaitable[None]]:
    async def copy(message: Message) -> None:
        targets = router.targets(message)
        if targets is None:
            raise Reject("no route takes this record")
        for target in targets:
            message.transaction.add(Record(target, _fields(message)))

    return copy


def _fields(message: Message) -> dict[str, Any]:
    # After a long delay, the target's retention could delete a record with its old timestamp before anybody has read it.
    keeps_time = message.origin is None and message.timestamp >= 0
    return {
        "key": message.key,
        "value": NULL if message.value is None else message.value,
        "headers": [(writable(name), value) for name, value in message.headers],
        "timestamp_ms": message.timestamp if keeps_time else None,
    }
