"""The clients of a worker that come from aiokafka: a consumer for the group and its commits, producers, and an admin client.

The consumer fetches nothing: `reading.py` does that (docs/decisions/0012). Only public interfaces of aiokafka are used.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Self

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import InvalidReplicationFactorError, KafkaError, NoError, TopicAlreadyExistsError, for_code
from aiokafka.structs import OffsetAndMetadata

from tautolog.worker.errors import UsageError
from tautolog.worker.message import NULL
from tautolog.worker.refusals import DENIED, AnswerError

NEVER_MS = 2**31 - 1
ALL_TOPICS_MS = 300_000
"""The consumer asks for the metadata of all topics, which is much on a large cluster. The worker tells it when to ask earlier."""
LEAVE_SECONDS = 5.0
MAX_REQUEST_BYTES = 2**30
"""This is larger than any record, so that only the broker limits the size of a dead letter."""


@contextmanager
def refused_settings() -> Iterator[None]:
    """Convert the errors with which aiokafka refuses a setting."""
    try:
        yield
    except ValueError as error:
        raise UsageError(f"aiokafka refuses a setting of this worker: {error}") from error


def consumer(bootstrap: str, group: str, settings: Mapping[str, Any]) -> AIOKafkaConsumer:
    """Create the consumer of a worker. It stays in the group even if the handlers are slow."""
    own = {
        "bootstrap_servers": bootstrap,
        "group_id": group,
        "enable_auto_commit": False,
        "exclude_internal_topics": False,
        "max_poll_interval_ms": NEVER_MS,
        "metadata_max_age_ms": ALL_TOPICS_MS,
        "consumer_timeout_ms": ALL_TOPICS_MS,
    }
    with refused_settings():
        return AIOKafkaConsumer(**_accepted(AIOKafkaConsumer, settings) | own)


def producer(bootstrap: str, more: Mapping[str, Any], transactional_id: str | None = None) -> AIOKafkaProducer:
    """Create a producer. It is idempotent, and waits for all in-sync replicas."""
    settings = _accepted(AIOKafkaProducer, more)
    settings |= {"acks": "all", "enable_idempotence": True, "max_request_size": MAX_REQUEST_BYTES}
    settings["value_serializer"] = lambda value: None if value is NULL else value
    return AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=transactional_id, **settings)


async def close(stop: Callable[[], Awaitable[None]]) -> None:
    """Close a client. If its broker does not answer, it closes in the background when its requests time out."""
    await asyncio.wait([asyncio.ensure_future(stop())], timeout=LEAVE_SECONDS)


class Admin(AIOKafkaAdminClient):  # type: ignore[misc]  # aiokafka has no types
    """aiokafka's admin client, with methods that raise the errors of their answers."""

    def __init__(self, bootstrap: str, more: Mapping[str, Any]) -> None:
        with refused_settings():
            super().__init__(bootstrap_servers=bootstrap, **_accepted(AIOKafkaAdminClient, more))

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def committed(
        self, group: str, partitions: Collection[TopicPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """The committed offsets with their metadata. Partitions without a committed offset are absent.

        A coordinator that is still loading answers with an error and no partitions, and aiokafka drops that error. So only the
        offset -1 means "no offset".
        """
        if not partitions:
            return {}
        try:
            found = await self.list_consumer_group_offsets(group, partitions=list(partitions))
        except NoError:  # aiokafka's way to report the error of one partition
            found = {}
        if any(partition not in found for partition in partitions):
            raise AnswerError(f"the coordinator of the group {group} answers with an error instead of its offsets")
        return {partition: offset for partition, offset in found.items() if offset.offset >= 0}

    async def create_topic(self, name: str, partitions: int, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic with the cluster's default replication factor, if it does not exist."""
        answer = await self.create_topics(
            [NewTopic(name, partitions, -1, replica_assignments={}, topic_configs=dict(configs or {}))]
        )
        for _, code, *text in answer.topic_errors:
            error = for_code(code)
            if code and error is not TopicAlreadyExistsError:
                raise error(*text) if issubclass(error, KafkaError) else KafkaError(error.__name__)

    async def provide(self, kind: str, name: str, partitions: int, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic that the worker needs. Raises `KafkaError` if a later attempt may succeed, and else `UsageError`."""
        try:
            await self.create_topic(name, partitions, configs)
        except DENIED as error:
            raise UsageError(
                f"the {kind} {name} cannot be created: permission denied ({error.message}): "
                "create it, or allow the worker Create on it"
            ) from error
        except KafkaError as error:
            if error.retriable or isinstance(error, InvalidReplicationFactorError):  # a broker may be restarting
                raise
            raise UsageError(f"the {kind} {name} cannot be created: {error}") from error


def _accepted(client: type, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that this client supports. These are the settings for the connection."""
    known = inspect.signature(client).parameters
    return {name: value for name, value in settings.items() if name in known}
