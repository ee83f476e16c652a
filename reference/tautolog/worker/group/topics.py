"""Follows the topics of a worker: they may be missing, get more partitions, or be deleted and created again.

The member of the group asks its coordinator about them only when it joins, and whenever the worker's other requests show something else.
This also repairs its view after an error in a response, which it takes for a missing topic.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection

from aiokafka.errors import KafkaError

from tautolog.protocol.errors import ErrorCode
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.refusals import describe, topic_error
from tautolog.worker.connections.retries import backoff_seconds
from tautolog.worker.errors import UsageError, WorkerError
from tautolog.worker.group.member import Member
from tautolog.worker.message import TOPIC_NAME_RULE

log = logging.getLogger("tautolog.worker")

LOOK_SECONDS = 1.0
"""The time between two requests while a topic is missing, or while the member has another view."""
LEAST_SECONDS = 0.05


class Topics:
    """Tells `member` of changes in the topics `names`. `unreachable` says whether the last refresh has failed."""

    def __init__(self, names: Collection[str], cluster: KnownCluster, member: Member) -> None:
        self.unreachable = False
        self._names = names
        self._cluster = cluster
        self._member = member

    async def follow(self, refreshed: Callable[[], None]) -> None:
        """Keep the metadata current, and call `refreshed` after each answer. Raises `WorkerError` if a topic is refused."""
        cluster, now = self._cluster, asyncio.get_running_loop().time
        asked = told = now()
        failures = 0
        while True:
            await asyncio.sleep(max(LEAST_SECONDS, backoff_seconds(cluster.settings, failures)))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS):
                    await cluster.stale.wait()
            failures = failures + 1 if cluster.stale.is_set() else 0
            if self.unreachable or cluster.stale.is_set() or cluster.missing or cluster.errors or not self._agree():
                cluster.ask_another_broker_next()
            elif now() - asked < cluster.settings["metadata_max_age_ms"] / 1000:
                continue
            cluster.stale.clear()
            asked, missing = now(), set(cluster.missing)
            try:
                await cluster.refresh()
            except KafkaError as error:
                cluster.report(error)
                self.unreachable = True
                continue
            self.unreachable = False
            check(cluster, self._names)
            for name in sorted(cluster.missing - missing):
                cluster.warn(f"topic {name} no longer exists: the worker waits for it")
            refreshed()
            if not self._agree() and now() - told >= LOOK_SECONDS:
                told = now()
                self._member.look_at_topics()

    def _agree(self) -> bool:
        return self._member.sizes == {name: len(topic.leaders) for name, topic in self._cluster.topics.items()}


def check(cluster: KnownCluster, names: Collection[str]) -> None:
    """Raise `WorkerError` if the last answer says that one of these topics can never be read."""
    for name in names:
        code = cluster.errors.get(name)
        if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise WorkerError(f"messages cannot be read: {describe(topic_error(code, name))}")
        if code == ErrorCode.INVALID_TOPIC_EXCEPTION:
            raise UsageError(f"{name!r} is not a valid topic name: {TOPIC_NAME_RULE}")
