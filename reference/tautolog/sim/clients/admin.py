"""A deterministic admin client for topics, configs and records. Each call returns a ticket and has one result.

A result has a Kafka error code and an outcome as in a history: `ok`, `fail` (certainly not done) or `info` (unknown: the request
was sent, but no answer arrived). The client does not retry a request that was sent, because the first one may have taken effect.
The caller decides whether to try again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from tautolog.protocol.messages.api_keys import (
    ALTER_PARTITION_REASSIGNMENTS,
    CREATE_PARTITIONS,
    CREATE_TOPICS,
    DELETE_RECORDS,
    DELETE_TOPICS,
    INCREMENTAL_ALTER_CONFIGS,
)
from tautolog.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from tautolog.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.errors import INDEFINITE
from tautolog.sim.clients.link import Build, Destination, Failure, Outcome

TOPIC: Final = 2
"""The resource type of topics in config requests."""
SET, DELETE = 0, 1
_ATTEMPTS: Final = 20


class Result(NamedTuple):
    """The result of a call."""

    ticket: int
    call: str
    outcome: str
    error: int


Read: TypeAlias = Callable[[Any], int]
"""Returns the error code of an answer."""


class Admin(ClusterClient):
    """An admin client for one cluster."""

    def __init__(
        self,
        chance: Chance,
        *,
        bootstrap: Sequence[tuple[str, int]],
        client_id: str = "admin",
        request_timeout_ms: int = 30_000,
        speaks: Mapping[int, tuple[int, int]] | None = None,
    ) -> None:
        super().__init__(
            chance, bootstrap=bootstrap, client_id=client_id, request_timeout_ms=request_timeout_ms, speaks=speaks
        )
        self._results: list[Result] = []
        self._ticket = 0

    def take(self) -> list[Result]:
        """The calls that have ended since the last time, in order."""
        results, self._results = self._results, []
        return results

    # topics

    def create_topic(
        self,
        now: Instant,
        name: str,
        partitions: int | Sequence[list[int]] = 1,
        configs: Mapping[str, str] | None = None,
    ) -> int:
        """Create a topic. `partitions` is their number, or has the replicas of each one."""
        entries = [CreatableTopicConfig(key, value) for key, value in (configs or {}).items()]
        count, placed = (partitions, ()) if isinstance(partitions, int) else (-1, partitions)
        assignments = [CreatableReplicaAssignment(index, replicas) for index, replicas in enumerate(placed)]
        body = CreateTopicsRequest([CreatableTopic(name, count, -1, assignments, entries)], 30_000)
        return self._ask(now, "create_topic", CREATE_TOPICS, lambda _: body, lambda it: it.topics[0].error_code)

    def delete_topic(self, now: Instant, name: str) -> int:
        """Delete a topic and its records."""

        def request(version: int) -> Message:
            if version >= 6:
                return DeleteTopicsRequest([DeleteTopicState(name)], timeout_ms=30_000)
            return DeleteTopicsRequest(topic_names=[name], timeout_ms=30_000)

        return self._ask(now, "delete_topic", DELETE_TOPICS, request, lambda it: it.responses[0].error_code)

    def create_partitions(self, now: Instant, topic: str, count: int) -> int:
        """Increase the number of partitions of a topic to `count`."""
        body = CreatePartitionsRequest([CreatePartitionsTopic(topic, count, None)], 30_000)
        return self._ask(
            now, "create_partitions", CREATE_PARTITIONS, lambda _: body, lambda it: it.results[0].error_code
        )

    def reassign(self, now: Instant, partition: TopicPartition, replicas: list[int] | None) -> int:
        """Start to move a partition to these brokers. None cancels a move."""
        topic = ReassignableTopic(partition[0], [ReassignablePartition(partition[1], replicas)])
        body = AlterPartitionReassignmentsRequest(30_000, topics=[topic])

        def read(answer: Any) -> int:
            return int(answer.error_code or answer.responses[0].partitions[0].error_code)

        return self._ask(now, "reassign", ALTER_PARTITION_REASSIGNMENTS, lambda _: body, read)

    def alter_config(self, now: Instant, name: str, configs: Mapping[str, str | None], resource: int = TOPIC) -> int:
        """Set the configs of a topic, or of another type of resource. None restores the default."""
        entries = [AlterableConfig(key, DELETE if value is None else SET, value) for key, value in configs.items()]
        body = IncrementalAlterConfigsRequest([AlterConfigsResource(resource, name, entries)])
        return self._ask(
            now,
            "alter_config",
            INCREMENTAL_ALTER_CONFIGS,
            lambda _: body,
            lambda it: it.responses[0].error_code,
        )

    # records

    def delete_records(self, now: Instant, partition: TopicPartition, before: int) -> int:
        """Delete the records below an offset (-1: all records)."""
        topic, number = partition
        body = DeleteRecordsRequest([DeleteRecordsTopic(topic, [DeleteRecordsPartition(number, before)])], 30_000)
        return self._ask(
            now, "delete_records", DELETE_RECORDS, lambda _: body, lambda it: it.topics[0].partitions[0].error_code
        )

    # one call

    def _ask(self, now: Instant, call: str, key: int, build: Build, read: Read) -> int:
        self.now = now
        self._ticket += 1
        self._try(self._ticket, call, key, build, read, 0)
        return self._ticket

    def _try(
        self,
        ticket: int,
        name: str,
        key: int,
        build: Build,
        read: Read,
        attempt: int,
    ) -> None:
        def finish(outcome: Outcome) -> None:
            if not isinstance(outcome, Failure):
                error = read(outcome)
                word = "ok" if error == 0 else "info" if error in INDEFINITE else "fail"
                self._results.append(Result(ticket, name, word, error))
            elif outcome.sent:
                self._results.append(Result(ticket, name, "info", 0))
            elif attempt >= _ATTEMPTS:
                self._results.append(Result(ticket, name, "fail", 0))
            else:
                self._turn += 1
                self.after(self.backoff_ms(attempt), lambda: self._try(ticket, name, key, build, read, attempt + 1))

        self.call(self._target(), key, build, finish)

    def _target(self) -> Destination:
        return self.brokers.get(self.controller_id) or self.any_broker()
