"""Ends the wait for a leader or a coordinator as soon as the cluster has replaced it.

Such a request cannot be hedged (`client/hedging.py`), because only one broker can serve it. Silence proves nothing either, because the
broker may be slow. But the controller fences a broker that misses its heartbeats, and the metadata then no longer lists it.

A fetch, a heartbeat, a rebalance and a commit are then repeated at the successor. So is a record, because its producer is idempotent. A
transaction is repeated with a new producer, which fences the old one.

A request that another broker can serve goes there after 0.5 seconds instead, as those of the commands do. With one of
three brokers frozen, a worker had committed all messages after 13 to 19 simulated seconds, and after 17 to 27 under
"transactional" (`tests/simulation/worker/test_silent_brokers.py`).

The whole timeout still applies to a command's request for a particular broker. Some commands, such as `produce`, use
kafka-python, which may wait ten seconds even for a broker that it does not need.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from aiokafka.errors import KafkaError

from tautolog.worker.connections.refusals import NoAnswerError

CHECK_SECONDS = 2.0


class BrokerFencedError(NoAnswerError):
    """A wait was ended because a broker has left the cluster. The broker may have received the request."""


@contextlib.asynccontextmanager
async def until_fenced(
    fenced_broker: Callable[[], Awaitable[int | None]], normal_seconds: float = 0.0
) -> AsyncIterator[None]:
    """Cancel the block and raise `BrokerFencedError` if the block is overdue, and `fenced_broker` returns a node id."""
    node: int | None = None
    watching: list[asyncio.Task[None]] = []

    async def watch() -> None:
        nonlocal node
        while True:
            with contextlib.suppress(KafkaError):
                if (node := await fenced_broker()) is not None:
                    limit.reschedule(0)
                    return
            await asyncio.sleep(CHECK_SECONDS)

    loop = asyncio.get_running_loop()
    timer = loop.call_later(normal_seconds + CHECK_SECONDS, lambda: watching.append(loop.create_task(watch())))
    try:
        async with asyncio.timeout(None) as limit:
            yield
    except TimeoutError:
        if node is None:
            raise
        raise BrokerFencedError(f"the broker {node} is not responding, and has left the cluster") from None
    finally:
        timer.cancel()
        for task in watching:
            task.cancel()
