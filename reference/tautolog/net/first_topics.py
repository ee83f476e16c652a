"""Creates the topics of `tautolog serve --topic`, before the broker accepts its first client.

A client that came earlier would create a topic by using it, with the default number of partitions. The broker itself asks the
controller, so it needs neither a login nor an advertised address that it can reach.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final, cast

from tautolog.core.broker import Broker
from tautolog.core.controller.creation import DEFAULT_FACTOR, wanted_factor
from tautolog.core.runtime.node import ITSELF, Answer, Outcome
from tautolog.core.topic_creation import CREATE_TOPICS, TIMEOUT_MS
from tautolog.net.server.node import Driver, Say
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse

POLL_S: Final = 0.01
SPREAD_S: Final = 10.0
"""How long a node waits for the other brokers of a new cluster, so that they get their share of the partitions."""
REPLICAS_S: Final = 60.0
"""How long a node of a cluster waits if a topic needs more brokers than have registered."""
_DONE: Final = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)


def shrunk(
    broker: Broker, topics: Sequence[CreatableTopic], shrinkable: Collection[str], say: Say
) -> tuple[CreatableTopic, ...]:
    """Return the topics for a sole node. Many Compose files with one broker have the example `Topic1:1:3`."""
    # The controller notes that neither factor is a choice, so health names the topic if the cluster grows.
    factor = 1 if broker.config.is_set(DEFAULT_FACTOR) else -1
    fitting = []
    for topic in topics:
        wanted = wanted_factor(broker.image, broker.config, topic)
        if wanted > 1 and topic.name in shrinkable and topic.name not in broker.image.topics:
            say("warning", f"topic {topic.name} gets one replica and not {wanted}, because this is the only broker")
            fitting.append(CreatableTopic(topic.name, topic.num_partitions, factor, [], topic.configs))
        else:
            fitting.append(topic)
    return tuple(fitting)


async def create(
    broker: Broker, driver: Driver, topics: Sequence[CreatableTopic], nodes: int, say: Say, *, is_sole: bool
) -> dict[str, str]:
    """Return the reason for each refused topic, when this broker knows all others. The configs name this number of `nodes`."""
    refused: dict[str, str] = {}
    began = time.monotonic()
    while missing := [topic for topic in topics if topic.name not in broker.image.topics and topic.name not in refused]:
        waited_s = time.monotonic() - began
        if waited_s < SPREAD_S and sum(not other.fenced for other in broker.image.brokers.values()) < nodes:
            await asyncio.sleep(POLL_S)
            continue
        outcome = await _ask(broker, driver, missing)
        results = cast("CreateTopicsResponse", outcome.message).topics if isinstance(outcome, Answer) else []
        for result in results:
            may_pass = result.error_code == ErrorCode.NOT_CONTROLLER or (
                result.error_code == ErrorCode.INVALID_REPLICATION_FACTOR and not is_sole and waited_s < REPLICAS_S
            )
            if result.error_code not in _DONE and not may_pass:
                reason = result.error_message or ErrorCode(result.error_code).name
                too_many = result.error_code == ErrorCode.INVALID_REPLICATION_FACTOR and is_sole
                advice = " With --dev or max.replication.factor=1, it gets one replica." if too_many else ""
                refused[result.name] = f"{reason}{advice}"
        settled = all(result.error_code in _DONE or result.name in refused for result in results)
        await asyncio.sleep(POLL_S if settled else 1)
    _warn_of_differences(broker, topics, say)  # only now, because a client of another broker may have been faster
    return refused


def _warn_of_differences(broker: Broker, topics: Sequence[CreatableTopic], say: Say) -> None:
    for topic in topics:
        if (existing := broker.image.topics.get(topic.name)) is not None:
            differs = any(existing.configs.get(config.name) != config.value for config in topic.configs)
            if differs or topic.num_partitions not in {-1, len(existing.partitions)}:
                advice = f"it was left unchanged; to change it, use tautolog topic alter {topic.name}"
                say(
                    "warning",
                    f"topic {topic.name} already exists with a different partition count or configs: {advice}",
                )


async def _ask(broker: Broker, driver: Driver, topics: list[CreatableTopic]) -> Outcome:
    """Send one request to the controller, and wait until this broker has applied its changes."""
    outcomes: asyncio.Queue[Outcome] = asyncio.Queue()

    def answered(outcome: Outcome) -> None:
        broker.channel.caught_up(partial(outcomes.put_nowait, outcome))

    body = CreateTopicsRequest(topics, TIMEOUT_MS)
    send: Callable[[], None] = partial(broker.channel.send, *CREATE_TOPICS, body, answered, client=ITSELF)
    driver.step(partial(broker.durable, mark=send))  # this step runs any action at the present time
    return await outcomes.get()
