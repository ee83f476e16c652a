"""The compiled base of `AdminClient`: it creates, grows, describes and deletes topics. Its subclass makes a future for each topic."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Final

from confluent_kafka import KafkaError
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not marked as exports
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    ResourceType,
)

from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import CREATE_PARTITIONS, CREATE_TOPICS, DELETE_TOPICS, DESCRIBE_CONFIGS
from tautolog.protocol.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from tautolog.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.testing.simulation.runtime.confluent.calls import Call
from tautolog.testing.simulation.runtime.confluent.client import Client, error_of, seconds_of
from tautolog.testing.simulation.runtime.confluent.settings import failure
from tautolog.testing.simulation.runtime.threads import current_thread
from tautolog.testing.simulation.runtime.unsupported import stop

OPERATION_S: Final = 60
"""How long a broker waits for the result by default."""


class Admin(Client):
    """The methods have the arguments of `cimpl._AdminClientImpl`."""

    closed_text = "AdminClient has been closed"
    _unfinished: tuple[Callable[[Any], None], ...] = ()

    def __len__(self) -> int:
        return len(self.node.events)

    def __exit__(self, *_: object) -> None:
        self._stop()

    def _stop(self) -> None:
        for finish in self._unfinished:
            finish(failure(KafkaError._DESTROY, "Handle is terminating"))
        super()._stop()

    def poll(self, timeout: float) -> int:
        """Call `error_cb` and `stats_cb`."""
        with Call(self.background, seconds_of(timeout)) as call:
            self._await_event(call)
            return self._serve_queue(call)[0]

    def create_topics(
        self,
        topics: list[Any],
        future: Future[Any],
        *,
        validate_only: bool = False,
        request_timeout: float = -1,
        operation_timeout: float = -1,
    ) -> None:
        wanted = [
            CreatableTopic(
                one.topic,
                -1 if one.replica_assignment else one.num_partitions,
                one.replication_factor,
                [CreatableReplicaAssignment(*item) for item in enumerate(one.replica_assignment or ())],
                [CreatableTopicConfig(name, str(value)) for name, value in (one.config or {}).items()],
            )
            for one in topics
        ]
        body = CreateTopicsRequest(wanted, _operation_ms(operation_timeout), validate_only)
        self._request(CREATE_TOPICS, body, lambda answer: _errors(answer.topics), future, request_timeout)

    def create_partitions(
        self,
        topics: list[Any],
        future: Future[Any],
        *,
        validate_only: bool = False,
        request_timeout: float = -1,
        operation_timeout: float = -1,
    ) -> None:
        wanted = [
            CreatePartitionsTopic(
                one.topic,
                one.new_total_count,
                [CreatePartitionsAssignment(replicas) for replicas in one.replica_assignment or ()] or None,
            )
            for one in topics
        ]
        body = CreatePartitionsRequest(wanted, _operation_ms(operation_timeout), validate_only)
        self._request(CREATE_PARTITIONS, body, lambda answer: _errors(answer.results), future, request_timeout)

    def delete_topics(
        self, topics: list[str], future: Future[Any], *, request_timeout: float = -1, operation_timeout: float = -1
    ) -> None:
        body = DeleteTopicsRequest(topic_names=list(topics), timeout_ms=_operation_ms(operation_timeout))
        self._request(DELETE_TOPICS, body, lambda answer: _errors(answer.responses), future, request_timeout)

    def describe_configs(self, resources: list[Any], future: Future[Any], *, request_timeout: float = -1) -> None:
        """Read the configs of topics."""
        if any(one.restype is not ResourceType.TOPIC for one in resources):
            stop("confluent_kafka.AdminClient.describe_configs of anything but topics")
        wanted = [DescribeConfigsResource(one.restype.value, one.name, None) for one in resources]
        body = DescribeConfigsRequest(wanted, include_synonyms=True)
        self._request(DESCRIBE_CONFIGS, body, _configs, future, request_timeout)

    def _request(
        self, key: int, body: Message, read: Callable[[Any], Any], future: Future[Any], timeout: float
    ) -> None:
        """Send a request to any broker. `read` makes the result from the answer."""
        node, threads, results = self.node, current_thread().threads, list[Any]()

        def finish(result: Any) -> None:
            """The callbacks of a future can block, so they need a thread."""
            if not results:
                results.append(result)
                set_it = future.set_exception if isinstance(result, Exception) else future.set_result
                threads.start(lambda: set_it(result))

        def accept(answer: Any) -> bool:
            finish(read(answer))
            return True

        def begin() -> None:
            wait_ms = int(timeout * 1000) if timeout > 0 else node.settings["socket.timeout.ms"]
            node.after(wait_ms, lambda: finish(failure(KafkaError._TIMED_OUT, "Failed while waiting for controller")))
            node.ask(node.any_broker, key, body, accept, is_wanted=lambda: not results, highest=5)

        self._unfinished += (finish,)
        self.background.run(begin)


def _errors(topics: list[Any]) -> dict[str, Any]:
    return {one.name: error_of(one.error_code, one.error_message) for one in topics}


def _configs(answer: Any) -> dict[ConfigResource, dict[str, ConfigEntry]]:
    found = {}
    for result in answer.results:
        error = error_of(result.error_code, result.error_message)
        found[ConfigResource(result.resource_type, result.resource_name, error=error)] = {
            config.name: ConfigEntry(
                config.name,
                config.value,
                config.config_source,
                is_read_only=config.read_only,
                is_default=config.config_source == ConfigSource.DEFAULT_CONFIG.value,
                is_sensitive=config.is_sensitive,
                synonyms={
                    one.name: ConfigEntry(one.name, one.value, one.source, is_synonym=True) for one in config.synonyms
                },
            )
            for config in result.configs
        }
    return found


def _operation_ms(timeout: float) -> int:
    return int(1000 * (timeout if timeout >= 0 else OPERATION_S))
