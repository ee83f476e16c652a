"""Creates the topics of `tautolog serve --topic`, before the broker accepts its first client.

A client that came earlier would create a topic by using it, with the default number of partitions. The broker itself asks the
controller, so it needs neither a login nor an advertised address that it can reach.

An existing topic stays unchanged. If it lacks a config with which its entry keeps more records, the node removes
nothing, and refuses to start. With `log.removals.paused=true` it starts, so that the operator can alter the topic.
The advised commands remove no record, although an entry may: `compact` keeps old keys, but no old values.
"""

from __future__ import annotations

import asyncio
import math
import shlex
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, cast

from tautolog.core.broker import Broker
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource, Source
from tautolog.core.configs.effective import log_config
from tautolog.core.confirmed_metadata import PAUSED
from tautolog.core.controller.creation import DEFAULT_FACTOR, wanted_factor
from tautolog.core.log.config import LogConfig
from tautolog.core.metadata.publisher import Changes
from tautolog.core.runtime.node import ITSELF, Answer, Outcome
from tautolog.core.topic_creation import CREATE_TOPICS, TIMEOUT_MS
from tautolog.net.last_entries import LastEntries
from tautolog.net.server.node import Driver, Say
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse

POLL_S: Final = 0.01
SPREAD_S: Final = 10.0
"""How long a node waits for the other brokers of a new cluster, so that they get their share of the partitions."""
REPLICAS_S: Final = 60.0
"""How long a node of a cluster waits if a topic needs more brokers than have registered."""
_DONE: Final = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)
KEEP_ALL: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
ADVICE: Final = (
    "existing topics would lose records that their entries keep. To keep these records, leave the entries as they are, "
    f"start each node with the additional config {PAUSED}=true (on a command line, after --set), "
    "run the commands above, and then start as before"
)


class RemovalPause:
    """Pauses retention and compaction while a topic lacks a config with which its entry keeps more records.

    The pause counts as a config of this broker that was set at run time, because a cluster may have stored `false`,
    which overrides the configs of a start. It is only in memory.
    """

    def __init__(self, broker: Broker, topics: Sequence[CreatableTopic]) -> None:
        self._broker = broker
        self._topics = topics
        self._last = LastEntries(broker)
        self._is_started = False
        self.is_active = False
        broker.metadata.subscribe(self._changed)

    def note_start(self) -> None:
        """The node serves clients. No pause begins from now on, because a later change of a topic is a decision."""
        self._is_started = True

    def _changed(self, changes: Changes) -> None:
        if not self.is_active and (self._is_started or not (changes.configs or changes.partitions)):
            return
        broker = self._broker
        self.is_active = any(_needed_configs(broker, topic, self._last) for topic in self._topics)
        for_this = broker.image.configs.get((Resource.BROKER, str(broker.node_id)), {})
        if self.is_active:
            for_this = {**for_this, PAUSED: "true"}
        broker.config.change(for_all=broker.image.configs.get((Resource.BROKER, ""), {}), for_this=for_this)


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
                refused[result.name] = f"cannot be created: {reason}{advice}"
        settled = all(result.error_code in _DONE or result.name in refused for result in results)
        await asyncio.sleep(POLL_S if settled else 1)
    last = LastEntries(broker)
    refused |= _compare(broker, topics, last, say)  # only now, because a client of another broker may have been faster
    accepted = [topic for topic in topics if topic.name not in refused and not _needed_configs(broker, topic, last)]
    _run_in_step(broker, driver, partial(last.note, {topic.name: _configs(topic) for topic in accepted}))
    return refused


