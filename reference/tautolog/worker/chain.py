"""Gives each subscription its steps (`steps.py`) at the start of a run of the worker. The test client uses the same.

The order is: expiry, span, decoding, (the ids and the transaction), middleware, timeout, handler.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

import attrs

from tautolog.worker.options import Options
from tautolog.worker.steps import Step
from tautolog.worker.subscription import Subscription


@contextlib.asynccontextmanager
async def composed(options: Options) -> AsyncIterator[Options]:
    """Yield the options with the steps of each subscription. What the steps need stays open until the block ends."""
    async with contextlib.AsyncExitStack() as resources:
        subscriptions = {topic: await _compose(one, options, resources) for topic, one in options.subscriptions.items()}
        yield attrs.evolve(options, subscriptions=subscriptions)


async def _compose(subscription: Subscription, options: Options, resources: contextlib.AsyncExitStack) -> Subscription:  # noqa: ARG001  # for the steps
    outer: list[Step | None] = []
    inner: list[Step | None] = []
    return attrs.evolve(subscription, outer=tuple(filter(None, outer)), inner=tuple(filter(None, inner)))
