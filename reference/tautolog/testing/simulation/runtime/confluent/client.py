"""What the application's halves of all clients share: the settings, timeouts, metadata, and the end of a client."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, ClassVar, Final

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin._metadata import BrokerMetadata, ClusterMetadata, PartitionMetadata, TopicMetadata

from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.api_keys import METADATA
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.sim.choices import Stream
from tautolog.sim.clients.link import Destination
from tautolog.testing.simulation.runtime.confluent.background import Background, Node, Statistics
from tautolog.testing.simulation.runtime.confluent.calls import Call
from tautolog.testing.simulation.runtime.confluent.settings import failure, read
from tautolog.testing.simulation.runtime.threads import background_loop

SHORTEST_POLL_S: Final = 0.00005
LONGEST_POLL_S: Final = 0.02
"""A `poll(0)` without a result takes a time between these two, the longer the more often it is repeated. Otherwise a loop around it
would stop the simulated time, or need millions of turns."""


def seconds_of(timeout: float) -> float:
    """Read a timeout of the application. A negative one never ends."""
    if not isinstance(timeout, (int, float)):
        raise TypeError(f"must be real number, not {type(timeout).__name__}")
    return math.inf if timeout < 0 else timeout


class Client:
    """`outer()` is the object that the application has. When the application drops it, the client ends without a flush or a commit."""

    closed_text: ClassVar[str]
    _background: Background | None = None

    def __init__(self, outer: Callable[[], Any], compiled: type, config: Any = None, /, **more: Any) -> None:
        if not isinstance(config, dict) and (config is not None or not more):
            raise TypeError("expected configuration dict")
        self.outer = outer
        self.settings = read(compiled, {**(config or {}), **more})
        machine = background_loop().machine
        self.node = self._create(machine.site.choices.stream(f"confluent-kafka/{machine.host}"))
        self._background = Background(self.node)
        self._poll_s = SHORTEST_POLL_S

    def entered(self) -> AbstractContextManager[None]:
        """Surrounds each call of the application."""
        return nullcontext()

    def _create(self, chance: Stream) -> Any:
        """Create the node."""
        return Node(self.settings, chance)

    @property
    def background(self) -> Background:
        """The node's runner. It raises if the client is closed."""
        if self._background is None:
            raise RuntimeError(self.closed_text)
        return self._background

    def _stop(self) -> None:
        background, self._background = self._background, None
        if background is not None:
            background.stop()

    def __del__(self) -> None:
        self._stop()

    def __enter__(self) -> Any:
        return self.outer()

    def _await_event(self, call: Call) -> bool:
        """Wait for an event in the queue, and return whether there is one."""
        events = self.node.events
        found = call.wait(lambda: events, self._poll_s)
        self._poll_s = SHORTEST_POLL_S if found else min(2 * self._poll_s, LONGEST_POLL_S)
        return found

    def _serve(self, call: Call, event: Any) -> bool:
        """Run the callback of an event. Return False if librdkafka must stop serving events, because the callback has raised."""
        if isinstance(event, Statistics):
            return call.run(self.settings["stats_cb"], event.text)
        if event.fatal():
            call.fail(KafkaException(event))
            return False
        return call.run(self.settings["error_cb"], event)

    def _serve_queue(self, call: Call) -> tuple[int, bool]:
        """Serve the events that are in the queue now. Return their number, and whether librdkafka goes on."""
        events, served = self.node.events, 0
        for _ in range(len(events)):
            if events:  # a callback or another thread may have polled
                served += 1
                if not self._serve(call, events.popleft()):
                    return served, False
        return served, True

    def _ask(
        self,
        target: Callable[[], Destination | None],
        key: int,
        body: Message,
        timeout: float,
        *,
        is_final: Callable[[Any], bool] = lambda _: True,
        highest: int = 32767,
    ) -> Any:
        """Send a request, and wait for its final answer. Return None after the timeout."""
        node, answers, seconds = self.node, list[Any](), seconds_of(timeout)

        def accept(answer: Any) -> bool:
            if is_final(answer):
                answers.append(answer)
            return bool(answers)

        self.background.run(lambda: node.ask(target, key, body, accept, is_wanted=lambda: not answers, highest=highest))
        self.background.wait(lambda: answers, seconds)
        answers.append(None)
        return answers[0]

    def _metadata(self, topics: list[str] | None, timeout: float) -> Any:
        named = None if topics is None else [MetadataRequestTopic(ZERO_UUID, topic) for topic in topics]
        body = MetadataRequest(named, bool(topics and self.settings["allow.auto.create.topics"]))
        answer = self._ask(self.node.any_broker, METADATA, body, timeout)
        if answer is None:
            raise failure(KafkaError._TRANSPORT, "Failed to get metadata: Local: Broker transport failure")
        return answer

    def cluster_id(self, timeout: float = -1) -> str:
        return str(self._metadata([], timeout).cluster_id)

    def list_topics(self, topic: str | None = None, timeout: float = -1) -> ClusterMetadata:
        """The brokers, and one topic or all."""
        answer = self._metadata(None if topic is None else [topic], timeout)
        brokers = {
            one.node_id: _filled(BrokerMetadata(), id=one.node_id, host=one.host, port=one.port)
            for one in answer.brokers
        }
        topics = {one.name: _topic(one) for one in answer.topics}
        found = {"cluster_id": answer.cluster_id, "controller_id": answer.controller_id}
        return _filled(ClusterMetadata(), brokers=brokers, topics=topics, **found)  # type: ignore[no-any-return]  # its argument


def _topic(topic: Any) -> Any:
    partitions = {
        one.partition_index: _filled(
            PartitionMetadata(),
            id=one.partition_index,
            leader=one.leader_id,
            replicas=list(one.replica_nodes),
            isrs=list(one.isr_nodes),
            error=error_of(one.error_code),
        )
        for one in sorted(topic.partitions, key=lambda one: one.partition_index)
    }
    return _filled(TopicMetadata(), topic=topic.name, partitions=partitions, error=error_of(topic.error_code))


def _filled(empty: Any, **attributes: Any) -> Any:
    for name, value in attributes.items():
        setattr(empty, name, value)
    return empty


def error_of(code: int, reason: str | None = None) -> KafkaError | None:
    """The error with this code. 0 is none."""
    return KafkaError(int(code), reason or None) if code else None