def _compare(broker: Broker, topics: Sequence[CreatableTopic], last: LastEntries, say: Say) -> dict[str, str]:
    """Warn of the topics that differ from their entries. Return the reason for each that loses records by that."""
    refused = {}
    starts_paused = BrokerConfig(dict(broker.config.all_layers())[Source.STATIC_BROKER]).get_bool(PAUSED)
    follows_advice = starts_paused or any(_needed_configs(broker, topic, last) for topic in topics)
    for topic in topics:
        if (existing := broker.image.topics.get(topic.name)) is None:
            continue
        different = {name: text for name, text in _configs(topic).items() if existing.configs.get(name) != text}
        if needed := _needed_configs(broker, topic, last):
            lacks = f"already exists without {' and '.join(map('='.join, needed.items()))}"
            aim, configs = "To apply it", needed
            if removed := _removed_with(broker, {**existing.configs, **needed}, existing.configs):
                aim, configs = f"Applying it would remove {removed}. To keep all records until you decide", KEEP_ALL
            command = _command(topic, configs)
            if starts_paused:
                say("warning", f"topic {topic.name} {lacks}. {aim}, start with {PAUSED} until you have run: {command}")
            else:
                refused[topic.name] = (
                    f"{lacks}, so it would lose records that its entry keeps. To accept the topic as it is, remove "
                    f"that config from the entry. {aim}, start as described below, and run: {command}"
                )
        elif different or topic.num_partitions not in {-1, len(existing.partitions)}:
            text = (
                f"topic {topic.name} already exists with a different partition count or configs: it was left unchanged"
            )
            grows = topic.num_partitions > len(existing.partitions)
            wanted = {**existing.configs, **different}
            if removed := _removed_with(broker, wanted, existing.configs):
                text += f". Its entry would remove {removed}"
            if kept := _removed_with(broker, existing.configs, wanted):
                text += f". Unlike its entry, it removes {kept}"
            # An operator who follows `ADVICE` runs each command of the log, and expects no loss.
            if (different or grows) and not (removed and follows_advice):
                text += f". To change it, run: {_command(topic, different, with_partitions=grows)}"
            say("warning", text)
    return refused


def _configs(topic: CreatableTopic) -> dict[str, str]:
    return {config.name: config.value or "" for config in topic.configs}


def _command(topic: CreatableTopic, configs: Mapping[str, str], *, with_partitions: bool = False) -> str:
    options = [word for name, value in configs.items() for word in ("--config", f"{name}={value}")]
    partitions = ["--partitions", str(topic.num_partitions)] if with_partitions else []
    return shlex.join(["tautolog", "topic", "alter", topic.name, *options, *partitions])


def _needed_configs(broker: Broker, topic: CreatableTopic, last: LastEntries) -> dict[str, str]:
    """Return the configs of the entry that the existing topic lacks, if it removes more records without them.

    A topic's own value counts as a later decision, unless the entry has changed since the last start. A missing value
    may mean that the entry has never applied.
    """
    if (existing := broker.image.topics.get(topic.name)) is None:
        return {}
    lacking = {
        name: value
        for name, value in _configs(topic).items()
        if name not in existing.configs
        or (existing.configs[name] != value and last.is_changed(topic.name, name, value))
    }
    return lacking if _removed_with(broker, existing.configs, {**existing.configs, **lacking}) else {}


def _removed_with(broker: Broker, configs: Mapping[str, str], others: Mapping[str, str]) -> str:
    """Name the records that a topic removes with `configs`, but keeps with `others`. The text may be empty."""
    own, other = (_limits(log_config(broker.config, chosen)) for chosen in (configs, others))
    return ", and ".join(records for records, limit in own.items() if limit < other[records])


def _limits(config: LogConfig) -> dict[str, float]:
    """How much a topic keeps of each kind of records."""
    deletes, compacts = (policy in config.cleanup_policy for policy in ("delete", "compact"))
    return {
        "records by their age": config.retention_ms if deletes and config.retention_ms >= 0 else math.inf,
        "records by the size of the log": (
            config.retention_bytes if deletes and config.retention_bytes >= 0 else math.inf
        ),
        "the earlier records of each key, and those without a key": (
            config.min_compaction_lag_ms if compacts else math.inf
        ),
        "tombstones": config.delete_retention_ms if compacts else math.inf,
    }


async def _ask(broker: Broker, driver: Driver, topics: list[CreatableTopic]) -> Outcome:
    """Send one request to the controller, and wait until this broker has applied its changes."""
    outcomes: asyncio.Queue[Outcome] = asyncio.Queue()

    def answered(outcome: Outcome) -> None:
        broker.channel.caught_up(partial(outcomes.put_nowait, outcome))

    body = CreateTopicsRequest(topics, TIMEOUT_MS)
    _run_in_step(broker, driver, partial(broker.channel.send, *CREATE_TOPICS, body, answered, client=ITSELF))
    return await outcomes.get()


def _run_in_step(broker: Broker, driver: Driver, action: Callable[[], None]) -> None:
    driver.step(partial(broker.durable, mark=action))  # this step runs any action at the present time
