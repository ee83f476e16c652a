"""Creates the topics that a worker needs, also on a managed cluster, which has policies and quotas.

| the cluster | `provide` |
|---|---|
| refuses a config that the worker can do without | creates the topic without it, and warns |
| refuses a name that collides with another topic's | creates the topic with its `other_name`, if it has one |
| refuses a topic | tries the others, and then names all that an administrator must create |
| throttles | raises `ThrottledError`, after which the caller waits and begins again |
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from itertools import combinations
from typing import NamedTuple

from aiokafka.errors import (
    InvalidReplicationFactorError,
    InvalidTopicError,
    KafkaError,
)

from tautolog.client.inheritance import Safety
from tautolog.client.managed import REFUSES_CONFIG
from tautolog.worker.connections import kafka
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.refusals import DENIED, AnswerError
from tautolog.worker.errors import UsageError

log = logging.getLogger("tautolog.worker")

HEADER_BYTES = 8192
"""The room for the headers that the worker adds to a delayed message or a dead letter."""


class Wanted(NamedTuple):
    """A missing topic. It must have the `needed` configs, and should have the `wished` ones, which replace them.

    `kind` is its name in errors, and `alternative` is what the user can do if it is refused, besides creating it.
    """

    kind: str
    name: str
    partitions: int
    needed: Mapping[str, str]
    wished: Mapping[str, str]
    replicas: int | None = None
    other_name: str | None = None
    alternative: str | None = None

    def __str__(self) -> str:
        facts = ["1 partition" if self.partitions == 1 else f"{self.partitions} partitions"]
        if self.replicas is not None:
            facts.append(f"{self.replicas} replicas")
        facts += [f"{name}={value}" for name, value in self.needed.items()]
        return f"{self.name} ({', '.join(facts)})"


def size_with_headers(safety: Safety) -> int:
    """The batch size for a topic whose records are those of its source with the worker's headers."""
    return min(safety.max_bytes + HEADER_BYTES, kafka.MAX_REQUEST_BYTES)


async def provide(admin: Admin, topics: Iterable[Wanted]) -> dict[str, str]:
    """Create the topics, and return the name that each has got. Raises `KafkaError` if a later attempt may succeed, else `UsageError`."""
    created = {}
    refused: list[tuple[Wanted, KafkaError]] = []
    for topic in topics:
        try:
            created[topic.name] = await _create(admin, topic)
        except KafkaError as error:
            # A broker may be restarting.
            if error.retriable or isinstance(error, InvalidReplicationFactorError | AnswerError):
                raise
            refused.append((topic, error))
    if refused:
        first, cause = refused[0]
        denied = isinstance(cause, DENIED)
        why = f"permission denied ({cause.message})" if denied else str(cause)
        advice = f"{'grant the worker Create permission, or ' * denied}let an administrator create"
        names = ", ".join(str(topic) for topic, _ in refused)
        problem = f"the {first.kind} {first.name} cannot be created: {why}: {advice} {names}"
        if first.alternative:
            problem += f"; or {first.alternative}"
        raise UsageError(problem) from cause
    return created


async def _create(admin: Admin, topic: Wanted) -> str:
    """Leave out as few configs as possible. A policy names the one that it refuses only in a text for people."""
    refusals = []
    for count in range(len(topic.wished) + 1):
        for without in combinations(topic.wished, count):
            configs = {name: value for name, value in topic.wished.items() if name not in without}
            try:
                await admin.create_topic(topic.name, topic.partitions, {**topic.needed, **configs}, topic.replicas)
            except InvalidTopicError:
                if topic.other_name is None:
                    raise
                return await _create(admin, topic._replace(name=topic.other_name, other_name=None))
            except KafkaError as error:
                if getattr(error, "errno", None) not in REFUSES_CONFIG:  # only a broker's errors have a code
                    raise
                refusals.append(error)
                continue
            if without:
                log.warning(
                    "topic %s was created with the cluster's default %s, because the first attempt was refused: %s",
                    topic.name,
                    " and ".join(without),
                    refusals[0],
                )
            return topic.name
    raise refusals[-1]
